//! The pauses of transfers and partners, for maintenance.
//!
//! A pause with an end is over when the clock reaches it. Nothing is committed then, so every reader passes the time.

use super::{Kind, Object, ObjectKey, Partner, Resource, Storage, StoragePath, Transfer, TransferDestination, View};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// How long a pause lasts. A longer one is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pause {
    /// It ends automatically at this time.
    Until(UnixMillis),
    /// It lasts until an administrator ends it.
    Indefinite,
}

impl Pause {
    /// Returns the pause that the fields `paused` and `paused_until` of an object describe.
    pub fn from_fields(paused: bool, until: Option<UnixMillis>) -> Option<Self> {
        if paused {
            Some(Self::Indefinite)
        } else {
            until.map(Self::Until)
        }
    }

    /// Returns its end, if it has one.
    pub fn until(self) -> Option<UnixMillis> {
        match self {
            Self::Until(end) => Some(end),
            Self::Indefinite => None,
        }
    }

    /// Returns whether it has not ended at `now`.
    pub fn is_active(self, now: UnixMillis) -> bool {
        self > Self::Until(now)
    }
}

/// A kind with the fields `paused` and `paused_until`.
pub trait Pausable: Resource {
    /// Returns a copy in which these fields describe `pause`.
    #[must_use]
    fn with_pause(&self, pause: Option<Pause>) -> Self;

    /// Returns its own pause, unless that has ended at `now`.
    fn pause_at(&self, now: UnixMillis) -> Option<Pause> {
        self.pause_setting().filter(|pause| pause.is_active(now))
    }

    /// Returns whether `other` is the same, apart from its pause.
    fn differs_only_in_pause(&self, other: &Self) -> bool {
        self.with_pause(None) == other.with_pause(None)
    }

    /// Returns whether `new` differs at most in its pause, and that does not end sooner.
    fn only_pauses_longer_in(&self, new: &Self, now: UnixMillis) -> bool {
        self.differs_only_in_pause(new) && new.pause_at(now) >= self.pause_at(now)
    }
}

impl Pausable for Transfer {
    fn with_pause(&self, pause: Option<Pause>) -> Self {
        Self {
            paused: pause == Some(Pause::Indefinite),
            paused_until: pause.and_then(Pause::until),
            ..self.clone()
        }
    }
}

impl Pausable for Partner {
    fn with_pause(&self, pause: Option<Pause>) -> Self {
        Self {
            paused: pause == Some(Pause::Indefinite),
            paused_until: pause.and_then(Pause::until),
            ..self.clone()
        }
    }
}

/// A pause for which a transfer, or one of its destinations, waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferPause {
    /// The transfer or the partner that is paused.
    pub by: ObjectKey,
    /// The end of the pause, if it has one.
    pub until: Option<UnixMillis>,
}

impl TransferPause {
    fn of<T: Pausable>(kind: Kind, object: &Object<T>, now: UnixMillis) -> Option<Self> {
        let pause = object.spec.pause_at(now)?;
        Some(Self {
            by: ObjectKey::new(kind, &object.name),
            until: pause.until(),
        })
    }

    fn length(&self) -> Pause {
        self.until.map_or(Pause::Indefinite, Pause::Until)
    }
}

impl View {
    /// Returns the longest pause because of which `transfer` does nothing at `now`: its own, or that of a partner.
    /// A disabled partner does not count; see [`Self::partner_pausing`].
    pub fn pause_of(&self, transfer: &Object<Transfer>, now: UnixMillis) -> Option<TransferPause> {
        let of_partner = self.partner_pause_of(&transfer.spec, now);
        let own = TransferPause::of(Kind::Transfer, transfer, now);
        of_partner.into_iter().chain(own).max_by_key(TransferPause::length)
    }

    /// Returns the pause of a partner whose storage has the source, the archive or the error folder of `transfer`, or
    /// the first to end if every destination is paused.
    pub fn partner_pause_of(&self, transfer: &Transfer, now: UnixMillis) -> Option<TransferPause> {
        if !self.has_paused_partner(now) {
            return None;
        }

        let folders = transfer.archive.iter().chain(&transfer.error_folder);
        let storages = folders
            .flat_map(|folder| &folder.storage)
            .chain([&transfer.source.storage]);
        let of_storages = storages.filter_map(|storage| self.storage_pause(storage.name(), now));

        let destinations = transfer.destinations.iter();
        let of_all: Option<Vec<_>> = destinations.map(|to| self.destination_pause(to, now)).collect();
        let of_destinations = of_all.into_iter().flatten().min_by_key(TransferPause::length);

        of_storages.chain(of_destinations).max_by_key(TransferPause::length)
    }

    /// Returns whether any partner is paused at `now`, without reading the partners.
    pub fn has_paused_partner(&self, now: UnixMillis) -> bool {
        self.partners.longest_pause().is_some_and(|pause| pause.is_active(now))
    }

    /// Returns the pause of the partner whose folder, server, bucket or AS2 endpoint `destination` is.
    pub fn destination_pause(&self, destination: &TransferDestination, now: UnixMillis) -> Option<TransferPause> {
        match &destination.storage {
            Some(storage) => self.delivery_pause(&StoragePath::new(storage, &destination.path), now),
            None => self.partner_pause(destination.as2_partner.as_ref()?.name(), now),
        }
    }

    /// Returns the pause of the partner on whose storage or in whose folder `target` is.
    pub fn delivery_pause(&self, target: &StoragePath, now: UnixMillis) -> Option<TransferPause> {
        if !self.has_paused_partner(now) {
            return None;
        }

        self.storage_pause(&target.storage, now)
            .or_else(|| TransferPause::of(Kind::Partner, self.partner_at(target)?, now))
    }

    /// Returns the pause of the partner to which `storage` belongs. No transfer connects to it meanwhile.
    pub fn storage_pause(&self, storage: &Name, now: UnixMillis) -> Option<TransferPause> {
        TransferPause::of(Kind::Partner, self.partner_of(Kind::Storage, storage.as_str())?, now)
    }

    /// Returns the pause of the partner `name`.
    pub fn partner_pause(&self, name: &Name, now: UnixMillis) -> Option<TransferPause> {
        TransferPause::of(Kind::Partner, self.partner_of(Kind::Partner, name.as_str())?, now)
    }

    /// Returns whether `storage` is not probed, because its partner is disabled, or because it is the server of a
    /// paused one. A cluster that may be a copy probes no server.
    pub fn is_storage_stopped(&self, storage: &Object<Storage>, now: UnixMillis) -> bool {
        self.is_partner_disabled(storage.spec.partner.as_ref())
            || storage.spec.is_remote()
                && (self.operational.may_be_copy() || self.storage_pause(&storage.name, now).is_some())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn put(view: &mut View, kind: Kind, name: &str, spec: &Value) {
        let key = ObjectKey::new(kind, &Name::parse(name).unwrap());
        view.substitute(&key, Some(kind.deserialize_spec(spec).unwrap()))
            .unwrap();
    }

    #[test]
    fn transfer_waits_for_the_longest_pause_that_leaves_it_no_work() {
        let at = |storage: &str, path: &str| json!({"storage": storage, "path": path});
        let mut view = View::default();
        let acme = json!({"paused_until": UnixMillis(100), "folders": [at("files", "/acme")]});
        let server = json!({"type": "sftp", "host": "bank", "username": "us", "partner": "bank"});
        put(
            &mut view,
            Kind::Storage,
            "files",
            &json!({"type": "posix", "root": "/srv/files"}),
        );
        put(&mut view, Kind::Storage, "server", &server);
        put(&mut view, Kind::Partner, "acme", &acme);
        put(&mut view, Kind::Partner, "bank", &json!({"paused": true}));

        let ours = at("files", "/erp");
        let folder = at("files", "/acme/box");
        let remote = at("server", "/box");
        let as2 = json!({"as2_partner": "bank"});
        for (source, destinations, own_end, now, expected) in [
            (&ours, json!([folder]), None, 99, Some(("acme", Some(100)))),
            (&ours, json!([folder]), None, 100, None),
            (&ours, json!([folder]), Some(200), 99, Some(("t", Some(200)))),
            (&ours, json!([folder]), Some(200), 200, None),
            (&ours, json!([as2]), Some(200), 99, Some(("bank", None))),
            (&ours, json!([remote, folder]), None, 99, Some(("acme", Some(100)))),
            (&ours, json!([remote, folder]), None, 100, None),
            (&remote, json!([ours]), None, 100, Some(("bank", None))),
            // What a paused partner uploads moves on.
            (&folder, json!([ours]), None, 99, None),
        ] {
            let spec = json!({"source": source, "destinations": destinations, "paused_until": own_end.map(UnixMillis)});
            put(&mut view, Kind::Transfer, "t", &spec);

            let pause = view.pause_of(view.transfers.get("t").unwrap(), UnixMillis(now));
            let found = pause
                .as_ref()
                .map(|pause| (pause.by.name.as_str(), pause.until.map(|until| until.0)));
            assert_eq!(found, expected, "{spec} at {now}");
        }
    }
}
