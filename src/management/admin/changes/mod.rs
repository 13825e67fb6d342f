//! Proposes, plans, compares and reverts changes to the catalog.

pub mod access;
pub mod approval;
pub mod build;
mod concealed;
pub mod consequences;
pub mod diff;
pub mod enforced;
mod events;
mod gateway_claims;
mod hazards;
pub mod history;
pub mod merge;
pub mod new_homes;
pub mod partner_files;
pub mod partner_folders;
pub(crate) mod pgp_recipients;
pub mod plan;
pub mod prerequisites;
pub mod propose;
pub mod retry;
pub mod rollback;
mod storage_roots;
pub mod three_way;
pub mod undeliverable;
