//! Authentication, authorization, lockout and revocation.

mod access_matrix;
pub(super) mod auth_methods;
pub(super) mod bans;
mod certificates;
mod expiry;
mod key_formats;
pub(super) mod logins;
pub(super) mod overload;
pub(super) mod preauth;
mod restrictions;
mod revoke;
mod self_service;
mod theft;
