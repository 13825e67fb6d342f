//! The replicated configuration: resource definitions, the commands that change them, and the view that readers use.
//!
//! This module does no I/O and reads no clock. `argosy-catalog` applies the commands, and `admin` exposes them as an API.

pub mod account_store;
pub mod actions;
mod actor_rights;
mod admin_session;
pub mod archive;
mod as2;
mod basis;
mod budget;
pub mod codec;
pub mod command;
pub mod feature_level;
pub mod fields;
pub mod folders;
pub mod history;
pub mod inherit;
mod labels;
pub mod limits;
mod memo;
mod object_id;
mod object_map;
mod partners;
mod pause;
pub mod rejection;
mod reset;
pub mod resource;
mod resources;
mod rotation;
mod storage_path;
pub mod tables;
mod tenancy;
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing;
pub mod tombstones;
mod unused;
pub mod view;
pub mod withdrawals;

pub use account_store::Accounts;
pub use actor_rights::{actor_rights, has_file_content};
pub use admin_session::{AdminSession, AdminUser};
pub use as2::*;
pub use basis::RevisionSums;
pub use budget::{Budget, TenantSizes, pattern_bytes};
pub use codec::EncodedCommand;
pub use command::{
    Actor, ApprovalOptions, Command, Decision, Justification, Outcome, Precondition, Replay, Transaction,
};
pub use fields::*;
pub use memo::Memo;
pub use object_id::ObjectId;
pub use object_map::ObjectMap;
pub use pause::{Pausable, Pause, TransferPause};
pub use rejection::{Denial, Rejection, Violation};
pub use resource::{FieldError, KindMetadata, Registered, Resource, SpecError};
pub use resources::*;
pub use rotation::{Rotatable, Rotation};
pub use storage_path::StoragePath;
pub use tables::ephemeral::{EphemeralOp, EphemeralState, Lock, RevokedSession};
pub use tables::operational::{JobId, LeaseRecord, OperationalOp, OperationalState};
pub use tenancy::{Rights, TenantIds, TenantSet};
pub use tombstones::Tombstones;
pub use view::{AgeSource, Object, ObjectKey, ViewSource};
