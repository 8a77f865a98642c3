//! Limits that 9957db0 has set beside the notes of this release, which it does not know.

use std::process::Stdio;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::Result;
use crate::limits::semaphore;
use crate::writer::Writer;

pub(crate) async fn write(writer: &Writer) -> Result {
    let same = semaphore(&writer.session, "set-to-same", 3)?.with_lowest_limit();
    same.acquire().await?.release().await?;
    set_limit_in_9957db0(&writer.url, "set-to-same", 3).await?;

    semaphore(&writer.session, "set-to-other", 3)?.set_limit(8).await?;
    set_limit_in_9957db0(&writer.url, "set-to-other", 7).await
}

async fn set_limit_in_9957db0(url: &str, name: &str, limit: u32) -> Result {
    let mut client = Command::new(std::env::current_exe()?.with_file_name("client-9957db0"));
    client.args([url, name, "3600000"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = client.spawn()?;
    let command = format!("set-limit {limit}\n");
    client.stdin.take().ok_or("no pipe")?.write_all(command.as_bytes()).await?;
    let answers = String::from_utf8(client.wait_with_output().await?.stdout)?;
    if answers == "ready\nok\n" { Ok(()) } else { Err(answers.into()) }
}
