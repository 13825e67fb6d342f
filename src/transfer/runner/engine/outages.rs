//! Begins and ends the outages of a run, and replicates them so that a successor is blocked from its start.

use std::convert::Infallible;

use argosy_delivery::Fault;
use argosy_events::Event;
use argosy_model::ids::Name;
use serde_json::json;

use super::TransferRun;
use super::config::Config;
use super::queue::{Dependency, KnownOutage};
use crate::endpoint::OpenFile;
use crate::schedule::{JobState, StateError};

/// The key of the outages in the job's state.
const OUTAGES_KEY: &str = "outages";

/// Returns whether two lists differ at most in their texts, which can change with each failure.
fn are_alike(outages: &[KnownOutage], others: &[KnownOutage]) -> bool {
    let is_alike = |(outage, other): (&KnownOutage, &KnownOutage)| {
        let unavailability = &outage.obstacle.unavailability;
        outage.dependency == other.dependency
            && outage.obstacle.subject == other.obstacle.subject
            && unavailability.cause == other.obstacle.unavailability.cause
            && unavailability.retry_at == other.obstacle.unavailability.retry_at
    };
    outages.len() == others.len() && outages.iter().zip(others).all(is_alike)
}

impl TransferRun {
    /// Starts or prolongs the back-off of `dependency`.
    pub(super) fn note_outage(&self, config: &Config, dependency: Dependency, storage: &Name, fault: &Fault) {
        if OpenFile::has_caused(fault) || self.check_partners(config, &dependency).is_err() {
            return;
        }
        self.queue.begin_outage(dependency, fault, &config.spec.retry, || {
            let reason = fault.to_string();
            tracing::warn!(%storage, reason, "transfer is blocked; will retry");
            (self.node.record)(Event::TransferBlocked {
                transfer: self.name.clone(),
                storage: storage.clone(),
                reason,
            });
        });
    }

    pub(super) fn note_available(&self, dependency: &Dependency) {
        self.end_outages(|other| other == dependency);
    }

    /// Ends the outages once no file is left. The files that met an outage may have failed or been withdrawn, and then
    /// nothing would notice its end.
    pub(super) fn end_outages_without_files(&self) {
        let load = self.queue.load();
        if load.active == 0 && load.retrying == 0 && load.queued == 0 {
            self.end_outages(|dependency| *dependency != Dependency::Scan);
        }
    }

    fn end_outages(&self, select: impl Fn(&Dependency) -> bool) {
        self.queue.end_outages(select, || {
            tracing::info!("transfer works again");
            let transfer = self.name.clone();
            (self.node.record)(Event::TransferRecovered { transfer });
        });
    }

    /// Continues the outages of the previous run, and returns them. The records of files must have been loaded.
    pub(super) async fn load_outages(&self) -> Result<Vec<KnownOutage>, StateError> {
        let stored = self.ledger.load(OUTAGES_KEY).await?;
        let stored: Vec<KnownOutage> = stored.map(serde_json::from_value).transpose()?.unwrap_or_default();

        self.queue.restore_outages(&stored);
        self.end_outages_without_files();
        Ok(stored)
    }

    /// Commits the outages whenever one begins, changes its cause or ends. `stored` is what was last committed.
    pub(super) async fn replicate_outages(&self, stored: &mut Vec<KnownOutage>) -> Infallible {
        loop {
            // A group can have more storages than a record has room for. A successor finds those with its first attempt.
            let mut outages = self.queue.outages();
            outages.retain(|outage| !matches!(outage.dependency, Dependency::MemberStorage(_)));

            if !are_alike(&outages, stored) {
                let value = (!outages.is_empty()).then(|| json!(outages));
                self.ledger.enqueue(OUTAGES_KEY.to_owned(), value).await;
                *stored = outages;
            }
            self.queue.wait_for_outage_news().await;
        }
    }
}
