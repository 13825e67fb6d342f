//! The handlers of the operations that `argosy_api` declares, with one module per subject.

pub mod access;
mod apply;
mod approval;
mod audit;
mod backup;
mod cluster_keys;
mod credentials;
pub mod diagnostics;
mod doctor;
mod drain;
mod encryption;
mod event_handler;
mod events;
mod export;
mod file;
mod gateway;
mod health;
mod history;
mod invitation;
mod job;
mod join_token;
pub mod login;
mod node;
mod object;
mod partner;
mod quota;
mod report;
mod rollback;
mod rotation;
mod schedule;
mod session;
mod share;
mod status;
mod storage;
pub mod support_bundle;
mod temporary_credential;
mod totp;
mod transfer;

use crate::request::dispatch::Route;

/// Returns the handlers of all operations.
pub fn all() -> Vec<Route> {
    let subjects = [
        access::routes,
        apply::routes,
        approval::routes,
        audit::routes,
        backup::routes,
        cluster_keys::routes,
        credentials::routes,
        diagnostics::routes,
        doctor::routes,
        drain::routes,
        event_handler::routes,
        events::routes,
        export::routes,
        file::routes,
        health::routes,
        history::routes,
        invitation::routes,
        job::routes,
        join_token::routes,
        login::routes,
        node::routes,
        object::routes,
        partner::routes,
        quota::routes,
        report::routes,
        rollback::routes,
        schedule::routes,
        rotation::routes,
        session::routes,
        share::routes,
        status::routes,
        encryption::routes,
        storage::routes,
        support_bundle::routes,
        temporary_credential::routes,
        totp::routes,
        transfer::routes,
    ];
    subjects.iter().flat_map(|routes| routes()).collect()
}
