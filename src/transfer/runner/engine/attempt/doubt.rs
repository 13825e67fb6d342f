//! Reports a file that is held as in doubt. Its record, and with that its alert, lasts until the doubt has ended or an
//! operator skips the file, whatever happens to the source.

use std::time::Duration;

use argosy_delivery::{FaultKind, Fenced, Hold, Record, Records};
use argosy_events::Event;
use argosy_model::catalog::InDoubtRule;

use super::Attempt;
use crate::endpoint::Handle;

const REPLACED: &str = "it is not known whether the destination received the file, and a newer one has replaced it in the \
                        source; that one waits until this one is skipped";

impl Attempt<'_> {
    /// Reports what an attempt that has ended in doubt has found besides that.
    pub(super) async fn conclude_doubt(&self, record: &Record<Handle>) -> Result<(), Fenced> {
        let is_gone = !record.is_in_doubt();
        if is_gone && self.is_renamed().await {
            // The file is sent again under its new name.
            self.save(None).await?;
            self.look_for_new_name();
            return Ok(());
        }

        self.run.status.count_failure();
        if is_gone {
            self.record_lasting_doubt(record);
        } else if let Some(fault) = self.members.fault() {
            match fault.kind {
                FaultKind::Outage => self.record_retry(fault.to_string(), record.attempts, Duration::ZERO),
                _ => self.record_failure_of(self.describe_stuck(), &fault.to_string(), record.attempts),
            }
        } else if record.attempts > 0
            && self.routes().count() > 1
            && let Some(reason) = self.failure.lock().take()
        {
            self.record_failure(&reason, record.attempts);
        }
        Ok(())
    }

    async fn is_renamed(&self) -> bool {
        match &self.tracking {
            Some(tracking) if self.is_file() => self.run.is_renamed(self.config, &self.file.path, tracking).await,
            _ => false,
        }
    }

    /// Records that the destinations to which the file could not be sent again are still in doubt.
    fn record_lasting_doubt(&self, record: &Record<Handle>) {
        let entries = record.destinations.iter().filter(|(_, at)| at.was_in_doubt);
        let keys = entries.map(|(entry, _)| argosy_delivery::destination_of(entry));
        for key in std::collections::BTreeSet::from_iter(keys) {
            let Some(route) = self.route(key).ok().or(self.group_route()) else {
                continue;
            };
            let file = self.describe_at(route, None);

            (self.run.node.record)(Event::TransferInDoubt {
                file,
                action: InDoubtRule::Hold,
                reason: record.error.clone().unwrap_or_default(),
            });
        }
    }

    /// Makes the alert of a file in doubt say that another file has taken its name, and waits for it.
    pub async fn note_successor(&self) -> Result<(), Fenced> {
        let held = self.record.committed();
        let Some(mut record) = held.filter(|record| record.hold == Some(Hold::InDoubt)) else {
            return Ok(());
        };

        let earlier = record.clone();
        record.error = Some(REPLACED.to_owned());
        if record == earlier {
            return Ok(());
        }
        self.save(Some(&record)).await
    }
}
