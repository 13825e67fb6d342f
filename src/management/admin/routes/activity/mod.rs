//! What has happened: events, the audit log, tracked files and reports.

pub(super) mod audit;
pub(super) mod events;
pub(super) mod file;
mod proof;
mod report;

use crate::request::dispatch::Route;

pub(super) fn routes() -> Vec<Route> {
    let subjects = [
        audit::routes,
        events::routes,
        file::routes,
        proof::routes,
        report::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
