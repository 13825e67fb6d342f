//! The mail that is still to be sent. Each address has one digest for each topic, of a limited size, so it can wait for
//! any length of time and holds up no other address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_automation::mail::Mail;
use argosy_model::catalog::View;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::backoff;
use argosy_util::text::excerpt;
use serde::{Deserialize, Serialize};

use super::notice::{Audience, Expiring, Item, Notice, Topic};

/// The start of the keys of digests in the state of the job.
const DIGEST_PREFIX: &str = "digest/";
/// The start of the keys that record that an audience has been notified of a credential.
const NOTIFIED_PREFIX: &str = "notified/";

/// How long the first notice waits for others.
const GATHER_TIME: Duration = Duration::from_secs(2);
/// The time after a mail in which notices are collected for the next. It doubles for as long as there are some.
const MIN_QUIET_TIME: Duration = Duration::from_secs(60);
/// The delay after the first failure. It doubles with each further one.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The upper limit of both.
const MAX_DELAY: Duration = Duration::from_secs(15 * 60);

/// Maximum size of the items of a digest as JSON, which is well below that of a value in the state of a job.
const MAX_ITEM_BYTES: usize = 32 * 1024;
/// Maximum number of items in a mail. The others are only counted.
const MAX_ITEMS: usize = 30;
/// Maximum number of those that are about one object.
const MAX_ITEMS_PER_SOURCE: usize = 5;
/// Maximum number of those that are about one tenant.
const MAX_ITEMS_PER_TENANT: usize = 10;
/// Maximum length of an error of the mail server.
const MAX_ERROR_CHARS: usize = 400;
/// Maximum number of mails that are sent at once. Microsoft 365 allows three connections.
const MAX_CONCURRENT: usize = 3;

/// The pending notifications for one address and topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Digest {
    audience: Audience,
    topic: Topic,
    pub address: String,
    items: Vec<Item>,
    /// The number of notices, including those without an item.
    pub count: u64,
    not_before: UnixMillis,
    /// The number of mails since there was last nothing to tell.
    sent: u32,
    pub failures: u32,
    error: Option<String>,
}

impl Digest {
    fn has_room_for(&self, item: &Item) -> bool {
        let of_source = self.items.iter().filter(|other| other.source == item.source);
        let of_tenant = self.items.iter().filter(|other| other.tenant == item.tenant);
        self.items.len() < MAX_ITEMS
            && (item.source.is_none() || of_source.count() < MAX_ITEMS_PER_SOURCE)
            && (item.tenant.is_none() || of_tenant.count() < MAX_ITEMS_PER_TENANT)
            && serde_json::to_vec(&self.items).is_ok_and(|json| json.len() < MAX_ITEM_BYTES)
    }

    /// Returns the tenant whose limit the mail counts against.
    pub fn tenant<'a>(&self, view: &'a View) -> Option<&'a Name> {
        self.audience.partner(view)?.spec.tenant.as_deref()
    }

    /// Writes the mail. `console` is the URL of the console, which only operators get.
    pub fn mail(&self, view: &View, console: &str) -> Mail {
        let (summary, overview) = match self.topic {
            Topic::Failed => ("problems with files", "/files?state=failed,in-doubt"),
            Topic::Late => ("deadlines were missed", "/expected?since=7d"),
            Topic::Expiring => ("credentials expire soon or have expired", "/reports?tab=credentials"),
        };

        let mut blocks = Vec::new();
        for item in &self.items {
            let mut lines = item.details.clone();
            let link = item.page.as_ref().map(|page| format!("{console}{page}"));
            if self.count == 1 {
                blocks.push(format!("{}.", item.headline));
                blocks.push(lines.join("\n"));
                blocks.extend(link);
            } else {
                lines.insert(0, format!("{}.", item.headline));
                lines.extend(link);
                blocks.push(lines.join("\n"));
            }
        }

        if let more @ 1.. = self.count.saturating_sub(self.items.len() as u64) {
            blocks.push(format!("And {more} more."));
        }

        if self.audience == Audience::Operators {
            blocks.push(format!("See all of them in the console:\n{console}{overview}"));
        } else if let Some(partner) = self.audience.partner(view) {
            blocks.push(format!("You get this message as a contact of {}.", partner.title()));
        }

        blocks.retain(|block| !block.is_empty());
        Mail {
            to: vec![self.address.clone()],
            subject: match self.items.first() {
                Some(item) if self.count == 1 => item.headline.clone(),
                _ => format!("{} {summary}", self.count),
            },
            body: blocks.join("\n\n") + "\n",
            ..Mail::default()
        }
    }
}

/// The state of the job, apart from its position in the audit log.
#[derive(Default)]
pub(super) struct Outbox {
    digests: BTreeMap<String, Digest>,
    notified: BTreeSet<String>,
    /// The keys that have not been stored since they changed.
    changed: BTreeSet<String>,
}

impl Outbox {
    /// Loads a value that [`take_changes`](Self::take_changes) has returned, and ignores others.
    pub fn restore(&mut self, key: String, json: &[u8]) -> serde_json::Result<()> {
        if key.starts_with(DIGEST_PREFIX) {
            self.digests.insert(key, serde_json::from_slice(json)?);
        } else if key.starts_with(NOTIFIED_PREFIX) {
            self.notified.insert(key);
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
        Ok(changes)
    }

    /// Adds `notice` to the digest of each address of its audience, and returns whether there is one.
    pub fn add(&mut self, view: &View, notice: &Notice, now: UnixMillis) -> bool {
        let addresses = notice.audience.addresses(view, notice.topic);
        for address in &addresses {
            let hash = hex::encode(&argosy_util::crypto::sha256(address.as_bytes())[..16]);
            let key = format!("{DIGEST_PREFIX}{}/{}/{hash}", notice.audience.key(), notice.topic as u8);
            let digest = self.digests.entry(key.clone()).or_insert_with(|| Digest {
                audience: notice.audience.clone(),
                topic: notice.topic,
                address: address.clone(),
                items: Vec::new(),
                count: 0,
                not_before: now + GATHER_TIME,
                sent: 0,
                failures: 0,
                error: None,
            });
            digest.count += 1;
            if digest.has_room_for(&notice.item) {
                digest.items.push(notice.item.clone());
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

    /// Discards what is no longer wanted, and returns the digests to send next, with their keys.
    pub fn due(&mut self, view: &View, now: UnixMillis) -> Vec<(String, Digest)> {
        // A longer wait is from a clock that was ahead.
        let is_due = |digest: &Digest| digest.not_before <= now || digest.not_before > now + MAX_DELAY * 2;
        self.digests.retain(|key, digest| {
            let is_kept = (digest.count > 0 || !is_due(digest))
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
        due.retain(|(_, digest)| digest.tenant(view).is_none_or(|tenant| tenants.insert(tenant)));
        due.truncate(MAX_CONCURRENT);

        due.into_iter()
            .map(|(key, digest)| (key.clone(), digest.clone()))
            .collect()
    }

    /// Records the result of sending the digest `key`.
    pub fn finish(&mut self, key: String, error: Option<&str>, now: UnixMillis) {
        let Some(digest) = self.digests.get_mut(&key) else {
            return;
        };
        digest.error = error.map(|error| excerpt(error, MAX_ERROR_CHARS));
        if error.is_some() {
            digest.failures = digest.failures.saturating_add(1);
            digest.not_before = now + backoff::delay(MIN_RETRY_DELAY, MAX_DELAY, digest.failures);
        } else {
            digest.items.clear();
            digest.count = 0;
            digest.failures = 0;
            digest.sent = digest.sent.saturating_add(1);
            digest.not_before = now + backoff::delay(MIN_QUIET_TIME, MAX_DELAY, digest.sent);
        }
        self.changed.insert(key);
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
