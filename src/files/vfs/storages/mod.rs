//! What concerns a storage as a whole: its backend, its health and its periodic cleanups.

pub(super) mod backends;
pub mod coordination;
pub(super) mod encryption;
pub(super) mod health;
pub mod moving;
pub mod probe;
pub mod staging_gc;
pub mod standby;
pub mod statement;
