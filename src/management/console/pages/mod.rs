//! The pages, with one module per subject.

// Access.
mod access;
mod account_activity;
mod accounts;
mod partners;
mod setup;

// Activity.
mod activity;
mod files;
mod handlers;
mod reports;
mod storage_test;
mod transfers;

// Operations.
mod cluster;
mod overview;
mod sessions;

// Resources.
mod changes;
pub mod resources;

// Signing in and search.
mod profile;
mod search;
mod sign_in;

use axum::Router;

/// Returns the routes of all pages.
pub fn routes() -> Router {
    let routes: Vec<Router> = vec![
        // Access.
        access::routes(),
        accounts::routes(),
        partners::routes(),
        setup::routes(),
        // Activity.
        activity::routes(),
        files::routes(),
        reports::routes(),
        handlers::routes(),
        storage_test::routes(),
        transfers::routes(),
        // Operations.
        cluster::routes(),
        overview::routes(),
        sessions::routes(),
        // Resources.
        changes::routes(),
        resources::routes(),
        // Signing in and search.
        profile::routes(),
        search::routes(),
        sign_in::routes(),
    ];
    routes.into_iter().fold(Router::new(), Router::merge)
}
