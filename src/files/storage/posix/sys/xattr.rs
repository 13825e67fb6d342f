//! The extended attribute that holds the properties of a file or folder.

use std::os::fd::OwnedFd;

use argosy_util::error::Message;
use bytes::Bytes;
use rustix::fs::XattrFlags;
use rustix::io::Errno;

use super::os::{self, NO_XATTR};
use super::{fstat, map_errno, to_mode};
use crate::StorageError;
use crate::limits::MAX_XATTR_BYTES;

const XATTR_NAME: &str = "user.argosy.dav";

/// Reads the xattr of an open file.
pub(crate) fn read_open(file: &OwnedFd) -> Result<Bytes, StorageError> {
    read(|buffer| rustix::fs::fgetxattr(file, XATTR_NAME, buffer))
}

/// Reads the xattr of an entry of a folder, without following a symbolic link.
pub(crate) fn read_at(folder: &OwnedFd, name: &[u8]) -> Result<Bytes, StorageError> {
    if name.is_empty() || name.contains(&b'/') {
        return Ok(Bytes::new());
    }
    read(|buffer| os::get_xattr_at(folder, name, XATTR_NAME, buffer))
}

/// Sets the xattr of an upload, even to an empty value, so that it inherits none.
pub(crate) fn preset(upload: &OwnedFd, value: &[u8]) {
    if let Err(errno) = rustix::fs::fsetxattr(upload, XATTR_NAME, value, XattrFlags::empty()) {
        tracing::debug!(%errno, "failed to preserve the xattr of a copied file");
    }
}

/// Copies the xattr of the replaced file to an upload, unless the upload already has one.
pub(crate) fn inherit(upload: &OwnedFd, folder: &OwnedFd, replaced: &[u8]) {
    let value = match read_at(folder, replaced) {
        Ok(value) if !value.is_empty() => value,
        _ => return,
    };
    let set = rustix::fs::fsetxattr(upload, XATTR_NAME, &value, XattrFlags::CREATE);
    if let Err(errno) = set {
        tracing::debug!(%errno, "failed to preserve the xattr of a replaced file");
    }
}

fn read(get: impl FnOnce(&mut [u8]) -> rustix::io::Result<usize>) -> Result<Bytes, StorageError> {
    let mut buffer = vec![0_u8; MAX_XATTR_BYTES];
    match get(&mut buffer) {
        Ok(length) => {
            buffer.truncate(length);
            // The values of a whole folder may be held in memory for as long as a client takes to read them.
            buffer.shrink_to_fit();
            Ok(buffer.into())
        }
        // The xattr is absent or unavailable, or another program wrote one that exceeds our limit.
        Err(NO_XATTR | Errno::NOTSUP | Errno::PERM | Errno::ACCESS | Errno::RANGE | Errno::NOENT) => Ok(Bytes::new()),
        Err(errno) => Err(map_errno("reading the file's properties", errno)),
    }
}

pub(crate) fn store(file: &OwnedFd, value: &[u8]) -> Result<(), StorageError> {
    if value.len() > MAX_XATTR_BYTES {
        return Err(StorageError::Limit(Message::new(format!(
            "the properties of a file must not exceed {MAX_XATTR_BYTES} bytes"
        ))));
    }
    let result = if value.is_empty() {
        rustix::fs::fremovexattr(file, XATTR_NAME)
    } else {
        rustix::fs::fsetxattr(file, XATTR_NAME, value, XattrFlags::empty())
    };
    match result {
        Ok(()) => Ok(()),
        Err(NO_XATTR) => Ok(()),
        Err(Errno::NOTSUP) => Err(StorageError::Unsupported(
            "the storage's file system does not support properties (extended attributes)".into(),
        )),
        // The value exceeds this file system's per-file limit.
        Err(Errno::TOOBIG | Errno::RANGE | Errno::NOSPC) => Err(StorageError::Full),
        Err(errno) => Err(map_errno("setting the file's properties", errno)),
    }
}

/// Sets an extended attribute of a staged file, whatever its mode.
pub(crate) fn set_on_staged(staged: &OwnedFd, name: &str, value: &[u8]) -> rustix::io::Result<()> {
    let set = || rustix::fs::fsetxattr(staged, name, value, XattrFlags::empty());
    match set() {
        // A read-only file is made writable below to set the attribute.
        Err(Errno::ACCESS) => {}
        result => return result,
    }
    let mode = fstat(staged)?.attributes.mode;
    rustix::fs::fchmod(staged, to_mode(mode | 0o200))?;
    let result = set();
    rustix::fs::fchmod(staged, to_mode(mode)).and(result)
}
