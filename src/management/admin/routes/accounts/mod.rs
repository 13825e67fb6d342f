//! The access, credentials, sessions and share links of accounts.

pub mod access;
mod external_folders;
pub(super) mod invitation;
pub(super) mod session;
mod share;
mod temporary_credential;
mod totp;

use crate::request::dispatch::Route;

pub(super) fn routes() -> Vec<Route> {
    let subjects = [
        access::routes,
        external_folders::routes,
        invitation::routes,
        session::routes,
        share::routes,
        temporary_credential::routes,
        totp::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
