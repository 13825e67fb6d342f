//! The rules that involve several objects. Both groups are pure functions of a view and a change.
//!
//! - `integrity` is checked when a command is applied, so its rules hold even under concurrent changes. Prefer it.
//! - [`check_proposal`] is checked by the node that proposes an administrator's change. It is for rules that concern
//!   the caller, or whose result may differ between releases, which must all apply a command in the same way.
//!
//! [`files`] applies the same boundaries to what an administrator does with a file.

pub mod approval;
pub(super) mod as2;
pub(super) mod crossing;
pub(super) mod encryption;
pub mod files;
pub(super) mod folders;
pub(super) mod holds;
pub(super) mod integrity;
pub(super) mod partners;
mod proposal;
pub(super) mod restricted;
pub(super) mod tenant_logins;
mod tenant_names;
pub(super) mod tenants;
mod transfers;

pub use proposal::{ProposalError, check_proposal};
