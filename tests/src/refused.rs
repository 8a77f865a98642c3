//! Code that must not compile. Each example follows a similar one that compiles, to show that it fails for the right
//! reason.

/// If the lock is busy, there is no guard, so work that needs one cannot run.
///
/// ```no_run
/// # async fn run(lock: leasehold_mutex::Mutex) -> Result<(), Box<dyn std::error::Error>> {
/// if let Some(guard) = lock.try_acquire().await? {
///     guard.while_held(async {}).await?;
/// }
/// # Ok(()) }
/// ```
/// ```compile_fail
/// # async fn run(lock: leasehold_mutex::Mutex) -> Result<(), Box<dyn std::error::Error>> {
/// let perhaps = lock.try_acquire().await?;
/// perhaps.while_held(async {}).await?;
/// # Ok(()) }
/// ```
pub mod busy_lock_has_no_guard {}

/// A guard cannot be released twice, because `release` consumes it.
///
/// ```no_run
/// # async fn run(guard: leasehold_mutex::Guard) -> Result<(), Box<dyn std::error::Error>> {
/// guard.release().await?;
/// # Ok(()) }
/// ```
/// ```compile_fail
/// # async fn run(guard: leasehold_mutex::Guard) -> Result<(), Box<dyn std::error::Error>> {
/// guard.release().await?;
/// guard.release().await?;
/// # Ok(()) }
/// ```
pub mod guard_is_released_once {}

/// `into_any` hides the kind of the lock, so the guard has no fencing token afterwards.
///
/// ```no_run
/// # fn run(guard: leasehold_mutex::MutexGuard) {
/// let token = guard.fencing_token();
/// # }
/// ```
/// ```compile_fail
/// # fn run(guard: leasehold_mutex::MutexGuard) {
/// let token = guard.into_any().fencing_token();
/// # }
/// ```
pub mod any_guard_has_no_token {}
