//! Checks that moving a folder does not bypass a denial below it.
//!
//! A move takes the folder's contents to paths where other grants apply. Anything denied below the old path must not
//! become accessible through the new one. The folder is not scanned, so the rule is stated in terms of grants: **a
//! denial below the source or the target must apply equally below the other.**
//!
//! - A denial of a path (`/in/secret`) is below `/in` and has no counterpart at the other end of the move.
//! - A pattern denial counts if the pattern can match anything below the folder, so `/out/*.pdf` does not prevent
//!   moving `/in/a`. It applies equally if it matches the same relative paths at both ends: `/**/*.exe` denies in
//!   `/in/b` what it denied in `/in/a`, and does not prevent a move between them. The grant must also be in effect at
//!   both ends. A mount's grant is in effect only within that mount, and a group's grant only if no account grant could
//!   override it at the target.
//! - A denial that covers the folder itself and everything below it is ignored here. `rename_gain` checks that the
//!   contents gain no permission.
//! - The default denial counts too. `/in/*` allows renaming a folder in `/in`, but not its contents. Those contents
//!   must not be moved to or from a location where their permissions differ.
//!
//! Both ends must have the same case sensitivity. Denials cover every spelling, and the move must be safe whether or not
//! the storage ignores case.
//!
//! The relative paths that a pattern can match are determined from its automaton. If the automaton grows too large, the
//! move is denied.

use super::limits::{MAX_MOVE_PATTERNS, MOVE_CHECK_DEPTH};
use super::path_match::{Case, states_below};
use super::{Access, Decision, EffectiveMount, Grant, MatchPath, MountOrigin, PLACEHOLDER_NAME};
use crate::catalog::{GrantScope, Operation, Operations};
use crate::path::VirtualPath;

/// Returns whether moving the folder `from` to `to` preserves every denial below either path, and gains no permission
/// for its contents.
pub fn may_move_folder(access: &Access, from: &VirtualPath, to: &VirtualPath) -> bool {
    let ((Some(source), source_path), (Some(target), target_path)) = (access.locate(from), access.locate(to)) else {
        return false;
    };

    let paths = [source_path, target_path];
    if paths[0].case_insensitive() != paths[1].case_insensitive() {
        return false;
    }
    let paths = paths.map(|path| path.assuming(Case::Insensitive));

    let mut pattern_count = 0;
    let mut is_bypassed = |is_account_grant: bool, covers_both: bool, grant: &Grant| {
        if grant.deny == Operations::NONE {
            return false;
        }

        let pattern = match &grant.scope {
            GrantScope::Below(denied) => {
                return paths
                    .iter()
                    .any(|path| strictly_below(denied, &path.spelled_like(denied)));
            }
            GrantScope::Matching(pattern) => pattern,
        };

        pattern_count += 1;
        if pattern_count > MAX_MOVE_PATTERNS {
            return true;
        }

        let Some([source_state, target_state]) = states_below(pattern, paths) else {
            return true;
        };
        if source_state.is_none() && target_state.is_none() {
            return false;
        }

        let applies_equally = source_state == target_state
            && covers_both
            && (is_account_grant || !access.account_grant_may_allow(target, grant.deny, paths[1]));
        !applies_equally
    };

    let same_mount = super::is_same_mount(source.mount, target.mount) && source.origin == target.origin;
    let mount_denial_bypassed = [source, target].into_iter().any(|effective| {
        let is_account_mount = effective.origin != MountOrigin::Group;
        let account_grants = if is_account_mount {
            &effective.mount.grants[..]
        } else {
            &[]
        };
        let group_mounts = access.groups.iter().flat_map(|group| &group.spec.mounts);
        let group_mounts = group_mounts.filter(|mount| super::is_same_mount(mount, effective.mount));
        let group_grants = group_mounts.flat_map(|mount| &mount.grants);
        account_grants.iter().any(|grant| is_bypassed(true, same_mount, grant))
            || group_grants
                .into_iter()
                .any(|grant| is_bypassed(false, same_mount, grant))
    });

    let bypassed = mount_denial_bypassed
        || access
            .account()
            .grants
            .iter()
            .any(|grant| is_bypassed(true, true, grant))
        || access
            .global_group_grants()
            .any(|grant| is_bypassed(false, true, grant));
    let gains_nothing = |case| access.contents_gain_nothing(from, to, case);

    access.is_valid
        && !bypassed
        && access.preserves_default_denials(from, to)
        && Case::ALL.into_iter().all(gains_nothing)
}

impl Access {
    /// Returns whether the move preserves default denials: an arbitrary entry of the folder must either be renamable at
    /// both ends or have the same permissions at both.
    ///
    /// Actual file names are not examined. The check can fail only if a pattern grant allows renaming.
    fn preserves_default_denials(&self, from: &VirtualPath, to: &VirtualPath) -> bool {
        let allows = |operation, path: &VirtualPath| self.decide(operation, path) == Decision::Allow;
        let allows_rename_by_pattern =
            |grant: &Grant| grant.allow.contains(Operation::Rename) && matches!(grant.scope, GrantScope::Matching(_));
        let mut source = from.clone();
        let mut target = to.clone();
        !self.grants().any(allows_rename_by_pattern)
            || (0..MOVE_CHECK_DEPTH).all(|_| {
                let (Ok(source_child), Ok(target_child)) =
                    (source.join(PLACEHOLDER_NAME), target.join(PLACEHOLDER_NAME))
                else {
                    return false;
                };
                source = source_child;
                target = target_child;
                allows(Operation::Rename, &source) && allows(Operation::Rename, &target)
                    || Operation::ALL
                        .into_iter()
                        .all(|operation| allows(operation, &source) == allows(operation, &target))
            })
    }

    /// Returns whether an account grant could allow one of `operations` at or below `target_path`.
    fn account_grant_may_allow(
        &self,
        effective: EffectiveMount<'_>,
        operations: Operations,
        target_path: MatchPath<'_>,
    ) -> bool {
        self.account_grants(effective)
            .filter(|grant| operations.iter().any(|operation| grant.allow.contains(operation)))
            .any(|grant| match &grant.scope {
                GrantScope::Below(granted) => {
                    let path = target_path.spelled_like(granted);
                    granted.is_within(&path) || path.is_within(granted)
                }
                GrantScope::Matching(pattern) => states_below(pattern, [target_path]) != Some([None]),
            })
    }
}

fn strictly_below(path: &VirtualPath, folder: &VirtualPath) -> bool {
    path != folder && path.is_within(folder)
}
