//! What happens to a file once it has been downloaded.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{FieldError, Mount};
use crate::path::VirtualPath;

/// What happens to a file once the account has downloaded all of it, whatever the grants allow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AfterDownload {
    /// What happens to the file.
    #[schemars(extend("x-hint" = ""))]
    pub action: DownloadAction,
    /// Only files below this path, as the account sees it, such as `/outbox`. By default, all files of the home or mount.
    #[schemars(extend("x-label" = "Folder"))]
    pub path: Option<VirtualPath>,
    /// The folder for `archive`, as the account sees it. It must be in the same home or mount.
    pub archive: Option<VirtualPath>,
}

/// What happens to a downloaded file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DownloadAction {
    /// Leave the file.
    #[default]
    Keep,
    /// Delete the file.
    Delete,
    /// Move the file to the archive folder. It gets another name if its own is taken there.
    Archive,
}

impl AfterDownload {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the file at the virtual path `path` is deleted or archived.
    pub fn applies_to(&self, path: &VirtualPath) -> bool {
        self.action != DownloadAction::Keep
            && self.path.as_ref().is_none_or(|folder| path.is_within(folder))
            && !self.archive.as_ref().is_some_and(|archive| path.is_within(archive))
    }
}

impl Mount {
    /// Checks that `after_download` is complete and stays within the mount.
    pub(crate) fn validate_after_download(&self) -> Result<(), FieldError> {
        let AfterDownload { action, path, archive } = &self.after_download;
        let path = path.as_ref().unwrap_or(&self.path);
        let outside = format!("is outside its mount at {}", self.path);
        let (field, reason) = match (action, archive) {
            _ if !path.is_within(&self.path) => ("path", Message::new(outside.as_str())),
            (DownloadAction::Archive, None) => ("archive", Message::new("is required to archive files")),
            (DownloadAction::Delete, Some(_)) => {
                ("archive", Message::new("cannot be combined with the action `delete`"))
            }
            (_, Some(archive)) if !archive.is_within(&self.path) => ("archive", Message::new(outside.as_str())),
            (_, Some(archive)) if path.is_within(archive) => (
                "archive",
                Message::hinted("contains the files to archive", "choose another folder"),
            ),
            _ => return Ok(()),
        };
        Err(FieldError::new(field, reason).within("after_download"))
    }
}
