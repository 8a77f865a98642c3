//! The only source of random numbers. Every call asks the operating system; nothing is buffered.
//!
//! A fork, or a clone of a virtual machine, would copy buffered bytes or the state of a generator. Two processes would
//! then create the same id, and hold a lock together. `Uuid::new_v4` has such a state if any crate turns on `fast-rng`.

use uuid::{Builder, Uuid};

/// A number for jitter, and for names that may be printed.
pub(crate) fn random() -> u64 {
    u64::from_le_bytes(bytes())
}

/// A unique, unguessable id.
pub(crate) fn new_uuid() -> Uuid {
    Builder::from_random_bytes(bytes()).into_uuid()
}

/// A new uuid as 32 hexadecimal digits. No copy of this process gets the same.
pub fn new_id() -> String {
    new_uuid().simple().to_string()
}

/// An id and an unrelated number, for the price of one system call.
pub(crate) fn uuid_and_number() -> (Uuid, u64) {
    let [id @ .., a, b, c, d, e, f, g, h] = bytes::<24>();
    (Builder::from_random_bytes(id).into_uuid(), u64::from_le_bytes([a, b, c, d, e, f, g, h]))
}

fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the system has random numbers");
    bytes
}
