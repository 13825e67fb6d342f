//! Matches a requested path against grants and token scopes.
//!
//! A denial covers every spelling of a path, on every storage: it ignores case and the Unicode normalization form. An
//! allowance covers only its own spelling, unless the storage is known to be case-insensitive.
//!
//! Mount paths must be spelled exactly. Where a storage may ignore case, their other spellings are refused, because
//! they would reach files that the mount shadows.

use std::borrow::Cow;

use super::{Access, EffectiveMount};
use crate::catalog::fields::pattern::MatchState;
use crate::catalog::{GrantScope, Mount, Pattern};
use crate::path::VirtualPath;

/// A requested path, together with the case sensitivity with which it is matched.
#[derive(Clone, Copy)]
pub(super) struct MatchPath<'a> {
    path: &'a VirtualPath,
    folding: Folding<'a>,
}

/// The components of a path that are compared in their case-folded form.
#[derive(Clone, Copy)]
enum Folding<'a> {
    None,
    /// Those below the path of a case-insensitive mount.
    Below(&'a VirtualPath),
    All,
}

/// What to assume about a storage that is not known to be case-insensitive.
#[derive(Clone, Copy)]
pub(super) enum Case {
    Sensitive,
    Insensitive,
}

impl Case {
    pub(super) const ALL: [Self; 2] = [Self::Sensitive, Self::Insensitive];
}

/// Returns the states of `pattern` below each folder, as [`Pattern::states_after`] does. Ignores case if any folder does.
pub(super) fn states_below<const N: usize>(
    pattern: &Pattern,
    folders: [MatchPath<'_>; N],
) -> Option<[Option<MatchState>; N]> {
    let ignore_case = folders.iter().any(MatchPath::case_insensitive);
    let prefixes = folders.map(|folder| folder.descendant_prefix(ignore_case));
    pattern.states_after(prefixes.each_ref().map(Vec::as_slice), ignore_case)
}

impl<'a> MatchPath<'a> {
    /// Returns the path as it is matched under an assumption. A path that already ignores case continues to.
    pub(super) fn assuming(self, case: Case) -> Self {
        match case {
            Case::Sensitive => self,
            Case::Insensitive => Self {
                folding: Folding::All,
                ..self
            },
        }
    }

    /// Returns the path with the spelling of `other` for the leading components that refer to the same entries.
    pub(super) fn spelled_like(&self, other: &VirtualPath) -> Cow<'a, VirtualPath> {
        let ignore_case = match self.folding {
            Folding::None => false,
            Folding::Below(mount) => other.is_within(mount),
            Folding::All => true,
        };
        let spelled = ignore_case.then(|| self.path.with_case_of(other)).flatten();
        spelled.map_or(Cow::Borrowed(self.path), Cow::Owned)
    }

    /// Returns whether a grant with this scope covers the path. `denies` is true if the grant is a denial.
    pub(super) fn is_covered_by(&self, scope: &GrantScope, denies: bool) -> bool {
        let case = if denies { Case::Insensitive } else { Case::Sensitive };
        match scope {
            GrantScope::Below(granted) => scope.contains(&self.assuming(case).spelled_like(granted)),
            GrantScope::Matching(pattern) if denies => pattern.denies(self.path.as_bytes()),
            GrantScope::Matching(pattern) if self.case_insensitive() => {
                pattern.matches_folded(self.path.fold_case().as_bytes(), false)
            }
            GrantScope::Matching(_) => scope.contains(self.path),
        }
    }

    /// Returns whether names that differ only in case are treated as equal.
    pub(super) fn case_insensitive(&self) -> bool {
        !matches!(self.folding, Folding::None)
    }

    /// Returns the prefix of all paths below this one, in the form in which patterns match it.
    fn descendant_prefix(&self, ignore_case: bool) -> Vec<u8> {
        let mut prefix = if ignore_case {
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
            folding: Folding::None,
        };
        // This runs once per decision. A case-sensitive mount needs no work beyond the lookup.
        let effective = self.innermost_mount(path);
        let Some(insensitive) = effective.filter(|effective| self.may_ignore_case(effective.mount)) else {
            return (effective, match_path);
        };
        if self.misspells_mount(insensitive, path) {
            return (None, match_path);
        }
        if self.case_insensitive(insensitive.mount) {
            match_path.folding = Folding::Below(&insensitive.mount.path);
        }
        (effective, match_path)
    }

    fn may_ignore_case(&self, mount: &Mount) -> bool {
        let storage = self.view.storages.get(mount.storage.name());
        storage.is_some_and(|storage| storage.spec.remote().is_some()) || self.case_insensitive(mount)
    }

    /// Returns whether the mount's storage is case-insensitive, as configured or as detected by this node.
    fn case_insensitive(&self, mount: &Mount) -> bool {
        let storage = self.view.storages.get(mount.storage.name());
        storage.is_some_and(|storage| {
            let detected = self.detected_case_insensitive.as_ref();
            let root = detected.and_then(|detected| detected.get(&storage.name));
            storage.spec.ignores_case() || storage.spec.posix().is_some_and(|posix| root == Some(&posix.root))
        })
    }

    fn misspells_mount(&self, effective: EffectiveMount<'_>, path: &VirtualPath) -> bool {
        let mut others = self.mounts().filter(|mount| mount.path != effective.mount.path);
        others.any(|mount| mount.path.is_within(&effective.mount.path) && path.with_case_of(&mount.path).is_some())
    }
}
