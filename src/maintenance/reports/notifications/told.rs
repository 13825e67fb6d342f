//! Remembers which address has been told of which alert, and finds what it has yet to be told.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_model::catalog::tables::alerts::{Alert, AlertState};
use argosy_model::catalog::{ObjectId, ObjectKey, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use serde::{Deserialize, Serialize};

use super::concern::Concern;
use super::contacts::Origins;
use super::notice::{Audience, Item, Topic};

/// The start of the keys in the state of the job.
pub(super) const TOLD_PREFIX: &str = "told/";

/// Minimum time between two mails about one open alert.
const REMINDER_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The state of an alert in the last mail to one address.
#[derive(Debug, Serialize, Deserialize)]
struct Mark {
    sent_at: UnixMillis,
    since: UnixMillis,
    latest: UnixMillis,
    count: u64,
}

/// An alert of which an audience has been told. This outlasts the alert until its end has been told too.
#[derive(Debug, Serialize, Deserialize)]
struct Told {
    id: String,
    audience: Audience,
    topic: Topic,
    subject: ObjectKey,
    subject_id: ObjectId,
    partner: Option<Name>,
    dismissed_until: Option<UnixMillis>,
    /// What is said when it ends.
    end: Option<Item>,
    /// By address.
    marks: BTreeMap<String, Mark>,
}

impl Told {
    fn alert<'a>(&self, view: &'a View) -> Option<&'a Alert> {
        view.operational.alerts.get(&self.id).map(|alert| alert.as_ref())
    }

    fn is_open(&self, view: &View) -> bool {
        self.alert(view).is_some_and(|alert| alert.state() == AlertState::Open)
    }

    /// Returns whether it is over for a reason that needs no mail.
    fn is_withdrawn(&self, view: &View) -> bool {
        // It may have opened again since its dismissal.
        let was_dismissed =
            |alert: &Alert| alert.state() == AlertState::Dismissed || alert.dismissed_until > self.dismissed_until;
        if self.alert(view).is_some_and(was_dismissed) || view.id_of(&self.subject) != Some(self.subject_id) {
            return true;
        }
        if self.is_open(view) {
            return false;
        }

        let is_inactive = |name: &Name| view.partners.get(name).is_none_or(|partner| !partner.spec.enabled);
        let disabled_owner = view.disabled_partner_of(self.subject.kind, &self.subject.name);
        self.end.is_none() || self.partner.as_ref().is_some_and(is_inactive) || disabled_owner.is_some()
    }
}

/// What one address has yet to be told about one alert.
pub(super) struct News<'a> {
    pub audience: Audience,
    pub topic: Topic,
    pub address: String,
    /// The key of its [`Told`].
    key: String,
    change: Change<'a>,
}

enum Change<'a> {
    Opened(&'a Concern<'a>),
    /// It has affected further files.
    Grown(&'a Concern<'a>),
    Ended(Box<Item>),
}

/// What is remembered once an address has been sent some [`News`].
pub(super) struct Receipt {
    key: String,
    /// `None` if the alert has ended.
    told: Option<Told>,
}

impl News<'_> {
    /// Returns its paragraph, and what to remember when that has been sent.
    pub fn write(self, view: &View, origins: &Origins, now: UnixMillis) -> (Item, Receipt) {
        let key = self.key;
        let is_reminder = matches!(self.change, Change::Grown(_));
        let concern = match self.change {
            Change::Opened(concern) | Change::Grown(concern) => concern,
            Change::Ended(item) => return (*item, Receipt { key, told: None }),
        };

        let alert = concern.alert;
        let mut item = concern.describe(view, origins);
        let mark = Mark {
            sent_at: now,
            since: alert.since,
            latest: concern.latest,
            count: concern.count,
        };
        let told = Told {
            id: concern.id.to_owned(),
            audience: self.audience,
            topic: self.topic,
            subject: alert.subject.clone(),
            subject_id: alert.subject_id,
            partner: alert.partner.clone(),
            dismissed_until: alert.dismissed_until,
            end: concern.describe_end(view, &item),
            marks: BTreeMap::from([(self.address, mark)]),
        };

        if is_reminder {
            item.headline.insert_str(0, "Reminder: ");
        }
        (item, Receipt { key, told: Some(told) })
    }
}

/// The alerts of which someone has been told, by their key in the state of the job.
#[derive(Default)]
pub(super) struct ToldAlerts {
    rows: BTreeMap<String, Told>,
    /// The keys that have not been stored since they changed.
    changed: BTreeSet<String>,
}

impl ToldAlerts {
    /// Loads a value that [`take_changes`](Self::take_changes) has returned.
    pub fn restore(&mut self, key: String, json: &[u8]) -> serde_json::Result<()> {
        self.rows.insert(key, serde_json::from_slice(json)?);
        Ok(())
    }

    /// Returns the values to store or remove.
    pub fn take_changes(&mut self) -> serde_json::Result<Vec<(String, Option<String>)>> {
        let mut changes = Vec::new();
        for key in std::mem::take(&mut self.changed) {
            let value = self.rows.get(&key).map(serde_json::to_string).transpose()?;
            changes.push((key, value));
        }
        Ok(changes)
    }

    /// Forgets the alerts whose end is not to be told, and the addresses that no longer want mail.
    pub fn forget(&mut self, view: &View) {
        self.rows.retain(|key, told| {
            let addresses = if told.is_withdrawn(view) {
                Vec::new()
            } else {
                told.audience.addresses(view, told.topic)
            };

            let before = told.marks.len();
            told.marks.retain(|address, _| addresses.contains(address));
            if told.marks.len() < before {
                self.changed.insert(key.clone());
            }

            !told.marks.is_empty()
        });
    }

    /// Compares what has been told with the `concerns` of `view`. Call [`forget`](Self::forget) first.
    pub fn news<'a>(&self, view: &View, concerns: &'a [Concern<'a>], now: UnixMillis) -> Vec<News<'a>> {
        let mut news = Vec::new();

        for concern in concerns {
            let topic = Topic::of(concern.alert.cause);
            let key = format!("{TOLD_PREFIX}{}/{}", concern.audience.key(), concern.id);
            let told = self.rows.get(&key);

            for address in concern.audience.addresses(view, topic) {
                let mark = told.and_then(|told| told.marks.get(&address));
                news.extend(change_since(mark, concern, now).map(|change| News {
                    audience: concern.audience.clone(),
                    topic,
                    address,
                    key: key.clone(),
                    change,
                }));
            }
        }

        // An end that is still untold when the alert is open again is no longer true.
        for (key, told) in self.rows.iter().filter(|(_, told)| !told.is_open(view)) {
            let Some(end) = &told.end else { continue };
            news.extend(told.marks.keys().map(|address| News {
                audience: told.audience.clone(),
                topic: Topic::Ended,
                address: address.clone(),
                key: key.clone(),
                change: Change::Ended(Box::new(end.clone())),
            }));
        }

        news
    }

    /// Records that the mail server has accepted the news of `receipt` for `address`.
    pub fn record(&mut self, address: &str, receipt: Receipt) {
        let mut earlier = self.rows.remove(&receipt.key);
        if let Some(earlier) = &mut earlier {
            earlier.marks.remove(address);
        }

        let told = match receipt.told {
            Some(mut told) => {
                told.marks.extend(earlier.into_iter().flat_map(|earlier| earlier.marks));
                Some(told)
            }
            None => earlier.filter(|earlier| !earlier.marks.is_empty()),
        };

        if let Some(told) = told {
            self.rows.insert(receipt.key.clone(), told);
        }
        self.changed.insert(receipt.key);
    }
}

/// Returns what is new about an open alert, for an address that was last told `mark`.
fn change_since<'a>(mark: Option<&Mark>, concern: &'a Concern<'a>, now: UnixMillis) -> Option<Change<'a>> {
    // One that began later is another alert with the same ID.
    let Some(mark) = mark.filter(|mark| mark.since >= concern.alert.since) else {
        return Some(Change::Opened(concern));
    };

    let has_grown = concern.count > mark.count || concern.latest > mark.latest;
    (has_grown && mark.sent_at + REMINDER_INTERVAL <= now).then_some(Change::Grown(concern))
}
