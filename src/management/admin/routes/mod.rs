//! The handlers of the operations that `argosy_api` declares, with one module per subject.

pub mod accounts;
mod activity;
pub(crate) mod alerts;
mod automation;
mod cluster;
mod configuration;
pub mod login;
pub mod monitoring;
mod partner;
mod storages;
pub mod support_bundle;

use crate::request::dispatch::Route;

/// Returns the handlers of all operations.
pub fn all() -> Vec<Route> {
    let subjects = [
        accounts::routes,
        activity::routes,
        alerts::routes,
        automation::routes,
        cluster::routes,
        configuration::routes,
        login::routes,
        monitoring::routes,
        partner::routes,
        storages::routes,
        support_bundle::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
