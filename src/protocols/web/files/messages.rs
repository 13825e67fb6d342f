//! The queries, requests and responses of the file API. Their doc comments appear in the OpenAPI document.
//!
//! Names and paths in a query are bytes, because they need not be UTF-8.

use std::num::NonZeroU32;

use argosy_model::catalog::tables::shares::ShareSummary;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_model::units::{ByteSize, TimeSpan};
use argosy_vfs::{Attributes, FileType};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::conditions;
use crate::limits::{DEFAULT_PAGE_ENTRIES, MAX_ARCHIVE_PATHS, MAX_PAGE_ENTRIES, MAX_SHARED_FILES};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EmptyQuery {}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadQuery<'a> {
    /// Return metadata instead of content, including the quota of a folder.
    #[serde(default)]
    pub stat: bool,
    /// Return metadata, including a checksum of the file with this algorithm.
    pub checksum: Option<ChecksumAlgorithm>,
    /// Maximum number of folder entries per page.
    #[schemars(range(min = 1, max = MAX_PAGE_ENTRIES), extend("default" = DEFAULT_PAGE_ENTRIES))]
    pub limit: Option<usize>,
    /// List entries after this name. The `next` URL of the previous page sets it.
    #[schemars(with = "Option<String>")]
    pub after: Option<&'a [u8]>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct PostQuery<'a> {
    /// Create a folder at this path.
    #[serde(default)]
    pub mkdir: bool,
    /// Move to this path, which must start with `/`.
    #[schemars(with = "Option<String>")]
    pub move_to: Option<&'a [u8]>,
    /// Copy to this path. Folders are copied recursively.
    #[schemars(with = "Option<String>")]
    pub copy_to: Option<&'a [u8]>,
    /// Replace an existing file at the destination.
    #[serde(default)]
    pub overwrite: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteQuery {
    /// Also delete the folder's contents. Without this, the folder must be empty.
    #[serde(default)]
    pub recursive: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ArchiveQuery<'a> {
    /// Files and folders to include, as paths that start with `/`.
    #[serde(default, borrow)]
    #[schemars(with = "Vec<String>", length(max = MAX_ARCHIVE_PATHS))]
    pub path: Vec<&'a [u8]>,
    /// Files and folders to include, as `href` values from a folder listing.
    #[serde(default)]
    #[schemars(length(max = MAX_ARCHIVE_PATHS))]
    pub href: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetAttributes {
    #[schemars(with = "Option<UnixMillis>")]
    pub modified: Option<String>,
    #[schemars(pattern("^0?[0-7]{3}$"))]
    pub mode: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct Entry {
    /// A name that is not valid UTF-8 is converted lossily, but `href` is always exact.
    name: String,
    #[schemars(extend("enum" = ["file", "folder", "link", "other"]))]
    r#type: &'static str,
    modified: UnixMillis,
    #[schemars(pattern("^[0-7]{4}$"))]
    mode: String,
    href: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<Checksum>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
}

impl Entry {
    pub fn new(path: &VirtualPath, attributes: &Attributes) -> Self {
        let is_file = attributes.file_type == FileType::File;
        Self {
            name: String::from_utf8_lossy(path.file_name().unwrap_or_default()).into_owned(),
            r#type: match attributes.file_type {
                FileType::File => "file",
                FileType::Folder => "folder",
                FileType::Link => "link",
                FileType::Partial | FileType::Other => "other",
            },
            modified: attributes.modified,
            mode: format!("{:04o}", attributes.mode),
            href: super::href(path, attributes.file_type == FileType::Folder),
            size: is_file.then_some(attributes.size),
            etag: is_file.then(|| conditions::etag(attributes)),
            checksum: None,
            quota: None,
        }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub enum ChecksumAlgorithm {
    #[serde(rename = "sha-256")]
    Sha256,
    #[serde(rename = "sha-512")]
    Sha512,
    #[serde(rename = "sha-1")]
    Sha1,
    #[serde(rename = "md5")]
    Md5,
}

#[derive(Serialize, JsonSchema)]
pub struct Checksum {
    pub algorithm: ChecksumAlgorithm,
    pub value: String,
}

#[derive(Serialize, JsonSchema)]
pub struct Quota {
    pub used_bytes: u64,
    pub max_bytes: Option<u64>,
    pub used_files: u64,
    pub max_files: Option<u64>,
}

/// One page of a folder's entries, sorted by name.
#[derive(Serialize, JsonSchema)]
pub struct Folder {
    pub entries: Vec<Entry>,
    /// The URL of the next page.
    pub next: Option<String>,
    pub path: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ShareKind {
    Download,
    Upload,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateShare {
    pub kind: ShareKind,
    /// The file or folder to download, or the folder to upload into.
    #[schemars(with = "Option<String>")]
    pub path: Option<VirtualPath>,
    /// Several files to download, instead of `path`.
    #[serde(default)]
    #[schemars(with = "Vec<String>", length(max = MAX_SHARED_FILES))]
    pub paths: Vec<VirtualPath>,
    /// How long the link is valid, such as `12h`. The default is `7d`.
    #[schemars(with = "Option<String>")]
    pub lifetime: Option<TimeSpan>,
    /// The password that the link's holder must enter.
    pub password: Option<String>,
    /// Maximum number of downloads of each file (by default unlimited) or uploads (by default 20).
    #[schemars(range(max = u32::MAX))]
    pub max_uses: Option<NonZeroU32>,
    /// Maximum size of each uploaded file. The default is `1GB`.
    #[schemars(with = "Option<String>")]
    pub max_file_size: Option<ByteSize>,
    /// A message of up to 500 characters for the link's page and mail.
    #[serde(default)]
    pub message: String,
    /// Send the link to these e-mail addresses, at most 10. Each may have a name, as in `Rita Roe <rita@example.org>`.
    #[serde(default)]
    pub recipients: Vec<String>,
    /// Only the recipients can use the link, after they have entered a code that is sent to them.
    #[serde(default)]
    pub restricted: bool,
    /// A link to a folder also covers the files that are added or changed later. Otherwise it can have 10,000 entries.
    #[serde(default)]
    pub include_later_files: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct CreatedShare {
    #[serde(flatten)]
    pub share: ShareSummary,
    /// The link. It is returned only once.
    pub url: String,
    /// The recipients to whom it could not be sent.
    pub not_sent_to: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct ShareList {
    /// The links that have not ended.
    pub shares: Vec<ShareSummary>,
    /// The latest links that have expired or were revoked.
    pub ended: Vec<ShareSummary>,
}
