//! The path that is asked about, held against what grants and scopes name: byte for byte, or without regard to case where
//! its storage ignores that. Then every spelling of a file has the same rights, and a denial of one denies all.
//!
//! Mounts are different: what leads to one has the mount's own spelling only, or a file beneath it could be reached
//! beside it.

use std::borrow::Cow;

use super::{Access, Seat};
use crate::catalog::{GrantScope, Mount};
use crate::path::VirtualPath;

/// A path, and how the names in it are compared.
#[derive(Clone, Copy)]
pub(super) struct Asked<'a> {
    path: &'a VirtualPath,
    /// Where its mount is seen, if case is ignored there: above, bytes count.
    ignoring_below: Option<&'a VirtualPath>,
}

impl<'a> Asked<'a> {
    /// The path as `other` writes it, as far as both name the same.
    pub(super) fn as_in(&self, other: &VirtualPath) -> Cow<'a, VirtualPath> {
        let ignores = self.ignoring_below.is_some_and(|mount| other.is_within(mount));
        let spelled = ignores.then(|| self.path.spelled_as(other)).flatten();
        spelled.map_or(Cow::Borrowed(self.path), Cow::Owned)
    }

    /// Whether a grant of this reach, which `denies` or allows, speaks of the path.
    pub(super) fn is_met_by(&self, reach: &GrantScope, denies: bool) -> bool {
        match reach {
            GrantScope::Below(granted) => reach.holds_at(&self.as_in(granted)),
            GrantScope::Matching(pattern) if self.case_insensitive() => {
                pattern.matches_folded(self.path.folded().as_bytes(), denies)
            }
            GrantScope::Matching(_) => reach.holds_at(self.path),
        }
    }

    /// Whether names that differ in case alone are one.
    pub(super) fn case_insensitive(&self) -> bool {
        self.ignoring_below.is_some()
    }

    /// How every path below it begins, as patterns are asked about it.
    pub(super) fn below(&self) -> Vec<u8> {
        let mut prefix = match self.case_insensitive() {
            true => self.path.folded().as_bytes().to_vec(),
            false => self.path.as_bytes().to_vec(),
        };
        if !self.path.is_root() {
            prefix.push(b'/');
        }
        prefix
    }
}

impl Access {
    /// The seat in which `path` lies, and the path as it is held against grants there. In no seat lies what is another
    /// spelling of a mount, or of a folder that leads to one.
    pub(super) fn locate<'a: 'b, 'b>(&'a self, path: &'b VirtualPath) -> (Option<Seat<'a>>, Asked<'b>) {
        let mut asked = Asked {
            path,
            ignoring_below: None,
        };
        // Looked up once for each decision, and nothing more is done where case counts.
        let seat = self.seat_above(path);
        let Some(ignoring) = seat.filter(|seat| self.case_insensitive(seat.mount)) else {
            return (seat, asked);
        };
        if self.misspells_mount(ignoring, path) {
            return (None, asked);
        }
        asked.ignoring_below = Some(&ignoring.mount.path);
        (seat, asked)
    }

    /// Whether the storage of a mount ignores case, by its setting or as this node has found.
    fn case_insensitive(&self, mount: &Mount) -> bool {
        let storage = self.view.storages.get(mount.storage.name());
        storage.is_some_and(|storage| {
            let found = self.found_ignoring.as_ref();
            storage.spec.case_insensitive
                || found.is_some_and(|found| found.get(&storage.name) == Some(&storage.spec.root))
        })
    }

    fn misspells_mount(&self, seat: Seat<'_>, path: &VirtualPath) -> bool {
        let mut others = self.mounts().filter(|mount| mount.path != seat.mount.path);
        others.any(|mount| mount.path.is_within(&seat.mount.path) && path.spelled_as(&mount.path).is_some())
    }
}
