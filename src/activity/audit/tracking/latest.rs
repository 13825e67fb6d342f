//! The latest event about each of some subjects, for questions that would otherwise need one search per subject.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use argosy_events::summary::plain;
use argosy_events::{Fields, Record};
use argosy_model::clock::UnixMillis;
use rusqlite::{Connection, params};
use serde_json::Value;

use super::Stamp;
use crate::search::COUNTER_BITS;
use crate::{AuditIndex, IndexError, SearchError};

/// A group of subjects, each of which has a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// The last delivery of each transfer.
    Delivery,
    /// The start of the last failure of each `node/NAME`, `job/ID` and `KIND/NAME`.
    Failure,
    /// The last deletion of each account.
    Deletion,
    /// The last verdict of each `expected-file`. Has the event.
    Deadline,
    /// The last verdict for each due time, under a name that starts with that time. Has the event.
    DueTime,
    /// The login with the longest-lived client certificate, for each account and subject. Has the event.
    Certificate,
    /// The event of each `reminder`, and under `mail/REMINDER` that of its mail.
    Reminder,
    /// The last login of each local account.
    Login,
    /// The last login of each `PROVIDER/NAME`.
    ExternalLogin,
}

/// The latest event about a subject.
#[derive(Debug, Clone)]
pub struct Latest {
    /// Its time.
    pub time: UnixMillis,
    /// Its record, or an empty string if the topic keeps none.
    pub record: String,
}

fn sortable(time: UnixMillis) -> String {
    format!("{:020}", time.0.max(0))
}

/// Notes the record that has `key` in `events`.
pub(super) fn add(
    db: &Connection,
    record: &Record,
    fields: &Fields<'_>,
    stamp: Stamp,
    key: i64,
) -> Result<(), IndexError> {
    let event = std::cell::LazyCell::new(|| Value::Object(record.to_json()));
    let items = |field: &str| event[field].as_array().into_iter().flatten().filter_map(Value::as_str);
    let time = |value: &Value| UnixMillis::from_rfc3339(&plain(value)).unwrap_or(UnixMillis(0));
    let failure = |kind: &str, field: &str| vec![(Topic::Failure, format!("{kind}/{}", plain(&event[field])))];
    let mut subjects = match &*fields.event {
        "transfer-delivered" => {
            let name = fields.transfer.as_deref();
            let in_tenant = fields
                .tenant
                .as_ref()
                .zip(name)
                .map(|(tenant, name)| format!("{tenant}/{name}"));
            Vec::from_iter(
                name.map(str::to_owned)
                    .into_iter()
                    .chain(in_tenant)
                    .map(|subject| (Topic::Delivery, subject)),
            )
        }
        "transfer-blocked" => failure("transfer", "transfer"),
        "peer-down" => failure("node", "target"),
        "gateway-down" => failure("gateway", "gateway"),
        "storage-unhealthy" => failure("storage", "storage"),
        "service-failed" => failure("service", "service"),
        "handler-failed" => failure("event-handler", "handler"),
        "job-failed" => failure("job", "job"),
        "catalog-changed" if record.line().contains("delete account") => {
            let names =
                items("objects").filter_map(|object| object.strip_prefix("delete account `")?.strip_suffix('`'));
            names.map(|name| (Topic::Deletion, name.to_owned())).collect()
        }
        "deadline-met" | "deadline-missed" | "deadline-recovered" => {
            let name = plain(&event["deadline"]).to_string();
            vec![
                (Topic::DueTime, sortable(time(&event["due"])) + &name),
                (Topic::Deadline, name),
            ]
        }
        "login-accepted" if record.line().contains("\"certificate\":{") => {
            vec![(
                Topic::Certificate,
                [&event["provider"], &event["account"], &event["certificate"]["subject"]]
                    .map(plain)
                    .join("/"),
            )]
        }
        "credential-expiring" | "quota-nearly-full" => vec![(Topic::Reminder, plain(&event["reminder"]))],
        "reminder-sent" if fields.outcome == "success" => items("reminders")
            .map(|name| (Topic::Reminder, format!("mail/{name}")))
            .collect(),
        _ => Vec::new(),
    };
    if fields.event == "login-accepted"
        && !record.line().contains(r#""method":"share-link""#)
        && let Some(account) = &fields.account
    {
        subjects.push(match &fields.provider {
            Some(provider) => (Topic::ExternalLogin, format!("{provider}/{account}")),
            None => (Topic::Login, account.to_string()),
        });
    }
    for (topic, name) in subjects {
        let rank = if topic == Topic::Certificate {
            time(&event["certificate"]["not_after"]).0
        } else {
            stamp.0
        };
        let body = if matches!(topic, Topic::Deadline | Topic::DueTime | Topic::Certificate) {
            record.line()
        } else {
            ""
        };
        db.prepare_cached(
            "INSERT INTO latest VALUES (?1, ?2, ?3, ?4, ?5)
             ON CONFLICT DO UPDATE SET rank = ?3, event = ?4, body = ?5 WHERE (?3, ?4) > (rank, event)",
        )?
        .execute(params![topic as u8, name, rank, key, body])?;
    }
    Ok(())
}

pub(super) fn select(
    db: &Connection,
    topic: Topic,
    names: Range<String>,
) -> Result<BTreeMap<String, Latest>, IndexError> {
    let mut select = db.prepare_cached(
        "SELECT name, event, body FROM latest WHERE topic = ? AND name >= ? AND name < ? ORDER BY name DESC LIMIT ?",
    )?;
    let rows = select.query_map(
        params![topic as u8, names.start, names.end, AuditIndex::MAX_SUBJECTS as u32],
        |row| {
            Ok((
                row.get(0)?,
                Latest {
                    time: UnixMillis(row.get::<_, i64>(1)? >> COUNTER_BITS),
                    record: row.get(2)?,
                },
            ))
        },
    )?;
    Ok(rows.collect::<Result<_, _>>()?)
}

impl AuditIndex {
    /// Maximum number of subjects in a result. Those with the lowest names are left out.
    pub const MAX_SUBJECTS: usize = 200_000;

    /// Returns the latest event about each subject of `topic`.
    pub async fn latest(self: &Arc<Self>, topic: Topic) -> Result<BTreeMap<String, Latest>, SearchError> {
        self.read(move |db| select(db, topic, String::new()..char::MAX.to_string()))
            .await
    }

    /// Returns the time of the latest event about one subject.
    pub async fn latest_time(self: &Arc<Self>, topic: Topic, name: String) -> Result<Option<UnixMillis>, SearchError> {
        let found = self
            .read(move |db| select(db, topic, name.clone()..format!("{name}\u{1}")))
            .await?;
        Ok(found.values().next().map(|latest| latest.time))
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
