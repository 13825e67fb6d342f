//! Storage backends: POSIX file systems and object stores.
//!
//! Every type of storage implements [`Backend`], which is cut at whole operations. A backend knows no account and
//! records no event. It asks the [`Policy`] of each [`Request`] for permission and reports to a [`Monitor`].

mod archiver;
mod backend;
mod buffers;
mod digest;
pub mod encrypted;
mod error;
mod file;
pub mod identity;
pub mod limits;
pub mod names;
pub mod object;
pub mod posix;
mod prefix_hash;
mod probe;
mod ranges;
mod reorder;
mod request;
mod restriction;
mod rewrite;
pub mod spool;
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing;
mod transfer;
mod trusted;
mod types;

pub use archiver::{Archiver, Loss, Room};
pub use backend::{
    Backend, Capabilities, Environment, Folder, LockedUpload, Monitor, NameLock, NewName, Observation, PropertyUpdate,
};
pub use buffers::{BufferPool, Chunk};
pub use digest::FolderDigest;
pub use error::StorageError;
pub use file::{
    Committed, ExistingFile, File, FileId, FileState, HiddenUpload, OpenResult, PromisedContent, Published, Resumable,
    WritableFile,
};
pub use prefix_hash::PrefixHash;
pub use probe::{Behaviour, ProbeError, ProbeTarget, Sharing};
pub use ranges::ByteRanges;
pub use reorder::{ReorderBuffer, ReorderLimits};
pub use request::{Caller, ClientId, Granted, Location, MountedPath, Policy, Request};
pub use restriction::Restriction;
pub use rewrite::Rewrite;
pub use transfer::{
    ASIDE_PREFIX, ByteStream, FileVersion, FileWriter, MAX_LISTED_TEMPORARIES, Move, TemporaryState, TransferBackend,
    stream_file,
};
pub use trusted::TrustedPolicy;
pub use types::{
    AttributeChange, Attributes, CleanupStats, Entry, FileType, FsStats, NewUpload, OpenOptions, Precondition,
    UploadState,
};
