//! Decides which partners an event concerns, and selects events and files by partner.

pub(crate) mod metrics;
#[cfg(test)]
mod tests;

use std::fmt;

use argosy_model::catalog::{ExpectedFile, Kind, Object, ObjectId, Partner, StoragePath, TransferDestination, View};
use argosy_model::ids::Name;
use serde::{Deserialize, Serialize};

use crate::tracking::PendingTransfer;
use crate::{Attribution, Event, FileVerb, TransferredFile};

/// Maximum number of `related_partners` in an event.
const MAX_RELATED_PARTNERS: usize = 128;

/// What a partner has to do with the file of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PartnerRole {
    /// The file came from it.
    Sender,
    /// The transfer sends the file to it.
    Recipient,
    /// Anything else, such as that a later transfer is to send the file to it.
    #[serde(other)]
    Other,
}

/// A partner that an event concerns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RelatedPartner {
    /// Its ID.
    pub id: ObjectId,
    /// Its name.
    pub name: Name,
    /// How the event concerns it.
    pub role: PartnerRole,
}

impl RelatedPartner {
    /// Refers to `partner`.
    pub fn new(partner: &Object<Partner>, role: PartnerRole) -> Self {
        Self {
            id: partner.id,
            name: partner.name.clone(),
            role,
        }
    }
}

/// The value of a filter `partner`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartnerFilter {
    /// One partner, which may have been deleted.
    Id(ObjectId),
    /// Every partner that has had this name, which is in lower case.
    Name(String),
}

impl PartnerFilter {
    /// Parses an ID or a name.
    pub fn parse(text: &str) -> Self {
        match ObjectId::parse(text) {
            Some(id) if id.to_string() == text => Self::Id(id),
            _ => Self::Name(text.to_lowercase()),
        }
    }

    /// Like [`parse`](Self::parse), but the name of a partner in `view` selects no earlier partner of that name.
    pub fn new(text: &str, view: &View) -> Self {
        if let Some(partner) = view.partners.get(text) {
            return Self::Id(partner.id);
        }
        let filter = Self::parse(text);
        let current = view.partners.values().find(|partner| filter.selects(partner));
        current.map_or(filter, |partner| Self::Id(partner.id))
    }

    /// Returns whether the partner with this ID and name is selected.
    pub fn matches(&self, id: ObjectId, name: &str) -> bool {
        match self {
            Self::Id(wanted) => *wanted == id,
            Self::Name(wanted) => *wanted == name.to_lowercase(),
        }
    }

    /// Returns whether `partner` is selected.
    pub fn selects(&self, partner: &Object<Partner>) -> bool {
        self.matches(partner.id, partner.name.as_str())
    }
}

impl fmt::Display for PartnerFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "{id}"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

/// Returns the partner of an `expected-file`, or else that of the account or transfer that it names.
pub fn of_expected_file<'a>(view: &'a View, spec: &ExpectedFile) -> Option<&'a Object<Partner>> {
    let owners = [
        (Kind::Partner, spec.partner.as_deref()),
        (Kind::Account, spec.account.as_deref()),
        (Kind::Transfer, spec.transfer.as_deref()),
    ];
    owners
        .into_iter()
        .find_map(|(kind, name)| view.partner_of(kind, name?.as_str()))
}

/// Returns the partner of the key or certificate `id`.
pub(crate) fn of_credential(view: &View, id: ObjectId) -> Option<&Object<Partner>> {
    [Kind::Partner, Kind::PgpKey, Kind::Certificate, Kind::Storage]
        .into_iter()
        .find_map(|kind| {
            let objects = view.objects(kind);
            let name = objects.names(None).find(|name| objects.id(name) == Some(id))?;
            view.partner_of(kind, name)
        })
}

/// Returns the partner at the destination of `transfer` that events call `label`.
fn of_destination<'a>(view: &'a View, transfer: &Name, label: &str) -> Option<&'a Object<Partner>> {
    if let Some((_, partner)) = TransferDestination::split_member_label(label) {
        return view.partner_of(Kind::Partner, partner);
    }

    let destinations = &view.transfers.get(transfer)?.spec.destinations;
    let exact = destinations.iter().find(|destination| destination.label() == label);
    // In an event, the dates in a folder have been filled in.
    let destination = exact.or_else(|| {
        destinations.iter().find(|destination| {
            let template = destination.label();
            template
                .split_once('{')
                .is_some_and(|(start, _)| label.starts_with(start))
        })
    })?;
    match destination.as2_partner.as_deref() {
        Some(partner) => view.partner_of(Kind::Partner, partner.as_str()),
        None => view.partner_at(&StoragePath::new(&destination.storage_name(), &destination.path)),
    }
}

/// Returns the partner of the account that uploaded the file of `event`.
fn of_sender<'a>(view: &'a View, event: &Event) -> Option<&'a Object<Partner>> {
    let tracking = event.tracking()?;
    let name = tracking.sender.as_deref()?;
    if view.objects(Kind::Account).id(name) != tracking.sender_id {
        return None;
    }
    view.partner_of(Kind::Account, name)
}

impl Attribution {
    /// Returns every partner that the event concerns, once.
    pub fn partners(&self) -> Vec<RelatedPartner> {
        let mut all = self.related_partners.clone();
        if let Some(main) = self.main_partner()
            && all.iter().all(|other| other.id != main.id)
        {
            all.push(main);
        }
        all
    }

    /// Returns the fields `partner` and `partner_id`.
    pub fn main_partner(&self) -> Option<RelatedPartner> {
        Some(RelatedPartner {
            id: self.partner_id?,
            name: self.partner.clone()?,
            role: PartnerRole::Other,
        })
    }

    /// Returns the first related partner that has `role`.
    pub fn partner_in_role(&self, role: PartnerRole) -> Option<&RelatedPartner> {
        self.related_partners.iter().find(|partner| partner.role == role)
    }

    /// Makes `partner` the one that the event belongs to, unless it has one.
    pub(crate) fn assign(&mut self, partner: Option<&Object<Partner>>) {
        if self.partner_id.is_none() {
            self.partner = partner.map(|partner| partner.name.clone());
            self.partner_id = partner.map(|partner| partner.id);
        }
    }

    /// Removes the partners whose names `keep` refuses.
    pub(crate) fn retain_partners(&mut self, keep: &dyn Fn(&Name) -> bool) {
        self.related_partners.retain(|partner| keep(&partner.name));
        if !self.partner.as_ref().is_some_and(keep) {
            self.partner = None;
            self.partner_id = None;
        }
    }

    /// Lists `partner` as related. It keeps the first role that it gets.
    fn relate(&mut self, partner: Option<&Object<Partner>>, role: PartnerRole) {
        let Some(partner) = partner else { return };
        let is_implied = role == PartnerRole::Other && self.partner_id == Some(partner.id);
        let is_listed = self.related_partners.iter().any(|other| other.id == partner.id);
        if !is_implied && !is_listed && self.related_partners.len() < MAX_RELATED_PARTNERS {
            self.related_partners.push(RelatedPartner::new(partner, role));
        }
    }

    /// Looks up the partners of `event` in `view`.
    pub(crate) fn add_partners(&mut self, event: &Event, view: &View) {
        if let Event::CatalogChanged { related_partners, .. } = event {
            if let [only] = related_partners.as_slice() {
                self.partner = Some(only.name.clone());
                self.partner_id = Some(only.id);
            } else {
                self.related_partners = related_partners.iter().take(MAX_RELATED_PARTNERS).cloned().collect();
            }
            return;
        }

        if view.partners.is_empty() {
            return;
        }

        if let Event::AlertOpened { partner, .. } | Event::AlertEnded { partner, .. } = event
            && let Some(partner) = partner
        {
            self.assign(view.partner_of(Kind::Partner, partner.as_str()));
        }

        match event.subject() {
            Some((Kind::ExpectedFile, name)) => {
                let expected = view.expected_files.get(name);
                self.assign(expected.and_then(|expected| of_expected_file(view, &expected.spec)));
            }
            Some((kind, name)) => self.assign(view.partner_of(kind, name)),
            None => {}
        }

        if let Some(file) = event.transferred_file() {
            self.add_route(event, file, view);
        }
        if let Some(file) = event.handled_file() {
            let sender = of_sender(view, event);
            let host = view.partner_at(&file.location());
            self.assign(sender.or(host));

            self.relate(sender, PartnerRole::Sender);
            self.relate(host, PartnerRole::Other);
            self.relate(view.partner_at(&file.final_location()), PartnerRole::Other);
            self.add_pending(&file.pending, view);
        }

        match event {
            Event::FileOperation(operation) if operation.verb == FileVerb::Arrived => {
                let host = operation.location().and_then(|location| view.partner_at(&location));
                self.relate(host, PartnerRole::Other);
                self.add_pending(&operation.details.pending, view);
            }
            Event::FileOperation(operation) => self.add_pending(&operation.details.pending, view),
            Event::TransferStep { storage, .. } => {
                let sender = view.partner_of(Kind::Storage, storage.as_str());
                let sender = sender.or_else(|| of_sender(view, event));
                self.assign(sender);
                self.relate(sender, PartnerRole::Other);
            }
            Event::ResendRequested { .. } => self.assign(of_sender(view, event)),
            // Otherwise the upload into the account has counted for the partner.
            Event::As2Received { message, account, .. }
                if view.objects(Kind::Account).partner(account.as_str()) != self.partner =>
            {
                let sender = view.partner_of(Kind::Partner, message.partner.as_str());
                self.relate(sender, PartnerRole::Sender);
            }
            Event::CertificateRenewed { certificate, .. } | Event::CertificateRenewalFailed { certificate, .. } => {
                self.assign(view.partner_of(Kind::Certificate, certificate.as_str()));
            }
            _ => {}
        }
    }

    /// Adds the partners at both ends of a transfer.
    fn add_route(&mut self, event: &Event, file: &TransferredFile, view: &View) {
        let sender = view.partner_of(Kind::Storage, file.storage.as_str());
        let sender = sender.or_else(|| of_sender(view, event));
        let host = view.partner_at(&file.location());

        let recipients: Vec<_> = match &file.destination {
            Some(label) => {
                // A name template can lead into a home below the folder of the destination.
                let at_target = file.target_location().and_then(|target| view.partner_at(&target));
                vec![at_target.or_else(|| of_destination(view, &file.transfer, label))]
            }
            None => {
                let labels = file.destinations.iter();
                labels
                    .map(|label| of_destination(view, &file.transfer, label))
                    .collect()
            }
        };

        // An event about several destinations belongs to none of them.
        if let [only] = recipients.as_slice() {
            self.assign(*only);
        }
        self.assign(sender.or(host));

        self.relate(sender, PartnerRole::Sender);
        for recipient in recipients {
            self.relate(recipient, PartnerRole::Recipient);
        }
        self.relate(host, PartnerRole::Other);
        self.add_pending(&file.pending, view);
    }

    /// Adds the partners for which the file now waits.
    fn add_pending(&mut self, pending: &[PendingTransfer], view: &View) {
        for next in pending {
            self.relate(
                view.partner_of(Kind::Transfer, next.transfer.as_str()),
                PartnerRole::Other,
            );
            for label in &next.destinations {
                self.relate(of_destination(view, &next.transfer, label), PartnerRole::Other);
            }
        }
    }
}
