//! Reads the table in the guide's `queue_repair.md` as an operator would.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::stage::CURRENT;

const PAGE: &str = include_str!("../../../../../crates/leasehold/src/guide/queue_repair.md");

/// The cause in the first row whose sign shows. `errors` are those that a worker has reported.
pub(super) fn first_matching_cause(url: &str, errors: String) -> &'static str {
    let leasehold = |line: &str| {
        let mut command = Command::new(Path::new(CURRENT).with_file_name("leasehold"));
        command.args(url.starts_with("cluster+").then_some("--cluster")).args(line.split(' '));
        let ended = command.env("REDIS_URL", url.trim_start_matches("cluster+")).output();
        let ended = ended.expect("the command, which `cargo test --workspace --no-run` builds");
        [ended.stdout, ended.stderr].map(|it| String::from_utf8_lossy(&it).into_owned())
    };
    let status = || {
        let [json, said] = leasehold("job-queue status webhooks -o json");
        serde_json::from_str::<Value>(&json).expect(&said)["queues"][0].take()
    };
    let shows = |sign: &str| {
        let quoted = Vec::from_iter(sign.split('`').skip(1).step_by(2));
        match quoted[..] {
            ["status", "PAUSED FOR"] => status()["resumes_in_ms"].is_u64(),
            ["status", text] => leasehold("job-queue status webhooks")[1].contains(text),
            ["DAMAGED", "yes"] => status()["damaged"] == true,
            [text] if sign.starts_with("workers report") => errors.contains(text),
            [text] if sign.starts_with("workers keep") => errors.matches(text).count() > 5,
            ["ls", "SLOT WAIT", mark] => {
                let grows = status()["slot_wait_ms"].as_u64() < status()["slot_wait_ms"].as_u64();
                leasehold("ls webhooks/")[0].is_empty()
                    && (grows || leasehold("job-queue keys webhooks")[0].contains(mark))
            }
            _ => panic!("no row has matched before {sign:?}"),
        }
    };
    let rows = PAGE.lines().skip_while(|line| !line.starts_with("| Sign")).skip(2);
    let mut rows = rows.map(|row| Vec::from_iter(row.split('|').map(str::trim)));
    rows.find(|cells| shows(cells[1])).expect("a row")[2]
}
