//! Reading and changing objects of any kind, and the approval and history of changes.

mod apply;
mod approval;
mod credentials;
mod export;
mod history;
mod object;
mod rollback;
mod rotation;

use crate::request::dispatch::Route;

pub(super) fn routes() -> Vec<Route> {
    let subjects = [
        apply::routes,
        approval::routes,
        credentials::routes,
        export::routes,
        history::routes,
        object::routes,
        rollback::routes,
        rotation::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
