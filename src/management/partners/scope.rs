//! Finds what concerns each partner: its own objects, and the shared ones that handle its files.

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::catalog::{
    Account, Kind, Mount, Object, ObjectKey, Step, StoragePath, Transfer, TransferDestination, View, inherit,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_steps::openpgp::KeyUse;

/// What concerns one partner.
#[derive(Default)]
pub struct Scope {
    /// The objects that belong to it.
    pub objects: BTreeSet<ObjectKey>,
    /// The transfers that handle its files, each with the destinations that get them.
    pub transfers: BTreeMap<Name, Vec<TransferDestination>>,
    /// Its expected files, and those of its accounts and its own transfers.
    pub expected_files: BTreeSet<Name>,
    /// What the steps on the routes of its files do with each OpenPGP key.
    pub key_uses: BTreeMap<Name, BTreeSet<KeyUse>>,
}

impl Scope {
    /// Iterates over the partner's own objects of a kind.
    pub fn names(&self, kind: Kind) -> impl Iterator<Item = &Name> {
        let keys = self.objects.iter().filter(move |key| key.kind == kind);
        keys.map(|key| &key.name)
    }

    /// Returns whether an object belongs to the partner.
    pub fn owns(&self, kind: Kind, name: &Name) -> bool {
        self.objects.contains(&ObjectKey::new(kind, name))
    }

    fn add_keys(&mut self, step: &Step) {
        let (public, public_use, private_use) = match step {
            Step::PgpEncrypt(step) => (step.recipients.as_slice(), KeyUse::Encrypt, KeyUse::Sign),
            Step::PgpDecrypt(step) => (step.signers.items(), KeyUse::Verify, KeyUse::Decrypt),
            Step::PgpVerify(step) => (step.signers.as_slice(), KeyUse::Verify, KeyUse::Decrypt),
            _ => (Default::default(), KeyUse::Verify, KeyUse::Sign),
        };
        for (keys, usage) in [(public, public_use), (step.private_keys(), private_use)] {
            for key in keys {
                self.key_uses.entry(key.name().clone()).or_default().insert(usage);
            }
        }
    }
}

/// The scopes of some partners. Finding them reads no transfer twice, however many partners there are.
#[derive(Default)]
pub struct Scopes {
    /// The scope of each partner.
    pub by_partner: BTreeMap<Name, Scope>,
    /// The partners that have each folder.
    folders: BTreeMap<StoragePath, BTreeSet<Name>>,
}

impl Scopes {
    /// Finds the scopes of `partners`.
    pub fn find(view: &View, partners: Vec<Name>) -> Self {
        let mut this = Self::default();

        for partner in &partners {
            this.add_objects(view, partner);
        }

        let transfers = match partners.as_slice() {
            [only] => view.transfers_near_partner(only, &Vec::from_iter(this.folders.keys().cloned())),
            _ => view.transfers.values().collect(),
        };
        for transfer in transfers {
            this.add_transfer(transfer);
        }

        // A shared step can list the keys of many partners.
        for (partner, scope) in &mut this.by_partner {
            scope
                .key_uses
                .retain(|key, _| !is_foreign(view, partner, Kind::PgpKey, key));
        }

        this
    }

    fn add_objects(&mut self, view: &View, partner: &Name) {
        let scope = self.by_partner.entry(partner.clone()).or_default();
        let mut folders = Vec::new();

        for key in view.objects_of_partner(partner) {
            match key.kind {
                Kind::Account => {
                    let account = view.accounts.get(&key.name);
                    folders.extend(account.iter().flat_map(|account| folders_of(view, account)));
                }
                Kind::Storage => folders.push(StoragePath::new(&key.name, &VirtualPath::root())),
                Kind::ExpectedFile => {
                    scope.expected_files.insert(key.name.clone());
                }
                _ => {}
            }

            for expected in view.expected_files.referring_to(&key) {
                let owner = argosy_events::partners::of_expected_file(view, &expected.spec);
                if owner.is_some_and(|owner| owner.name == *partner) {
                    scope.expected_files.insert(expected.name.clone());
                }
            }
            scope.objects.insert(key);
        }

        for folder in folders {
            self.folders.entry(folder).or_default().insert(partner.clone());
        }
    }

    fn add_transfer(&mut self, transfer: &Object<Transfer>) {
        let spec = &transfer.spec;
        let source = StoragePath::new(&spec.source.storage, &spec.source.fixed_path());
        let mut senders = self.at(&source);
        senders.extend(spec.partner.as_deref().cloned());
        if spec.source.recursive {
            for (folder, partners) in self.folders.range(source.clone()..) {
                if folder.storage != source.storage || !folder.path.as_bytes().starts_with(source.path.as_bytes()) {
                    break;
                }
                if folder.is_within(&source) {
                    senders.extend(partners.iter().cloned());
                }
            }
        }

        let mut routes: BTreeMap<Name, Vec<TransferDestination>> = BTreeMap::new();
        for destination in &spec.destinations {
            for partner in self.receivers(destination) {
                routes.entry(partner).or_default().push(destination.clone());
            }
        }
        routes.extend(senders.into_iter().map(|partner| (partner, spec.destinations.clone())));

        for (partner, destinations) in routes {
            if let Some(scope) = self.by_partner.get_mut(&partner) {
                for step in spec.steps.iter().chain(destinations.iter().flat_map(|to| &to.steps)) {
                    scope.add_keys(step);
                }
                scope.transfers.insert(transfer.name.clone(), destinations);
            }
        }
    }

    /// Returns the partners in whose folders `location` is.
    pub fn at(&self, location: &StoragePath) -> BTreeSet<Name> {
        std::iter::successors(Some(location.path.clone()), VirtualPath::parent)
            .filter_map(|path| self.folders.get(&StoragePath::new(&location.storage, &path)))
            .flatten()
            .cloned()
            .collect()
    }

    /// Returns the partners that get the files of a destination.
    pub fn receivers(&self, destination: &TransferDestination) -> BTreeSet<Name> {
        match &destination.storage {
            Some(storage) => self.at(&StoragePath::new(storage, &destination.path)),
            None => BTreeSet::from_iter(destination.as2_partner.as_deref().cloned()),
        }
    }
}

/// Returns whether an object belongs to a partner other than `partner`.
pub fn is_foreign(view: &View, partner: &Name, kind: Kind, name: &Name) -> bool {
    let owner = view.partner_of(kind, name.as_str());
    owner.is_some_and(|owner| owner.name != *partner)
}

/// Returns where the home and the mounts of an account are, including those of its groups.
pub fn folders_of(view: &View, account: &Object<Account>) -> Vec<StoragePath> {
    let own = account.spec.home.iter().chain(&account.spec.mounts);
    let mut folders = Vec::from_iter(own.map(Mount::location));
    for group in inherit::groups(view, &account.spec).unwrap_or_default() {
        let mounts = group
            .spec
            .mounts
            .iter()
            .filter_map(|mount| mount.for_user(&account.name));
        folders.extend(mounts.map(|mount| mount.location()));
    }
    folders
}
