//! The commands for roles and jobs. Their work does nothing but wait for the command `finish`.

use leasehold::{Job, LockOptions, Name, Role, Schedule, Session, Term, Tick};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::{HOUR, Result};

/// Work that has begun: its description, and a channel that ends it. The channel closes if the work is cancelled.
type Begun = (String, oneshot::Sender<()>);

pub(crate) struct Work {
    role: Role,
    /// Has a tick at the beginning of every day.
    pub(crate) job: Job,
    begins: UnboundedSender<Begun>,
    begun: UnboundedReceiver<Begun>,
    running: Option<oneshot::Sender<()>>,
}

impl Work {
    pub(crate) fn new(session: &Session, name: &Name, options: &LockOptions) -> Result<Self> {
        let role = Role::with_options(session, name.clone(), options.clone())?;
        let job =
            Job::with_options(session, name.clone(), Schedule::every(24 * HOUR), options.clone())?;
        let (begins, begun) = unbounded_channel();
        Ok(Self { role, job, begins, begun, running: None })
    }

    pub(crate) async fn run(&mut self, command: &str) -> Result<String> {
        let (role, job, begins) = (self.role.clone(), self.job.clone(), self.begins.clone());
        match command {
            "lead" => {
                let lead = move |term: Term| work(begins.clone(), term.fencing_token().to_string());
                tokio::spawn(async move { role.run(lead).await });
            }
            "job" => {
                let run = move |tick: Tick| work(begins.clone(), describe(&tick));
                tokio::spawn(async move { job.run(run).await });
            }
            "work" => {
                let (description, end) = self.begun.recv().await.ok_or("no more work")?;
                self.running = Some(end);
                return Ok(description);
            }
            "leader" => return Ok(role.leader().await?.ok_or("nobody leads")?.pid.to_string()),
            "finish" => self.take_running()?.send(()).map_err(|()| "the work was cancelled")?,
            _ => self.take_running()?.closed().await,
        }
        Ok("ok".into())
    }

    fn take_running(&mut self) -> Result<oneshot::Sender<()>> {
        Ok(self.running.take().ok_or("no work has begun")?)
    }
}

async fn work(begins: UnboundedSender<Begun>, description: String) {
    let (end, ended) = oneshot::channel();
    begins.send((description, end)).ok();
    ended.await.ok();
}

fn describe(tick: &Tick) -> String {
    let time = tick.time().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let attempt = if tick.is_repeat() { "repeat" } else { "first" };
    format!("{} {} {attempt}", tick.fencing_token(), time.as_millis())
}
