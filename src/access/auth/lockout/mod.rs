//! Slows down and bans clients after failed logins.

pub mod backoff;
pub mod bans;
pub mod leader;
mod slots;
pub mod throttle;
