//! Proposes, plans, compares and reverts changes to the catalog.

pub mod approval;
pub mod build;
mod concealed;
pub mod diff;
pub mod enforced;
mod events;
pub(crate) mod grouping;
pub mod history;
pub(crate) mod lifted_lists;
pub mod merge;
pub mod observed;
pub mod partner_files;
pub mod partner_folders;
pub mod plan;
pub mod planning;
pub mod prerequisites;
pub mod propose;
mod relayed_shares;
pub mod retry;
pub mod rollback;
mod storage_roots;
pub mod three_way;
pub mod undo;
