//! The lines that a worker writes to its parent. The parent answers with empty lines, each of which means "continue".

use std::fmt;
use std::io::{self, Write};
use std::str::FromStr;
use std::time::Duration;

use crate::Failure;

/// One line from a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// The worker has connected and waits for the parent.
    Ready,
    /// The worker is between the read and the write of an order, and waits for the parent.
    Inside {
        /// The product.
        product: String,
        /// The fencing token of its lock.
        token: i64,
    },
    /// The database refused a write, because it had seen a larger fencing token for the product.
    StaleWrite,
    /// A release failed: the lock was lost before it, or may have been.
    LockLost,
    /// All orders are done. One [`Order`](Self::Order) line for each of them follows.
    Done,
    /// The result of an order.
    Order {
        /// Whether it was sold.
        sold: bool,
        /// How long the order took.
        took: Duration,
    },
}

impl Message {
    /// Sends the message to the parent.
    ///
    /// # Errors
    /// The parent has closed the pipe.
    pub fn send(&self) -> io::Result<()> {
        writeln!(io::stdout().lock(), "{self}")
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready => write!(f, "ready"),
            Self::Inside { product, token } => write!(f, "inside {product} {token}"),
            Self::StaleWrite => write!(f, "stale-write"),
            Self::LockLost => write!(f, "lock-lost"),
            Self::Done => write!(f, "done"),
            Self::Order { sold: true, took } => write!(f, "sold {}", took.as_micros()),
            Self::Order { sold: false, took } => write!(f, "refused {}", took.as_micros()),
        }
    }
}

impl FromStr for Message {
    type Err = Failure;

    fn from_str(line: &str) -> Result<Self, Failure> {
        let words: Vec<_> = line.split(' ').collect();
        Ok(match words.as_slice() {
            ["ready"] => Self::Ready,
            ["inside", product, token] => {
                Self::Inside { product: (*product).to_owned(), token: token.parse()? }
            }
            ["stale-write"] => Self::StaleWrite,
            ["lock-lost"] => Self::LockLost,
            ["done"] => Self::Done,
            [outcome @ ("sold" | "refused"), us] => {
                Self::Order { sold: *outcome == "sold", took: Duration::from_micros(us.parse()?) }
            }
            _ => return Err(format!("unexpected line from a worker: {line}").into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_survive_a_round_trip() {
        let took = Duration::from_micros(1234);
        let all = [
            Message::Ready,
            Message::Inside { product: "cd-01".to_owned(), token: 1_764_000_000_000_000 },
            Message::StaleWrite,
            Message::LockLost,
            Message::Done,
            Message::Order { sold: true, took },
            Message::Order { sold: false, took },
        ];
        for message in all {
            assert_eq!(message.to_string().parse::<Message>().unwrap(), message);
        }
    }

    #[test]
    fn unknown_lines_are_errors() {
        for line in ["", "sold", "sold x", "inside cd-01", "panicked"] {
            assert!(line.parse::<Message>().is_err(), "{line}");
        }
    }
}
