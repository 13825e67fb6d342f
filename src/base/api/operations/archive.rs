//! The archive, which keeps what was delivered, deleted, replaced or refused on our own storages.

use argosy_model::catalog::StoragePath;
pub use argosy_model::catalog::archive::ArchiveReason;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::files::Period;
use crate::options::{Binary, Paging};
use crate::stored_files::FileQuery;

operations! {
    /// List the files in the archive, the latest first.
    ///
    /// The period is that in which they were archived. A partner, a path or a period makes the search faster.
    ListArchivedFiles: GET "/api/v1/archive", Auditor + Tenants {
        Query filter: ArchiveFilter, Query period: Period, Query page: Paging,
    } -> ArchivedFiles;

    /// Download a file from the archive of a storage.
    ///
    /// This needs the permission `file_content`.
    DownloadArchivedFile: GET "/api/v1/archive/{name}/download", Auditor + Tenants {
        Path name: Name, Query file: FileQuery,
    } -> Binary;

    /// Put archived files back. Each has its own result.
    ///
    /// Restoring a file to another folder, or for delivery, needs the permission `file_content`.
    RestoreFiles: POST "/api/v1/restores", Operator + Tenants { Body selection: RestoreSelection } -> FileResults;

    /// Destroy every copy of some files that is on our own storages. This cannot be undone.
    EraseFiles: POST "/api/v1/erasures", Owner + Tenants { Body selection: EraseSelection } -> Erasure;
}

/// Maximum number of files in one request.
pub const MAX_SELECTED_FILES: usize = 100;

/// The conditions that an archived file must all meet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ArchiveFilter {
    /// The partner to which it belongs.
    pub partner: Option<Name>,
    /// Where it was, as `STORAGE:/PATH`: the file itself, or a folder above it.
    #[schemars(length(min = 1, max = 8192))]
    pub path: Option<String>,
    /// A part of its name, a glob for all of it, or its tracking ID.
    #[schemars(length(min = 1, max = 255))]
    pub name: Option<String>,
    /// It is there for one of these reasons.
    #[schemars(length(max = 16))]
    pub reason: Vec<ArchiveReason>,
}

/// A file in the archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchivedFile {
    /// Where it is kept, which names it in other requests.
    pub location: StoragePath,
    /// Where it was.
    pub original: StoragePath,
    /// Its tracking ID, if it has one.
    pub tracking_id: Option<String>,
    /// Why it is there.
    pub reason: ArchiveReason,
    /// Its size in bytes.
    pub size: u64,
    /// When it was archived.
    pub archived_at: UnixMillis,
    /// When its period ends.
    pub expires_at: UnixMillis,
    /// The partner to which it belongs.
    pub partner: Option<Name>,
    /// The reason of the legal hold that keeps it beyond its period.
    pub hold: Option<String>,
}

/// One page of archived files.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ArchivedFiles {
    /// The files.
    pub files: Vec<ArchivedFile>,
    /// Why files may be missing, such as a storage that does not respond.
    pub gaps: Vec<String>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// The files to restore.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreSelection {
    /// The `location` of each.
    #[schemars(length(min = 1, max = MAX_SELECTED_FILES))]
    pub files: Vec<StoragePath>,
    /// The folder to put them in. By default, each goes back to where it was.
    pub folder: Option<StoragePath>,
    /// Replace a file of the same name, which then goes to the archive.
    pub replace: bool,
    /// Also restore a file that a transfer would then deliver.
    pub deliver: bool,
    /// Only say what would happen.
    pub dry_run: bool,
}

/// The files to erase.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EraseSelection {
    /// Tracking IDs.
    #[schemars(length(max = MAX_SELECTED_FILES), inner(length(min = 1, max = 64)))]
    pub ids: Vec<String>,
    /// The `location` of archived files. One that has a tracking ID stands for all copies with that ID.
    #[schemars(length(max = MAX_SELECTED_FILES))]
    pub files: Vec<StoragePath>,
    /// Only say what would happen.
    pub dry_run: bool,
}

/// What was done at one place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileResult {
    /// The restored file, or the erased copy.
    pub location: StoragePath,
    /// The transfers that deliver a restored file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<Name>,
    /// Why it was not done.
    pub error: Option<String>,
    /// What to do about that.
    pub hint: Option<String>,
}

/// The results of a request about several files.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct FileResults {
    /// One for each file.
    pub files: Vec<FileResult>,
}

/// The result of an erasure.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Erasure {
    /// The copies on our own storages. One with an `error` remains.
    pub files: Vec<FileResult>,
    /// The copies that exist or may exist where Argosy cannot erase them.
    pub unreachable: Vec<String>,
}
