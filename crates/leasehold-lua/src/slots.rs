//! The hash slot of a key in a cluster.

/// How many slots there are.
pub const SLOTS: u16 = 16_384;

/// The slot of a key: a checksum of its hash tag, or of the whole key if it has none.
pub fn slot_of(key: &[u8]) -> u16 {
    crc16(hash_tag(key)) % SLOTS
}

/// The text between the first pair of braces, unless it is empty.
fn hash_tag(key: &[u8]) -> &[u8] {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|brace| {
        let rest = &key[brace + 1..];
        rest.iter().position(|byte| *byte == b'}').map(|end| &rest[..end])
    });
    tag.filter(|tag| !tag.is_empty()).unwrap_or(key)
}

/// CRC-16/XMODEM, as the cluster specification requires.
fn crc16(bytes: &[u8]) -> u16 {
    let shift = |sum: u16| if sum & 0x8000 == 0 { sum << 1 } else { (sum << 1) ^ 0x1021 };
    bytes
        .iter()
        .fold(0, |sum, byte| (0..8).fold(sum ^ (u16::from(*byte) << 8), |sum, _| shift(sum)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The slots that `CLUSTER KEYSLOT` returns.
    #[test]
    fn keys_have_the_slots_of_the_specification() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(slot_of(b"foo"), 12_182);
        assert_eq!(slot_of(b"a{foo}b"), 12_182);
        assert_eq!(slot_of(b"{}foo"), crc16(b"{}foo") % 16_384, "an empty tag does not count");
        assert_eq!(slot_of(b"{{foo}}"), crc16(b"{foo") % 16_384);
        assert_eq!(slot_of(b""), 0);
    }
}
