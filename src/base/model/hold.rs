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

/// The libraries that choose the length of their writes, and close a file that their program cancels: how the SSH version of
/// each starts, and that length in bytes. The last two fill a packet of 32 KiB, so theirs depend on the length of our handles.
const LIBRARY_BLOCKS: [(&[u8], u64); 3] = [
    (b"SSH-2.0-paramiko", 32 * 1024),
    (b"SSH-2.0-JSCH", 32_698),
    (b"SSH-2.0-SSHJ", 32_747),
];

/// Returns the length of the writes of the client with this SSH version, if it is such a library.
///
/// Whole files are a multiple of it too often, so this is evidence only while the client has not confirmed the upload.
pub fn library_block(version: &[u8]) -> Option<u64> {
    let library = LIBRARY_BLOCKS.iter().find(|(start, _)| version.starts_with(start));
    library.map(|(_, block)| *block)
}

/// Returns whether a file of `size` bytes ends on a whole write of one of those libraries.
pub fn ends_on_library_block(size: u64) -> bool {
    LIBRARY_BLOCKS.iter().any(|(_, block)| size.is_multiple_of(*block))
}

/// Why a file is held.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HoldReason {
    /// Its transfer has `require_release`.
    #[default]
    Release,
    /// It ends where a cancelled upload does.
    Cancelled,
    /// It has the content of a file that the route has delivered.
    Repeat,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl HoldReason {
    /// Returns what is doubtful about the file. `original` is the tracking ID of the one that it repeats.
    pub fn doubt(self, original: Option<&str>) -> Option<String> {
        Some(match (self, original) {
            (Self::Cancelled, _) => "it ends where a cancelled upload does, so it is probably incomplete".to_owned(),
            (Self::Repeat, Some(original)) => {
                format!("it has the same content as file {original}, which was sent before")
            }
            (Self::Repeat, None) => "it has the same content as a file that was sent before".to_owned(),
            (Self::Release | Self::Unknown, _) => return None,
        })
    }
}

/// Returns whether a file of `size` bytes ends where a cancelled upload does.
///
/// The evidence is in the file itself, so it outlasts a pause, a restore and the loss of a quorum.
pub fn looks_cancelled(size: u64) -> bool {
    size > 0 && size.is_multiple_of(UPLOAD_BLOCK_BYTES.into())
}
