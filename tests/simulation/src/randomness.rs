//! Derives all random numbers of a thread from its seed, also those that libraries ask the system for: ids, and the
//! order of hash maps.

use std::cell::RefCell;

thread_local! {
    static SEEDED: RefCell<Option<fastrand::Rng>> = const { RefCell::new(None) };
}

/// From now on, this thread gets all random numbers from the seed.
pub fn seed_this_thread(seed: u64) {
    SEEDED.set(Some(fastrand::Rng::with_seed(seed)));
}

/// Replaces the function of the C library in the whole program.
///
/// # Safety
///
/// `buffer` must be valid for writes of `length` bytes, as for the original function.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "a function of the C library cannot be replaced in safe code")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    // SAFETY: the caller guarantees that `buffer` is valid for `length` bytes.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
    fill(bytes).map_or(-1, |()| length.cast_signed())
}

#[cfg(target_os = "linux")]
fn fill(bytes: &mut [u8]) -> std::io::Result<()> {
    use std::fs::File;
    use std::io::Read;
    // While a thread ends, its seed may already be gone.
    let seeded = SEEDED
        .try_with(|seeded| seeded.borrow_mut().as_mut().map(|random| random.fill(bytes)).is_some());
    if seeded == Ok(true) { Ok(()) } else { File::open("/dev/urandom")?.read_exact(bytes) }
}
