//! Reads commands from a stream of bytes.

/// A command: its name and arguments.
pub(crate) type Words<'a> = Vec<&'a [u8]>;

/// Why the bytes of a client do not begin with a whole command.
#[derive(Debug, PartialEq)]
pub(crate) enum Stop {
    /// More bytes have to arrive.
    Incomplete,
    /// No list of strings: the stream cannot be read any further.
    Invalid,
}

/// The first command in the bytes of a client, and how many bytes it takes.
pub(crate) fn read(bytes: &[u8]) -> Result<(Words<'_>, usize), Stop> {
    let mut rest = bytes;
    let count = length(b'*', &mut rest)?;
    let mut words = Vec::with_capacity(count.min(1024));
    for _ in 0..count {
        let len = length(b'$', &mut rest)?;
        let (word, after) = rest.split_at_checked(len).ok_or(Stop::Incomplete)?;
        rest = after.split_at_checked(2).ok_or(Stop::Incomplete)?.1;
        words.push(word);
    }
    Ok((words, bytes.len() - rest.len()))
}

/// The number in a line that begins with `sign`.
fn length(sign: u8, rest: &mut &[u8]) -> Result<usize, Stop> {
    let end = rest.iter().position(|&byte| byte == b'\n').ok_or(Stop::Incomplete)?;
    let (line, after) = rest.split_at(end + 1);
    *rest = after;
    let digits = line.strip_prefix(&[sign]).and_then(|line| line.strip_suffix(b"\r\n"));
    let number = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
    number.ok_or(Stop::Invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: &[u8] = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n";

    #[test]
    fn command_is_complete_with_its_last_byte() {
        let two = [GET, GET].concat();
        assert_eq!(read(&two), Ok((vec![&b"GET"[..], b"a"], GET.len())));
        for end in 0..GET.len() {
            assert_eq!(read(&GET[..end]), Err(Stop::Incomplete));
        }
    }

    #[test]
    fn other_bytes_are_invalid() {
        assert_eq!(read(b"GET a\r\n"), Err(Stop::Invalid));
        assert_eq!(read(b"*1\r\n:5\r\n"), Err(Stop::Invalid));
    }
}
