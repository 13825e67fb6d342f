//! Why a transfer holds a file until a person decides.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The length of a write that we advertise to SFTP clients, in bytes.
///
/// A client that is cancelled closes its file after a whole write. So this must be a length of which the size of a real
/// file is no more often a multiple than chance has it.
///
/// It is also not in whole KiB for speed. The OpenSSH client reads each block into a buffer that starts 16 bytes after a
/// page boundary. On AMD Zen 3, that copy is four times slower if the source is page-aligned.
pub const UPLOAD_BLOCK_BYTES: u32 = 255 * 1024 - 32;

/// Why a file is held.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HoldReason {
    /// Its transfer has `require_release`.
    #[default]
    Release,
    /// It ends where a cancelled upload does.
    Cancelled,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl HoldReason {
    /// Returns what is doubtful about the file.
    pub fn doubt(self) -> Option<&'static str> {
        match self {
            Self::Cancelled => Some("it ends where a cancelled upload does, so it is probably incomplete"),
            Self::Release | Self::Unknown => None,
        }
    }
}

/// Returns whether a file of `size` bytes ends where a cancelled upload does.
///
/// The evidence is in the file itself, so it outlasts a pause, a restore and the loss of a quorum.
pub fn looks_cancelled(size: u64) -> bool {
    size > 0 && size.is_multiple_of(UPLOAD_BLOCK_BYTES.into())
}
