//! Keeps an alert from opening while the sender is uploading the file again, which can take hours.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_audit::tracking::FinalName;
use argosy_model::catalog::tables::alerts::{AlertState, Cause};
use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_node::NodeHandle;
use argosy_vfs::OPEN_UPLOADS;

use super::round::{Finding, Round};

/// Time that a round waits for a node. The uploads through one that does not respond have probably ended.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// An account, and where its earlier attempt was to be stored.
type Attempt = (ObjectId, StoragePath);

/// When each unfinished upload was last seen to continue.
pub(super) struct Retries {
    node: NodeHandle,
    last_seen: BTreeMap<Attempt, UnixMillis>,
}

/// Returns the attempt of a finding that could open its alert.
fn attempt_of(finding: &Finding<'_>) -> Option<Attempt> {
    let is_decided = finding
        .alert
        .is_some_and(|alert| alert.state() == AlertState::Open || alert.dismissed_until >= Some(finding.time));
    if is_decided || !matches!(finding.symptom.cause, Cause::Interrupted | Cause::TemporaryName) {
        return None;
    }
    Some((finding.subject_id, finding.symptom.file.as_ref()?.location.clone()))
}

fn final_name(location: &StoragePath) -> FinalName {
    FinalName::of(&String::from_utf8_lossy(location.path.file_name().unwrap_or_default()))
}

impl Retries {
    pub fn new(node: NodeHandle) -> Self {
        Self {
            node,
            last_seen: BTreeMap::new(),
        }
    }

    /// Removes the delay of the findings whose files are being uploaded, so that they do not open.
    pub async fn postpone(&mut self, round: &Round<'_>, findings: &mut [Finding<'_>]) {
        // No file is open between the requests of a resumable upload.
        self.last_seen.retain(|_, seen| *seen + round.delay() > round.now);

        let attempts = BTreeSet::from_iter(findings.iter().filter_map(attempt_of));
        if attempts.is_empty() {
            return;
        }

        let open = self.open_uploads(&attempts).await;
        for attempt in attempts {
            let Some(names) = open.get(&attempt.0) else { continue };
            let wanted = final_name(&attempt.1);
            if names.iter().any(|name| wanted.is_repeated_by(name)) {
                self.last_seen.insert(attempt, round.now);
            }
        }

        for finding in findings {
            if attempt_of(finding).is_some_and(|attempt| self.last_seen.contains_key(&attempt)) {
                finding.symptom.delay = None;
            }
        }
    }

    /// Returns the names of the files that the accounts of `attempts` are writing on any node.
    async fn open_uploads(&self, attempts: &BTreeSet<Attempt>) -> BTreeMap<ObjectId, Vec<FinalName>> {
        let accounts = BTreeSet::from_iter(attempts.iter().map(|attempt| attempt.0));
        let responses = self.node.call_all(OPEN_UPLOADS, &accounts, NODE_TIMEOUT).await;

        let mut open = BTreeMap::<ObjectId, Vec<FinalName>>::new();
        for response in responses {
            for (account, location) in response.result.unwrap_or_default() {
                open.entry(account).or_default().push(final_name(&location));
            }
        }
        open
    }
}
