//! Runs Lua scripts as `EVAL` does.

mod convert;
mod msgpack;

use std::fmt;

use mlua::state::{GcIncParams, GcMode};
use mlua::{Function, Lua, LuaOptions, MultiValue, StdLib, Table, Value};
use rustc_hash::FxHashMap;

use crate::database::SharedDatabase;
use crate::reply::Reply;

/// The SHA-1 of a script, in lower-case hexadecimal digits.
type Digest = [u8; 40];

/// The collector starts when this many percent of the memory are in use that it left behind.
const COLLECTED_AT: i32 = 1000;

/// A Lua interpreter beside a database, and the scripts that it has compiled.
pub(crate) struct Engine {
    lua: Lua,
    /// Calls a script with its `KEYS` and `ARGV`.
    run: Function,
    scripts: FxHashMap<Digest, Script>,
    /// The digests of all texts that were loaded so far: every client sends the same ones.
    digests: FxHashMap<Vec<u8>, Digest>,
    /// Texts that are replaced before a script is compiled.
    replacements: Vec<(String, String)>,
}

struct Script {
    function: Function,
    /// Whether `EVALSHA` finds it. The function outlives `SCRIPT FLUSH`, so a script is compiled only once.
    is_loaded: bool,
}

impl Engine {
    pub(crate) fn new(database: SharedDatabase) -> mlua::Result<Self> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        // Scripts leave much behind and keep nothing, so it pays to collect rarely.
        lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().pause(COLLECTED_AT)));
        lua.globals().set("cmsgpack", msgpack::library(&lua)?)?;
        let run_command = lua.create_function(move |lua, words: MultiValue| {
            let reply = convert::run_command(&database, &words);
            let is_error = matches!(reply, Reply::Error(_));
            Ok((convert::to_lua(lua, reply)?, is_error))
        })?;
        let run = lua.load(include_str!("prelude.lua")).set_name("=prelude").call(run_command)?;
        let (scripts, digests) = (FxHashMap::default(), FxHashMap::default());
        Ok(Self { lua, run, scripts, digests, replacements: Vec::new() })
    }

    pub(crate) fn replace(&mut self, from: &str, to: &str) {
        self.replacements.push((from.to_owned(), to.to_owned()));
    }

    fn changed(&self, source: &[u8]) -> Vec<u8> {
        let Ok(text) = std::str::from_utf8(source) else { return source.to_vec() };
        let replace = |text: String, (from, to): &(String, String)| text.replace(from, to);
        self.replacements.iter().fold(text.to_owned(), replace).into_bytes()
    }

    /// Loads a script and returns the digest of its original text.
    pub(crate) fn load(&mut self, source: &[u8]) -> Result<Digest, String> {
        let digest = self.digest_of(source);
        if let Some(script) = self.scripts.get_mut(&digest) {
            script.is_loaded = true;
            return Ok(digest);
        }
        let compiled = self.lua.load(self.changed(source)).set_name("@user_script").into_function();
        let function = compiled.map_err(|error| format!("ERR Error compiling script: {error}"))?;
        self.scripts.insert(digest, Script { function, is_loaded: true });
        Ok(digest)
    }

    pub(crate) fn is_loaded(&self, digest: &[u8]) -> bool {
        self.find(digest).is_some()
    }

    /// Unloads all scripts, as a restart does.
    pub(crate) fn forget_all(&mut self) {
        self.scripts.values_mut().for_each(|script| script.is_loaded = false);
    }

    /// Runs a loaded script.
    pub(crate) fn run(&self, digest: &[u8], keys: &[&[u8]], arguments: &[&[u8]]) -> Reply {
        let Some(script) = self.find(digest) else {
            return Reply::Error("NOSCRIPT No matching script.".into());
        };
        let call = || -> mlua::Result<Reply> {
            let (reply, has_failed): (Value, bool) =
                self.run.call((&script.function, self.list(keys)?, self.list(arguments)?))?;
            let mut reply = convert::from_lua(&reply)?;
            // An error that has ended the script names it. Redis adds the line too.
            if has_failed && let Reply::Error(text) = &mut reply {
                *text = format!("{text} script: {}, on @user_script", digest.escape_ascii());
            }
            Ok(reply)
        };
        call().unwrap_or_else(|error| Reply::Error(format!("ERR {error}")))
    }

    fn find(&self, digest: &[u8]) -> Option<&Script> {
        let mut digest = Digest::try_from(digest).ok()?;
        digest.make_ascii_lowercase();
        self.scripts.get(&digest).filter(|script| script.is_loaded)
    }

    fn list(&self, texts: &[&[u8]]) -> mlua::Result<Table> {
        let texts = texts.iter().map(|text| self.lua.create_string(text));
        self.lua.create_sequence_from(texts.collect::<mlua::Result<Vec<_>>>()?)
    }

    fn digest_of(&mut self, source: &[u8]) -> Digest {
        if let Some(digest) = self.digests.get(source) {
            return *digest;
        }
        let digest = sha1_smol::Sha1::from(source).digest().to_string();
        let digest = digest.as_bytes().try_into().expect("40 digits");
        self.digests.insert(source.to_vec(), digest);
        digest
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("scripts", &self.scripts.len()).finish_non_exhaustive()
    }
}
