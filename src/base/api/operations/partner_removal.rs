//! The deletion of a partner, and the files that it leaves.

pub use argosy_model::catalog::tables::removals::RemovalState;
use argosy_model::catalog::{Kind, ObjectKey, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;
use crate::changes::{Changed, Planned};
use crate::findings::{Finding, FindingCode};
use crate::options::{DryRun, Idempotency, ReadOptions, WriteOptions};

operations! {
    /// Delete a partner with everything that belongs to it.
    ///
    /// Each object also requires the write role of its kind. The response waits a few seconds for the files.
    DeletePartner: POST "/api/v1/partners/{name}/delete", Operator + Tenants {
        Path name: Name, Query write: WriteOptions, Query dry_run: DryRun, Headers idempotency: Idempotency,
        OptionalBody options: DeletionOptions,
    } -> Changed<PartnerDeletion>;
    /// List the deleted partners and accounts that still have files, newest first.
    ListDeletedPartners: GET "/api/v1/deleted-partners", Viewer + Tenants { Query read: ReadOptions } -> DeletedPartners;
    /// Delete the files that were kept of the deleted partners and accounts of this name.
    PurgePartner: DELETE "/api/v1/deleted-partners/{name}", Operator + Tenants {
        Path name: Name, Query write: WriteOptions, Query dry_run: DryRun, Headers idempotency: Idempotency,
    } -> Changed<Planned>;
}

/// The options of the deletion of a partner.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeletionOptions {
    /// Delete its files instead of moving them aside. This cannot be undone.
    pub delete_files: bool,
    /// The `digest` of a dry run. The deletion fails if it would now concern other objects or folders.
    #[schemars(length(max = 64))]
    pub digest: Option<String>,
}

/// What the deletion of a partner does.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct PartnerDeletion {
    /// Whether the deletion was only planned.
    pub dry_run: bool,
    /// Whether the planned deletion would need approval.
    pub needs_approval: bool,
    /// Identifies the objects with their revisions, and the folders.
    pub digest: String,
    /// The objects that go.
    pub deleted: Vec<Open<ObjectKey>>,
    /// The shared objects, which stay.
    pub kept: Vec<KeptObject>,
    /// The folders that the partner uses.
    pub folders: Vec<DeletionFolder>,
    /// The uploads, downloads and deliveries that have not finished, each as a clause.
    pub in_flight: Vec<String>,
}

impl PartnerDeletion {
    /// Iterates over those of the `findings` of a deletion that do not repeat its `folders`.
    pub fn further_findings(findings: &[Finding]) -> impl Iterator<Item = &Finding> {
        let repeats = |code| matches!(code, FindingCode::FilesMoved | FindingCode::FilesStay);
        findings.iter().filter(move |finding| !repeats(finding.code))
    }
}

/// An object that stays when a partner is deleted.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct KeptObject {
    /// The object.
    pub object: Open<ObjectKey>,
    /// What changes for it, as a clause that follows its name.
    pub effect: String,
}

/// A folder of a partner that is deleted.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DeletionFolder {
    /// The folder.
    pub folder: StoragePath,
    /// Why it stays as it is. Null if its files are moved aside or deleted.
    pub stays_because: Option<String>,
}

/// The deleted partners that still have files.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DeletedPartners {
    /// The partners. A name can occur several times.
    pub partners: Vec<DeletedPartner>,
}

/// The files of a deleted partner or account.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DeletedPartner {
    /// `partner` or `account`.
    pub kind: Open<Kind>,
    /// The name that it had.
    pub name: Name,
    /// The revision that deleted it. Undoing that change moves the files back.
    pub revision: u64,
    /// The time of the deletion.
    pub deleted_at: UnixMillis,
    /// The state of the files.
    pub state: Open<RemovalState>,
    /// Why the work on the files does not proceed. It is retried.
    pub error: Option<String>,
    /// The folders that only it used.
    pub folders: Vec<StoragePath>,
    /// Where their files are kept.
    pub kept_in: Vec<StoragePath>,
    /// Its folders that stayed, as when others use them. No new partner gets them before a purge.
    pub shared: Vec<StoragePath>,
}
