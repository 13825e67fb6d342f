//! The pages, with one module per subject.

// Access.
mod access;
mod account_activity;
mod accounts;
pub mod archive;
mod as2_receipts;
mod directory;
mod partners;
mod setup;

// Activity.
mod activity;
mod alerts;
mod file_queue;
mod files;
mod handlers;
mod pause;
mod recipes;
mod reports;
mod timeline;
mod transfers;

// Operations.
mod backup;
mod cluster;
mod doctor;
mod overview;
mod sessions;
mod support_bundle;

// Resources.
pub mod approvals;
mod changes;
mod credentials;
pub mod folders;
mod keys;
mod partner_export;
pub mod resources;
mod rotations;
pub mod schedule;
mod services;
mod settings;
mod storages;
mod tenant_setup;

// Signing in and search.
pub mod docs;
mod identifier;
mod profile;
mod proof;
mod search;
mod server_password;
mod sign_in;

use axum::Router;

/// Returns the routes of all pages.
pub fn routes() -> Router {
    let routes: Vec<Router> = vec![
        // Access.
        access::routes(),
        accounts::routes(),
        as2_receipts::routes(),
        directory::routes(),
        partners::routes(),
        setup::routes(),
        // Activity.
        activity::routes(),
        alerts::routes(),
        archive::routes(),
        files::routes(),
        reports::routes(),
        handlers::routes(),
        recipes::routes(),
        transfers::routes(),
        // Operations.
        backup::routes(),
        cluster::routes(),
        doctor::routes(),
        overview::routes(),
        sessions::routes(),
        support_bundle::routes(),
        // Resources.
        approvals::routes(),
        changes::routes(),
        credentials::routes(),
        folders::routes(),
        keys::routes(),
        partner_export::routes(),
        resources::routes(),
        rotations::routes(),
        schedule::routes(),
        services::routes(),
        settings::routes(),
        storages::routes(),
        tenant_setup::routes(),
        // Signing in and search.
        profile::routes(),
        identifier::routes(),
        proof::routes(),
        server_password::routes(),
        docs::routes(),
        search::routes(),
        sign_in::routes(),
    ];
    routes.into_iter().fold(Router::new(), Router::merge)
}
