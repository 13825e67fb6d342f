//! File name filters and upload size limits of accounts and services.
//!
//! The restrictions of the account, its groups and the service all apply. `auth` enforces access hours and networks, and
//! `vfs` enforces rate limits.

use std::cell::LazyCell;

use super::Access;
use crate::catalog::{GrantScope, Pattern, Restrictions};
use crate::ids::Name;
use crate::path::{VirtualPath, fold_case, windows};

/// A file name that the file filters reject.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FileFilterError {
    #[error("file names matching `{0}` are not allowed")]
    Denied(String),
    #[error("this file name is not allowed")]
    NotAllowed,
}

impl Access {
    /// Iterates over the restrictions that apply on `service`: those of the account, of its groups, and of the service
    /// if it exists.
    pub fn restrictions(&self, service: &Name) -> impl Iterator<Item = &Restrictions> {
        let service_restrictions = self.view.services.get(service).map(|object| &object.spec.restrictions);
        let of_groups = self.groups.iter().map(|group| &*group.spec.restrictions);
        std::iter::once(&*self.account.spec.restrictions)
            .chain(of_groups)
            .chain(service_restrictions)
    }

    /// Returns whether any grant or file filter that applies on `service` uses a pattern. If so, checking each name
    /// involves pattern matching.
    pub fn uses_patterns(&self, service: &Name) -> bool {
        let mut restrictions = self.restrictions(service);
        self.grants()
            .any(|grant| matches!(grant.scope, GrantScope::Matching(_)))
            || restrictions
                .any(|restrictions| !restrictions.files_denied.is_empty() || !restrictions.files_allowed.is_any())
    }

    /// Returns the maximum size of an uploaded file in bytes, if there is a limit.
    pub fn max_upload_size(&self, service: &Name) -> Option<u64> {
        let restrictions = self.restrictions(service);
        restrictions
            .filter_map(|restrictions| restrictions.max_upload_size)
            .map(|size| size.0)
            .chain(self.max_file_size)
            .min()
    }

    /// Checks that the file name of `path` is allowed for an upload, a download or the target of a rename.
    pub fn check_file_filters(&self, service: &Name, path: &VirtualPath) -> Result<(), FileFilterError> {
        self.check_filters_of(self.restrictions(service), path)
    }

    pub(super) fn check_filters_of<'a>(
        &self,
        all_restrictions: impl Iterator<Item = &'a Restrictions>,
        path: &VirtualPath,
    ) -> Result<(), FileFilterError> {
        let Some(name) = path.file_name() else { return Ok(()) };

        // Evaluated only if there are patterns to match.
        let match_path = LazyCell::new(|| self.locate(path).1);
        let folded_name = LazyCell::new(|| fold_case(name));
        let allows = |pattern: &Pattern| {
            if match_path.case_insensitive() {
                pattern.matches_folded(folded_name.as_slice(), false)
            } else {
                pattern.matches(name)
            }
        };

        // Windows, where the file may end up, ignores final dots and spaces, and the name of a stream.
        let aliases = LazyCell::new(|| {
            let without_stream = name.split(|byte| *byte == b':').next().unwrap_or(name);
            let mut aliases = vec![name, windows::trim_end(name), windows::trim_end(without_stream)];
            aliases.dedup();
            aliases
        });
        let denies = |pattern: &&Pattern| aliases.iter().any(|alias| pattern.denies(alias));

        for restrictions in all_restrictions {
            if let Some(pattern) = restrictions.files_denied.iter().find(denies) {
                return Err(FileFilterError::Denied(pattern.to_string()));
            }
            if !restrictions.files_allowed.allows(allows) {
                return Err(FileFilterError::NotAllowed);
            }
        }

        Ok(())
    }
}
