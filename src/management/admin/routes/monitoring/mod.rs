//! Whether the cluster and the servers that it depends on are working.

pub mod diagnostics;
pub(super) mod doctor;
mod gateway;
pub(crate) mod health;
pub(super) mod status;

use crate::request::dispatch::Route;

pub(super) fn routes() -> Vec<Route> {
    let subjects = [diagnostics::routes, doctor::routes, health::routes, status::routes];
    subjects.iter().flat_map(|routes| routes()).collect()
}
