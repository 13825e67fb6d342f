//! Finds what is paused for maintenance. An outage is expected then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_events::tracking::Delivery;
use argosy_model::catalog::{Kind, ObjectKey, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use parking_lot::Mutex;

use crate::configuration::has_same_objects;

/// A pause of a transfer that has no end time.
struct EndlessPause {
    /// The transfer or the partner that is paused.
    by: ObjectKey,
    /// The label of the only destination that waits, or `None` if all do.
    destination: Option<String>,
}

/// The pauses that were found last. Clones share them.
#[derive(Clone, Default)]
pub struct PauseCache(Arc<Mutex<Arc<Pauses>>>);

impl PauseCache {
    /// Returns the pauses that are in effect at `now`. Reads the transfers only if something is paused, and only after
    /// a change or the end of a pause.
    pub fn get(&self, view: &View, now: UnixMillis) -> Arc<Pauses> {
        let has_paused_transfer = view.transfers.longest_pause().is_some_and(|pause| pause.is_active(now));
        if !has_paused_transfer && !view.has_paused_partner(now) {
            return Arc::default();
        }

        let known = self.0.lock().clone();
        let is_in_effect = known.found_at <= Some(now) && known.first_end.is_none_or(|end| now < end);
        if is_in_effect && has_same_objects(&known.view, view) {
            return known;
        }

        let found = Arc::new(Pauses::find(view, now));
        *self.0.lock() = found.clone();
        found
    }
}

/// The pauses of one configuration, from when they were found until the first of them ends.
#[derive(Default)]
pub struct Pauses {
    view: View,
    found_at: Option<UnixMillis>,
    first_end: Option<UnixMillis>,
    /// The transfers that do nothing.
    transfers: BTreeSet<Name>,
    /// The storages that only those transfers use.
    storages: BTreeSet<Name>,
    endless: BTreeMap<Name, Vec<EndlessPause>>,
    /// The partners whose pauses have no end time.
    partners: BTreeSet<Name>,
}

impl Pauses {
    /// Finds the pauses that are in effect at `now`.
    fn find(view: &View, now: UnixMillis) -> Self {
        let mut this = Self {
            view: view.clone(),
            found_at: Some(now),
            ..Self::default()
        };
        let mut active = Vec::new();

        for partner in view.partners.values() {
            match view.partner_pause(&partner.name, now).map(|pause| pause.until) {
                Some(Some(end)) => this.note_end(end),
                Some(None) => this.partners.extend([partner.name.clone()]),
                None => {}
            }
        }

        for transfer in view.transfers.values() {
            let mut pauses = Vec::new();
            if let Some(pause) = view.pause_of(transfer, now) {
                this.transfers.insert(transfer.name.clone());
                this.storages.extend(transfer.spec.storages().cloned());
                pauses.push((pause, None));
            } else {
                active.push(transfer);
            }

            for to in &transfer.spec.destinations {
                if to.finds_partners() && !this.partners.is_empty() {
                    this.endless.entry(transfer.name.clone()).or_default();
                }
                pauses.extend(view.destination_pause(to, now).map(|pause| (pause, Some(to.label()))));
            }
            for (pause, destination) in pauses {
                if let Some(end) = pause.until {
                    this.note_end(end);
                } else {
                    let endless = this.endless.entry(transfer.name.clone()).or_default();
                    let by = pause.by;
                    endless.push(EndlessPause { by, destination });
                }
            }
        }

        for transfer in active {
            for storage in transfer.spec.storages() {
                this.storages.remove(storage);
            }
        }

        this
    }

    fn note_end(&mut self, end: UnixMillis) {
        self.first_end = Some(self.first_end.map_or(end, |first| first.min(end)));
    }

    /// Returns whether an outage of `subject` is expected, which the transfers `reporters` have reported.
    pub fn covers(&self, view: &View, subject: &ObjectKey, reporters: &[Name], now: UnixMillis) -> bool {
        let name = &subject.name;
        let is_paused = match subject.kind {
            Kind::Transfer => self.transfers.contains(name),
            Kind::Storage => self.storages.contains(name) || view.storage_pause(name, now).is_some(),
            Kind::Partner => view.partner_pause(name, now).is_some(),
            _ => false,
        };
        is_paused || reporters.iter().any(|reporter| self.transfers.contains(reporter))
    }

    /// Returns whether `transfer` is paused as a whole.
    pub fn stops(&self, transfer: &Name) -> bool {
        self.transfers.contains(transfer)
    }

    /// Returns the transfers of which at least one destination may wait for a pause that has no end time.
    pub fn transfers_without_end(&self) -> BTreeSet<Name> {
        self.endless.keys().cloned().collect()
    }

    /// Returns the transfer or the partner for whose pause `delivery` waits, if that has no end time.
    pub fn without_end(&self, delivery: &Delivery) -> Option<ObjectKey> {
        // In a delivery, the dates in a folder have been filled in.
        let is_destination = |label: &str| match label.split_once('{') {
            Some((start, _)) => delivery.destination.starts_with(start),
            None => delivery.destination == label,
        };

        let mut pauses = self.endless.get(&delivery.transfer)?.iter();
        let pause = pauses.find(|pause| pause.destination.as_deref().is_none_or(is_destination));
        pause.map(|pause| pause.by.clone()).or_else(|| {
            let recipient = self.partners.get(delivery.recipient.as_ref()?)?;
            Some(ObjectKey::new(Kind::Partner, recipient))
        })
    }
}
