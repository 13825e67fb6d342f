//! The client for Windows shares, with SMB 2.1 to 3.1.1.
//!
//! The library `smb2` encodes, signs and encrypts the messages, and logs in. Its operations on files are not used,
//! because they let other programs write to an open file, and store reserved characters as others.

mod files;
mod login;
mod share;
mod status;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::path::{fold_case, windows};
use argosy_storage::FileType;
use argosy_storage::posix::may_be_alias;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use smb2::FileAttributes;
use smb2::msg::create::{CreateDisposition, CreateRequest, ShareAccess};
use smb2::msg::echo::EchoRequest;
use smb2::msg::flush::FlushRequest;
use smb2::msg::set_info::{InfoType, SetInfoRequest};
use smb2::pack::{FileTime, WriteCursor};
use smb2::types::flags::FileAccessMask;
use smb2::types::{Command, FileId};

use self::files::{SmbListing, SmbReader, SmbWriter};
pub use self::login::SmbConnector;
use self::share::{Share, check};
use crate::client::{Client, Listing, Reader, RemoteAttributes, RemoteError, WriteMode, Writer};

// The options of opening a file (MS-SMB2, section 2.2.13).
const ONLY_FOLDER: u32 = 0x1;
const WRITE_THROUGH: u32 = 0x2;
const ONLY_FILE: u32 = 0x40;
const NO_FOLLOW: u32 = 0x20_0000;

// The classes of information about a file (MS-FSCC, section 2.4).
const BASIC_INFORMATION: u8 = 4;
const RENAME_INFORMATION: u8 = 10;
const DISPOSITION_INFORMATION: u8 = 13;

// The attributes of a file (MS-FSCC, section 2.6).
const READ_ONLY: u32 = 0x1;
const NO_ATTRIBUTES: u32 = 0x80;

/// The start of 1970 in milliseconds since 1601, from which Windows counts.
const UNIX_EPOCH_MILLIS: i64 = 11_644_473_600_000;
const TICKS_PER_MILLI: i64 = 10_000;
/// The pauses before a change to an open file is tried again. A virus scanner opens each new file for a moment.
const IN_USE_PAUSES: [Duration; 3] = [
    Duration::from_millis(10),
    Duration::from_millis(100),
    Duration::from_millis(500),
];

struct SmbClient(Arc<Share>);

fn attributes(flags: u32, size: u64, modified: FileTime) -> RemoteAttributes {
    let is_folder = FileAttributes(flags).is_directory();
    let ticks = i64::try_from(modified.0).ok().filter(|ticks| *ticks > 0);

    RemoteAttributes {
        file_type: if is_folder { FileType::Folder } else { FileType::File },
        size: Some(size),
        modified: ticks.map(|ticks| UnixMillis(ticks / TICKS_PER_MILLI - UNIX_EPOCH_MILLIS)),
        mode: None,
    }
}

fn ticks(time: UnixMillis) -> u64 {
    let millis = time.0.saturating_add(UNIX_EPOCH_MILLIS);
    millis.saturating_mul(TICKS_PER_MILLI).max(1).unsigned_abs()
}

fn unfit_name(reason: &str) -> RemoteError {
    RemoteError::InvalidName(Message::new(format!(
        "a Windows share cannot store a name that {reason}"
    )))
}

/// Repeats `attempt` for a moment while it finds its file open.
async fn retry_in_use<T, F>(attempt: impl Fn() -> F) -> Result<T, RemoteError>
where
    F: Future<Output = Result<T, RemoteError>>,
{
    for pause in IN_USE_PAUSES {
        match attempt().await {
            Err(RemoteError::InUse) => tokio::time::sleep(pause).await,
            result => return result,
        }
    }
    attempt().await
}

impl SmbClient {
    /// Returns `path` as the server expects it. Refuses every other spelling of a file than its own in any case,
    /// because a denial of that file would not cover it.
    async fn locate(&self, path: &[u8]) -> Result<String, RemoteError> {
        let path = str::from_utf8(path).map_err(|_| unfit_name("is not valid UTF-8"))?;

        let mut folder = String::new();
        for name in path.split('/').filter(|name| !matches!(*name, "" | ".")) {
            if let Some(reason) = windows::obstacle(name) {
                return Err(unfit_name(reason));
            }

            let separator = if folder.is_empty() { "" } else { "\\" };
            let located = format!("{folder}{separator}{name}");
            if may_be_alias(name.as_bytes()) && self.exists(&located).await? && !self.is_listed(&folder, name).await? {
                return Err(RemoteError::InvalidName(Message::hinted(
                    "the name is an alias of another file, such as its short name",
                    "use the name shown in the folder listing",
                )));
            }

            folder = located;
        }
        Ok(folder)
    }

    async fn exists(&self, path: &str) -> Result<bool, RemoteError> {
        match self.look_up(path).await {
            Err(RemoteError::NotFound) => Ok(false),
            found => found.map(|_| true),
        }
    }

    async fn is_listed(&self, folder: &str, name: &str) -> Result<bool, RemoteError> {
        // Without a wildcard, a server may answer with the name that it was given.
        let mut listing = SmbListing::open(&self.0, folder, &format!("{name}*")).await?;
        let entries = listing.next().await?;

        let name = fold_case(name.as_bytes());
        Ok(entries.iter().any(|entry| fold_case(&entry.name) == name))
    }

    async fn look_up(&self, path: &str) -> Result<RemoteAttributes, RemoteError> {
        let mut opening = self.0.opening(path, 0, 0);
        opening.share_access.0 |= ShareAccess::FILE_SHARE_WRITE;

        let found = self.0.visit(&opening).await?;
        Ok(attributes(
            found.file_attributes,
            found.end_of_file,
            found.last_write_time,
        ))
    }

    /// Returns whether a program has the file open for more than what is `tolerated`.
    async fn is_open(&self, path: &str, tolerated: ShareAccess) -> bool {
        let mut opening = self.0.opening(path, FileAccessMask::DELETE, ONLY_FILE);
        opening.share_access = tolerated;

        matches!(self.0.visit(&opening).await, Err(RemoteError::InUse))
    }

    async fn set(&self, opening: &CreateRequest, class: u8, information: &[u8]) -> Result<(), RemoteError> {
        let change = SetInfoRequest {
            info_type: InfoType::File,
            file_info_class: class,
            additional_information: 0,
            file_id: FileId::SENTINEL,
            buffer: information.to_vec(),
        };
        self.0.change(opening, &change).await
    }

    /// Makes the names in `folder` durable (MS-SMB2, section 3.3.5.11). Samba ignores [`WRITE_THROUGH`] for a rename.
    async fn flush_folder(&self, folder: &str) -> Result<(), RemoteError> {
        let mut opening = self.0.opening(folder, FileAccessMask::FILE_WRITE_DATA, ONLY_FOLDER);
        opening.share_access.0 |= ShareAccess::FILE_SHARE_WRITE;

        let folder = self.0.open(&opening).await?;
        let flush = FlushRequest { file_id: folder.id };
        check(&self.0.call(Command::Flush, &flush, 0).await?)?;

        folder.close().await
    }

    async fn delete(&self, path: &[u8], options: u32) -> Result<(), RemoteError> {
        let path = self.locate(path).await?;
        let opening = self.0.opening(&path, FileAccessMask::DELETE, options | NO_FOLLOW);

        let delete = || retry_in_use(|| self.set(&opening, DISPOSITION_INFORMATION, &[1]));
        match delete().await {
            Err(RemoteError::Denied(_)) if self.make_writable(&path).await => delete().await,
            result => result,
        }
    }

    /// Clears the read-only attribute, which prevents a deletion and survives copying. Returns whether it has done so.
    async fn make_writable(&self, path: &str) -> bool {
        let opening = self.0.opening(path, FileAccessMask::FILE_WRITE_ATTRIBUTES, NO_FOLLOW);
        let found = self.0.visit(&opening).await;
        if !found.is_ok_and(|found| found.file_attributes & READ_ONLY != 0) {
            return false;
        }

        // The zeros keep the times.
        let fields = [0, 0, 0, 0, NO_ATTRIBUTES.into()].map(u64::to_le_bytes);
        self.set(&opening, BASIC_INFORMATION, fields.as_flattened())
            .await
            .is_ok()
    }
}

#[dyn_async]
impl Client for SmbClient {
    fn is_usable(&self) -> bool {
        self.0.is_connected()
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        check(&self.0.call(Command::Echo, &EchoRequest, 0).await?)
    }

    async fn stat(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        self.look_up(&self.locate(path).await?).await
    }

    async fn list(&self, path: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
        let path = self.locate(path).await?;
        Ok(Box::new(SmbListing::open(&self.0, &path, "*").await?))
    }

    async fn read(&self, path: &[u8], offset: u64) -> Result<Box<dyn Reader>, RemoteError> {
        let path = self.locate(path).await?;
        Ok(Box::new(SmbReader::open(&self.0, &path, offset).await?))
    }

    async fn write(&self, path: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        let (disposition, offset) = match mode {
            WriteMode::Replace => (CreateDisposition::FileOverwriteIf, 0),
            WriteMode::New => (CreateDisposition::FileCreate, 0),
            WriteMode::Resume(offset) => (CreateDisposition::FileOpen, offset),
        };

        let path = self.locate(path).await?;
        let mut opening = self.0.opening(
            &path,
            FileAccessMask::FILE_WRITE_DATA | FileAccessMask::FILE_APPEND_DATA,
            ONLY_FILE,
        );
        opening.create_disposition = disposition;
        opening.share_access = ShareAccess(0);

        let file = retry_in_use(|| self.0.open(&opening)).await?;
        if file.size < offset {
            return Err(RemoteError::Failed("the file to resume has become shorter".to_owned()));
        }
        Ok(Box::new(SmbWriter::new(file, offset)))
    }

    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError> {
        let from = self.locate(from).await?;
        let to = self.locate(to).await?;
        let opening = self.0.opening(&from, FileAccessMask::DELETE, NO_FOLLOW | WRITE_THROUGH);

        let mut target = WriteCursor::new();
        target.write_u8(replace.into());
        target.write_zeros(15);
        target.write_u32_le(2 * to.encode_utf16().count() as u32);
        target.write_utf16_le(&to);
        // Windows requires at least 24 bytes.
        target.align_to(8);

        retry_in_use(|| async {
            // Samba would replace a file that is being written.
            if replace && self.is_open(&to, opening.share_access).await {
                return Err(RemoteError::InUse);
            }

            match self.set(&opening, RENAME_INFORMATION, target.as_bytes()).await {
                // This is how Windows reports that the target is being read.
                Err(RemoteError::Denied(_)) if replace && self.is_open(&to, ShareAccess(0)).await => {
                    Err(RemoteError::InUse)
                }
                result => result,
            }
        })
        .await?;

        // Not every server can flush a folder, or lets the user do it.
        let (folder, _) = to.rsplit_once('\\').unwrap_or_default();
        match self.flush_folder(folder).await {
            Err(error @ RemoteError::Unreachable(_)) => Err(error),
            _ => Ok(()),
        }
    }

    async fn remove(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.delete(path, ONLY_FILE).await
    }

    async fn create_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        let mut opening = self.0.opening(&self.locate(path).await?, 0, ONLY_FOLDER);
        opening.create_disposition = CreateDisposition::FileCreate;

        self.0.visit(&opening).await.map(drop)
    }

    async fn remove_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.delete(path, ONLY_FOLDER).await
    }

    async fn set_times(&self, path: &[u8], accessed: UnixMillis, modified: UnixMillis) -> Result<(), RemoteError> {
        let path = self.locate(path).await?;
        let opening = self.0.opening(&path, FileAccessMask::FILE_WRITE_ATTRIBUTES, 0);

        // The zeros keep the creation time, the change time and the attributes.
        let fields = [0, ticks(accessed), ticks(modified), 0, 0].map(u64::to_le_bytes);
        self.set(&opening, BASIC_INFORMATION, fields.as_flattened()).await
    }
}
