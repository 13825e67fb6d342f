//! Slows down and bans clients after failed logins.

pub mod backoff;
pub mod bans;
pub mod throttle;
