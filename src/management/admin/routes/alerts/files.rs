//! Says why a tracked file has not reached the end of its route, from the alerts and the configuration alone.

use std::time::Duration;

use argosy_api::alerts::{AlertFile, AlertState, Cause, Explanation, Remedy, RemedyAction};
use argosy_api::files::{Delivery, LocationRole, TrackedFile, TrackingState};
use argosy_events::tracking::FileCopy;
use argosy_model::catalog::folders::{FolderUse, Role};
use argosy_model::catalog::tables::alerts::Alert;
use argosy_model::catalog::tables::change_requests::{ADMINISTRATOR_SENDER, Person};
use argosy_model::catalog::{
    CronSchedule, Kind, Object, ObjectKey, Operation, StoragePath, Transfer, TransferDestination, TransferMode, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::hold::HoldReason;
use argosy_model::ids::Name;
use argosy_partners::alerts::{AlertEntry, AlertReader, is_on_route};
use argosy_partners::folders::may_download;
use argosy_partners::our_side;
use argosy_reports::alerts::Files;
use argosy_util::error::Message;

use crate::request::dispatch::Call;
use crate::security::tenants::redact_file;

/// Prepares files for the caller: removes what belongs to other tenants, and explains those that are not done.
pub(crate) fn present(call: &Call, files: &mut [TrackedFile]) {
    let reader = super::reader(call);
    let explainer = Explainer::new(&reader, call.node.clock.now());
    let removals = &call.node.view().operational.removals;

    for file in files {
        redact_file(&call.caller, &reader.view, file);
        let mut explanation = explainer.explain(file);
        if let Some(explanation) = &mut explanation {
            note_own_file(call, explanation, file);
        }
        file.explanation = explanation;

        // The files of a deleted partner have been moved aside without an event for each.
        for copy in &mut file.copies {
            if let Some(kept) = removals.kept_location(&copy.location, copy.since) {
                copy.location = kept;
            }
        }
    }
}

/// Returns whether the caller may not release a file of `transfer` that has one of `senders`.
pub(crate) fn is_own_file(call: &Call, transfer: &Name, senders: &[String]) -> bool {
    let view = call.node.view();
    let person = Person::of(&view, &call.caller.actor);
    let transfer = view.transfers.get(transfer);

    transfer.is_some_and(|transfer| transfer.spec.require_release)
        && senders.iter().any(|sender| person.may_have_sent(&view, sender))
}

/// Lists `file` in `explanation` if that offers a release which the caller would be refused.
pub(super) fn note_own_file(call: &Call, explanation: &mut Explanation, file: &TrackedFile) {
    let renamers = file
        .renamed_by
        .iter()
        .chain(&file.resent_by)
        .map(|name| format!("{ADMINISTRATOR_SENDER}{name}"));
    let senders = Vec::from_iter(renamers.chain(file.sender.clone()));

    let mut remedies = explanation.remedies.iter();
    if remedies.any(|remedy| remedy.action == RemedyAction::Release && is_own_file(call, &remedy.object.name, &senders))
    {
        explanation.own_files.push(file.id.clone());
    }
}

/// Explains tracked files.
pub(crate) struct Explainer<'a> {
    reader: &'a AlertReader,
    view: &'a View,
    /// The visible alerts, the most urgent first. A dismissed one still explains its files.
    alerts: Vec<AlertEntry<'a>>,
    now: UnixMillis,
}

/// A delivery that has not happened, with the configuration that applies to it.
struct Pending<'a> {
    file: &'a TrackedFile,
    delivery: &'a Delivery,
    transfer: &'a Object<Transfer>,
    /// Empty if the transfer no longer has the destination.
    destinations: Vec<TransferDestination>,
}

impl Pending<'_> {
    fn transfer_key(&self) -> ObjectKey {
        ObjectKey::new(Kind::Transfer, &self.transfer.name)
    }

    /// Returns whether the file is held. A change of the transfer can end a hold without an event.
    fn is_held(&self) -> bool {
        let spec = &self.transfer.spec;
        match self.delivery.hold {
            Some(HoldReason::Repeat) if spec.holds_repeats() => true,
            Some(reason) => spec.hold_reason(reason == HoldReason::Cancelled).is_some(),
            None => false,
        }
    }

    fn doubt(&self) -> Option<String> {
        self.delivery.hold?.doubt(self.delivery.original.as_deref())
    }

    fn place(&self) -> Place<'_> {
        Place {
            file: self.file,
            location: &self.delivery.source.location,
            since: self.delivery.changed_at,
            reason: self.delivery.reason.as_deref(),
        }
    }
}

/// Where a file is, since when, and the error that its own events report.
struct Place<'a> {
    file: &'a TrackedFile,
    location: &'a StoragePath,
    since: UnixMillis,
    reason: Option<&'a str>,
}

impl Place<'_> {
    fn is(&self, named: &AlertFile) -> bool {
        match &named.id {
            Some(id) => *id == self.file.id,
            None => named.location == *self.location,
        }
    }

    fn is_named_by(&self, alert: &Alert) -> bool {
        alert.files.iter().any(|named| self.is(named))
    }

    /// Returns whether the file can be among those that `alert` counts, or has counted, without naming them.
    fn may_be_counted_by(&self, alert: &Alert) -> bool {
        let is_of_partner = alert
            .partner
            .as_ref()
            .is_none_or(|name| self.file.partners.contains(name));
        let has_unnamed = alert.count > alert.files.len() as u64 && self.since <= alert.latest;
        is_of_partner && (has_unnamed || alert.dismissed_until >= Some(self.since))
    }
}

fn waiting(summary: impl Into<String>, next: impl Into<String>, since: UnixMillis) -> Explanation {
    Explanation {
        summary: summary.into(),
        next: next.into(),
        since: Some(since),
        ..Explanation::default()
    }
}

/// Returns a remedy whose label is also the verb of its command.
fn remedy(action: RemedyAction, label: &str, object: ObjectKey) -> Remedy {
    Remedy {
        action,
        label: label.to_owned(),
        command: format!("argosy {} {} {}", object.kind, label.to_lowercase(), object.name),
        object,
    }
}

impl<'a> Explainer<'a> {
    /// Creates an explainer for what `reader` may see at the time `now`.
    pub(crate) fn new(reader: &'a AlertReader, now: UnixMillis) -> Self {
        Self {
            reader,
            view: &reader.view,
            alerts: reader.visible(),
            now,
        }
    }

    /// Returns why `file` waits or needs a person, or `None` if it is done.
    pub(crate) fn explain(&self, file: &TrackedFile) -> Option<Explanation> {
        if let Some(explanation) = self.unread(file) {
            return Some(explanation);
        }

        match file.state {
            TrackingState::Rejected => Some(self.rejected(file)),
            TrackingState::InDoubt | TrackingState::Failed | TrackingState::Waiting => self.undelivered(file),
            TrackingState::Arrived | TrackingState::Delivered => {
                file.copies.iter().find_map(|copy| self.stored(file, copy))
            }
            _ => None,
        }
    }

    /// Explains a file that its recipient has deleted without downloading it.
    fn unread(&self, file: &TrackedFile) -> Option<Explanation> {
        let mut alerts = self.alerts.iter().filter(|(_, alert)| alert.cause == Cause::Unread);
        alerts.find_map(|(id, alert)| {
            let named = alert.files.iter().find(|named| named.id.as_ref() == Some(&file.id))?;
            Some(self.reader.explain(id, alert, Files::One(named)))
        })
    }

    /// Explains a file by the alert with one of `causes` that names it, or else by one of `subjects` that counts it.
    fn by_alert(&self, place: &Place<'_>, causes: &[Cause], subjects: &[ObjectKey]) -> Option<Explanation> {
        let candidates = || self.alerts.iter().filter(|(_, alert)| causes.contains(&alert.cause));

        let naming = candidates().find(|(_, alert)| place.is_named_by(alert));
        let counting =
            || candidates().find(|(_, alert)| subjects.contains(&alert.subject) && place.may_be_counted_by(alert));
        let (id, alert) = naming.or_else(counting)?;

        Some(self.word(id, alert, place))
    }

    /// Words `alert` for one file.
    fn word(&self, id: &str, alert: &Alert, place: &Place<'_>) -> Explanation {
        let named = alert.files.iter().find(|named| place.is(named));
        let file = AlertFile {
            location: named.map_or(place.location, |named| &named.location).clone(),
            id: Some(place.file.id.clone()),
            key: named.and_then(|named| named.key.clone()),
        };
        let mut explanation = self.reader.explain(id, alert, Files::One(&file));

        // The time and the error of an alert about several files are those of only one of them.
        if !alert.cause.is_outage() {
            explanation.since = Some(place.since);
            if place.reason.is_some() || !alert.files.first().is_some_and(|first| place.is(first)) {
                explanation.detail = place.reason.map(str::to_owned);
            }
        }

        if alert.state() == AlertState::Dismissed {
            explanation
                .remedies
                .retain(|remedy| remedy.action != RemedyAction::Dismiss);
        }
        explanation
    }

    fn rejected(&self, file: &TrackedFile) -> Explanation {
        const CAUSES: [Cause; 3] = [Cause::Infected, Cause::Refused, Cause::Interrupted];

        // A refused upload has no copy, so only an alert knows where it was to be stored.
        for (id, alert) in self.alerts.iter().filter(|(_, alert)| CAUSES.contains(&alert.cause)) {
            if let Some(named) = alert.files.iter().find(|named| named.id.as_ref() == Some(&file.id)) {
                let place = Place {
                    file,
                    location: &named.location,
                    since: file.arrived_at,
                    reason: file.reason.as_deref(),
                };
                return self.word(id, alert, &place);
            }
        }

        let next = "Nothing was stored; the sender must upload it again";
        Explanation {
            cause: Some(Cause::Refused),
            detail: file.reason.clone(),
            ..waiting("We refused the upload", next, file.arrived_at)
        }
    }

    fn undelivered(&self, file: &TrackedFile) -> Option<Explanation> {
        let deliveries = Vec::from_iter(file.deliveries.iter().filter(|delivery| delivery.state == file.state));
        let pending = Vec::from_iter(deliveries.iter().filter_map(|delivery| self.pending(file, delivery)));

        let Some(first) = pending.first() else {
            let delivery = deliveries.first()?;
            let place = Place {
                file,
                location: &delivery.source.location,
                since: delivery.changed_at,
                reason: None,
            };
            if let Some(explanation) = self.by_alert(&place, &[Cause::Unmatched], &[]) {
                return Some(explanation);
            }

            let summary = format!("Transfer `{}` no longer exists", delivery.transfer);
            let next = "Nothing moves until another transfer takes the file";
            return Some(waiting(summary, next, delivery.changed_at));
        };

        if file.state != TrackingState::Waiting {
            return Some(self.given_up(first));
        }

        // What an administrator has stopped comes first, because the file would wait for it whatever else is wrong.
        let stopped = pending.iter().find_map(|one| self.stopped(one));
        let troubled = || pending.iter().find_map(|one| self.troubled(one));
        Some(stopped.or_else(troubled).unwrap_or_else(|| self.scheduled(first)))
    }

    fn pending<'b>(&'b self, file: &'b TrackedFile, delivery: &'b Delivery) -> Option<Pending<'b>> {
        let transfer = self.view.transfers.get(&delivery.transfer)?;
        let destinations = transfer.spec.destinations.iter();
        let destinations = destinations.filter(|to| to.has_label(&delivery.destination));

        Some(Pending {
            file,
            delivery,
            transfer,
            destinations: destinations.cloned().collect(),
        })
    }

    /// Explains a delivery that has failed or is in doubt.
    fn given_up(&self, pending: &Pending<'_>) -> Explanation {
        let is_in_doubt = pending.delivery.state == TrackingState::InDoubt;
        let cause = if is_in_doubt { Cause::InDoubt } else { Cause::Failed };

        let place = pending.place();
        if let Some(explanation) = self.by_alert(&place, &[cause], &[pending.transfer_key()]) {
            return explanation;
        }

        // Its alert has not begun yet, or has ended. The wording is the same, without the remedies that need an ID.
        let alert = Alert {
            cause,
            subject: pending.transfer_key(),
            subject_id: pending.transfer.id,
            partner: pending.transfer.spec.partner.as_deref().cloned(),
            transfers: Vec::new(),
            since: place.since,
            latest: place.since,
            opens_at: None,
            has_opened: true,
            dismissed_until: None,
            detail: Message::new(""),
            retry_at: None,
            count: 1,
            files: Vec::new(),
        };

        let mut explanation = self.word("", &alert, &place);
        explanation.alert = None;
        explanation
            .remedies
            .retain(|remedy| remedy.action != RemedyAction::Dismiss);
        for remedy in &mut explanation.remedies {
            if remedy.action == RemedyAction::Retry && !is_in_doubt {
                remedy.command = format!("argosy file resend {}", pending.file.id);
            }
        }
        explanation
    }

    /// Explains a delivery that waits for a disabled partner or for a pause.
    fn stopped(&self, pending: &Pending<'_>) -> Option<Explanation> {
        let since = pending.delivery.changed_at;

        if let Some(name) = self.disabled_partner(pending) {
            let partner = self.view.partners.get(name)?;
            let summary = format!("{} is disabled", partner.title());
            let enable = remedy(RemedyAction::Enable, "Enable", ObjectKey::new(Kind::Partner, name));
            return Some(Explanation {
                cause: Some(Cause::Paused),
                remedies: vec![enable],
                ..waiting(summary, "Nothing moves until the partner is enabled", since)
            });
        }

        let mut destinations = pending.destinations.iter();
        let of_destination = destinations.find_map(|to| self.view.destination_pause(to, self.now));
        let of_recipient = || self.view.partner_pause(pending.delivery.recipient.as_ref()?, self.now);
        let pause = self.view.pause_of(pending.transfer, self.now).or(of_destination);
        if let Some(pause) = pause.or_else(of_recipient) {
            let summary = format!("The file waits because {} is paused", pause.by);
            let next = match pause.until {
                Some(_) => "The pause ends",
                None => "Nothing moves until the pause is ended",
            };
            return Some(Explanation {
                cause: Some(Cause::Paused),
                next_at: pause.until,
                remedies: vec![remedy(RemedyAction::Resume, "Resume", pause.by)],
                ..waiting(summary, next, since)
            });
        }

        let pause = self.view.operational.pause.as_ref()?;
        let next = "Nothing moves until an owner runs `argosy node job resume`";
        Some(Explanation {
            cause: Some(Cause::Paused),
            ..waiting("All jobs are paused", next, pause.since)
        })
    }

    fn disabled_partner(&self, pending: &Pending<'_>) -> Option<&'a Name> {
        let view = self.view;
        if !view.has_disabled_partner() {
            return None;
        }

        let sender = pending.file.sender.as_deref();
        let sender = sender.and_then(|account| view.partner_of(Kind::Account, account));
        let recipient = pending
            .delivery
            .recipient
            .as_ref()
            .and_then(|name| view.partners.get(name));
        let sender = sender.filter(|partner| !partner.spec.enabled);
        let recipient = recipient.filter(|partner| !partner.spec.enabled);

        view.partner_pausing(&pending.transfer.spec)
            .or_else(|| pending.destinations.iter().find_map(|to| view.disabled_partner_at(to)))
            .or_else(|| view.disabled_partner_in(&pending.delivery.source.location))
            .or(sender.map(|partner| &partner.name))
            .or(recipient.map(|partner| &partner.name))
    }

    /// Explains a delivery that waits to be released, even if its alert has not begun yet.
    fn held(&self, pending: &Pending<'_>) -> Explanation {
        let place = pending.place();
        let by_alert = self.by_alert(&place, &[Cause::Held], &[pending.transfer_key()]);
        let next = argosy_reports::alerts::end_of_hold(Some(&pending.transfer.spec));

        Explanation {
            cause: Some(Cause::Held),
            detail: pending.doubt(),
            ..by_alert.unwrap_or_else(|| waiting("The file waits to be released", next, place.since))
        }
    }

    /// Explains a waiting delivery by its hold or by an alert.
    fn troubled(&self, pending: &Pending<'_>) -> Option<Explanation> {
        let place = pending.place();
        let transfer = pending.transfer;

        // Such a file would not move after an outage either.
        let untaken = [
            Cause::UnknownKey,
            Cause::Incomplete,
            Cause::Unmatched,
            Cause::TemporaryName,
        ];
        if let Some(explanation) = self.by_alert(&place, &untaken, &[]) {
            return Some(explanation);
        }

        // The alert about a hold can outlast the release, so only the file's own events count.
        if pending.is_held() {
            return Some(self.held(pending));
        }

        let outage = self.alerts.iter().find(|(_, alert)| {
            alert.cause.is_outage()
                && is_on_route(&alert.subject, &transfer.name, &transfer.spec, &pending.destinations)
        });
        if let Some((id, alert)) = outage {
            return Some(self.word(id, alert, &place));
        }

        let causes: &[Cause] = match place.reason {
            Some(_) => &[Cause::Failed],
            None => &[Cause::Incomplete],
        };
        self.by_alert(&place, causes, &[pending.transfer_key()])
    }

    /// Explains a delivery that only waits for its time.
    fn scheduled(&self, pending: &Pending<'_>) -> Explanation {
        let name = &pending.transfer.name;
        let spec = &pending.transfer.spec;
        let since = pending.delivery.changed_at;
        let until = |summary: &str, next: &str, time: UnixMillis| Explanation {
            next_at: Some(time),
            ..waiting(summary, next, since)
        };
        let ahead = |delay: Duration| Some(since + delay).filter(|time| *time > self.now);

        if let Some(reason) = &pending.delivery.reason {
            let summary = "The file waits for another attempt";
            let mut explanation = match ahead(spec.retry.max_delay()) {
                Some(time) => until(summary, "Argosy tries again, at the latest", time),
                None => waiting(summary, "Argosy keeps trying", since),
            };
            explanation.detail = Some(reason.clone());
            return explanation;
        }

        if let Some(time) = self.next_run(spec) {
            let summary = format!("The file waits for the schedule of transfer `{name}`");
            until(&summary, "The next run starts", time)
        } else if spec.trigger.manual {
            let summary = format!("Transfer `{name}` runs only on request");
            Explanation {
                cause: Some(Cause::Manual),
                remedies: vec![remedy(RemedyAction::Run, "Run", pending.transfer_key())],
                ..waiting(summary, "Nothing moves until you start a run", since)
            }
        } else if let Some(time) = spec.source.min_age.and_then(|age| ahead(age.0)) {
            until("The file is not old enough", "It is taken", time)
        } else if spec.source.marker.is_some() || spec.has_batches() {
            let next = format!("Transfer `{name}` takes it when they are complete");
            waiting("The file waits for its marker or its batch", next, since)
        } else if let Some(time) = ahead(spec.source.stable_for.0.max(spec.source.linger.0)) {
            let next = "It is taken when the sender is done, or else";
            until("The sender may still change the file", next, time)
        } else {
            let next = format!("Transfer `{name}` takes it after the files before it");
            waiting("The file waits for its turn", next, since)
        }
    }

    fn next_run(&self, transfer: &Transfer) -> Option<UnixMillis> {
        let cron = transfer.trigger.cron.as_deref()?;
        let zone = transfer.time_zone.clone();
        let zone = zone.unwrap_or_else(|| self.view.settings().time_zone);

        let schedule = CronSchedule::parse(cron, &zone).ok()?;
        let holidays = self.view.holidays(transfer.holidays.as_ref());
        schedule.except(&holidays).after(self.now)
    }

    /// Explains a copy that no transfer is to deliver. It is done unless it is in a source, or a partner is to collect it.
    fn stored(&self, file: &TrackedFile, copy: &FileCopy) -> Option<Explanation> {
        let location = &copy.location;
        let was_taken = file
            .deliveries
            .iter()
            .any(|delivery| delivery.source.location == *location);
        let was_collected = file.downloads_at(location).next().is_some();
        if copy.role == LocationRole::Archived || was_collected {
            return None;
        }

        let place = Place {
            file,
            location,
            since: copy.since,
            reason: None,
        };
        if was_taken {
            return self.by_alert(&place, &[Cause::NotRemoved], &[]);
        }

        let is_here = |alert: &Alert| {
            alert
                .files
                .iter()
                .any(|named| named.location == *location && place.is(named))
        };
        let causes = [
            Cause::Unmatched,
            Cause::Incomplete,
            Cause::Interrupted,
            Cause::TemporaryName,
            Cause::Uncollected,
        ];

        let mut alerts = self.alerts.iter();
        if let Some((id, alert)) = alerts.find(|(_, alert)| causes.contains(&alert.cause) && is_here(alert)) {
            return Some(self.word(id, alert, &place));
        }

        // A transfer with filters can take other files from the folder in which a partner collects this one.
        self.uncollected(&place).or_else(|| self.untaken(&place))
    }

    fn uncollected(&self, place: &Place<'_>) -> Option<Explanation> {
        let partner = self.view.partner_at(place.location)?;

        let ours = our_side::folders(self.view, partner);
        if let Some(account) = our_side::account_at(&ours, place.location, Operation::Read) {
            let summary = format!("The file waits for our account `{account}` to collect it");
            return Some(waiting(summary, "This ends with the download", place.since));
        }

        let sender = place.file.sender.as_deref();
        let sender = sender.and_then(|account| self.view.partner_of(Kind::Account, account));
        if sender.is_some_and(|sender| sender.id == partner.id)
            || !may_download(&self.reader.view, partner, place.location)
        {
            return None;
        }

        let summary = format!("The file waits for {} to collect it", partner.title());
        Some(waiting(summary, "This ends with the download", place.since))
    }

    fn untaken(&self, place: &Place<'_>) -> Option<Explanation> {
        let folder = StoragePath::new(&place.location.storage, &place.location.path.parent()?);
        let delivers = |key: &ObjectKey| {
            let transfer = self.view.transfers.get(&key.name);
            transfer.is_some_and(|transfer| transfer.spec.mode == TransferMode::Deliver)
        };

        let used = FolderUse {
            role: Role::Destination,
            folder,
            is_recursive: false,
        };
        let users = self.view.folder_sharers(&used, &[Role::Source]);
        let transfers = Vec::from_iter(users.map(|user| user.key).filter(delivers));
        let first = transfers.first()?;

        self.by_alert(place, &[Cause::Unmatched], &transfers).or_else(|| {
            let summary = format!("The file is in the source of {first}, which has not selected it");
            let next = "It stays there unless the transfer's conditions come to match it";
            Some(waiting(summary, next, place.since))
        })
    }
}
