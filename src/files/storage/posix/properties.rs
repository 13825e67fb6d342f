//! Stores the properties of a file or folder in an extended attribute. Everything here runs on the pool.
//!
//! The xattr follows the file when it is renamed, and an upload that replaces the file inherits it.

use std::os::fd::OwnedFd;

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use bytes::Bytes;
use rustix::fs::OFlags;

use super::PosixSettings;
use super::resolve::{OpContext, ResolvedPath};
use super::staged::replace_lock;
use super::sys::xattr::{read_at, read_open, store};
use super::sys::{self, FaultPoint, map_errno};
use crate::{AttributeChange, FileType, MountedPath, StorageError};

pub(super) fn read_one(context: &OpContext, mounted: MountedPath) -> Result<Bytes, StorageError> {
    let resolved = context.resolve(mounted, true)?;
    if resolved.path != resolved.mounted.path {
        context.caller.policy.authorize_stat(&resolved.path)?;
    }
    if resolved.stat.is_none() {
        return Ok(Bytes::new());
    }
    read_at(resolved.parent_fd()?, resolved.name_or_dot())
}

pub(super) fn read_all(context: &OpContext, mounted: MountedPath, names: &[Bytes]) -> Result<Vec<Bytes>, StorageError> {
    let none = || vec![Bytes::new(); names.len()];
    let resolved = match context.resolve(mounted, true) {
        Ok(resolved) if resolved.stat.is_some() => resolved,
        _ => return Ok(none()),
    };
    context.caller.authorize(Operation::List, &resolved)?;
    let folder = resolved.root.open_folder(&resolved.rel)?;
    names.iter().map(|name| read_at(&folder, name)).collect()
}

pub(super) fn write(context: &OpContext, mounted: MountedPath, value: &[u8]) -> Result<(), StorageError> {
    let resolved = context.resolve(mounted, true)?;
    store(&open_for_update(context, &resolved)?, value)
}

pub(super) fn update(
    context: &OpContext,
    mounted: MountedPath,
    change: impl FnOnce(&[u8]) -> Bytes,
    times: Option<(UnixMillis, UnixMillis)>,
) -> Result<(), StorageError> {
    let resolved = context.resolve(mounted, true)?;
    let storage = &resolved.mounted.storage;
    let faults = &context.posix.faults;
    let pool = context.posix.pool(storage);
    let _replace_guard = replace_lock::acquire(&pool, &resolved.root, storage.settings(), &resolved.rel, faults)?;

    // Authorize only now, because waiting for the lock may have taken a long time.
    let file = open_for_update(context, &resolved)?;
    let old = read_open(&file)?;
    store(&file, &change(&old))?;

    if times.is_none() {
        return Ok(());
    }

    let times = AttributeChange {
        times,
        ..AttributeChange::default()
    };
    let times_result = faults.check(FaultPoint::SetTimes);
    let times_result = times_result.and_then(|()| sys::set_attributes(&file, &times));

    // Roll back. Setting times fails if this process may write to the file but does not own it.
    times_result.inspect_err(|_| {
        if let Err(error) = store(&file, &old) {
            tracing::warn!(storage = %storage.name, %error, "failed to roll back a rejected property change");
        }
    })
}

/// Authorizes setting the xattr at a resolved path and opens the file.
fn open_for_update(context: &OpContext, resolved: &ResolvedPath) -> Result<OwnedFd, StorageError> {
    context.caller.authorize(Operation::SetAttributes, resolved)?;
    let kind = resolved.stat()?.metadata.attributes.file_type;
    if !matches!(kind, FileType::File | FileType::Folder) {
        return Err(StorageError::Unsupported(
            "properties can only be set on files and folders".into(),
        ));
    }
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY;
    resolved
        .root
        .open_at(&resolved.rel, flags, 0)
        .map_err(|errno| map_errno("opening the file to set its properties", errno))
}
