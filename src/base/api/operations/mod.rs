//! The operations, with one module per subject.

use crate::operation::Declaration;

pub mod accounts;
pub mod alerts;
pub mod approval;
pub mod archive;
pub mod audit;
pub mod changes;
pub mod cluster;
pub mod credentials;
pub mod diagnostics;
pub mod doctor;
pub mod encryption;
pub mod files;
pub mod findings;
pub mod handlers;
pub mod login;
pub mod objects;
pub mod onboarding;
pub mod partner_removal;
pub mod partners;
pub mod reports;
pub mod rotation;
pub mod schedules;
pub mod status;
pub mod storage_files;
pub mod storage_moves;
pub mod stored_files;
pub mod support;
pub mod transfers;
pub mod usage;

/// Returns the declarations of all operations.
pub fn declarations() -> impl Iterator<Item = &'static Declaration> {
    let subjects = [
        accounts::DECLARATIONS,
        alerts::DECLARATIONS,
        approval::DECLARATIONS,
        archive::DECLARATIONS,
        audit::DECLARATIONS,
        changes::DECLARATIONS,
        cluster::DECLARATIONS,
        credentials::DECLARATIONS,
        diagnostics::DECLARATIONS,
        doctor::DECLARATIONS,
        encryption::DECLARATIONS,
        files::DECLARATIONS,
        handlers::DECLARATIONS,
        login::DECLARATIONS,
        objects::DECLARATIONS,
        partners::DECLARATIONS,
        onboarding::DECLARATIONS,
        partner_removal::DECLARATIONS,
        reports::DECLARATIONS,
        schedules::DECLARATIONS,
        rotation::DECLARATIONS,
        status::DECLARATIONS,
        support::DECLARATIONS,
        storage_files::DECLARATIONS,
        storage_moves::DECLARATIONS,
        stored_files::DECLARATIONS,
        transfers::DECLARATIONS,
        usage::DECLARATIONS,
    ];
    subjects.into_iter().flatten().map(|declaration| declaration())
}
