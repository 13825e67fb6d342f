//! Which files may be carried in and out, and how large they may be: the limits of the account and of the service.
//!
//! Where both say something, both hold. Hours and networks are judged by `auth`, rates are kept by `vfs`.

use std::cell::LazyCell;

use super::Access;
use crate::catalog::{GrantScope, Pattern, Restrictions};
use crate::ids::Name;
use crate::path::{VirtualPath, folded};

/// A file name that the file filters reject.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FileFilterError {
    #[error("files whose name matches `{0}` are not taken here")]
    Denied(String),
    #[error("files of this name are not taken here")]
    NotAllowed,
}

impl Access {
    /// The limits that hold for this account at `service`: its own, and the service's if there is one.
    pub fn restrictions(&self, service: &Name) -> impl Iterator<Item = &Restrictions> {
        let of_service = self.view.services.get(service).map(|object| &object.spec.restrictions);
        std::iter::once(&*self.account.spec.restrictions).chain(of_service)
    }

    /// Whether any pattern has a say in what the account may do at `service`: then each name costs its matches.
    pub fn goes_by_patterns(&self, service: &Name) -> bool {
        let mut limits = self.restrictions(service);
        self.grants()
            .any(|grant| matches!(grant.reach, GrantScope::Matching(_)))
            || limits.any(|limits| !limits.files_denied.is_empty() || !limits.files_allowed.is_empty())
    }

    /// The most bytes of one uploaded file.
    pub fn max_upload_size(&self, service: &Name) -> Option<u64> {
        let limits = self.restrictions(service);
        limits
            .filter_map(|limits| limits.max_upload_size)
            .min()
            .map(|size| size.0)
    }

    /// Whether a file of the name of `path` may be uploaded, downloaded or renamed to; else why not, as a clause.
    pub fn check_file_filters(&self, service: &Name, path: &VirtualPath) -> Result<(), FileFilterError> {
        let Some(name) = path.file_name() else { return Ok(()) };
        // Asked only where there are patterns.
        let any_case = LazyCell::new(|| {
            let (_, asked) = self.locate(path);
            asked.case_insensitive().then(|| folded(name))
        });
        let matches = |pattern: &Pattern, denies: bool| match &*any_case {
            Some(name) => pattern.matches_folded(name, denies),
            None => pattern.matches(name),
        };
        for limits in self.restrictions(service) {
            if let Some(pattern) = limits.files_denied.iter().find(|pattern| matches(pattern, true)) {
                return Err(FileFilterError::Denied(pattern.source().to_owned()));
            }
            let allowed = &limits.files_allowed;
            if !allowed.is_empty() && !allowed.iter().any(|pattern| matches(pattern, false)) {
                return Err(FileFilterError::NotAllowed);
            }
        }
        Ok(())
    }
}
