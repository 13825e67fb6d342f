//! Decides which partners hear of an alert, and in which words.
//!
//! The words name none of our folders, hosts, objects or errors, and no file name that another partner has chosen.

use std::collections::{BTreeMap, BTreeSet};

use argosy_events::tracking::Tracker;
use argosy_model::catalog::tables::alerts::{Alert, AlertFile, AlertState, Cause};
use argosy_model::catalog::{Kind, Object, Partner, StoragePath, View};
use argosy_model::ids::Name;
use argosy_util::text::plural;

use super::concern::{Concern, file_name, list_files};
use super::notice::{Audience, Item, local_time};

/// Where a file is from.
pub(super) struct Origin {
    /// The partners that have sent it, or the files from which it was made.
    pub senders: Vec<Audience>,
    /// The name under which an account has uploaded it.
    pub uploaded_as: Option<String>,
    /// The partners from and to which it goes.
    pub partners: Vec<Name>,
}

/// The origins of the files that could not be delivered, by tracking ID. `None` stands for one that was not found.
#[derive(Default)]
pub(super) struct Origins(pub BTreeMap<String, Option<Origin>>);

impl Origins {
    /// Looks up the files that are new in the open alerts of `view`, and forgets those that have left them. Cancel safe.
    pub async fn update(&mut self, view: &View, tracker: &dyn Tracker) {
        let ids = undelivered_files(view);
        self.0.retain(|id, _| ids.contains(id));

        for id in ids {
            if self.0.contains_key(&id) {
                continue;
            }

            let file = tracker.file(&id).await.unwrap_or_default();
            let sender_ids = tracker.sending_partners(vec![id.clone()]).await;

            let senders = view
                .partners
                .values()
                .filter(|partner| sender_ids.contains(&partner.id));
            let senders = Vec::from_iter(senders.map(|partner| Audience::of(partner)));
            let origin = file.map(|file| Origin {
                senders,
                uploaded_as: file.sender.is_some().then_some(file.name),
                partners: file.partners,
            });
            self.0.insert(id, origin);
        }
    }

    fn of(&self, file: &AlertFile) -> Option<&Origin> {
        self.0.get(file.id.as_ref()?)?.as_ref()
    }

    fn senders(&self, file: &AlertFile) -> &[Audience] {
        match self.of(file) {
            Some(origin) => &origin.senders,
            None => &[],
        }
    }
}

fn is_about_delivery(alert: &Alert) -> bool {
    matches!(alert.cause, Cause::Failed | Cause::InDoubt)
}

fn undelivered_files(view: &View) -> BTreeSet<String> {
    let alerts = view.alerts().map(|(_, alert)| alert);
    let alerts = alerts.filter(|alert| alert.state() == AlertState::Open && is_about_delivery(alert));
    let files = alerts.flat_map(|alert| &alert.files);
    files.filter_map(|file| file.id.clone()).collect()
}

/// Returns the partner that the subject of `alert` is or belongs to, if the subject has one of `kinds`.
fn owner<'a>(view: &'a View, alert: &Alert, kinds: &[Kind]) -> Option<&'a Object<Partner>> {
    let subject = &alert.subject;
    if !kinds.contains(&subject.kind) {
        return None;
    }
    view.partner_of(subject.kind, subject.name.as_str())
}

/// Returns the only partner to which the transfer of `alert` sends. One of several may have the file, so it is not told.
fn only_recipient<'a>(view: &'a View, alert: &Alert) -> Option<&'a Object<Partner>> {
    if alert.subject.kind != Kind::Transfer {
        return None;
    }

    let destinations = &view.transfers.get(&alert.subject.name)?.spec.destinations;
    if destinations.iter().any(|to| to.finds_partners()) {
        return None;
    }

    let mut recipients = destinations
        .iter()
        .filter_map(|destination| match destination.as2_partner.as_deref() {
            Some(partner) => view.partner_of(Kind::Partner, partner.as_str()),
            None => view.partner_at(&StoragePath::new(destination.storage.as_deref()?, &destination.path)),
        });

    let first = recipients.next()?;
    recipients.all(|other| other.id == first.id).then_some(first)
}

/// Returns the concerns of partners with the open alert `id`.
pub(super) fn concerns<'a>(view: &View, id: &'a str, alert: &'a Alert, origins: &Origins) -> Vec<Concern<'a>> {
    let named = alert.partner.as_ref();
    let named = named.and_then(|name| view.partner_of(Kind::Partner, name.as_str()));

    let partner = match alert.cause {
        Cause::Failed | Cause::InDoubt | Cause::Late => named,
        Cause::LoginRefused | Cause::Untrusted | Cause::Unreachable | Cause::Blocked => {
            owner(view, alert, &[Kind::Storage, Kind::Partner])
        }
        Cause::Full => owner(view, alert, &[Kind::Storage, Kind::Partner, Kind::Account]),
        // A transfer has found the file, and the partner can rename it only in its own folder or on its own server.
        Cause::TemporaryName if alert.subject.kind == Kind::Transfer => {
            named.filter(|partner| alert.files.iter().any(|file| is_at(view, file, partner)))
        }
        Cause::Infected | Cause::Refused | Cause::Interrupted | Cause::TemporaryName | Cause::Uncollected => {
            owner(view, alert, &[Kind::Account, Kind::Partner])
        }
        Cause::NotRemoved
        | Cause::UnknownKey
        | Cause::Misconfigured
        | Cause::Unmatched
        | Cause::Incomplete
        | Cause::LoginFailed
        | Cause::Held
        | Cause::Paused
        | Cause::Manual
        | Cause::Unread
        | Cause::Evicted
        | Cause::Unknown => None,
    };

    let mut concerns = Vec::from_iter(partner.map(|partner| Concern::whole(id, alert, Audience::of(partner))));
    if is_about_delivery(alert) {
        concerns.extend(other_ends(view, id, alert, origins));
    }
    concerns
}

/// Returns the concerns of the partners, other than that of `alert`, from or to which its files go.
fn other_ends<'a>(view: &View, id: &'a str, alert: &'a Alert, origins: &Origins) -> Vec<Concern<'a>> {
    let mut concerns: Vec<Concern<'a>> = Vec::new();

    let ends = [owner(view, alert, &[Kind::Transfer]), only_recipient(view, alert)];
    for audience in ends.into_iter().flatten().map(Audience::of) {
        if concerns.iter().all(|known| known.audience != audience) {
            concerns.push(Concern::whole(id, alert, audience));
        }
    }

    for sender in alert.files.iter().flat_map(|file| origins.senders(file)) {
        if concerns.iter().any(|known| known.audience == *sender) {
            continue;
        }

        let own = alert.files.iter().filter(|file| origins.senders(file).contains(sender));
        let files = Vec::from_iter(own);
        concerns.push(Concern {
            id,
            alert,
            audience: sender.clone(),
            count: files.len() as u64,
            files,
            latest: alert.since,
        });
    }

    // A partner that has its own alert for this cause and transfer hears of that one.
    concerns.retain(|concern| {
        concern.audience.partner(view).is_some_and(|partner| {
            let own = Alert::id_of(alert.cause, alert.subject_id, Some(&partner.name));
            !view.operational.alerts.contains_key(&own)
        })
    });
    concerns
}

fn is_at(view: &View, file: &AlertFile, partner: &Object<Partner>) -> bool {
    view.partner_at(&file.location).is_some_and(|at| at.id == partner.id)
}

/// Returns the name by which the partner of `concern` knows `file`, if it may know one.
fn known_name(view: &View, concern: &Concern<'_>, file: &AlertFile, origins: &Origins) -> Option<String> {
    let partner = concern.audience.partner(view)?;

    if !is_about_delivery(concern.alert) {
        let owner = owner(view, concern.alert, &[Kind::Account, Kind::Partner]);
        let is_own = owner.is_some_and(|owner| owner.id == partner.id) || is_at(view, file, partner);
        return is_own.then(|| file_name(file));
    }

    // The name that the file has by now is not for its sender to know, and the sender's is not for another partner.
    let origin = origins.of(file)?;
    let is_alone = origin.partners.iter().all(|name| *name == partner.name);
    let is_sender = matches!(origin.senders.as_slice(), [sender] if *sender == concern.audience);
    match &origin.uploaded_as {
        Some(name) if is_sender => Some(name.clone()),
        _ => is_alone.then(|| file_name(file)),
    }
}

/// Describes an alert that [`concerns`] has returned.
pub(super) fn describe(view: &View, concern: &Concern<'_>, origins: &Origins) -> Item {
    let alert = concern.alert;
    let names = concern.files.iter();
    let names = Vec::from_iter(names.filter_map(|file| known_name(view, concern, file, origins)));

    let is_one = concern.count <= 1;
    let files = match names.first() {
        Some(name) if is_one => format!("The file {name}"),
        None if is_one => "A file".to_owned(),
        _ => plural(concern.count, "file"),
    };
    let was = if is_one { "was" } else { "were" };

    let (headline, next) = match alert.cause {
        Cause::Failed => (format!("{files} could not be delivered"), ""),
        Cause::InDoubt => (format!("{files} may not have been delivered"), ""),
        Cause::Infected => (format!("{files} {was} refused"), ""),
        Cause::Refused => (
            format!("{files} {was} refused"),
            "Please check the upload, and repeat it",
        ),
        Cause::Interrupted => (
            format!("{files} {was} not uploaded completely"),
            "Please repeat the upload",
        ),
        Cause::TemporaryName => (
            format!("{files} {was} left under a temporary name"),
            "Please finish the upload, or repeat it",
        ),
        Cause::Uncollected => (
            format!("{files} {was} not collected"),
            "Please download what is waiting",
        ),
        Cause::Late => ("Files that we expect are late".to_owned(), ""),
        Cause::LoginRefused => (
            "Your server refuses our login".to_owned(),
            "Please check our account on your server",
        ),
        Cause::Full => ("There is no room for further files".to_owned(), ""),
        _ => ("We cannot exchange files with your server".to_owned(), "We keep trying"),
    };

    let mut item = Item::new(&headline);
    item.add("Since", &local_time(view, alert.since));
    item.add("Next", next);

    if !is_one {
        item.add("Files", &list_files(&names, concern.count));
    } else if let Some(id) = concern.files.first().and_then(|file| file.id.as_deref()) {
        item.add("Tracking ID", id);
    }

    item.add("Folder", &expected_folder(view, concern).unwrap_or_default());
    item
}

/// Returns the folder in which one of the partner's accounts is to put late files, as that account sees it.
fn expected_folder(view: &View, concern: &Concern<'_>) -> Option<String> {
    let subject = &concern.alert.subject;
    if subject.kind != Kind::ExpectedFile {
        return None;
    }

    let expected = &view.expected_files.get(&subject.name)?.spec;
    let owner = view.partner_of(Kind::Account, expected.account.as_deref()?.as_str())?;
    (Audience::of(owner) == concern.audience).then(|| expected.folder.to_string())
}
