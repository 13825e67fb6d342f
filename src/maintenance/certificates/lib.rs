//! Keeps certificates usable: renews them, also through ACME, refreshes revocation lists and warns of expiry.

pub mod crl_refresh;
pub mod expiry;
mod limits;
pub mod metrics;
pub mod renewal;
pub mod rotation;
