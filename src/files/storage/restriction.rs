//! The restrictions of remote servers, and the options that help.

use argosy_util::error::{Explain, Message};

/// A restriction of a remote server that can be the cause of a failure. Transfers, mounts and the test of a storage take
/// their advice from here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restriction {
    /// It refuses the name of a temporary file.
    TemporaryNames,
    /// It refuses to rename.
    NoRename,
    /// It refuses to delete.
    NoDelete,
    /// It refuses to list a folder.
    NoListing,
    /// It refuses to look up a single file, or gives wrong results.
    NoStat,
    /// It reports no sizes or wrong ones.
    WrongSizes,
    /// It reports another time for each lookup.
    WrongTimes,
    /// It removes or locks a file that has been read.
    ReadOnce,
    /// It refuses to send a file that has been uploaded.
    NoReadBack,
    /// It removes each upload as soon as it is closed.
    CollectsUploads,
    /// It allows few connections.
    FewConnections,
}

impl Restriction {
    /// Returns the advice. It is conditional, because a server's reply seldom proves the cause.
    pub fn hint(self) -> &'static str {
        match self {
            Self::TemporaryNames => {
                "if the server refuses temporary names, give a transfer a \
                 `temporary_name` that the partner does not collect (`--temporary-name '{id}.part'`), or turn off \
                 `rename` on the storage (`--rename false`)"
            }
            Self::NoRename => "if the server cannot rename, turn off `rename` on the storage (`--rename false`)",
            Self::NoDelete => "if deleting is not allowed, give the transfer `after: rename` or `after: keep`",
            Self::NoListing => {
                "if the folder cannot be listed, a transfer can still deliver to it with `overwrite: replace`"
            }
            Self::NoStat => {
                "if the server cannot look up single files, turn off `stat` on the storage (`--stat false`)"
            }
            Self::WrongSizes => {
                "if the server's sizes are missing or wrong, set `ignore_sizes` on the storage (`--ignore-sizes true`)"
            }
            Self::WrongTimes => {
                "if the server's times keep changing, set `ignore_times` on the storage (`--ignore-times true`)"
            }
            Self::ReadOnce => {
                "if the server gives each file out once, set `read_once` on the storage (`--read-once true`)"
            }
            Self::NoReadBack => "if the server does not allow reading an upload, give the transfer `verify: size`",
            Self::CollectsUploads => {
                "if the server collects each upload, give a transfer `temporary_name: none` \
                 (`--temporary-name none`), or turn off `rename` on the storage (`--rename false`)"
            }
            Self::FewConnections => {
                "if the server allows few connections, lower `max_connections` on the storage (`--max-connections`)"
            }
        }
    }

    /// Returns the detail of `cause` with the advice.
    pub fn message(self, cause: impl Explain) -> Message {
        Message::hinted(cause.explain().detail, self.hint())
    }
}
