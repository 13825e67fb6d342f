//! Decides when mail is sent. Each address has one digest for each topic, of a limited size, so it can wait for any length
//! of time and holds up no other address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_model::catalog::View;
use argosy_model::clock::UnixMillis;
use argosy_util::backoff;
use argosy_util::text::excerpt;
use serde::{Deserialize, Serialize};

use super::concern;
use super::contacts::Origins;
use super::letter::{Letter, has_room_for};
use super::notice::{Audience, Expiring, Item, Notice, Topic};
use super::told::{News, TOLD_PREFIX, ToldAlerts};

/// The start of the keys of digests in the state of the job.
const DIGEST_PREFIX: &str = "digest/";
/// The start of the keys that record that an audience has been notified of a credential.
const NOTIFIED_PREFIX: &str = "notified/";

/// How long the first notice waits for others.
const GATHER_TIME: Duration = Duration::from_secs(2);
/// The time after a mail in which notices are collected for the next. It doubles for as long as there are some, except
/// for the ends of alerts, which are no more than the alerts that were told.
const MIN_QUIET_TIME: Duration = Duration::from_secs(60);
/// The delay after the first failure. It doubles with each further one.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The upper limit of both.
const MAX_DELAY: Duration = Duration::from_secs(15 * 60);

/// Maximum length of an error of the mail server.
const MAX_ERROR_CHARS: usize = 400;
/// Maximum number of mails that are sent at once. Microsoft 365 allows three connections.
const MAX_CONCURRENT: usize = 3;

/// When one address gets its next mail about one topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Digest {
    audience: Audience,
    topic: Topic,
    address: String,
    /// The notices about credentials. Those about alerts are not stored, but written when the mail is sent.
    items: Vec<Item>,
    /// The number of those notices, including the ones without an item.
    count: u64,
    not_before: UnixMillis,
    /// The number of mails since there was last nothing to tell.
    sent: u32,
    failures: u32,
    error: Option<String>,
}

/// The state of the job.
#[derive(Default)]
pub(super) struct Outbox {
    digests: BTreeMap<String, Digest>,
    notified: BTreeSet<String>,
    /// The keys of both that have not been stored since they changed.
    changed: BTreeSet<String>,
    told: ToldAlerts,
}

impl Outbox {
    /// Loads a value that [`take_changes`](Self::take_changes) has returned, and ignores others.
    pub fn restore(&mut self, key: String, json: &[u8]) -> serde_json::Result<()> {
        if key.starts_with(DIGEST_PREFIX) {
            self.digests.insert(key, serde_json::from_slice(json)?);
        } else if key.starts_with(NOTIFIED_PREFIX) {
            self.notified.insert(key);
        } else if key.starts_with(TOLD_PREFIX) {
            self.told.restore(key, json)?;
        }
        Ok(())
    }

    /// Returns the values to store or remove. The digests come first, so an interruption loses no notice.
    pub fn take_changes(&mut self) -> serde_json::Result<Vec<(String, Option<String>)>> {
        let mut changes = Vec::new();
        for key in std::mem::take(&mut self.changed) {
            let value = match self.digests.get(&key) {
                Some(digest) => Some(serde_json::to_string(digest)?),
                None => self.notified.contains(&key).then(|| "true".to_owned()),
            };
            changes.push((key, value));
        }

        changes.extend(self.told.take_changes()?);
        Ok(changes)
    }

    /// Creates a digest unless it exists, and returns its key.
    fn open(&mut self, audience: &Audience, topic: Topic, address: &str, now: UnixMillis) -> String {
        let hash = hex::encode(&argosy_util::crypto::sha256(address.as_bytes())[..16]);
        let key = format!("{DIGEST_PREFIX}{}/{}/{hash}", audience.key(), topic as u8);
        if self.digests.contains_key(&key) {
            return key;
        }

        let digest = Digest {
            audience: audience.clone(),
            topic,
            address: address.to_owned(),
            items: Vec::new(),
            count: 0,
            not_before: now + GATHER_TIME,
            sent: 0,
            failures: 0,
            error: None,
        };
        self.digests.insert(key.clone(), digest);
        self.changed.insert(key.clone());
        key
    }

    /// Adds `notice` to the digest of each address of its audience, and returns whether there is one.
    fn add(&mut self, view: &View, notice: &Notice, now: UnixMillis) -> bool {
        let addresses = notice.audience.addresses(view, Topic::Expiring);
        for address in &addresses {
            let key = self.open(&notice.audience, Topic::Expiring, address, now);
            if let Some(digest) = self.digests.get_mut(&key) {
                digest.count += 1;
                if has_room_for(&digest.items, &notice.item) {
                    digest.items.push(notice.item.clone());
                }
            }
            self.changed.insert(key);
        }
        !addresses.is_empty()
    }

    /// Adds the notices that are new, given `all` credentials that have reached a threshold.
    pub fn add_expiring<'a>(&mut self, view: &View, all: impl Iterator<Item = &'a Expiring>, now: UnixMillis) {
        let mut notified = BTreeSet::new();
        for expiring in all {
            for notice in &expiring.notices {
                let key = format!("{NOTIFIED_PREFIX}{}/{:x}", notice.audience.key(), expiring.key);
                if self.notified.contains(&key) || self.add(view, notice, now) {
                    notified.insert(key);
                }
            }
        }
        self.changed
            .extend(notified.symmetric_difference(&self.notified).cloned());
        self.notified = notified;
    }

    /// Ends the delays after failures, because the mail server has been changed.
    pub fn retry_now(&mut self, now: UnixMillis) {
        for digest in self.digests.values_mut().filter(|digest| digest.failures > 0) {
            digest.not_before = now;
        }
    }

    /// Forgets the alerts whose end is not to be told.
    pub fn forget(&mut self, view: &View) {
        self.told.forget(view);
    }

    /// Discards what is no longer wanted, and returns the mail to send next.
    pub fn due(&mut self, view: &View, origins: &Origins, now: UnixMillis) -> Vec<Letter> {
        self.forget(view);

        let concerns = concern::all(view, origins);
        let mut pending = BTreeMap::<String, Vec<News<'_>>>::new();
        for news in self.told.news(view, &concerns, now) {
            let key = self.open(&news.audience, news.topic, &news.address, now);
            pending.entry(key).or_default().push(news);
        }

        // A longer wait is from a clock that was ahead.
        let is_due = |digest: &Digest| digest.not_before <= now || digest.not_before > now + MAX_DELAY * 2;
        self.digests.retain(|key, digest| {
            let has_content = digest.count > 0 || pending.contains_key(key);
            let is_kept = (has_content || !is_due(digest))
                && digest.audience.addresses(view, digest.topic).contains(&digest.address);
            if !is_kept {
                self.changed.insert(key.clone());
            }
            is_kept
        });

        let mut due = Vec::from_iter(self.digests.iter().filter(|(_, digest)| is_due(digest)));
        due.sort_by_key(|(_, digest)| {
            (
                digest.audience != Audience::Operators,
                digest.failures,
                digest.not_before,
            )
        });

        let mut tenants = BTreeSet::new();
        due.retain(|(_, digest)| digest.audience.tenant(view).is_none_or(|tenant| tenants.insert(tenant)));
        due.truncate(MAX_CONCURRENT);

        let mut letters = Vec::new();
        for (key, digest) in due {
            let mut letter = Letter {
                key: key.clone(),
                audience: digest.audience.clone(),
                topic: digest.topic,
                address: digest.address.clone(),
                is_retry: digest.failures > 0,
                items: digest.items.clone(),
                counts: BTreeMap::from_iter((digest.count > 0).then_some((None, digest.count))),
                receipts: Vec::new(),
            };

            let mut items = Vec::new();
            for news in pending.remove(key).unwrap_or_default() {
                let (item, receipt) = news.write(view, origins, now);
                items.push(item);
                letter.receipts.push(receipt);
            }

            letter.fill(items);
            letters.push(letter);
        }

        letters
    }

    /// Records the result of sending `letter`.
    pub fn finish(&mut self, letter: Letter, error: Option<&str>, now: UnixMillis) {
        let Some(digest) = self.digests.get_mut(&letter.key) else {
            return;
        };
        self.changed.insert(letter.key);

        digest.error = error.map(|error| excerpt(error, MAX_ERROR_CHARS));
        if error.is_some() {
            digest.failures = digest.failures.saturating_add(1);
            digest.not_before = now + backoff::delay(MIN_RETRY_DELAY, MAX_DELAY, digest.failures);
            return;
        }

        digest.items.clear();
        digest.count = 0;
        digest.failures = 0;
        digest.sent = digest.sent.saturating_add(1);

        let quiet_time = match digest.topic {
            Topic::Ended => MIN_QUIET_TIME,
            _ => backoff::delay(MIN_QUIET_TIME, MAX_DELAY, digest.sent),
        };
        digest.not_before = now + quiet_time;

        for receipt in letter.receipts {
            self.told.record(&letter.address, receipt);
        }
    }

    /// Describes one address that cannot be reached, preferably that of an operator.
    pub fn error(&self) -> Option<String> {
        let failing = self.digests.values().filter(|digest| digest.error.is_some());
        let digest = failing.min_by_key(|digest| digest.audience != Audience::Operators)?;
        let whose = match &digest.audience {
            Audience::Operators => String::new(),
            Audience::Partner { name, .. } => format!(" at partner {name}"),
        };
        Some(format!(
            "mail to {}{whose} is waiting: {}",
            digest.address,
            digest.error.as_ref()?
        ))
    }
}
