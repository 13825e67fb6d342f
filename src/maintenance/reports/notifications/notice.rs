//! Decides who is notified of an event or a credential, and in which words.

use argosy_events::partners::PartnerRole;
use argosy_events::prose::{self, format_time};
use argosy_events::tracking::Tracker;
use argosy_events::{Attribution, Event, EventType, FileVerb, Record, RecordedEvent};
use argosy_model::catalog::{Kind, Object, ObjectId, ObjectKey, Partner, View};
use argosy_model::health::Expiry;
use argosy_model::ids::Name;
use argosy_util::crypto::short_hash;
use argosy_util::percent::encode;
use argosy_util::text::{capitalize, excerpt};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The events that cause a notification.
pub(super) const EVENTS: &[EventType] = &[
    EventType::TransferFailed,
    EventType::TransferInDoubt,
    EventType::TransferBlocked,
    EventType::As2Rejected,
    EventType::File(FileVerb::Infected),
    EventType::DeadlineMissed,
];

/// Maximum length of a sentence or a reason.
const MAX_LINE_CHARS: usize = 300;

/// What a mail is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Topic {
    Failed = 0,
    Late = 1,
    Expiring = 2,
}

/// People who get the same notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Audience {
    Operators,
    /// The contacts of this partner, and not those of a later one with its name.
    Partner {
        name: Name,
        id: ObjectId,
    },
}

impl Audience {
    pub fn of(partner: &Object<Partner>) -> Self {
        Self::Partner {
            name: partner.name.clone(),
            id: partner.id,
        }
    }

    /// Identifies the audience in the state of the job.
    pub fn key(&self) -> String {
        match self {
            Self::Operators => "operators".to_owned(),
            Self::Partner { id, .. } => id.to_string(),
        }
    }

    /// Returns the partner, if it still exists.
    pub fn partner<'a>(&self, view: &'a View) -> Option<&'a Object<Partner>> {
        let Self::Partner { name, id } = self else { return None };
        let partner: &Object<Partner> = view.partners.get(name)?;
        (partner.id == *id).then_some(partner)
    }

    /// Returns the addresses that are to get mail about `topic` at present.
    pub fn addresses(&self, view: &View, topic: Topic) -> Vec<String> {
        let mut addresses = Vec::new();
        if *self == Self::Operators {
            for settings in view.settings.values() {
                let mail = &settings.spec.mail;
                let is_wanted = match topic {
                    Topic::Failed => mail.failed_files,
                    Topic::Late => mail.late_files,
                    Topic::Expiring => mail.expiring_credentials,
                };
                if is_wanted {
                    addresses.extend_from_slice(&mail.operators);
                }
            }
        } else if let Some(partner) = self.partner(view).filter(|partner| partner.spec.enabled) {
            let contacts = partner.spec.contacts.iter().filter(|contact| contact.notify);
            addresses.extend(contacts.map(|contact| contact.email.clone()));
        }
        addresses.sort();
        addresses.dedup();
        addresses
    }
}

/// One paragraph of a mail.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Item {
    pub headline: String,
    pub details: Vec<String>,
    /// A path below `/console`.
    pub page: Option<String>,
    /// The object that it is about and its tenant, neither of which may displace the others from a mail.
    pub source: Option<ObjectId>,
    pub tenant: Option<Name>,
}

impl Item {
    fn new(headline: &str) -> Self {
        Self {
            headline: excerpt(headline, MAX_LINE_CHARS),
            ..Self::default()
        }
    }

    fn add(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.details
                .push(format!("{label}: {}", excerpt(value, MAX_LINE_CHARS)));
        }
    }
}

/// A notification for an audience.
#[derive(Debug, Clone)]
pub(super) struct Notice {
    pub audience: Audience,
    pub topic: Topic,
    pub item: Item,
}

/// A credential that has reached a threshold.
#[derive(Clone)]
pub(crate) struct Expiring {
    /// Identifies the credential and the threshold.
    pub(super) key: u64,
    pub(super) notices: Vec<Notice>,
}

impl Expiring {
    /// Describes a credential of `owner`. Its partner is notified only if there is a sentence for it.
    pub(crate) fn new(view: &View, owner: &ObjectKey, key: &str, sentence: &str, for_partner: Option<String>) -> Self {
        let notice = |audience: Audience, sentence: &str| Notice {
            audience,
            topic: Topic::Expiring,
            item: Item {
                source: view.id_of(owner),
                tenant: view.tenant_of(owner),
                ..Item::new(&capitalize(sentence))
            },
        };
        let mut notices = vec![notice(Audience::Operators, sentence)];
        if let Some(sentence) = for_partner
            && let Some(partner) = view.partner_of(owner.kind, owner.name.as_str())
        {
            notices.push(notice(Audience::of(partner), &sentence));
        }
        Self {
            key: short_hash(key.as_bytes()),
            notices,
        }
    }

    /// Describes one of the cluster's own certificates, or that of a CA.
    pub(super) fn of_certificate(view: &View, expiry: &Expiry) -> Option<Self> {
        let (kind, name) = expiry.finding.subject.as_deref()?.split_once('/')?;
        let owner = ObjectKey::new(Kind::parse(kind)?, &Name::parse(name).ok()?);
        let key = format!("{owner}/{}/{}", expiry.at.0, expiry.days);
        let verb = if expiry.days == 0 { "expired" } else { "expires" };
        let for_partner = format!(
            "the certificate that we use with you {verb} at {}",
            format_time(expiry.at)
        );
        Some(Self::new(
            view,
            &owner,
            &key,
            &expiry.finding.message,
            Some(for_partner),
        ))
    }
}

/// Returns the notices about a record of one of the [`EVENTS`].
pub(super) async fn of_record(view: &View, tracker: &dyn Tracker, record: &Record) -> Vec<Notice> {
    let Some(recorded) = record.decode() else {
        return Vec::new();
    };

    let fields = Value::Object(record.to_json());
    let topic = match recorded.event {
        // Anyone can send a request that names no partner.
        Event::As2Rejected { partner: None, .. } => return Vec::new(),
        Event::DeadlineMissed { .. } => Topic::Late,
        _ => Topic::Failed,
    };

    let mut notices = vec![Notice {
        audience: Audience::Operators,
        topic,
        item: for_operators(&recorded, &fields),
    }];

    for audience in partners_to_notify(&recorded.attribution) {
        if audience.addresses(view, topic).is_empty() {
            continue;
        }

        let name = if is_sender(view, &audience, &recorded) {
            // The name that the file has by now is not for its sender to know.
            let id = prose::field(&fields, "tracking_id");
            tracker.file(&id).await.map(|file| file.name)
        } else {
            // Neither is the name that another partner has chosen.
            (recorded.attribution.partners().len() == 1).then(|| prose::field(&fields, "file"))
        };

        if let Some(mut item) = for_partner(view, &audience, &recorded.event, name) {
            item.add("Time", &prose::field(&fields, "time"));
            item.add("Tracking ID", &prose::field(&fields, "tracking_id"));
            notices.push(Notice { audience, topic, item });
        }
    }

    notices
}

fn for_operators(RecordedEvent { event, attribution }: &RecordedEvent, fields: &Value) -> Item {
    let mut item = Item::new(&prose::headline(fields, prose::Audience::Administrator));
    item.source = attribution.object_id.or(attribution.account_id);
    item.tenant.clone_from(&attribution.tenant);
    for name in ["partner", "time", "due", "reason"] {
        item.add(&prose::label(name), &prose::field(fields, name));
    }
    item.page = match (event, fields["tracking_id"].as_str(), fields["transfer"].as_str()) {
        (Event::DeadlineMissed { .. }, ..) => None,
        (_, Some(id), _) => Some(format!("/files/{}", encode(id))),
        (_, None, Some(transfer)) => Some(format!("/transfers/{}", encode(transfer))),
        (_, None, None) => Some("/activity".to_owned()),
    };
    item
}

/// Returns the partner that an event belongs to, the sender of its file, and its recipient. One of several recipients is
/// not notified, because it may have the file.
pub(super) fn partners_to_notify(attribution: &Attribution) -> Vec<Audience> {
    let mut partners = attribution.partners();
    let recipients = partners
        .iter()
        .filter(|partner| partner.role == PartnerRole::Recipient)
        .count();
    partners.retain(|partner| {
        Some(partner.id) == attribution.partner_id
            || partner.role == PartnerRole::Sender
            || (partner.role == PartnerRole::Recipient && recipients == 1)
    });
    partners.sort();
    partners.dedup_by_key(|partner| partner.id);
    let audiences = partners.into_iter().map(|partner| Audience::Partner {
        name: partner.name,
        id: partner.id,
    });
    audiences.collect()
}

fn owns(view: &View, audience: &Audience, kind: Kind, name: &str) -> bool {
    view.partner_of(kind, name)
        .is_some_and(|partner| Audience::of(partner) == *audience)
}

/// Returns whether one of the partner's accounts has uploaded the file that a transfer handles.
fn is_sender(view: &View, audience: &Audience, recorded: &RecordedEvent) -> bool {
    let file = recorded.event.transferred_file();
    file.and_then(|file| file.origin.account.as_deref())
        .is_some_and(|account| {
            view.objects(Kind::Account).id(account) == recorded.attribution.account_id
                && owns(view, audience, Kind::Account, account)
        })
}

/// Says what happened without any of our folders, hosts, objects or errors.
fn for_partner(view: &View, audience: &Audience, event: &Event, name: Option<String>) -> Option<Item> {
    let file = name.map_or("A file".to_owned(), |name| format!("The file {name}"));
    Some(match event {
        _ if event.transferred_file().is_some_and(|file| file.resend) => return None,
        Event::TransferFailed { .. } => Item::new(&format!("{file} could not be delivered")),
        Event::TransferInDoubt { .. } => Item::new(&format!("{file} may not have been delivered")),
        Event::FileOperation(operation) if owns(view, audience, Kind::Account, operation.account.as_str()) => {
            Item::new(&format!("{file} was refused"))
        }
        Event::TransferBlocked { storage, .. } if owns(view, audience, Kind::Storage, storage.as_str()) => {
            Item::new("We cannot exchange files with your server, and keep trying")
        }
        Event::DeadlineMissed { progress } => {
            let mut item = Item::new(&format!(
                "Files that were due at {} are late",
                format_time(progress.due)
            ));
            item.add("Arrived", &format!("{} of {}", progress.arrived, progress.expected));
            if let Some(account) = &progress.account
                && owns(view, audience, Kind::Account, account.as_str())
                && let Some(expected) = view.expected_files.get(&progress.deadline)
            {
                // This is the path that the account sees.
                item.add("Folder", &expected.spec.folder.to_string());
            }
            item
        }
        _ => return None,
    })
}
