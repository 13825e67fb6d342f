//! Tests of what concerns a storage as a whole.

mod disk;
mod encryption;
mod moved;
mod probe;
mod removal;
