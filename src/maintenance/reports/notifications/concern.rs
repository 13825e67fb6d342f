//! Lists whom each open alert concerns, and describes it for the operators.

use argosy_model::catalog::View;
use argosy_model::catalog::tables::alerts::{Alert, AlertFile, AlertState, Cause};
use argosy_model::clock::UnixMillis;
use argosy_util::percent::encode;
use argosy_util::text::excerpt;

use super::contacts::{self, Origins};
use super::notice::{Audience, Item, local_time};
use crate::alerts::{Files, explain};

/// Maximum number of files that an item names.
const MAX_NAMES: usize = 3;
/// Maximum length of each name.
const MAX_NAME_CHARS: usize = 80;
/// Maximum length of an error with its hint.
const MAX_REASON_CHARS: usize = 1300;

/// An open alert, as far as it concerns one audience.
pub(super) struct Concern<'a> {
    pub id: &'a str,
    pub alert: &'a Alert,
    pub audience: Audience,
    /// The latest of its files.
    pub files: Vec<&'a AlertFile>,
    /// The number of its files.
    pub count: u64,
    /// When the last of them was affected, as far as that is known.
    pub latest: UnixMillis,
}

/// Returns the concerns of all open alerts.
pub(super) fn all<'a>(view: &'a View, origins: &Origins) -> Vec<Concern<'a>> {
    let mut concerns = Vec::new();
    for (id, alert) in view.alerts() {
        if alert.state() == AlertState::Open {
            concerns.push(Concern::whole(id, alert, Audience::Operators));
            concerns.extend(contacts::concerns(view, id, alert, origins));
        }
    }
    concerns
}

/// Returns the last component of the path of `file`.
pub(super) fn file_name(file: &AlertFile) -> String {
    String::from_utf8_lossy(file.location.path.file_name().unwrap_or_default()).into_owned()
}

/// Lists the first of `names`, and counts the rest of `count` files. The result is empty without a name.
pub(super) fn list_files(names: &[String], count: u64) -> String {
    let shown = names.iter().take(MAX_NAMES);
    let shown = Vec::from_iter(shown.map(|name| excerpt(name, MAX_NAME_CHARS)));

    let more = count.saturating_sub(shown.len() as u64);
    if shown.is_empty() || more == 0 {
        return shown.join(", ");
    }
    format!("{} and {more} more", shown.join(", "))
}

impl<'a> Concern<'a> {
    /// Returns the concern of an audience with all files of `alert`.
    pub fn whole(id: &'a str, alert: &'a Alert, audience: Audience) -> Self {
        let is_about_files = alert.count > 0 || alert.cause == Cause::Late;
        Self {
            id,
            alert,
            audience,
            files: alert.files.iter().collect(),
            count: alert.count,
            latest: if is_about_files { alert.latest } else { alert.since },
        }
    }

    /// Describes the alert in the words for this audience.
    pub fn describe(&self, view: &View, origins: &Origins) -> Item {
        match self.audience {
            Audience::Operators => self.for_operators(view),
            Audience::Partner { .. } => contacts::describe(view, self, origins),
        }
    }

    /// Describes the end of the alert that `item` is about, or returns `None` if this audience is not told of it.
    pub fn describe_end(&self, view: &View, item: &Item) -> Option<Item> {
        // An alert about a file also ends when the file is given up, which a contact could mistake for its delivery.
        let is_conclusive = self.alert.cause.is_outage() || self.alert.cause == Cause::Late;
        if self.audience != Audience::Operators && !is_conclusive {
            return None;
        }

        let mut end = Item {
            page: item.page.clone(),
            cause: item.cause,
            source: item.source,
            tenant: item.tenant.clone(),
            ..Item::new(&format!("Ended: {}", item.headline))
        };
        end.add("Began", &local_time(view, self.alert.since));
        end.add("Next", "There is nothing more to do");
        Some(end)
    }

    fn for_operators(&self, view: &View) -> Item {
        let alert = self.alert;
        let explanation = explain(view, self.id, alert, Files::Named);
        let remedy = explanation.remedies.first();

        let mut item = Item {
            page: Some(self.page(view)),
            action: remedy.map(|remedy| remedy.label.clone()),
            command: remedy.map(|remedy| remedy.command.clone()),
            reason: explanation
                .detail
                .as_ref()
                .map(|detail| excerpt(detail, MAX_REASON_CHARS)),
            cause: Some(alert.cause),
            source: Some(alert.subject_id),
            tenant: view.tenant_of(&alert.subject),
            ..Item::new(&explanation.summary)
        };

        let next = match explanation.next_at {
            Some(time) => format!("{} at {}", explanation.next, local_time(view, time)),
            None => explanation.next.clone(),
        };
        item.add("Since", &local_time(view, alert.since));
        item.add("Next", &next);
        item.add("Where", &format!("{} {}", alert.subject.kind, alert.subject.name));

        let names = Vec::from_iter(alert.files.iter().map(file_name));
        if names.is_empty() && alert.count > 0 {
            item.add("Files", &alert.count.to_string());
        } else {
            item.add("Files", &list_files(&names, alert.count));
        }

        item
    }

    /// Returns the page of the console that has the remedy.
    fn page(&self, view: &View) -> String {
        let alert = self.alert;
        if alert.count == 1
            && let Some(id) = alert.files.first().and_then(|file| file.id.as_deref())
        {
            return format!("/files/{}", encode(id));
        }

        match alert.partner.as_ref().and_then(|name| view.partners.get(name)) {
            Some(partner) => format!("/partners/{}", encode(partner.name.as_str())),
            None => "#attention".to_owned(),
        }
    }
}
