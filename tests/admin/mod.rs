//! Tests of the admin API.

mod api;
pub mod approval;
mod changes;
pub(super) mod events;
mod generated_clients;
mod history;
mod openapi;
mod port;
mod roles;
mod search;
mod stored_files;
pub(super) mod tenant_budgets;
mod tenant_names;
mod tenant_privacy;
pub(super) mod tenants;
