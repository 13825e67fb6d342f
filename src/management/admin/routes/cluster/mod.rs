//! The members of the cluster, its keys and its backups.

mod backup;
mod cluster_keys;
mod drain;
mod join_token;
pub(super) mod node;

use crate::request::dispatch::Route;

pub(super) fn routes() -> Vec<Route> {
    let subjects = [
        backup::routes,
        cluster_keys::routes,
        drain::routes,
        join_token::routes,
        node::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
