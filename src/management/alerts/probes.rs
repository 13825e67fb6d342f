//! Finds the outages of partners' servers and buckets in the probes of all nodes, so that one is known without a file.

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_model::catalog::tables::alerts::{Alert, Cause};
use argosy_model::catalog::{Kind, ObjectKey, Storage, Transfer, View};
use argosy_model::health::{StorageReport, StorageState};
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_util::error::Message;

use crate::assess::Symptom;

/// The latest probe of each storage on each node that has responded, by the number of the node.
#[derive(Default)]
pub struct Probes(pub BTreeMap<u64, BTreeMap<Name, StorageReport>>);

/// Returns whether someone else operates `storage`. A fault of our own storages is a problem of the cluster.
fn is_external(storage: &Storage) -> bool {
    storage.is_remote() || storage.partner.is_some()
}

impl Probes {
    /// Asks every node.
    pub async fn poll(node: &NodeHandle, timeout: Duration) -> Self {
        let mut this = Self::default();
        if !node.view().storages.values().any(|storage| is_external(&storage.spec)) {
            return this;
        }

        for response in node.member_reports(timeout).await {
            if let Ok(report) = response.result {
                this.0.insert(response.id.0, report.storages);
            }
        }
        this
    }

    /// Returns the results of the nodes that have probed the current settings of `storage`.
    fn results(&self, storage: &Name) -> Vec<&StorageReport> {
        let reports = self.0.values().filter_map(|storages| storages.get(storage));
        reports
            .filter(|report| !matches!(report.state, StorageState::Pending | StorageState::Disabled))
            .collect()
    }

    /// Returns the storages that fail on every node.
    ///
    /// One success ends an outage: a node probes again as soon as it has used the server, and the others only later.
    pub fn symptoms(&self, view: &View, delay: Duration) -> Vec<Symptom> {
        let mut symptoms = Vec::new();

        for storage in view.storages.values().filter(|storage| is_external(&storage.spec)) {
            let results = self.results(&storage.name);
            let has_passed = results.iter().any(|report| report.cause.is_none());
            let lacks_host_key = storage.spec.sftp().is_some_and(|sftp| sftp.host_keys.is_empty());

            let subject = ObjectKey::new(Kind::Storage, &storage.name);
            let symptom = if let Some(report) = results.first()
                && let Some(cause) = report.cause
                && !has_passed
            {
                let detail = Message::new(report.reason.clone().unwrap_or_default());
                Symptom {
                    retry_at: report.retry_at,
                    ..Symptom::new(cause, subject, detail)
                }
            } else if lacks_host_key {
                let detail = Message::hinted("no host key is trusted yet", "test the server to see its fingerprint");
                Symptom::new(Cause::Untrusted, subject, detail)
            } else {
                continue;
            };

            symptoms.push(Symptom {
                partner: storage.spec.partner.as_deref().cloned(),
                delay: Some(delay),
                ..symptom
            });
        }

        symptoms
    }

    /// Returns whether the probes cannot tell that the outage `alert` has ended.
    pub fn is_unobserved(&self, view: &View, alert: &Alert) -> bool {
        let name = &alert.subject.name;
        let is_probed = view
            .storages
            .get(name)
            .is_some_and(|storage| is_external(&storage.spec));
        if alert.subject.kind != Kind::Storage || !is_probed {
            return false;
        }

        // A node that has not used the server repeats its last success for minutes.
        let fails_for = |transfer: &Name| {
            let lease = view.operational.leases.get(&Transfer::job_id(transfer));
            let report = lease.and_then(|lease| self.0.get(&lease.node?.0)?.get(name));
            report.is_some_and(|report| report.cause.is_some())
        };
        self.results(name).is_empty() || alert.transfers.iter().any(fails_for)
    }
}
