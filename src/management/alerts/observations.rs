//! Combines the latest results of all sources, and decides which alerts they say nothing about. Performs no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_model::catalog::tables::alerts::{Alert, AlertOp, Cause};
use argosy_model::catalog::{Kind, View};
use argosy_model::clock::UnixMillis;

use crate::assess::{Symptom, assess};
use crate::configuration::Configuration;
use crate::indexed::Indexed;
use crate::pauses::{PauseCache, Pauses};
use crate::probes::Probes;
use crate::transfers::Runs;

/// The latest result of each source, or `None` if it could not be read. The default changes no alert, so a job that has
/// just started ends none. Cloning is cheap.
#[derive(Clone, Default)]
pub struct Observations {
    /// What the transfers report.
    pub runs: Arc<Runs>,
    /// What is paused.
    pub pauses: PauseCache,
    /// What the probes of storages have found.
    pub probes: Arc<Probes>,
    /// The late, failed and waiting files.
    pub indexed: Option<Arc<Indexed>>,
    /// What is wrong with the uploads, logins and downloads of clients.
    pub uploads: Option<Arc<Vec<Symptom>>>,
    /// What is wrong with the configuration of partners.
    pub configuration: Option<Arc<Configuration>>,
}

impl Observations {
    /// Returns the changes that make the alerts of `view` agree with these results.
    pub fn changes(&self, view: &View, now: UnixMillis) -> BTreeMap<String, AlertOp> {
        let pauses = self.pauses.get(view, now);
        let symptoms = self.symptoms(view, &pauses, now);
        assess(
            view,
            symptoms,
            |alert| self.is_unobserved(view, &pauses, alert, now),
            now,
        )
    }

    fn symptoms(&self, view: &View, pauses: &Pauses, now: UnixMillis) -> Vec<Symptom> {
        let delay = view.settings().alert_delay.0;

        // Of equal symptoms, the first describes the alert. A transfer knows more about an outage than a probe.
        let mut symptoms = self.runs.symptoms(view, delay, now);
        symptoms.extend(self.probes.symptoms(view, delay));
        symptoms.retain(|symptom| {
            !symptom.cause.is_outage() || !pauses.covers(view, &symptom.subject, symptom.transfer.as_slice(), now)
        });

        if let Some(indexed) = &self.indexed {
            symptoms.extend(indexed.late_files(view));
            symptoms.extend(indexed.failed_files(view, &self.runs));
            symptoms.extend(indexed.waiting_files(view, pauses, delay));
        }
        if let Some(uploads) = &self.uploads {
            symptoms.extend_from_slice(uploads);
        }
        if let Some(configuration) = &self.configuration {
            symptoms.extend(configuration.symptoms(delay));
        }

        symptoms
    }

    /// Returns whether a source that may have reported `alert` cannot tell that it has ended.
    fn is_unobserved(&self, view: &View, pauses: &Pauses, alert: &Alert, now: UnixMillis) -> bool {
        let is_of_client = alert.transfers.is_empty() && !matches!(alert.subject.kind, Kind::Storage | Kind::Transfer);

        match alert.cause {
            Cause::Unknown => true,
            Cause::Late | Cause::Paused | Cause::Manual => self.indexed.is_none(),
            Cause::Misconfigured => self.configuration.as_ref().is_none_or(|all| all.is_unobserved(alert)),
            Cause::Infected
            | Cause::Refused
            | Cause::Interrupted
            | Cause::LoginFailed
            | Cause::Uncollected
            | Cause::Unread
            | Cause::Evicted => self.uploads.is_none(),
            _ if is_of_client => self.uploads.is_none(),
            Cause::Failed => self.indexed.is_none() || self.runs.is_unobserved(view, alert, now),
            Cause::TemporaryName => self.uploads.is_none() || self.runs.is_unobserved(view, alert, now),
            Cause::InDoubt
            | Cause::UnknownKey
            | Cause::NotRemoved
            | Cause::Unmatched
            | Cause::Incomplete
            | Cause::Held => self.runs.is_unobserved(view, alert, now),
            Cause::LoginRefused | Cause::Untrusted | Cause::Unreachable | Cause::Full | Cause::Blocked => {
                pauses.covers(view, &alert.subject, &alert.transfers, now)
                    || self.runs.is_unobserved(view, alert, now)
                    || self.probes.is_unobserved(view, alert)
            }
        }
    }
}
