//! Operations on one file of a storage. In their paths, `{name}` is the storage.

use argosy_model::catalog::StoragePath;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::options::Binary;

operations! {
    /// Get the size and the tracking ID of a file in a storage.
    GetStoredFile: GET "/api/v1/stored-files/{name}", Auditor + Tenants {
        Path name: Name, Query file: FileQuery,
    } -> StoredFile;

    /// Rename a file in a storage, or move it to another folder or storage.
    ///
    /// It never replaces a file. A move beyond one partner's folders needs the permission `file_content`.
    MoveFile: POST "/api/v1/stored-files/{name}/move", Operator + Tenants {
        Path name: Name, Query file: FileQuery, Body to: MoveTarget,
    } -> ChangedFile;

    /// Delete a file in a storage. It goes to the archive.
    DeleteFile: POST "/api/v1/stored-files/{name}/delete", Operator + Tenants {
        Path name: Name, Query file: FileQuery,
    } -> ChangedFile;

    /// Download a file from a storage.
    ///
    /// This needs the permission `file_content`.
    DownloadFile: GET "/api/v1/stored-files/{name}/download", Auditor + Tenants {
        Path name: Name, Query file: FileQuery,
    } -> Binary;

    /// Upload a file to a storage.
    ///
    /// This needs the permission `file_content`, and the header `Content-Length`. The file is durable on success.
    UploadFile: POST "/api/v1/stored-files/{name}/upload", Operator + Tenants {
        Path name: Name, Query file: FileQuery, Query options: UploadOptions, Content content: Binary,
    } -> ChangedFile;
}

/// Selects a file of a storage.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FileQuery {
    /// The path of the file within the storage.
    pub path: VirtualPath,
}

/// Where a file is to be.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct MoveTarget {
    /// The storage. By default, the file stays in its own.
    #[serde(default)]
    pub storage: Option<Name>,
    /// The new path, including the name of the file. Missing folders are created.
    pub path: VirtualPath,
}

/// The options of an upload.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UploadOptions {
    /// Replace a file of that name.
    pub replace: bool,
}

/// A file in a storage.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StoredFile {
    /// Its size in bytes.
    pub size: u64,
    /// The time of its last change.
    pub modified: UnixMillis,
    /// Its tracking ID, if it has one.
    pub tracking_id: Option<String>,
    /// Up to 20 transfers that take files from its folder.
    pub transfers: Vec<TakenNames>,
}

/// The names that a transfer takes from a folder.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TakenNames {
    /// The transfer.
    pub transfer: Name,
    /// A name must match one of these patterns, if there are any.
    pub include: Vec<String>,
    /// It must match none of these.
    pub exclude: Vec<String>,
    /// The path below the transfer's source must match this regular expression.
    pub regex: Option<String>,
}

/// A file that was renamed, moved, deleted or uploaded.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ChangedFile {
    /// Where it is now, or where it was before its deletion.
    pub location: StoragePath,
    /// Its tracking ID, if it has one.
    pub tracking_id: Option<String>,
    /// The transfers that select it there.
    pub pending: Vec<Name>,
}
