//! Whether a folder may be moved as a whole, for what is denied below it.
//!
//! A moved folder takes its content to other paths, where other grants hold; what was denied below the old path must
//! not be had by the way round the new one. Nobody looks at every name in the folder, so the rule is about grants:
//! **neither end may have a denial below it that does not hold at the other end alike.**
//!
//! - A denial below a path (`/in/secret`) is below `/in`, and is not at the other end.
//! - A denial by pattern counts if the pattern can match anything below the folder: `/out/*.pdf` does not hinder a
//!   move of `/in/a`. It holds alike at both ends if it can be continued by the same names there: `/**/*.exe` denies
//!   in `/in/b` what it denied in `/in/a`, and hinders no move between them. Such a pattern must reach both ends:
//!   a mount's pattern does so only within the mount, and a group's only where nothing of the account's own could
//!   allow at the target what the group denies.
//! - A denial that holds at the folder itself and everywhere below is no matter: who may rename there, may take away.
//! - Silence is no: `/in/*` lets a folder in `/in` be renamed and nothing that is in it, which then must not come to where
//!   more may be done with it, nor get there from elsewhere.
//!
//! Where case is ignored at one end, it must be at the other, and names are compared so.
//!
//! Whether the pattern can go on is read off its automaton; where that grows too large the move is refused.

use super::limits::{MOVE_DEPTH, MOVE_PATTERNS_MAX};
use super::{Access, Asked, Decision, Grant, Seat, UNNAMED, Whose};
use crate::catalog::{GrantScope, Operation, Operations};
use crate::path::VirtualPath;

/// Whether nothing that is denied below the folder `from`, or below `to`, is freed by moving the one to the other.
pub fn may_move_folder(access: &Access, from: &VirtualPath, to: &VirtualPath) -> bool {
    let ((Some(source), begin), (Some(target), end)) = (access.locate(from), access.locate(to)) else {
        return false;
    };
    let ends = [begin, end];
    if ends[0].case_insensitive() != ends[1].case_insensitive() {
        return false;
    }
    let mut patterns = 0;
    let mut frees = |own: bool, everywhere: bool, grant: &Grant| {
        if grant.deny == Operations::NONE {
            return false;
        }
        let pattern = match &grant.reach {
            GrantScope::Below(guarded) => return ends.iter().any(|end| strictly_below(guarded, &end.as_in(guarded))),
            GrantScope::Matching(pattern) => pattern,
        };
        patterns += 1;
        if patterns > MOVE_PATTERNS_MAX {
            return true;
        }
        let begun = ends.map(|end| end.below());
        let Some([one, other]) = pattern.continued([&begun[0], &begun[1]], ends[0].case_insensitive()) else {
            return true;
        };
        if one.is_none() && other.is_none() {
            return false;
        }
        let alike = one == other && everywhere && (own || !access.may_own_allow(target, grant.deny, ends[1]));
        !alike
    };
    let one_mount = super::same(source.mount, target.mount) && source.whose == target.whose;
    let of_mounts = [source, target].into_iter().any(|seat| {
        let own = seat.whose != Whose::Group;
        let of_seat = seat.mount.grants.iter().filter(|_| own).flatten();
        let of_groups = access.groups.iter().flat_map(|group| &group.spec.mounts);
        let of_groups = of_groups.filter(|mount| super::same(mount, seat.mount));
        let of_groups = of_groups.filter_map(|mount| mount.grants.as_ref()).flatten();
        of_seat.into_iter().any(|grant| frees(true, one_mount, grant))
            || of_groups.into_iter().any(|grant| frees(false, one_mount, grant))
    });
    let freed = of_mounts
        || access.own_everywhere().any(|grant| frees(true, true, grant))
        || access.group_everywhere().any(|grant| frees(false, true, grant));
    access.whole && !freed && access.keeps_silence(from, to)
}

impl Access {
    /// Whether what lies in a folder may be renamed itself at both ends, or has the same rights at both, as far as grants
    /// tell it without names. Only where a pattern lets the folder be renamed can that be otherwise.
    fn keeps_silence(&self, from: &VirtualPath, to: &VirtualPath) -> bool {
        let allows = |operation, path: &VirtualPath| self.decide(operation, path) == Decision::Allow;
        let by_pattern =
            |grant: &Grant| grant.allow.contains(Operation::Rename) && matches!(grant.reach, GrantScope::Matching(_));
        let (mut one, mut other) = (from.clone(), to.clone());
        !self.grants().any(by_pattern)
            || (0..MOVE_DEPTH).all(|_| {
                let (Ok(inner), Ok(there)) = (one.join(UNNAMED), other.join(UNNAMED)) else {
                    return false;
                };
                (one, other) = (inner, there);
                allows(Operation::Rename, &one) && allows(Operation::Rename, &other)
                    || Operation::ALL
                        .into_iter()
                        .all(|operation| allows(operation, &one) == allows(operation, &other))
            })
    }

    /// Whether a grant of the account's own could allow one of `operations` somewhere at or below `end`.
    fn may_own_allow(&self, seat: Seat<'_>, operations: Operations, end: Asked<'_>) -> bool {
        self.own_grants(seat)
            .filter(|grant| operations.iter().any(|operation| grant.allow.contains(operation)))
            .any(|grant| match &grant.reach {
                GrantScope::Below(granted) => {
                    let path = end.as_in(granted);
                    granted.is_within(&path) || path.is_within(granted)
                }
                GrantScope::Matching(pattern) => {
                    pattern.continued([&end.below()], end.case_insensitive()) != Some([None])
                }
            })
    }
}

fn strictly_below(path: &VirtualPath, folder: &VirtualPath) -> bool {
    path != folder && path.is_within(folder)
}
