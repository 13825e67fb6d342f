//! Slows down and bans clients after failed logins.

pub mod backoff;
pub mod bans;
mod slots;
pub mod throttle;
