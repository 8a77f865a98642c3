//! Redis users with the rights from the guide, or with fewer.

use std::collections::HashMap;

use crate::Server;
use crate::markdown::code_block;

const PASSWORD: &str = "pass";

/// The lines of the ACL rule in the guide. It is for sessions with the key prefix `app:`.
fn documented() -> impl Iterator<Item = &'static str> {
    rule_in(include_str!("../../crates/leasehold/src/guide/operations.md")).into_iter()
}

/// The lines of the ACL rule in this version of the guide's page on operations.
#[must_use]
pub fn rule_in(page: &str) -> Vec<&str> {
    let start = "ACL SETUSER app on >password ";
    code_block(page, start).split_once(start).expect("the rule").1.lines().collect()
}

/// The commands that the guide's rule allows: first those for all primitives, then those that only some need.
#[must_use]
pub fn commands() -> [Vec<&'static str>; 2] {
    let lines: Vec<_> = documented().collect();
    let (last, most) = lines.split_last().expect("several lines");
    let allowed =
        |line: &&'static str| line.split_whitespace().filter_map(|it| it.strip_prefix('+'));
    [most.iter().flat_map(allowed).collect(), allowed(last).collect()]
}

/// Creates a user with the documented rights, for sessions with this key prefix.
pub async fn user(server: &Server, name: &str, prefix: &str) {
    let rule = documented().collect::<Vec<_>>().join(" ");
    user_with(server, name, &rule.replace("app:", prefix)).await;
}

/// Creates a user with the rights of this rule.
pub async fn user_with(server: &Server, name: &str, rule: &str) {
    let words = ["reset", "on", ">pass"].into_iter().chain(rule.split_whitespace());
    set(server, name, &words.map(str::to_owned).collect::<Vec<_>>()).await;
}

/// Changes a user's rights, with a rule such as `+command`, `-command` or `resetchannels`. Open connections are
/// affected too. `-command|subcommand` removes the whole command, because Redis before 7.0 cannot remove a single
/// subcommand.
pub async fn change(server: &Server, name: &str, rule: &str) {
    let rule = match rule.split_once('|') {
        Some((command, _)) if rule.starts_with('-') => command,
        Some(_) | None => rule,
    };
    set(server, name, &[rule.to_owned()]).await;
}

async fn set(server: &Server, name: &str, rules: &[String]) {
    let mut command = redis::cmd("ACL");
    command.arg("SETUSER").arg(name).arg(rules);
    command.exec_async(&mut server.connection().await).await.expect("ACL SETUSER");
}

/// The server's URL with this user's name and password.
#[must_use]
pub fn url(server: &Server, name: &str) -> String {
    format!("redis://{name}:{PASSWORD}@{}/", server.addr())
}

/// The calls that the server refused to this user, as `context object`. Refusals of `CLIENT SETINFO` are left out:
/// redis-rs sends it with every new connection, and works without it.
pub async fn refused(server: &Server, name: &str) -> Vec<String> {
    let mut command = redis::cmd("ACL");
    let log: Vec<HashMap<String, redis::Value>> = command
        .arg("LOG")
        .arg(1000)
        .query_async(&mut server.connection().await)
        .await
        .expect("ACL LOG");
    let text = |entry: &HashMap<String, redis::Value>, field: &str| {
        let value = entry.get(field).map(redis::from_redis_value_ref::<String>);
        value.and_then(Result::ok).unwrap_or_default()
    };
    log.iter()
        .filter(|entry| text(entry, "username") == name)
        .filter(|entry| !["client|setinfo", "client"].contains(&text(entry, "object").as_str()))
        .map(|entry| format!("{} {}", text(entry, "context"), text(entry, "object")))
        .collect()
}
