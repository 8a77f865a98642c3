//! The work that locks cause on a real server, counted in commands, messages and values. `scripts/bench` measures the
//! time that this work takes.

mod locks;
mod scripts;
