//! Finds the real path behind a named one: symbolic links are walked one at a time and never leave the mount.
//!
//! Whether the real path may be touched is decided again in `resolve`.

use std::collections::VecDeque;

use rustix::io::Errno;

use super::{Root, StatHandle, is_staging, join, link_text, map_errno};
use crate::limits::LINKS_MAX;
use crate::{FileType, VfsError};

/// A path below a mount's folder that goes through no link.
pub(crate) struct Real {
    /// Below the mount's folder, no leading `/`.
    pub(crate) below: Vec<u8>,
    /// What is there; `None`: nothing has the name (or a folder that leads to it is missing).
    pub(crate) seen: Option<StatHandle>,
}

/// Says of a path below a mount's folder whether who asks may not even look at it.
pub(crate) type IsHidden<'a> = &'a dyn Fn(&[u8]) -> bool;

/// The real path of `below` in the mount's folder `folder`, both relative. With `follow` a link at the end is
/// followed too; one that points at nothing leads to the name that it gives. Where a link leads to what is hidden, the
/// path there is given with nothing at it, whatever is there: it is refused as that, and tells nothing.
pub(crate) fn real_path(
    root: &Root,
    (folder, below): (&[u8], &[u8]),
    follow: bool,
    is_hidden: IsHidden<'_>,
) -> Result<Real, VfsError> {
    match root.lstat(&join(folder, below)) {
        Ok(Some(seen)) if follow && seen.state.attributes.file_type == FileType::Link => {}
        Ok(seen) => {
            let below = below.to_vec();
            return Ok(Real { below, seen });
        }
        Err(Errno::LOOP) => {}
        Err(errno) => return Err(map_errno("looking at the path", errno)),
    }
    walk(root, (folder, below), follow, is_hidden)
}

fn walk(root: &Root, (folder, below): (&[u8], &[u8]), follow: bool, is_hidden: IsHidden<'_>) -> Result<Real, VfsError> {
    let mut real: Vec<Vec<u8>> = Vec::new();
    let mut rest: VecDeque<Vec<u8>> = parts(below).collect();
    let mut links = 0;
    // Of the names in `real`, those that led to the last link; it has said the others itself.
    let mut before_link = usize::MAX;
    while let Some(part) = rest.pop_front() {
        match part.as_slice() {
            b"." => continue,
            b".." => {
                // Going in and out again would tell that the folder is there.
                let below = real.join(&b'/');
                if real.len() > before_link && is_hidden(&below) {
                    return Ok(Real { below, seen: None });
                }
                if real.pop().is_none() {
                    return Err(VfsError::OutOfMount);
                }
                before_link = before_link.min(real.len());
                continue;
            }
            hidden if is_staging(hidden) => return Err(VfsError::NotFound),
            _ => real.push(part),
        }
        let seen = match root.lstat(&join(folder, &real.join(&b'/'))) {
            Ok(Some(seen)) => seen,
            Ok(None) if rest.is_empty() => break,
            lost => {
                real.extend(rest.into_iter().take_while(|part| part.as_slice() != b".."));
                let below = real.join(&b'/');
                if is_hidden(&below) {
                    return Ok(Real { below, seen: None });
                }
                return Err(lost.map_or_else(|errno| map_errno("looking at the path", errno), |_| VfsError::NotFound));
            }
        };
        if seen.state.attributes.file_type != FileType::Link || (rest.is_empty() && !follow) {
            continue;
        }
        links += 1;
        let text = link_text(&seen.fd).map_err(|errno| map_errno("reading the link", errno))?;
        if links > LINKS_MAX || text.first() == Some(&b'/') {
            return Err(VfsError::OutOfMount);
        }
        real.pop();
        before_link = real.len();
        for part in parts(&text).rev() {
            rest.push_front(part);
        }
    }
    let below = real.join(&b'/');
    let seen = root
        .lstat(&join(folder, &below))
        .map_err(|errno| map_errno("looking at the path", errno))?;
    Ok(Real { below, seen })
}

fn parts(path: &[u8]) -> impl DoubleEndedIterator<Item = Vec<u8>> {
    path.split(|byte| *byte == b'/')
        .filter(|part| !part.is_empty())
        .map(<[u8]>::to_vec)
}
