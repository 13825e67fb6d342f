//! TLS certificates, authorities and revocation lists.

pub(super) mod cert_expiry;
mod cert_rotation;
pub(super) mod live_changes;
mod renewal;
