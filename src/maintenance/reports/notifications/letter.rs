//! Writes one mail: about one item in full, or about several by cause.

use std::collections::BTreeMap;

use argosy_automation::mail::Mail;
use argosy_model::catalog::View;
use argosy_model::catalog::tables::alerts::Cause;

use super::notice::{Audience, Item, Topic};
use super::told::Receipt;

/// Maximum size of the items of a mail as JSON, which is well below that of a value in the state of a job.
const MAX_ITEM_BYTES: usize = 32 * 1024;
/// Maximum number of items in a mail. The others are only counted.
const MAX_ITEMS: usize = 30;
/// Maximum number of those that are about one object.
const MAX_ITEMS_PER_SOURCE: usize = 5;
/// Maximum number of those that are about one tenant.
const MAX_ITEMS_PER_TENANT: usize = 10;

/// Returns whether a mail with `items` can also describe `item`.
pub(super) fn has_room_for(items: &[Item], item: &Item) -> bool {
    let of_source = items.iter().filter(|other| other.source == item.source);
    let of_tenant = items.iter().filter(|other| other.tenant == item.tenant);
    items.len() < MAX_ITEMS
        && (item.source.is_none() || of_source.count() < MAX_ITEMS_PER_SOURCE)
        && (item.tenant.is_none() || of_tenant.count() < MAX_ITEMS_PER_TENANT)
        && serde_json::to_vec(items).is_ok_and(|json| json.len() < MAX_ITEM_BYTES)
}

/// The content of one mail.
pub(super) struct Letter {
    /// The key of its digest.
    pub key: String,
    pub audience: Audience,
    pub topic: Topic,
    pub address: String,
    /// Whether the last attempt for this address and topic has failed.
    pub is_retry: bool,
    pub items: Vec<Item>,
    /// The number of notices in each group, including those without an item.
    pub counts: BTreeMap<Option<Cause>, u64>,
    /// What is remembered once it has been sent.
    pub receipts: Vec<Receipt>,
}

impl Letter {
    /// Returns the number of notices.
    pub fn count(&self) -> u64 {
        self.counts.values().sum()
    }

    /// Counts `items`, and keeps those for which there is room. The causes take turns, so that none displaces another.
    pub fn fill(&mut self, items: Vec<Item>) {
        let mut ranked = Vec::new();
        for item in items {
            let count = self.counts.entry(item.cause).or_default();
            *count += 1;
            ranked.push((*count, item));
        }
        ranked.sort_by_key(|(rank, item)| (*rank, item.cause));

        for (_, item) in ranked {
            if has_room_for(&self.items, &item) {
                self.items.push(item);
            }
        }
    }

    /// Writes the mail. `console` is the URL of the console, which only operators get.
    pub fn mail(&self, view: &View, console: &str) -> Mail {
        let only = if self.count() == 1 { self.items.first() } else { None };
        let mut blocks = only.map_or_else(|| self.groups(console), |item| parts(item, console));

        let has_own_link = only.is_some_and(|item| item.page.is_some());
        if let Some(partner) = self.audience.partner(view) {
            blocks.push(format!("You get this message as a contact of {}.", partner.title()));
        } else if self.audience == Audience::Operators && !has_own_link {
            let overview = match self.topic {
                Topic::Failed | Topic::Late | Topic::Ended => "#attention",
                Topic::Expiring => "/reports?tab=credentials",
            };
            blocks.push(format!("See what needs attention in the console:\n{console}{overview}"));
        }

        Mail {
            to: vec![self.address.clone()],
            subject: only.map_or_else(|| self.summary(), |item| item.headline.clone()),
            body: blocks.join("\n\n") + "\n",
            ..Mail::default()
        }
    }

    /// Returns the subject of a mail about several notices.
    fn summary(&self) -> String {
        let count = self.count();
        let causes = Vec::from_iter(self.counts.keys().copied());

        match (self.topic, causes.as_slice()) {
            (Topic::Expiring, _) => format!("{count} credentials expire soon or have expired"),
            (Topic::Ended, _) => format!("{count} problems have ended"),
            (_, [Some(cause)]) => format!("{} ({count})", cause.heading()),
            (Topic::Late, _) => format!("{count} deadlines were missed"),
            (Topic::Failed, _) => format!("{count} problems with files"),
        }
    }

    /// Returns a heading for each cause, followed by one paragraph for each of its items.
    fn groups(&self, console: &str) -> Vec<String> {
        let mut blocks = Vec::new();
        for (cause, count) in &self.counts {
            blocks.extend(cause.map(|cause| format!("{} ({count})", cause.heading())));

            let items = Vec::from_iter(self.items.iter().filter(|item| item.cause == *cause));
            blocks.extend(items.iter().map(|item| parts(item, console).join("\n")));

            if let more @ 1.. = count.saturating_sub(items.len() as u64) {
                blocks.push(format!("And {more} more."));
            }
        }
        blocks
    }
}

/// Returns the headline of `item`, its details, its link, its command and its error, as far as it has them.
fn parts(item: &Item, console: &str) -> Vec<String> {
    let mut parts = vec![format!("{}.", item.headline)];
    if !item.details.is_empty() {
        parts.push(item.details.join("\n"));
    }

    if let Some(page) = &item.page {
        let action = item.action.as_ref().map(|action| format!("{action}:\n"));
        parts.push(format!("{}{console}{page}", action.unwrap_or_default()));
    }

    parts.extend(item.command.as_ref().map(|command| format!("    {command}")));
    parts.extend(item.reason.as_ref().map(|reason| format!("Reason: {reason}")));
    parts
}
