//! Checks that a rename does not gain a permission for the content of a file.
//!
//! An account that may not read, delete, overwrite or append to a file must not be allowed to under the new name. There
//! is one exception. An account that may read and delete the file could move it by copying, so it may gain `overwrite`
//! and `append` unless a grant denies them.

use super::limits::MAX_MOVE_PATTERNS;
use super::path_match::{Case, states_below};
use super::{Access, Decision};
use crate::catalog::Operation::{self, Append, Delete, List, Overwrite, Read};
use crate::catalog::fields::pattern::MatchState;
use crate::catalog::{Grant, GrantScope, Pattern};
use crate::path::VirtualPath;

const FILE_OPERATIONS: &[Operation] = &[Read, Delete, Overwrite, Append];
/// The contents of a folder include the names in its subfolders.
const FOLDER_OPERATIONS: &[Operation] = &[Read, Delete, Overwrite, Append, List];

/// Returns the first of `operations` that is gained. `source` and `target` give the results of [`Access::evaluate`].
fn first_gain(
    operations: &[Operation],
    source: impl Fn(Operation) -> Option<bool>,
    target: impl Fn(Operation) -> Option<bool>,
) -> Option<Operation> {
    let may_copy_and_delete = || source(Read) == Some(true) && source(Delete) == Some(true);
    operations.iter().copied().find(|&operation| {
        let is_withheld = match source(operation) {
            Some(allowed) => !allowed,
            None => !(matches!(operation, Overwrite | Append) && may_copy_and_delete()),
        };
        is_withheld && target(operation) == Some(true)
    })
}

impl Access {
    /// Returns a permission for the file's content that renaming it from `from` to `to` would gain.
    pub fn gained_by_rename(&self, from: &VirtualPath, to: &VirtualPath) -> Option<Operation> {
        let evaluate = |path: &VirtualPath, operation, case| {
            let (effective, match_path) = self.locate(path);
            self.evaluate(effective?, operation, |scope, denies| {
                match_path.assuming(case).is_covered_by(scope, denies)
            })
        };
        Case::ALL.into_iter().find_map(|case| {
            let source = |operation| evaluate(from, operation, case);
            let target = |operation| evaluate(to, operation, case);
            first_gain(FILE_OPERATIONS, source, target)
        })
    }

    /// Returns whether no possible entry of the folder `from` gains a permission when the folder is moved to `to`. The
    /// caller has checked that denials below the folders apply equally at both ends.
    ///
    /// The folder is not scanned. A gain needs one grant that allows the operation at the target, so the paths and the
    /// patterns of the grants are tried one at a time. An entry that matches a pattern at the target is assumed not to
    /// match it at the source, unless the pattern matches the same entries at both ends.
    pub(super) fn contents_gain_nothing(&self, from: &VirtualPath, to: &VirtualPath, case: Case) -> bool {
        let may_list = |folder| self.decide(List, folder) == Decision::Allow;
        let Some(patterns) = self.pattern_states(from, to, case) else {
            return false;
        };

        let gains = |below: &[u8], assumed: Option<&Pattern>| {
            let evaluate = |folder: &VirtualPath, end: usize, operation| {
                let path = folder.join(below).ok()?;
                let (effective, match_path) = self.locate(&path);
                self.evaluate(effective?, operation, |scope, denies| match scope {
                    GrantScope::Below(_) => match_path.assuming(case).is_covered_by(scope, denies),
                    GrantScope::Matching(pattern) => patterns.iter().any(|(known, states)| {
                        let is_assumed = assumed == Some(pattern) && states[end] == states[TARGET];
                        *known == pattern && states[end].is_some_and(|state| state.matches_all || is_assumed)
                    }),
                })
            };
            let source = |operation| evaluate(from, SOURCE, operation);
            let target = |operation| evaluate(to, TARGET, operation);
            first_gain(FOLDER_OPERATIONS, source, target).is_some()
        };

        let target_path = self.locate(to).1.assuming(case);
        let mut granted_below = self.grants().filter_map(|grant| match &grant.scope {
            GrantScope::Below(granted) => granted.relative_to(&target_path.spelled_like(granted)),
            GrantScope::Matching(_) => None,
        });

        let gains_at =
            |below: &[u8]| gains(below, None) || patterns.iter().any(|(pattern, _)| gains(below, Some(pattern)));
        (may_list(from) || !may_list(to)) && !gains_at(b"") && !granted_below.any(gains_at)
    }

    /// Returns the relevant patterns that can match below either folder, or `None` if they are too many or too complex.
    fn pattern_states(&self, from: &VirtualPath, to: &VirtualPath, case: Case) -> Option<Vec<PatternStates<'_>>> {
        let is_relevant = |grant: &&Grant| {
            let mut operations = FOLDER_OPERATIONS.iter();
            operations.any(|&operation| grant.allow.contains(operation) || grant.deny.contains(operation))
        };

        let patterns = self
            .grants()
            .filter(is_relevant)
            .filter_map(|grant| match &grant.scope {
                GrantScope::Below(_) => None,
                GrantScope::Matching(pattern) => Some(pattern),
            });
        let source = self.locate(from).1.assuming(case);
        let target = self.locate(to).1.assuming(case);

        let mut found = Vec::new();
        for (index, pattern) in patterns.enumerate() {
            if index == MAX_MOVE_PATTERNS {
                return None;
            }
            let states = states_below(pattern, [source, target])?;
            if states != [None, None] {
                found.push((pattern, states));
            }
        }

        Some(found)
    }
}

/// A pattern with its states below the source and the target, at the indexes [`SOURCE`] and [`TARGET`].
type PatternStates<'a> = (&'a Pattern, [Option<MatchState>; 2]);

const SOURCE: usize = 0;
const TARGET: usize = 1;
