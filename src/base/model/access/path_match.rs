//! Matches a requested path against grants and token scopes.
//!
//! Paths are compared byte for byte unless their storage is case-insensitive. In that case every spelling of a file has
//! the same permissions, and denying one spelling denies all of them.
//!
//! Mount paths are the exception and must be spelled exactly. Otherwise a client could use another spelling to reach
//! files that the mount shadows.

use std::borrow::Cow;

use super::{Access, EffectiveMount};
use crate::catalog::{GrantScope, Mount};
use crate::path::VirtualPath;

/// A requested path, together with the case sensitivity with which it is matched.
#[derive(Clone, Copy)]
pub(super) struct MatchPath<'a> {
    path: &'a VirtualPath,
    /// The mount path, if the mount is case-insensitive. Components up to the mount path are still compared exactly.
    case_insensitive_below: Option<&'a VirtualPath>,
}

impl<'a> MatchPath<'a> {
    /// Returns the path with the spelling of `other` for the leading components that refer to the same entries.
    pub(super) fn spelled_like(&self, other: &VirtualPath) -> Cow<'a, VirtualPath> {
        let ignore_case = self.case_insensitive_below.is_some_and(|mount| other.is_within(mount));
        let spelled = ignore_case.then(|| self.path.with_case_of(other)).flatten();
        spelled.map_or(Cow::Borrowed(self.path), Cow::Owned)
    }

    /// Returns whether a grant with this scope covers the path. `denies` is true if the grant is a denial.
    pub(super) fn is_covered_by(&self, scope: &GrantScope, denies: bool) -> bool {
        match scope {
            GrantScope::Below(granted) => scope.contains(&self.spelled_like(granted)),
            GrantScope::Matching(pattern) if self.case_insensitive() => {
                pattern.matches_folded(self.path.fold_case().as_bytes(), denies)
            }
            GrantScope::Matching(_) => scope.contains(self.path),
        }
    }

    /// Returns whether names that differ only in case are treated as equal.
    pub(super) fn case_insensitive(&self) -> bool {
        self.case_insensitive_below.is_some()
    }

    /// Returns the prefix of all paths below this one, in the form in which patterns match it.
    pub(super) fn descendant_prefix(&self) -> Vec<u8> {
        let mut prefix = if self.case_insensitive() {
            self.path.fold_case().as_bytes().to_vec()
        } else {
            self.path.as_bytes().to_vec()
        };
        if !self.path.is_root() {
            prefix.push(b'/');
        }
        prefix
    }
}

impl Access {
    /// Returns the mount that contains `path`, and the path prepared for matching against grants.
    ///
    /// Returns no mount if `path` is a differently cased spelling of a mount path or of one of its ancestors.
    pub(super) fn locate<'a: 'b, 'b>(&'a self, path: &'b VirtualPath) -> (Option<EffectiveMount<'a>>, MatchPath<'b>) {
        let mut match_path = MatchPath {
            path,
            case_insensitive_below: None,
        };
        // This runs once per decision. A case-sensitive mount needs no work beyond the lookup.
        let effective = self.innermost_mount(path);
        let Some(insensitive) = effective.filter(|effective| self.case_insensitive(effective.mount)) else {
            return (effective, match_path);
        };
        if self.misspells_mount(insensitive, path) {
            return (None, match_path);
        }
        match_path.case_insensitive_below = Some(&insensitive.mount.path);
        (effective, match_path)
    }

    /// Returns whether the mount's storage is case-insensitive, as configured or as detected by this node.
    fn case_insensitive(&self, mount: &Mount) -> bool {
        let storage = self.view.storages.get(mount.storage.name());
        storage.is_some_and(|storage| {
            let detected = self.detected_case_insensitive.as_ref();
            storage.spec.posix().is_some_and(|posix| {
                posix.case_insensitive
                    || detected.is_some_and(|detected| detected.get(&storage.name) == Some(&posix.root))
            })
        })
    }

    fn misspells_mount(&self, effective: EffectiveMount<'_>, path: &VirtualPath) -> bool {
        let mut others = self.mounts().filter(|mount| mount.path != effective.mount.path);
        others.any(|mount| mount.path.is_within(&effective.mount.path) && path.with_case_of(&mount.path).is_some())
    }
}
