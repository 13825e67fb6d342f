//! Tells how many files move on because a partner is enabled.

use std::sync::Arc;

use argosy_api::files::{TrackingFilter, TrackingState};
use argosy_api::findings::FindingCode;
use argosy_audit::tracking::{FileSearch, Viewer};
use argosy_model::catalog::{Kind, Object, ObjectKey, Partner, Spec, Transaction, View};
use argosy_review::Findings;
use argosy_util::text::plural;
use futures_util::FutureExt;

use crate::AdminApi;

/// Maximum number of partners of one change whose files are counted.
const MAX_PARTNERS: usize = 10;
/// Maximum number of files that are counted for a partner.
const MAX_COUNTED: usize = 100;

/// The disabled partners that a change enables.
pub struct EnabledPartners(Vec<Arc<Object<Partner>>>);

impl EnabledPartners {
    /// Finds those that `transaction` enables in `view`.
    pub fn by(view: &View, transaction: &Transaction) -> Self {
        let enabled = transaction.puts.iter().filter_map(|(name, spec)| match spec {
            Spec::Partner(new) if new.enabled => view.partners.get(name).filter(|old| !old.spec.enabled),
            _ => None,
        });
        Self(enabled.take(MAX_PARTNERS).cloned().collect())
    }

    /// Adds the number of their waiting files. Call this before the change is made, because they leave at once.
    pub async fn count_files(&self, api: &AdminApi, findings: &mut Findings) {
        for partner in &self.0 {
            let search = FileSearch {
                filter: TrackingFilter {
                    partner: Some(partner.id.to_string()),
                    state: vec![TrackingState::Waiting],
                    ..TrackingFilter::default()
                },
                limit: MAX_COUNTED,
                ..FileSearch::default()
            };
            let found = api
                .try_index(|index| index.files(Viewer::Cluster, search).boxed())
                .await;
            let Some(found) = found.filter(|found| !found.files.is_empty()) else {
                continue;
            };

            let bound = if found.next.is_some() { "at least " } else { "" };
            let count = plural(found.files.len() as u64, "waiting file");
            let clause = format!(
                "enabling it releases {bound}{count}; see `argosy file list --partner {}`",
                partner.name
            );
            findings.warn(
                FindingCode::FilesReleased,
                &ObjectKey::new(Kind::Partner, &partner.name),
                clause,
            );
        }
    }
}
