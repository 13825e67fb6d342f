//! The extended attribute that holds the properties of a file or folder.

use std::os::fd::{AsRawFd, OwnedFd};

use argosy_util::error::Message;
use bytes::Bytes;
use rustix::fs::XattrFlags;
use rustix::io::Errno;

use super::map_errno;
use crate::StorageError;
use crate::limits::MAX_XATTR_BYTES;

const XATTR_NAME: &str = "user.argosy.dav";

/// Reads the xattr through a descriptor, which may be `O_PATH`.
pub(crate) fn read_open(file: &OwnedFd) -> Result<Bytes, StorageError> {
    read(format!("/proc/self/fd/{}", file.as_raw_fd()), true)
}

/// Sets the xattr of an upload, even to an empty value, so that it inherits none.
pub(crate) fn preset(upload: &OwnedFd, value: &[u8]) {
    if let Err(errno) = rustix::fs::fsetxattr(upload, XATTR_NAME, value, XattrFlags::empty()) {
        tracing::debug!(%errno, "failed to preserve the xattr of a copied file");
    }
}

/// Copies the xattr of the replaced file to an upload, unless the upload already has one.
pub(crate) fn inherit(upload: &OwnedFd, folder: &OwnedFd, replaced: &[u8]) {
    let Some(path) = proc_path(folder, replaced) else {
        return;
    };
    let value = match read(&path, false) {
        Ok(value) if !value.is_empty() => value,
        _ => return,
    };
    let set = rustix::fs::fsetxattr(upload, XATTR_NAME, &value, XattrFlags::CREATE);
    if let Err(errno) = set {
        tracing::debug!(%errno, "failed to preserve the xattr of a replaced file");
    }
}

/// Returns a `/proc` path for an entry of an open folder, for system calls that only accept paths.
pub(crate) fn proc_path(folder: &OwnedFd, name: &[u8]) -> Option<Vec<u8>> {
    if name.is_empty() || name.contains(&b'/') {
        return None;
    }
    let mut path = format!("/proc/self/fd/{}/", folder.as_raw_fd()).into_bytes();
    path.extend_from_slice(name);
    Some(path)
}

pub(crate) fn read<P: rustix::path::Arg>(path: P, follow: bool) -> Result<Bytes, StorageError> {
    let mut buffer = vec![0_u8; MAX_XATTR_BYTES];
    let length = if follow {
        rustix::fs::getxattr(path, XATTR_NAME, &mut buffer[..])
    } else {
        rustix::fs::lgetxattr(path, XATTR_NAME, &mut buffer[..])
    };
    match length {
        Ok(length) => {
            buffer.truncate(length);
            // The values of a whole folder may be held in memory for as long as a client takes to read them.
            buffer.shrink_to_fit();
            Ok(buffer.into())
        }
        // The xattr is absent or unavailable, or another program wrote one that exceeds our limit.
        Err(Errno::NODATA | Errno::OPNOTSUPP | Errno::PERM | Errno::ACCESS | Errno::RANGE | Errno::NOENT) => {
            Ok(Bytes::new())
        }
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
        Err(Errno::NODATA) => Ok(()),
        Err(Errno::OPNOTSUPP) => Err(StorageError::Unsupported(
            "the storage's file system does not support properties (extended attributes)".into(),
        )),
        // The value exceeds this file system's per-file limit.
        Err(Errno::TOOBIG | Errno::RANGE | Errno::NOSPC) => Err(StorageError::Full),
        Err(errno) => Err(map_errno("setting the file's properties", errno)),
    }
}
