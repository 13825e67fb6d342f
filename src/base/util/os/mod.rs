//! Calls that differ between operating systems, and that several crates need.
//!
//! A node on macOS uses the portable versions. The feature `portable` selects them on Linux too, so that they are tested.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[path = "linux.rs"]
mod system;
#[cfg(all(unix, any(not(target_os = "linux"), feature = "portable")))]
#[path = "portable.rs"]
mod system;
#[cfg(windows)]
#[path = "windows.rs"]
mod system;

pub use self::system::*;
