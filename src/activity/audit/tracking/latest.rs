//! The latest event about each of some subjects, for questions that would otherwise need one search per subject.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use argosy_events::partners::PartnerRole;
use argosy_events::{Attribution, Event, EventOutcome, FileVerb, Record, RecordedEvent, SHARE_LINK_METHOD};
use argosy_model::catalog::{Kind, ObjectId, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::address::client_network;
use rusqlite::{Connection, Row, params};

use super::{Stamp, transfer_subject};
use crate::search::COUNTER_BITS;
use crate::{AuditIndex, IndexError, SearchError};

/// A group of subjects, each of which has a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// The last delivery of each transfer, under its ID.
    Delivery,
    /// The start of the last failure of each `node/NAME`, `job/ID` and `KIND/NAME`, under its [`failure_key`].
    Failure,
    /// The last verdict of each `expected-file`. Has the event.
    Deadline,
    /// The last verdict for each due time, under a name that starts with that time. Has the event.
    DueTime,
    /// The login with the longest-lived client certificate, for each local account and subject. Has the event.
    Certificate,
    /// The event of each `reminder`, and under `mail/REMINDER` that of its mail.
    Reminder,
    /// The last login of each local account, under its ID.
    Login,
    /// The last login of each `PROVIDER/NAME`.
    ExternalLogin,
    /// The last file that came from or reached each partner, under its ID. It outlasts its event, until the index is rebuilt.
    PartnerFile,
    /// The last arrival from each account of a partner, under its ID.
    Arrival,
    /// The last login of each account of a partner from each network, under `ID/NETWORK`.
    LoginAddress,
    /// The last AS2 message that was accepted from each partner, under its ID.
    As2Message,
}

/// The latest event about a subject.
#[derive(Debug, Clone)]
pub struct Latest {
    /// Its time.
    pub time: UnixMillis,
    /// Its record, or an empty string if the topic keeps none.
    record: String,
}

impl Latest {
    /// Returns the event, if the topic keeps it.
    pub fn decode(&self) -> Option<RecordedEvent> {
        RecordedEvent::decode(&self.record)
    }
}

fn sortable(time: UnixMillis) -> String {
    format!("{:020}", time.0.max(0))
}

/// Returns the name in [`Topic::Failure`] of what `subject` refers to in `view`.
pub fn failure_key(subject: &str, view: &View) -> String {
    let object = subject.strip_prefix("job/").unwrap_or(subject);
    with_id(subject, Attribution::object_named(object, view))
}

fn with_id(subject: &str, id: Option<ObjectId>) -> String {
    id.map_or_else(|| subject.to_owned(), |id| format!("{subject}/{id}"))
}

/// Returns the subjects that an event is about.
fn subjects(RecordedEvent { event, attribution }: &RecordedEvent) -> Vec<(Topic, String)> {
    let failure = |kind: Kind, name: &Name| {
        vec![(
            Topic::Failure,
            with_id(&format!("{kind}/{name}"), attribution.object_id),
        )]
    };

    match event {
        Event::TransferDelivered { file } => vec![(Topic::Delivery, transfer_subject(&file.transfer, attribution))],
        Event::TransferBlocked { transfer, .. } => failure(Kind::Transfer, transfer),
        Event::GatewayDown { gateway, .. } => failure(Kind::Gateway, gateway),
        Event::StorageUnhealthy { storage, .. } => failure(Kind::Storage, storage),
        Event::ServiceFailed { service, .. } => failure(Kind::Service, service),
        Event::HandlerFailed { handler, .. } => failure(Kind::EventHandler, handler),
        Event::PeerDown { target, .. } => vec![(Topic::Failure, format!("node/{target}"))],
        Event::JobFailed { job, .. } => vec![(Topic::Failure, with_id(&format!("job/{job}"), attribution.object_id))],
        Event::DeadlineMet { progress }
        | Event::DeadlineMissed { progress }
        | Event::DeadlineRecovered { progress } => vec![
            (Topic::DueTime, sortable(progress.due) + progress.deadline.as_str()),
            (Topic::Deadline, progress.deadline.to_string()),
        ],
        Event::LoginAccepted {
            method: SHARE_LINK_METHOD,
            ..
        } => Vec::new(),
        Event::LoginAccepted {
            account,
            provider: Some(provider),
            ..
        } => vec![(Topic::ExternalLogin, format!("{provider}/{account}"))],
        Event::LoginAccepted { certificate, .. } => {
            let Some(account) = attribution.account_id else {
                return Vec::new();
            };
            let mut subjects = vec![(Topic::Login, account.to_string())];
            if let Some(certificate) = certificate {
                subjects.push((Topic::Certificate, format!("{account}/{}", certificate.subject)));
            }
            subjects
        }
        Event::CredentialExpiring { reminder, .. } | Event::QuotaNearlyFull { reminder, .. } => {
            vec![(Topic::Reminder, reminder.clone())]
        }
        Event::ReminderSent {
            reminders,
            outcome: EventOutcome::Success,
            ..
        } => reminders
            .iter()
            .map(|name| (Topic::Reminder, format!("mail/{name}")))
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns the subjects of an event that exist only for partners and their accounts.
fn partner_subjects(RecordedEvent { event, attribution }: &RecordedEvent) -> Vec<(Topic, String)> {
    let Some(partner) = attribution.partner_id else {
        return Vec::new();
    };
    let file = (Topic::PartnerFile, partner.to_string());
    let in_role = |role| {
        let related = attribution.partner_in_role(role);
        Vec::from_iter(related.map(|related| (Topic::PartnerFile, related.id.to_string())))
    };

    match (event, attribution.account_id) {
        (Event::FileOperation(operation), Some(account)) if operation.verb == FileVerb::Arrived => {
            vec![file, (Topic::Arrival, account.to_string())]
        }
        (Event::FileOperation(operation), _) if operation.is_complete_download() => vec![file],
        (Event::As2Received { .. }, _) => vec![file, (Topic::As2Message, partner.to_string())],
        (Event::FileFound { .. }, _) => in_role(PartnerRole::Sender),
        (Event::TransferDelivered { file: sent }, _) if !sent.marker => in_role(PartnerRole::Recipient),
        (Event::LoginAccepted { method, peer, .. }, Some(account)) if *method != SHARE_LINK_METHOD => {
            vec![(Topic::LoginAddress, format!("{account}/{}", client_network(peer.ip())))]
        }
        _ => Vec::new(),
    }
}

/// Notes the record that has `key` in `events`.
pub(super) fn add(
    db: &Connection,
    record: &Record,
    recorded: &RecordedEvent,
    stamp: Stamp,
    key: i64,
) -> Result<(), IndexError> {
    for (topic, name) in subjects(recorded).into_iter().chain(partner_subjects(recorded)) {
        let rank = match &recorded.event {
            Event::LoginAccepted {
                certificate: Some(certificate),
                ..
            } if topic == Topic::Certificate => certificate.not_after.0,
            _ => stamp.0,
        };
        let body = if matches!(topic, Topic::Deadline | Topic::DueTime | Topic::Certificate) {
            record.line()
        } else {
            ""
        };

        let is_overdue = topic == Topic::Deadline && matches!(recorded.event, Event::DeadlineMissed { .. });

        db.prepare_cached(
            "INSERT INTO latest VALUES (?1, ?2, ?3, ?4, ?5, ?6)
             ON CONFLICT DO UPDATE SET rank = ?3, event = ?4, body = ?5, is_overdue = ?6
             WHERE (?3, ?4) > (rank, event)",
        )?
        .execute(params![topic as u8, name, rank, key, body, is_overdue])?;
    }

    Ok(())
}

/// Reads the columns `name`, `event` and `body`.
fn read_row(row: &Row<'_>) -> rusqlite::Result<(String, Latest)> {
    let latest = Latest {
        time: UnixMillis(row.get::<_, i64>(1)? >> COUNTER_BITS),
        record: row.get(2)?,
    };
    Ok((row.get(0)?, latest))
}

fn select(db: &Connection, topic: Topic, names: Range<String>) -> Result<BTreeMap<String, Latest>, IndexError> {
    let mut select = db.prepare_cached(
        "SELECT name, event, body FROM latest WHERE topic = ? AND name >= ? AND name < ? ORDER BY name DESC LIMIT ?",
    )?;
    let rows = select.query_map(
        params![topic as u8, names.start, names.end, AuditIndex::MAX_SUBJECTS as u32],
        read_row,
    )?;
    Ok(rows.collect::<Result<_, _>>()?)
}

/// Returns the time of the latest event about one subject.
pub(super) fn time_of(db: &Connection, topic: Topic, name: &str) -> Result<Option<UnixMillis>, IndexError> {
    let found = select(db, topic, name.to_owned()..format!("{name}\u{1}"))?;
    Ok(found.values().next().map(|latest| latest.time))
}

impl AuditIndex {
    /// Maximum number of subjects in a result. Those with the lowest names are left out.
    pub const MAX_SUBJECTS: usize = 200_000;

    /// Returns the latest event about each subject of `topic`.
    ///
    /// # Errors
    /// Returns [`SearchError::NotReady`] during a rebuild, when subjects would be missing.
    pub async fn latest(self: &Arc<Self>, topic: Topic) -> Result<BTreeMap<String, Latest>, SearchError> {
        self.check_rebuilt_since(UnixMillis(0))?;
        self.read(move |db| select(db, topic, String::new()..char::MAX.to_string()))
            .await
    }

    /// Returns the time of the latest event about one subject.
    pub async fn latest_time(self: &Arc<Self>, topic: Topic, name: String) -> Result<Option<UnixMillis>, SearchError> {
        let time = self.read(move |db| time_of(db, topic, &name)).await?;
        self.check_rebuilt_since(time.unwrap_or(UnixMillis(0)))?;
        Ok(time)
    }

    /// Returns the last verdict of each `expected-file` for which it is `deadline-missed`. The others cost nothing.
    pub async fn missed_deadlines(self: &Arc<Self>) -> Result<BTreeMap<String, Latest>, SearchError> {
        self.read(|db| {
            let mut select = db.prepare("SELECT name, event, body FROM latest WHERE is_overdue ORDER BY name")?;
            let rows = select.query_map([], read_row)?;
            Ok(rows.collect::<Result<BTreeMap<_, _>, _>>()?)
        })
        .await
    }

    /// Returns the last verdict for each due time in `period`.
    pub async fn verdicts(
        self: &Arc<Self>,
        period: Range<UnixMillis>,
    ) -> Result<BTreeMap<String, Latest>, SearchError> {
        self.read(move |db| select(db, Topic::DueTime, sortable(period.start)..sortable(period.end)))
            .await
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::{Object, ObjectKey};
    use serde_json::json;

    use super::*;

    #[test]
    fn failure_is_not_inherited_with_a_name() {
        let key = ObjectKey::new(Kind::ExpectedFile, &Name::parse("a").unwrap());
        let spec = json!({"transfer": "pull", "cron": "0 6 * * *"});
        let [earlier, later] = [1, 3].map(|revision| {
            let object = Object {
                id: ObjectId::new(&key, revision, UnixMillis(0)),
                name: key.name.clone(),
                spec: key.kind.deserialize_spec(&spec).unwrap(),
                revision,
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            };
            let mut view = View::default();
            view.restore(&key, Some(&object)).unwrap();
            view
        });
        let event = Event::JobFailed {
            job: "expected-file/a".to_owned(),
            reason: String::new(),
        };
        let attribution = Attribution::new(&event, &earlier);
        let found = subjects(&RecordedEvent { event, attribution });
        assert_eq!(found[0].1, failure_key("job/expected-file/a", &earlier));
        assert_ne!(found[0].1, failure_key("job/expected-file/a", &later));
    }
}
