//! The contents, archives, encryption, moves and quotas of storages.

mod archive;
mod encryption;
mod file;
mod moves;
mod quota;
pub(super) mod storage;

use crate::request::dispatch::Route;

pub(super) fn routes() -> Vec<Route> {
    let subjects = [
        archive::routes,
        encryption::routes,
        file::routes,
        moves::routes,
        quota::routes,
        storage::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
