//! Lets an account set the times and the mode of a file that it has just uploaded, without `set-attributes`.
//!
//! Many clients do that after the close, some on another connection or after a rename.

use std::collections::{HashMap, VecDeque};
use std::time::Instant;

use argosy_model::catalog::Operation;
use argosy_model::identity::AccountId;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::{Attributes, FileType, MountedPath, Policy, Published};
use parking_lot::Mutex;

use crate::context::OpContext;
use crate::limits::{MAX_RECENT_UPLOADS, RECENT_UPLOAD_TTL};

/// The latest uploads through this node of each account that lacks the permission.
#[derive(Default)]
pub(crate) struct RecentUploads(Mutex<HashMap<AccountId, VecDeque<(Instant, UploadedFile)>>>);

/// Distinguishes a file from one that has replaced it.
#[derive(PartialEq, Eq)]
struct UploadedFile {
    storage: Name,
    size: u64,
    identity: u64,
    /// Set unless the identity follows a rename.
    path: Option<VirtualPath>,
}

impl UploadedFile {
    fn new(mounted: &MountedPath, attributes: &Attributes) -> Self {
        let has_id = mounted.storage.spec.capabilities().file_ids;
        Self {
            storage: mounted.storage.name.clone(),
            size: attributes.size,
            identity: if has_id { attributes.version_tag >> 32 } else { 0 },
            path: (!has_id).then(|| mounted.path.clone()),
        }
    }
}

impl OpContext {
    pub(crate) fn remember_upload(&self, published: &Published) {
        let mounted = &published.location.mounted;
        if self.session.is_visitor() || self.authorize(Operation::SetAttributes, &mounted.path).is_ok() {
            return;
        }
        let mut accounts = self.inner.recent_uploads.0.lock();
        let account = self.session.account_id();
        if !accounts.contains_key(account) {
            accounts.retain(|_, uploads| uploads.front().is_some_and(|(at, _)| at.elapsed() < RECENT_UPLOAD_TTL));
        }
        let uploads = accounts.entry(account.clone()).or_default();
        uploads.truncate(MAX_RECENT_UPLOADS - 1);
        uploads.push_front((Instant::now(), UploadedFile::new(mounted, &published.attributes)));
    }

    /// Makes `write` count as `set-attributes` in this operation, if the account has just uploaded the file at `path`.
    pub(crate) async fn allow_for_recent_upload(&mut self, path: &VirtualPath) {
        if self.authorize(Operation::SetAttributes, path).is_ok() {
            return;
        }
        let Ok(mounted) = self.locate_authorized(Operation::Write, path) else {
            return;
        };
        let (backend, request) = self.request(mounted);
        let Ok(
            attributes @ Attributes {
                file_type: FileType::File,
                ..
            },
        ) = backend.stat(&request, false).await
        else {
            return;
        };
        let file = UploadedFile::new(&request.mounted, &attributes);
        let accounts = self.inner.recent_uploads.0.lock();
        let mut uploads = accounts.get(self.session.account_id()).into_iter().flatten();
        let is_own = uploads.any(|(at, own)| *own == file && at.elapsed() < RECENT_UPLOAD_TTL);
        self.recent_upload = is_own.then(|| path.clone());
    }
}
