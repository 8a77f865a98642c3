//! The partitions of a queue: their names, and which one has a key. Both are formats, which `PROTOCOL.md` defines.

use super::KIND;
use crate::keys::ObjectName;
use crate::slots::{SLOTS, slot_of};

/// The most partitions that a queue can have.
pub const MAX_COUNT: usize = 64;

/// The longest name of a partitioned queue. It leaves room for the rest of a partition's name.
pub const MAX_NAME_BYTES: usize = 490;

/// The index of the partition that has a job key, if there are 1 to [`MAX_COUNT`].
pub fn index_of(key: &str, count: usize) -> usize {
    let fnv1a = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let mut hash = key.bytes().fold(0xcbf2_9ce4_8422_2325, fnv1a);
    // The low bits of FNV depend only on the low bits of each byte, so SplitMix64's finalizer mixes them.
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^= hash >> 31;
    usize::try_from(hash % count as u64).unwrap_or_default()
}

/// The names of 1 to [`MAX_COUNT`] partitions. Each lies in the middle third of its share of the hash slots.
pub fn names(queue: &str, count: usize) -> Vec<String> {
    let third_of = |name: &String| {
        let key = ObjectName { prefix: b"", kind: KIND, group: None, name: name.as_bytes() }.key();
        usize::from(slot_of(&key)) * count * 3 / usize::from(SLOTS)
    };
    let name_of = |index| {
        let mut names = (0_u64..).map(|salt| format!("{queue}.{index}of{count}.{salt}"));
        names.find(|name| third_of(name) == 3 * index + 1)
    };
    (0..count).filter_map(name_of).collect()
}

/// The queue and the count, if this name has the form of a partition's.
pub fn read_name(name: &str) -> Option<(&str, usize)> {
    let (rest, salt) = name.rsplit_once('.')?;
    let (queue, place) = rest.rsplit_once('.')?;
    let (index, count) = place.split_once("of")?;
    let count = count.parse().ok()?;
    (salt.parse::<u64>().is_ok() && index.parse::<usize>().ok()? < count).then_some((queue, count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectors_of_the_protocol_hold() {
        let lines = include_str!("../../PROTOCOL.md").lines();
        let rows = lines.skip_while(|line| !line.starts_with("| Queue | Count |")).skip(2);
        let rows = Vec::from_iter(rows.take_while(|line| !line.is_empty()));
        assert_eq!(rows.len(), 5);
        for row in rows {
            let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim_matches([' ', '`'])));
            let [_, queue, count, key, name, _] = cells[..] else { panic!("{row}") };
            let count = count.parse().unwrap();
            assert_eq!(names(queue, count)[index_of(key, count)], name);
            assert_eq!(read_name(name), Some((queue, count)));
        }
    }

    #[test]
    fn similar_keys_spread_evenly_for_every_count() {
        let shapes: [fn(usize) -> String; 4] = [
            |it| format!("customer-{it}"),
            |it| format!("{}@example", it * 64),
            |it| format!("{it}:{it}"),
            |it| format!("{it:016b}").replace('0', "q"),
        ];
        for shape in shapes {
            let keys = Vec::from_iter((0..400 * MAX_COUNT).map(shape));
            for count in 1..=MAX_COUNT {
                let mut sizes = vec![0; count];
                keys[..400 * count].iter().for_each(|key| sizes[index_of(key, count)] += 1);
                // Five standard deviations of a random choice.
                assert!(
                    sizes.iter().all(|size| (300..=500).contains(size)),
                    "{}: {sizes:?}",
                    keys[1]
                );
            }
        }
    }

    #[test]
    fn masters_get_equal_shares_of_the_names() {
        for queue in ["webhooks", "{a}:b=%", &"x".repeat(MAX_NAME_BYTES)] {
            for (count, masters) in [(12, 3), (12, 4), (12, 6), (5, 5), (64, 16)] {
                for (index, name) in names(queue, count).iter().enumerate() {
                    let slot =
                        slot_of(super::super::Calls::new(b"app:", name.as_bytes()).first_key());
                    assert_eq!(usize::from(slot) * masters / 16_384, index * masters / count);
                    assert!(name.len() <= 512);
                }
            }
        }
    }
}
