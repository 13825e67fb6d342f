//! Decides which of the things that the index reports are symptoms in one view and at one time. Performs no I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use argosy_audit::tracking::{Failure, FailureKind, Outbox, Unfinished};
use argosy_events::tracking::Placement;
use argosy_model::catalog::tables::alerts::{Alert, AlertFile, AlertState, Cause};
use argosy_model::catalog::{Kind, ObjectId, ObjectKey, Settings, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::error::Message;

use super::unrouted::{UnroutedFile, is_in_source};
use crate::assess::Symptom;
use argosy_events::Event;
use argosy_util::text::{format_size, plural};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Time after which a file that a partner has not downloaded needs a person.
pub(super) const COLLECTION_TIME: Duration = DAY.saturating_mul(3);
/// Time for which something can raise an alert.
pub(super) const LOOKBACK: Duration = DAY.saturating_mul(7);

/// Returns the age at which a symptom of `cause` no longer raises an alert.
fn max_age(cause: Cause) -> Duration {
    match cause {
        Cause::LoginFailed => DAY,
        Cause::Uncollected => COLLECTION_TIME + LOOKBACK,
        _ => LOOKBACK,
    }
}

/// A symptom that the storage or a running upload can still refute.
pub(super) struct Finding<'a> {
    pub symptom: Symptom,
    pub subject_id: ObjectId,
    /// The time of the symptom.
    pub time: UnixMillis,
    /// Where its file is in the archive. The symptom ends when it has left that.
    pub archived_at: Option<StoragePath>,
    /// The alert to which it belongs, if that exists.
    pub alert: Option<&'a Alert>,
}

/// An account, an AS2 partner or a storage, as it is now.
struct Subject {
    key: ObjectKey,
    id: ObjectId,
    partner: Option<Name>,
    /// Whether it belongs to an enabled partner.
    is_watched: bool,
    is_disabled_account: bool,
    /// The last change of the account or of its partner.
    changed_at: Option<UnixMillis>,
}

/// One call of [`Uploads::symptoms`](super::Uploads::symptoms).
pub(super) struct Round<'a> {
    pub view: &'a Arc<View>,
    pub now: UnixMillis,
    settings: Settings,
}

impl<'a> Round<'a> {
    pub fn new(view: &'a Arc<View>, now: UnixMillis) -> Self {
        Self {
            view,
            now,
            settings: view.settings(),
        }
    }

    /// Returns the time that a sender has to correct an upload.
    pub fn delay(&self) -> Duration {
        self.settings.alert_delay.0
    }

    /// Returns the time of the earliest symptom that can matter for `causes`.
    pub fn earliest(&self, causes: &[Cause]) -> UnixMillis {
        let alerts = self.view.alerts().map(|(_, alert)| alert);
        let ongoing = alerts.filter(|alert| causes.contains(&alert.cause) && alert.state() != AlertState::Dismissed);

        let limits = causes.iter().map(|cause| self.now - max_age(*cause));
        limits.chain(ongoing.map(|alert| alert.since)).fold(self.now, Ord::min)
    }

    /// Returns the findings in what the index has reported.
    pub fn findings(&self, unfinished: &Unfinished, outboxes: &[Outbox]) -> Vec<Finding<'a>> {
        let mut findings = Vec::new();

        // The alert about a refused rename also stands for the file that has kept its name.
        let mut not_renamed = BTreeSet::<&StoragePath>::new();
        let is_same_subject =
            |left: &Failure, right: &Failure| left.subject == right.subject && left.subject_id == right.subject_id;
        for failures in unfinished.failures.chunk_by(is_same_subject) {
            let Some(subject) = self.subject(&failures[0].subject, failures[0].subject_id) else {
                continue;
            };

            findings.extend(self.of_logins(&subject, failures));
            for failure in failures {
                if let Some(finding) = self.of_upload(&subject, failure) {
                    not_renamed.extend(failure.source.as_ref());
                    findings.push(finding);
                }
            }
        }

        for placed in &unfinished.stored {
            let location = &placed.copy.location;
            if self.is_temporary(location)
                && !not_renamed.contains(&location)
                && let Some(subject) = self.subject_of_stored(placed)
            {
                findings.extend(self.of_placement(Cause::TemporaryName, &subject, placed, self.delay()));
            }
        }

        for outbox in outboxes.iter().filter(|outbox| !outbox.is_unrouted) {
            let Some(subject) = self.collector(outbox) else {
                continue;
            };
            for placed in &outbox.files {
                findings.extend(self.of_placement(Cause::Uncollected, &subject, placed, COLLECTION_TIME));
            }
        }

        findings
    }

    /// Returns the findings for the files of partners that no transfer takes: those in a `lost` source, and the uploads that
    /// have stayed in `inboxes` for long.
    pub fn of_unrouted(&self, lost: &[UnroutedFile], inboxes: &[Outbox]) -> Vec<Finding<'a>> {
        let mut findings = Vec::new();
        for file in lost {
            let detail = "the transfer of its folder was deleted or given another source";
            findings.extend(self.of_untaken(&file.partner.name, &file.placed, self.delay(), detail));
        }

        for inbox in inboxes.iter().filter(|inbox| inbox.is_unrouted) {
            let Some(partner) = self.view.partner_of(Kind::Account, inbox.account.as_str()) else {
                continue;
            };
            let is_new = |placed: &&Placement| lost.iter().all(|file| file.placed != **placed);
            for placed in inbox.files.iter().filter(is_new) {
                let detail = "its folder has no route, and nobody has collected it for 3 days";
                findings.extend(self.of_untaken(&partner.name, placed, COLLECTION_TIME, detail));
            }
        }
        findings
    }

    /// Returns the finding for a file of `partner`, unless it is in a source by now.
    fn of_untaken(&self, partner: &Name, placed: &Placement, delay: Duration, detail: &str) -> Option<Finding<'a>> {
        let partner = self.view.partners.get(partner)?;
        if !partner.spec.enabled || is_in_source(self.view, &placed.copy.location) {
            return None;
        }

        let subject = Subject {
            partner: Some(partner.name.clone()),
            ..self.subject(&ObjectKey::new(Kind::Partner, &partner.name), None)?
        };
        let mut finding = self.of_placement(Cause::Unmatched, &subject, placed, delay)?;
        finding.symptom.detail = Message::new(detail);
        Some(finding)
    }

    /// Returns the finding for an event of the archive.
    pub fn of_archive(&self, time: UnixMillis, event: &Event) -> Option<Finding<'a>> {
        match event {
            Event::ArchiveEvicted {
                storage,
                files,
                only_copies,
                bytes,
            } => {
                let subject = self.subject(&ObjectKey::new(Kind::Storage, storage), None)?;
                let reason = format!(
                    "{} with {} went last, {only_copies} of which had reached no recipient",
                    plural(*files, "file"),
                    format_size(*bytes)
                );
                let mut finding = self.finding(Cause::Evicted, &subject, time, &reason)?;
                finding.symptom.delay = Some(Duration::ZERO);
                finding.symptom.count = *files;
                Some(finding)
            }
            Event::FileOperation(deletion) => {
                let subject = self.watched_account(&deletion.account, None)?;
                let mut finding = self.finding(Cause::Unread, &subject, time, "")?;
                finding.archived_at = Some(deletion.target_location()?);
                finding.symptom.delay = Some(Duration::ZERO);
                finding.symptom.file = Some(AlertFile::new(
                    deletion.location()?,
                    event.tracking().map(|tracking| tracking.id.clone()),
                ));
                Some(finding)
            }
            _ => None,
        }
    }

    /// Returns the object `key`, unless it is not the one that has `expected_id`.
    fn subject(&self, key: &ObjectKey, expected_id: Option<ObjectId>) -> Option<Subject> {
        let id = self.view.id_of(key)?;
        if expected_id.is_some_and(|expected| expected != id) {
            return None;
        }

        let partner = self.view.partner_of(key.kind, key.name.as_str());
        let account = match key.kind {
            Kind::Account => self.view.account(key.name.as_str()),
            _ => None,
        };
        let account_changed_at = account.as_ref().map(|account| account.changed_at);

        Some(Subject {
            key: key.clone(),
            id,
            partner: partner.map(|partner| partner.name.clone()),
            is_watched: partner.is_some_and(|partner| partner.spec.enabled),
            is_disabled_account: account.is_some_and(|account| !account.spec.enabled),
            changed_at: account_changed_at.max(partner.map(|partner| partner.changed_at)),
        })
    }

    fn watched_account(&self, name: &Name, expected_id: Option<ObjectId>) -> Option<Subject> {
        let subject = self.subject(&ObjectKey::new(Kind::Account, name), expected_id);
        subject.filter(|subject| subject.is_watched)
    }

    /// Returns the account that is to download from `outbox`, which is the partner's or one of ours.
    fn collector(&self, outbox: &Outbox) -> Option<Subject> {
        let partner = self.view.partner_at(&outbox.folder)?;
        let account = self.subject(&ObjectKey::new(Kind::Account, &outbox.account), None)?;

        partner.spec.enabled.then(|| Subject {
            partner: Some(partner.name.clone()),
            is_watched: true,
            ..account
        })
    }

    /// Returns the account that has uploaded `placed`, or the storage if an administrator has. Unless the account is a
    /// partner's, the file must be in a partner's folder, and the partner's contacts get no mail about it.
    fn subject_of_stored(&self, placed: &Placement) -> Option<Subject> {
        let tracking = &placed.tracking;
        let location = &placed.copy.location;

        let subject = if tracking.administrator().is_some() {
            self.subject(&ObjectKey::new(Kind::Storage, &location.storage), None)?
        } else {
            let name = Name::parse(tracking.sender.as_deref()?).ok()?;
            let account = self.subject(&ObjectKey::new(Kind::Account, &name), Some(tracking.sender_id?))?;
            if account.partner.is_some() {
                return account.is_watched.then_some(account);
            }
            account
        };

        let partner = self.view.partner_at(location)?;
        partner.spec.enabled.then(|| Subject {
            partner: Some(partner.name.clone()),
            is_watched: true,
            ..subject
        })
    }

    fn is_temporary(&self, location: &StoragePath) -> bool {
        let name = location.path.file_name().unwrap_or_default();
        self.settings.temporary_names.contains(name)
    }

    /// Returns a finding that needs a person at once, unless `time` is too long ago.
    fn finding(&self, cause: Cause, subject: &Subject, time: UnixMillis, reason: &str) -> Option<Finding<'a>> {
        let view: &'a View = self.view;
        let id = Alert::id_of(cause, subject.id, subject.partner.as_ref());
        let alert: Option<&'a Alert> = view.operational.alerts.get(&id).map(|alert| alert.as_ref());

        let can_last = !matches!(cause, Cause::Infected | Cause::LoginFailed | Cause::Evicted);
        let is_in_alert = alert.is_some_and(|alert| alert.state() != AlertState::Dismissed && time >= alert.since);
        let is_current = time >= self.now - max_age(cause) || can_last && is_in_alert;

        is_current.then(|| Finding {
            symptom: Symptom {
                partner: subject.partner.clone(),
                time: Some(time),
                count: 1,
                ..Symptom::new(cause, subject.key.clone(), Message::new(reason))
            },
            subject_id: subject.id,
            time,
            archived_at: None,
            alert,
        })
    }

    /// Returns the delay of the last of the attempts that have failed `since` a time.
    ///
    /// It counts from the first one, so that a sender cannot put the alert off by trying again.
    fn remaining_delay(&self, finding: &Finding<'_>, subject: &Subject, since: UnixMillis) -> Duration {
        let dismissed_until = finding.alert.and_then(|alert| alert.dismissed_until);
        let restarts = [dismissed_until, subject.changed_at].into_iter().flatten();
        let start = restarts.filter(|time| *time < finding.time).fold(since, Ord::max);

        let elapsed = u64::try_from(finding.time.0 - start.0).unwrap_or_default();
        self.delay().saturating_sub(Duration::from_millis(elapsed))
    }

    fn of_upload(&self, subject: &Subject, failure: &Failure) -> Option<Finding<'a>> {
        let cause = match failure.kind {
            FailureKind::Infection => Cause::Infected,
            _ if !subject.is_watched => return None,
            FailureKind::Interruption => Cause::Interrupted,
            FailureKind::Upload | FailureKind::As2Message => Cause::Refused,
            FailureKind::Rename if self.is_temporary(failure.source.as_ref()?) => Cause::Refused,
            FailureKind::Rename | FailureKind::Login => return None,
        };

        // The change has probably removed the cause, and the sender may have given the file a new name.
        if cause == Cause::Refused && failure.has_later_arrival && subject.changed_at > Some(failure.time) {
            return None;
        }

        let mut finding = self.finding(cause, subject, failure.time, &failure.reason)?;
        let delay = match cause {
            Cause::Infected => Duration::ZERO,
            // Each attempt may have continued the previous one.
            Cause::Interrupted if failure.bytes > 0 => self.delay(),
            _ => self.remaining_delay(&finding, subject, failure.since),
        };

        finding.symptom.delay = Some(delay);
        finding.symptom.file = failure
            .location
            .clone()
            .map(|location| AlertFile::new(location, failure.file.clone()));
        Some(finding)
    }

    /// Returns one finding for the failed logins among the `failures` of an account.
    fn of_logins(&self, subject: &Subject, failures: &[Failure]) -> Option<Finding<'a>> {
        if !subject.is_watched || subject.is_disabled_account {
            return None;
        }

        let is_unused = !self.view.last_used.contains_key(&subject.key.name);
        let logins = failures.iter().filter(|failure| {
            let is_own = failure.is_attributed || is_unused;
            failure.kind == FailureKind::Login && is_own && Some(failure.time) > subject.changed_at
        });
        let since = logins.clone().map(|failure| failure.since).min()?;
        let last = logins.max_by_key(|failure| failure.time)?;

        let reason = format!("{} (from {})", last.reason, last.name);
        let mut finding = self.finding(Cause::LoginFailed, subject, last.time, &reason)?;
        finding.symptom.delay = Some(self.remaining_delay(&finding, subject, since));
        Some(finding)
    }

    fn of_placement(
        &self,
        cause: Cause,
        subject: &Subject,
        placed: &Placement,
        delay: Duration,
    ) -> Option<Finding<'a>> {
        let mut finding = self.finding(cause, subject, placed.copy.since, "")?;
        finding.symptom.delay = Some(delay);
        finding.symptom.file = Some(AlertFile::new(
            placed.copy.location.clone(),
            Some(placed.tracking.id.clone()),
        ));
        Some(finding)
    }
}
