//! Calls of any kind that travel together: one script runs them all. A [group](crate::group) takes less time.
#![expect(deprecated, reason = "this module implements it")]

use crate::call::{Call, Words};
use crate::script::{Script, script};
use crate::{mutex, rwlock, semaphore};

static TOGETHER: Script = script!("together");

/// All its scripts.
pub fn scripts() -> [&'static Script; 1] {
    [&TOGETHER]
}

/// What can travel together, in the order of `together.lua`: the calls that many tasks make at the same time.
fn members() -> impl Iterator<Item = &'static Script> {
    let kinds = [&mutex::VERBS, &rwlock::VERBS, &semaphore::VERBS];
    kinds.into_iter().flat_map(|verbs| [verbs.acquire, verbs.release])
}

fn place(script: &Script) -> Option<usize> {
    members().position(|member| std::ptr::eq(member, script))
}

/// Several calls of users, to be sent as one.
#[deprecated(note = "use `group::Group`, which shares the work of its calls")]
#[derive(Debug, Default)]
pub struct Together {
    /// For each call, its script, and how many keys and arguments it has.
    plan: Vec<u8>,
    keys: Words,
    args: Words,
}

impl Together {
    /// Whether a call can travel with others. Those that serve many acquisitions travel alone.
    pub fn takes(call: &Call) -> bool {
        place(call.script).is_some()
    }

    /// Adds a call.
    ///
    /// # Panics
    /// If the call has to travel alone.
    pub fn add(&mut self, call: &Call) {
        let script = place(call.script).expect("only calls that `takes` accepts");
        let counts = [script, call.keys.len(), call.args.len()];
        self.plan.extend(counts.map(|count| b'0' + u8::try_from(count).expect("few words")));
        self.keys.append(&call.keys);
        self.args.append(&call.args);
    }

    /// One call for all of them. Its reply is an array with the reply or the error of each. If there is only one, this
    /// is that call.
    pub fn into_call(self) -> Call {
        let Self { plan, keys, args } = self;
        if let [script, _, _] = plan[..]
            && let Some(script) = members().nth(usize::from(script - b'0'))
        {
            return Call { script, keys, args };
        }
        let mut all = Words::new().with(&*plan);
        all.append(&args);
        Call { script: &TOGETHER, keys, args: all }
    }
}
