//! Authentication, authorization, lockout and revocation.

mod access_matrix;
pub(super) mod auth_methods;
pub(super) mod bans;
mod certificates;
mod expiry;
pub(super) mod logins;
pub(super) mod preauth;
mod restrictions;
mod revoke;
mod self_service;
