//! Records at an external user's first login that the folders of the name are theirs.

use argosy_model::catalog::tables::folder_holders::HolderOp;
use argosy_model::catalog::{Account, Object, OperationalOp, View};
use argosy_util::task::spawn;

use crate::Authenticator;
use crate::limits::USAGE_REPORT_TIMEOUT;
use crate::provider::ExternalIdentity;

impl Authenticator {
    /// Records the user in the background, so that the login needs no quorum. After a failure, the next login does it.
    pub(super) fn record_folder_holder(&self, view: &View, identity: &ExternalIdentity, account: &Object<Account>) {
        let node = &self.inner.node;
        let holders = &view.operational.folder_holders;
        let is_needed = identity.has_stable_id()
            && holders.would_record(&identity.provider, &identity.username)
            && identity.has_template(view, &account.spec);
        if !is_needed || node.feature_level() < 2 || !node.status().quorum {
            return;
        }

        let operation = OperationalOp::FolderHolder {
            provider: identity.provider.clone(),
            change: HolderOp::Record {
                user: identity.username.clone(),
                id: account.id,
            },
        };
        let node = node.clone();
        spawn(async move {
            if let Err(reason) = node.commit_operations(vec![operation], USAGE_REPORT_TIMEOUT).await {
                tracing::debug!(%reason, "failed to record whose folder it is");
            }
        });
    }
}
