//! Decides which events wait because the partner of their file is disabled.
//!
//! A script or a webhook that learns of a new file can pass it on. The other actions only notify or keep a log, and so
//! does any other event.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_events::partners::PartnerRole;
use argosy_events::tracking::Tracker;
use argosy_events::{Event, EventOutcome, FileVerb, Record, RecordedEvent};
use argosy_model::catalog::actions::ActionSpec;
use argosy_model::catalog::{ObjectId, StoragePath, View};

/// Why an event waits. It names no partner, because that may belong to another tenant.
pub(super) const WAITING_REASON: &str = "waits because the partner of its file is disabled";

/// The events of one handler that wait for disabled partners.
pub(super) struct PartnerHolds {
    can_move_files: bool,
    tracker: Option<Arc<dyn Tracker>>,
    /// The IDs and revisions of the partners that were disabled when `held` was determined.
    disabled: Vec<(ObjectId, u64)>,
    /// The IDs of the events that are known to wait, so that they are not read again and again.
    held: BTreeSet<String>,
}

impl PartnerHolds {
    pub fn new(action: &ActionSpec, tracker: Option<Arc<dyn Tracker>>) -> Self {
        let can_move_files = match action {
            ActionSpec::Script(_) | ActionSpec::Webhook(_) => true,
            ActionSpec::Email(_) | ActionSpec::Syslog(_) | ActionSpec::Database(_) | ActionSpec::File(_) => false,
        };

        Self {
            can_move_files,
            tracker,
            disabled: Vec::new(),
            held: BTreeSet::new(),
        }
    }

    /// Forgets which events wait if the disabled partners have changed.
    pub fn refresh(&mut self, view: &View) {
        let disabled = Vec::from_iter(view.partners.suspended().map(|partner| (partner.id, partner.revision)));
        if disabled != self.disabled {
            self.disabled = disabled;
            self.held.clear();
        }
    }

    /// Returns whether the event `id` is known to wait.
    pub fn contains(&self, id: &str) -> bool {
        self.held.contains(id)
    }

    /// Returns whether the action must not get `record` yet.
    pub async fn must_wait(&mut self, record: &Record, view: &View) -> bool {
        if !self.can_move_files || !view.has_disabled_partner() {
            return false;
        }
        let Some(recorded) = record.decode() else { return false };

        self.refresh(view);
        let must_wait = self.announces_held_file(&recorded, view).await;
        if must_wait {
            self.held.insert(record.id().to_owned());
        }
        must_wait
    }

    async fn announces_held_file(&self, RecordedEvent { event, attribution }: &RecordedEvent, view: &View) -> bool {
        let Some(locations) = announced_locations(event) else {
            return false;
        };
        let is_disabled = |id: ObjectId| self.disabled.iter().any(|(disabled, _)| *disabled == id);

        let sender = attribution.partner_in_role(PartnerRole::Sender);
        if attribution.partner_id.is_some_and(is_disabled)
            || sender.is_some_and(|sender| is_disabled(sender.id))
            || locations
                .iter()
                .flatten()
                .any(|location| view.disabled_partner_in(location).is_some())
        {
            return true;
        }

        let Some(tracker) = &self.tracker else { return false };
        let senders = match (event.tracking(), event.transferred_file()) {
            (Some(tracking), _) => tracking.sending_partners(&**tracker, view).await,
            (None, Some(marker)) => tracker.sending_partners(marker.members.clone()).await,
            (None, None) => Vec::new(),
        };
        senders.into_iter().any(is_disabled)
    }
}

/// Returns the source and the target of the file, if `event` says that a file has appeared somewhere.
fn announced_locations(event: &Event) -> Option<[Option<StoragePath>; 2]> {
    match event {
        Event::FileOperation(operation) if operation.outcome == EventOutcome::Success => {
            let is_new = operation.is_published_upload()
                || matches!(
                    operation.verb,
                    FileVerb::Arrived | FileVerb::Edited | FileVerb::Renamed | FileVerb::Moved
                );
            is_new.then(|| [operation.location(), operation.target_location()])
        }
        Event::FileFound { .. } | Event::TransferDelivered { .. } | Event::TransferCompleted { .. } => {
            let file = event.transferred_file()?;
            Some([Some(file.location()), file.target_location()])
        }
        Event::As2Received { .. } => Some([None, None]),
        _ => {
            let file = event.handled_file()?;
            file.arrived.then(|| [Some(file.location()), file.target_location()])
        }
    }
}
