//! Finds the files that wait in the folders of partners for someone to download them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use argosy_audit::tracking::Outbox;
use argosy_audit::{AuditIndex, SearchError};
use argosy_model::access::{Access, Reach};
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::catalog::{Kind, Object, Operation, Partner, View};
use argosy_model::clock::UnixMillis;
use argosy_partners::our_side;

use super::round::{COLLECTION_TIME, Round};

/// Time between two searches of all outboxes.
const SEARCH_INTERVAL: Duration = Duration::from_secs(600);
/// Number of partners whose outboxes one query searches.
const PARTNERS_PER_QUERY: usize = 100;

/// The outboxes in which the last search has found files.
#[derive(Default)]
pub(super) struct Outboxes {
    found: Vec<Outbox>,
    next_search: Option<UnixMillis>,
}

impl Outboxes {
    pub fn found(&self) -> &[Outbox] {
        &self.found
    }

    /// Forgets the files that have been downloaded or removed.
    pub async fn refresh(&mut self, index: &Arc<AuditIndex>) -> Result<(), SearchError> {
        if !self.found.is_empty() {
            self.found = index.refresh_outboxes(self.found.clone()).await?;
        }
        Ok(())
    }

    /// Searches the outboxes of all enabled partners, unless that was done recently.
    pub async fn search_if_due(&mut self, index: &Arc<AuditIndex>, round: &Round<'_>) -> Result<(), SearchError> {
        if self.next_search > Some(round.now) {
            return Ok(());
        }

        let period = round.earliest(&[Cause::Uncollected, Cause::Unmatched])..round.now - COLLECTION_TIME;
        let partners = Vec::from_iter(round.view.partners.values().filter(|partner| partner.spec.enabled));

        let mut found = Vec::new();
        for partners in partners.chunks(PARTNERS_PER_QUERY) {
            let mut outboxes = Vec::new();
            for partner in partners {
                let collected = outboxes_of(round.view, partner);
                outboxes.extend(unrouted_inboxes_of(round.view, partner, &collected));
                outboxes.extend(collected);
            }
            found.extend(index.fill_outboxes(outboxes, period.clone()).await?);
        }

        self.found = found;
        self.next_search = Some(round.now + SEARCH_INTERVAL);
        Ok(())
    }
}

/// Returns the folders of `partner` that one of its accounts can read but not write, and those from which an account of ours
/// collects its files. A shared folder is not among them.
fn outboxes_of(view: &Arc<View>, partner: &Object<Partner>) -> Vec<Outbox> {
    let readers = BTreeSet::from_iter(view.objects(Kind::Account).names_of_partner(&partner.name));
    let is_outbox = |reach: &&Reach| {
        reach.operations.contains(&Operation::Read)
            && !reach.operations.contains(&Operation::Write)
            && view
                .partner_at(&reach.location)
                .is_some_and(|owner| owner.id == partner.id)
    };

    let mut outboxes = Vec::<Outbox>::new();
    for account in readers.iter().filter_map(|name| view.account(name.as_str())) {
        let all = Access::new(view.clone(), account.clone()).reach();

        for reach in all.iter().filter(is_outbox) {
            if outboxes.iter().any(|outbox| outbox.folder == reach.location) {
                continue;
            }

            let others = all.iter().filter(|other| other.path != reach.path);
            let inner = others.filter(|other| other.location.is_within(&reach.location));
            outboxes.push(Outbox {
                account: account.name.clone(),
                folder: reach.location.clone(),
                excluded: inner.map(|other| other.location.clone()).collect(),
                readers: readers.clone(),
                is_unrouted: false,
                files: Vec::new(),
            });
        }
    }

    for folder in our_side::folders(view, partner) {
        if folder.operation == Operation::Read {
            outboxes.push(Outbox {
                readers: BTreeSet::from([folder.account.clone()]),
                account: folder.account,
                is_unrouted: false,
                folder: folder.location,
                excluded: Vec::new(),
                files: Vec::new(),
            });
        }
    }

    outboxes
}

/// Returns the folders of `partner` to which it uploads, and which are neither a source nor among the `collected` ones.
fn unrouted_inboxes_of(view: &Arc<View>, partner: &Object<Partner>, collected: &[Outbox]) -> Vec<Outbox> {
    let senders = BTreeSet::from_iter(view.objects(Kind::Account).names_of_partner(&partner.name));
    let is_unrouted = |reach: &Reach| {
        let mut sources = view.folder_users(&reach.location, Relation::CONTAINING, &[Role::Source]);
        let owner = view.partner_at(&reach.location);

        reach.operations.contains(&Operation::Write)
            && owner.is_some_and(|owner| owner.id == partner.id)
            && sources.next().is_none()
    };

    let mut inboxes = Vec::<Outbox>::new();
    for account in senders.iter().filter_map(|name| view.account(name.as_str())) {
        let all = Access::new(view.clone(), account.clone()).reach();

        for reach in all.into_iter().filter(is_unrouted) {
            let covers = |other: &Outbox| reach.location.is_within(&other.folder);
            if !inboxes.iter().chain(collected).any(covers) {
                inboxes.push(Outbox {
                    account: account.name.clone(),
                    folder: reach.location,
                    excluded: collected.iter().map(|outbox| outbox.folder.clone()).collect(),
                    readers: senders.clone(),
                    is_unrouted: true,
                    files: Vec::new(),
                });
            }
        }
    }
    inboxes
}
