//! Lists the folders of an account with what it may do in them.

use std::collections::BTreeSet;

use super::{Access, Decision, PLACEHOLDER_NAME};
use crate::catalog::{Grant, GrantScope, Operation, Operations, Pattern, StoragePath};
use crate::path::VirtualPath;

/// The permissions in a folder and below it, down to the next folder that has its own entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reach {
    /// The folder as the account sees it.
    pub path: VirtualPath,
    /// Where it is stored.
    pub location: StoragePath,
    /// What the account may do with a file whose name no grant singles out.
    pub operations: Vec<Operation>,
    /// The grants with a glob or a regular expression that apply in the folder's mount.
    pub exceptions: Vec<Grant>,
}

impl Access {
    /// Returns what the grants allow for a file in `folder` if it `matches` these patterns.
    ///
    /// The second argument of `matches` is true for the pattern of a denial.
    pub fn granted_in(&self, folder: &VirtualPath, matches: &dyn Fn(&Pattern, bool) -> bool) -> Operations {
        let (Some(effective), path) = self.locate(folder) else {
            return Operations::NONE;
        };
        let covers = |scope: &GrantScope, denies| match scope {
            GrantScope::Below(_) => path.is_covered_by(scope, denies),
            GrantScope::Matching(pattern) => matches(pattern, denies),
        };
        let is_allowed = |operation: &Operation| {
            self.is_valid
                && !self.is_read_only_for(effective.mount, *operation)
                && self.evaluate(effective, *operation, covers) == Some(true)
        };
        Operation::ALL.into_iter().filter(is_allowed).collect()
    }

    /// Returns an entry for each mount and for each path that a grant names, in the order of their paths.
    pub fn reach(&self) -> Vec<Reach> {
        let mut paths: BTreeSet<_> = self.mounts().map(|mount| &mount.path).collect();
        paths.extend(self.grants().filter_map(|grant| match &grant.scope {
            GrantScope::Below(path) => Some(path),
            GrantScope::Matching(_) => None,
        }));

        let describe = |path: &VirtualPath| {
            let effective = self.innermost_mount(path)?;
            let file = path.join(PLACEHOLDER_NAME).unwrap_or_else(|_| path.clone());
            let is_allowed = |operation: &Operation| {
                self.decide(*operation, if *operation == Operation::List { path } else { &file }) == Decision::Allow
            };
            let grants = self.account_grants(effective).chain(self.group_grants(effective));
            Some(Reach {
                path: path.clone(),
                location: effective.mount.locate(path)?,
                operations: Operation::ALL.into_iter().filter(is_allowed).collect(),
                exceptions: grants
                    .filter(|grant| matches!(grant.scope, GrantScope::Matching(_)))
                    .cloned()
                    .collect(),
            })
        };

        paths.into_iter().filter_map(describe).collect()
    }
}
