//! A mutex that is not poisoned by panics.
//!
//! In unit tests it wraps loom's mutex, so that loom can explore every order in which threads lock it. A unit test that
//! uses this mutex therefore has to run inside `loom::model`.

use std::sync::PoisonError;
#[cfg(not(test))]
pub(crate) use std::sync::{Mutex as Plain, MutexGuard};

#[cfg(test)]
pub(crate) use loom::sync::{Mutex as Plain, MutexGuard};

/// A mutex that can still be locked after a panic. Use it only for data that is valid at every moment.
#[derive(Default)]
pub(crate) struct Mutex<T>(Plain<T>);

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Plain::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
