//! The work that runs without a client: transfers, event handlers, schedules and jobs.

pub(super) mod event_handler;
pub(super) mod job;
mod partner_key;
mod pause;
mod schedule;
pub(super) mod transfer;

use crate::request::dispatch::Route;

pub(super) fn routes() -> Vec<Route> {
    let subjects = [
        event_handler::routes,
        job::routes,
        partner_key::routes,
        pause::routes,
        schedule::routes,
        transfer::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
