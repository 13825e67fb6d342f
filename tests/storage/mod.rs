//! Object storage, quotas and scanning.

mod archive;
mod bucket_admin;
mod bucket_clients;
mod bucket_cluster;
mod bucket_failures;
mod encryption;
pub mod matrix;
mod quotas;
mod remote;
mod remote_admin;
pub mod scanning;
mod sites;
