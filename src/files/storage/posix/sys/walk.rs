//! Resolves symbolic links one component at a time, without leaving the mount.
//!
//! `resolve` authorizes the resulting path again.

use std::collections::VecDeque;

use rustix::io::Errno;

use super::{Entry, Root, StatHandle, map_errno};
use crate::limits::MAX_SYMLINKS;
use crate::names::{is_staging, join};
use crate::{FileType, StorageError};

/// A path below a mount's folder that contains no symbolic links.
pub(crate) struct RealPath {
    /// Path relative to the mount's folder, without a leading `/`.
    pub(crate) below: Vec<u8>,
    /// What is at the path.
    pub(in crate::posix) entry: Entry,
}

impl RealPath {
    fn missing(below: Vec<u8>) -> Self {
        let entry = Entry::default();
        Self { below, entry }
    }
}

/// Returns whether the caller is forbidden to stat a path, given relative to the mount's folder.
pub(crate) type IsHidden<'a> = &'a dyn Fn(&[u8]) -> bool;

/// Resolves `below` within the mount's `folder`. Both paths are relative.
///
/// With `follow`, a final link is followed too, and a dangling link resolves to its target name. If a link leads to a
/// hidden path, that path is returned as nonexistent whatever is there, so that the subsequent denial reveals nothing.
pub(crate) fn real_path(
    root: &Root,
    (folder, below): (&[u8], &[u8]),
    follow: bool,
    is_hidden: IsHidden<'_>,
) -> Result<RealPath, StorageError> {
    let is_link = |stat: &StatHandle| stat.metadata.attributes.file_type == FileType::Link;
    match root.look_up(&join(folder, below)) {
        Ok(entry) if follow && entry.stat.as_ref().is_some_and(is_link) => {}
        Ok(entry) => {
            let below = below.to_vec();
            return Ok(RealPath { below, entry });
        }
        Err(Errno::LOOP) => {}
        Err(errno) => return Err(map_errno("looking up the path", errno)),
    }
    walk(root, (folder, below), follow, is_hidden)
}

fn walk(
    root: &Root,
    (folder, below): (&[u8], &[u8]),
    follow: bool,
    is_hidden: IsHidden<'_>,
) -> Result<RealPath, StorageError> {
    let mut real: Vec<Vec<u8>> = Vec::new();
    let mut rest: VecDeque<Vec<u8>> = components(below).collect();
    let mut links = 0;
    // Number of components in `real` that led to the last link. The remaining ones came from the link's target.
    let mut before_link = usize::MAX;

    while let Some(part) = rest.pop_front() {
        match part.as_slice() {
            b"." => continue,
            b".." => {
                // Entering a hidden folder and leaving it again would reveal that it exists.
                let below = real.join(&b'/');
                if real.len() > before_link && is_hidden(&below) {
                    return Ok(RealPath::missing(below));
                }
                if real.pop().is_none() {
                    return Err(StorageError::OutOfMount);
                }
                before_link = before_link.min(real.len());
                continue;
            }
            hidden if is_staging(hidden) => return Err(StorageError::NotFound),
            _ => real.push(part),
        }

        let stat = match root.lstat(&join(folder, &real.join(&b'/'))) {
            Ok(Some(stat)) => stat,
            Ok(None) if rest.is_empty() => break,
            failed => {
                real.extend(rest.into_iter().take_while(|part| part.as_slice() != b".."));
                let below = real.join(&b'/');
                if is_hidden(&below) {
                    return Ok(RealPath::missing(below));
                }
                return Err(failed.map_or_else(
                    |errno| map_errno("looking up the path", errno),
                    |_| StorageError::NotFound,
                ));
            }
        };

        if stat.metadata.attributes.file_type != FileType::Link || (rest.is_empty() && !follow) {
            continue;
        }

        links += 1;
        let text = root.link_target(&join(folder, &real.join(&b'/')))?;
        if links > MAX_SYMLINKS || text.first() == Some(&b'/') {
            return Err(StorageError::OutOfMount);
        }

        real.pop();
        before_link = real.len();
        for part in components(&text).rev() {
            rest.push_front(part);
        }
    }

    let below = real.join(&b'/');
    let entry = root
        .look_up(&join(folder, &below))
        .map_err(|errno| map_errno("looking up the path", errno))?;
    Ok(RealPath { below, entry })
}

fn components(path: &[u8]) -> impl DoubleEndedIterator<Item = Vec<u8>> {
    path.split(|byte| *byte == b'/')
        .filter(|part| !part.is_empty())
        .map(<[u8]>::to_vec)
}
