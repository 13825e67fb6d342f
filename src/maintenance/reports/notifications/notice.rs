//! The audiences and topics of mail, the paragraphs that it consists of, and the notices about credentials.

use argosy_events::prose::format_time;
use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::catalog::{Kind, Object, ObjectId, ObjectKey, Partner, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Expiry;
use argosy_model::ids::Name;
use argosy_util::crypto::short_hash;
use argosy_util::text::{capitalize, excerpt};
use serde::{Deserialize, Serialize};

/// Maximum length of a sentence or a detail.
const MAX_LINE_CHARS: usize = 300;

/// What a mail is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Topic {
    Failed = 0,
    Late = 1,
    Expiring = 2,
    /// The end of an alert of the first two topics.
    Ended = 3,
}

impl Topic {
    /// Returns the topic of the mail about an open alert.
    pub fn of(cause: Cause) -> Self {
        if cause == Cause::Late { Self::Late } else { Self::Failed }
    }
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

    /// Returns the tenant whose limit the mail counts against.
    pub fn tenant<'a>(&self, view: &'a View) -> Option<&'a Name> {
        self.partner(view)?.spec.tenant.as_deref()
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
                    Topic::Ended => mail.failed_files || mail.late_files,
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
    /// What follows `/console` in its link.
    pub page: Option<String>,
    /// What to do on that page.
    pub action: Option<String>,
    /// The command that does the same.
    pub command: Option<String>,
    /// The error in full.
    pub reason: Option<String>,
    /// The group to which it belongs in a digest.
    pub cause: Option<Cause>,
    /// The object that it is about and its tenant, neither of which may displace the others from a mail.
    pub source: Option<ObjectId>,
    pub tenant: Option<Name>,
}

impl Item {
    /// Creates an item that has only a sentence, without its period.
    pub fn new(headline: &str) -> Self {
        Self {
            headline: excerpt(headline, MAX_LINE_CHARS),
            ..Self::default()
        }
    }

    /// Adds a detail, unless `value` is empty.
    pub fn add(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.details
                .push(format!("{label}: {}", excerpt(value, MAX_LINE_CHARS)));
        }
    }
}

/// Formats a time in the time zone of the settings: `Fri 15 Jan 2027, 09:00 CET`.
pub(super) fn local_time(view: &View, time: UnixMillis) -> String {
    let local = time.to_timestamp().to_zoned_datetime(view.settings().zone());
    local.strftime("%a %-d %b %Y, %H:%M %Z").to_string()
}

/// A notification about a credential.
#[derive(Debug, Clone)]
pub(super) struct Notice {
    pub audience: Audience,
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
