//! Random Redis commands. Many of their arguments are invalid.

use redis::Cmd;

/// Each capital letter is replaced with a random word: a Key, Field (or member), Value, Number, Score, Bound (of
/// scores), Time or Lifetime.
const TEMPLATES: &[&str] = &[
    "GET K",
    "SET K V",
    "SET K V GET",
    "SET K V PX L",
    "SET K V GET PX L",
    "SET K V nonsense",
    "DEL K K",
    "EXISTS K K",
    "PTTL K",
    "PERSIST K",
    "PEXPIRE K N",
    "PEXPIREAT K T",
    "PEXPIREAT K T",
    "TIME",
    "HSET K F V",
    "HSET K F V F V",
    "HGET K F",
    "HMGET K F F",
    "HGETALL K",
    "HDEL K F F",
    "HLEN K",
    "HEXISTS K F",
    "ZADD K S F",
    "ZADD K S F S F S F",
    "ZADD K NX S F S F",
    "ZADD K XX S F S F",
    "SET K V XX",
    "ZREM K F F",
    "ZCARD K",
    "ZSCORE K F",
    "ZMSCORE K F F",
    "ZRANK K F",
    "ZCOUNT K B B",
    "ZRANGE K N N",
    "zrange K N N withscores",
    "ZRANGE K B B BYSCORE",
    "ZRANGE K B B BYSCORE REV LIMIT N N WITHSCORES",
    "ZRANGEBYSCORE K B B",
    "ZRANGEBYSCORE K B B WITHSCORES LIMIT N N",
    "ZREMRANGEBYRANK K N N",
    "PUBLISH inbox:0 V",
    "PUBLISH inbox:2 V",
    "PUBSUB NUMSUB inbox:0 inbox:2",
    "PING",
    "PING V",
    "WAIT 0 0",
];

pub(crate) fn draw(random: &mut fastrand::Rng, now_us: u64) -> Cmd {
    let template = random.choice(TEMPLATES).expect("templates");
    let mut words: Vec<String> =
        template.split(' ').map(|letter| word(random, letter, now_us)).collect();
    if words.len() > 1 && random.u8(0..20) == 0 {
        words.pop();
    }
    let mut command = Cmd::new();
    command.arg(words);
    command
}

fn word(random: &mut fastrand::Rng, letter: &str, now_us: u64) -> String {
    let words: &[&str] = match letter {
        "K" => &["a", "b", "c", "d"],
        "F" => &["f", "g", "h", "i", ""],
        "V" => &["", "0", "text", "a longer text"],
        "N" => &["0", "1", "2", "3", "-1", "-2", "-9", "300", "007", "-0", "+1", "1.5", "x", ""],
        "L" => &["1", "2", "300", "300", "1.5", "x"],
        "S" => &["0", "1", "2", "2", "2", "-1.5", "1e3", "inf", "-inf", "0.1", "x", "nan", ""],
        "B" => &["0", "1", "(1", "2", "(2", "-inf", "+inf", "inf", "(inf", "x", "(x", "-2"],
        "T" => return (now_us / 1000 + random.u64(0..3) - 1).to_string(),
        _ => return letter.to_owned(),
    };
    (*random.choice(words).expect("words")).to_owned()
}
