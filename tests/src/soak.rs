//! Shortens long loops, except in endurance tests.

/// Whether this run of `scripts/test` tries only a part of long lists.
#[must_use]
pub fn is_quick() -> bool {
    std::env::var_os("LEASEHOLD_QUICK").is_some()
}

/// Whether this is a run of `scripts/test --soak`.
#[must_use]
pub fn is_soak() -> bool {
    std::env::var_os("LEASEHOLD_SOAK").is_some()
}

/// How many rounds a long loop runs: `full` with `scripts/test --soak`, and a tenth otherwise.
#[must_use]
pub fn rounds(full: u32) -> u32 {
    if is_soak() { full } else { full.div_ceil(10) }
}
