//! Decides which folders go with a partner when it is deleted.

use serde::{Deserialize, Serialize};

use super::folders::{self, physical_key};
use super::{Kind, Mount, Object, ObjectKey, Operation, Partner, Spec, StoragePath, View, inherit};
use crate::ids::Name;
use crate::path::{VirtualPath, fold_case};

/// A folder that an account or a transfer of a partner uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartnerFolder {
    /// The folder.
    pub location: StoragePath,
    /// Why its files count as the partner's, or `None` if they do not.
    pub ownership: Option<Ownership>,
}

/// Why the files of a folder count as a partner's, from the weakest reason to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ownership {
    /// Its account may delete them.
    Writable,
    /// The path has its name.
    Named,
    /// The folder is the home of its account.
    Home,
}

/// Why a folder stays when its partner is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StayReason {
    /// It is on a remote server, or on the partner's own storage.
    NotOurStorage,
    /// Its storage is read-only, or is deleted or moved too.
    StorageUnavailable,
    /// It is an entire storage, or an entire folder of a tenant.
    Root,
    /// Nothing shows that its files are the partner's.
    NotOwned,
    /// Another object uses it.
    Shared,
}

impl std::fmt::Display for StayReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::NotOurStorage => "it is not on a storage of ours",
            Self::StorageUnavailable => "its storage is read-only, or is deleted or moved too",
            Self::Root => "it is the root of a storage or tenant",
            Self::NotOwned => "its files are not the partner's own",
            Self::Shared => "others use it",
        })
    }
}

/// What the deletion of a partner does with a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderPlan {
    /// The folder.
    pub folder: PartnerFolder,
    /// Why it stays, or `None` if it goes with the partner.
    pub stays: Option<StayReason>,
    /// An object with which it is shared.
    pub used_by: Option<ObjectKey>,
}

/// Returns the folder of a tenant that contains `location`, or else the root of its storage.
pub fn base_of(view: &View, location: &StoragePath) -> VirtualPath {
    let mut bases = view.tenants.values().flat_map(|tenant| tenant.spec.locations());
    let base = bases.find(|base| location.is_within(base));
    base.map(|base| base.path).unwrap_or_default()
}

/// Returns whether `inner` is `outer` or below it, through any storage and in any case.
pub fn is_within(view: &View, inner: &StoragePath, outer: &StoragePath) -> bool {
    let keys = physical_key(view, inner).zip(physical_key(view, outer));
    keys.is_some_and(|(inner, outer)| inner.starts_with(&outer))
}

/// Returns the words of a name in lower case, with a hyphen before and after each.
fn words(name: &[u8]) -> String {
    let folded = String::from_utf8_lossy(&fold_case(name)).replace(['_', '.', ' '], "-");
    format!("-{folded}-")
}

/// Returns the [`words`] of the components between the base of `location` and the first that contains `name`, if any does.
fn above_name(view: &View, location: &StoragePath, name: &Name) -> Option<Vec<String>> {
    let short = match (view.prefix_owner(name.as_str()), name.as_str().split_once('.')) {
        (Some(_), Some((_, short))) => short,
        _ => name.as_str(),
    };
    let wanted = words(short.as_bytes());
    let depth = base_of(view, location).components().count();
    let mut above = Vec::new();
    for component in location.path.components().skip(depth) {
        let found = words(component);
        if found == wanted || (found.contains(&wanted) && !names_another(view, component, name)) {
            return Some(above);
        }
        above.push(found);
    }
    None
}

/// Returns whether `component` is the name of a partner or account that is unrelated to `name`, as `john.smith` is to
/// the partner `smith`.
fn names_another(view: &View, component: &[u8], name: &Name) -> bool {
    let Ok(text) = std::str::from_utf8(component) else {
        return false;
    };
    let is_other = |kind: Kind| {
        view.objects(kind).id(text).is_some() && view.partner_of(kind, text).is_none_or(|owner| owner.name != *name)
    };
    text != name.as_str() && (is_other(Kind::Partner) || is_other(Kind::Account))
}

/// Returns whether the path of `location` has `name` as a word, as `/out/to-acme` has `acme`.
pub fn is_named_after(view: &View, location: &StoragePath, name: &Name) -> bool {
    above_name(view, location, name).is_some()
}

/// Returns the part of a transfer's folder before its first date.
fn without_dates(location: &StoragePath) -> StoragePath {
    let mut paths = std::iter::successors(Some(location.path.clone()), VirtualPath::parent);
    let path = paths.find(|path| memchr::memmem::find(path.as_bytes(), b"{date").is_none());
    StoragePath::new(&location.storage, &path.unwrap_or_default())
}

/// Returns the folders that the groups of an account give to it alone.
fn personal_folders(view: &View, object: &Object<Spec>) -> Vec<StoragePath> {
    let Spec::Account(account) = &object.spec else {
        return Vec::new();
    };
    let groups = inherit::groups(view, account).unwrap_or_default();
    let mounts = groups.into_iter().flat_map(|group| &group.spec.mounts);
    mounts
        .filter(|mount| mount.is_template())
        .filter_map(|mount| Some(mount.for_user(&object.name)?.location()))
        .collect()
}

/// Returns every folder that `object` names.
pub fn locations(view: &View, object: &Object<Spec>) -> Vec<StoragePath> {
    match &object.spec {
        Spec::Storage(_) => vec![StoragePath::new(&object.name, &VirtualPath::root())],
        Spec::Tenant(tenant) => tenant.locations().collect(),
        Spec::BackupSchedule(schedule) => vec![StoragePath::new(&schedule.storage, &schedule.folder)],
        Spec::ReportSchedule(schedule) => {
            let storages = schedule.storage.iter();
            storages
                .map(|storage| StoragePath::new(storage, &schedule.folder))
                .collect()
        }
        Spec::Scanner(scanner) => {
            let quarantines = scanner.quarantine.iter();
            quarantines
                .map(|at| StoragePath::new(&at.storage, &at.folder))
                .collect()
        }
        spec => [folders::own_locations(spec), personal_folders(view, object)].concat(),
    }
}

/// Returns the folders of an account or a transfer of `partner`.
pub fn of_object(view: &View, partner: &Name, object: &Object<Spec>) -> Vec<PartnerFolder> {
    let mut found = Vec::new();
    let mut add = |location: StoragePath, ownership: Option<Ownership>| {
        // A mount can name the default archive or the files of other deleted partners, although it never opens them.
        let is_reserved = folders::check_not_reserved("folder", &location.path).is_err();
        let ownership = if is_reserved { None } else { ownership };
        found.push(PartnerFolder { location, ownership });
    };

    match &object.spec {
        Spec::Account(account) => {
            if let Some(home) = &account.home {
                add(home.location(), Some(Ownership::Home));
            }
            for location in personal_folders(view, object) {
                add(location, Some(Ownership::Named));
            }
            for mount in &account.mounts {
                let location = mount.location();
                if is_named_after(view, &location, partner) || is_named_after(view, &location, &object.name) {
                    add(location, Some(Ownership::Named));
                } else {
                    let may_delete = mount.grants.iter().any(|grant| grant.allow.contains(Operation::Delete));
                    add(location, may_delete.then_some(Ownership::Writable));
                }
            }
        }
        Spec::Transfer(transfer) => {
            for dated in transfer.locations() {
                let mut destinations = transfer.destinations.iter();
                let is_destination =
                    destinations.any(|to| to.storage.as_deref() == Some(&dated.storage) && to.path == dated.path);
                let location = without_dates(&dated);
                // What was delivered to `/erp/acme` is ours. `/acme` and `/partners/acme` would be a new partner's home.
                let is_own = above_name(view, &location, partner)
                    .is_some_and(|above| !is_destination || above.last().is_none_or(|parent| parent == "-partners-"));
                add(location, is_own.then_some(Ownership::Named));
            }
        }
        _ => {}
    }

    found
}

/// Gives the partner the `inbox` and `outbox` beside a home named `encrypted`, which is how it is onboarded with OpenPGP.
fn claim_clear_text(view: &View, all: &mut [PartnerFolder]) {
    let mut siblings = Vec::new();
    for PartnerFolder { location, ownership } in all.iter() {
        if *ownership == Some(Ownership::Home)
            && location.path.file_name() == Some("encrypted".as_bytes())
            && let Some(parent) = location.path.parent()
            && parent != base_of(view, location)
        {
            for name in ["inbox", "outbox"] {
                let path = parent.join(name.as_bytes()).ok();
                siblings.extend(path.map(|path| StoragePath::new(&location.storage, &path)));
            }
        }
    }
    for folder in all.iter_mut().filter(|folder| siblings.contains(&folder.location)) {
        folder.ownership = folder.ownership.max(Some(Ownership::Named));
    }
}

/// A folder that an object uses.
struct FolderUse {
    user: ObjectKey,
    /// The physical key of the folder.
    place: Vec<u8>,
    /// A folder below it belongs to this user, unless a partner has a stronger reason than this.
    outweighs: Option<Ownership>,
}

fn uses_of(view: &View, object: &Object<Spec>) -> Vec<FolderUse> {
    let mut uses = Vec::new();
    for location in locations(view, object) {
        let is_home = |home: &Mount| home.location() == location;
        let outweighs = match &object.spec {
            Spec::Scanner(_) => Some(Ownership::Home),
            _ if location.path.is_root() => None,
            Spec::Account(account) if account.allow_nested_homes || !account.home.iter().any(is_home) => None,
            Spec::Account(account) if account.partner.is_some() => Some(Ownership::Named),
            Spec::Account(_) => Some(Ownership::Writable),
            _ => None,
        };
        uses.extend(physical_key(view, &location).map(|place| FolderUse {
            user: ObjectKey::new(object.spec.kind(), &object.name),
            place,
            outweighs,
        }));
    }
    uses
}

/// The folders that the objects of a view use.
pub struct FolderUsers<'a> {
    view: &'a View,
    /// Lacks the accounts that have only a home, of which there can be very many.
    uses: Vec<FolderUse>,
    templates: Vec<(ObjectKey, Mount)>,
}

impl<'a> FolderUsers<'a> {
    /// Reads the objects of `view`.
    pub fn new(view: &'a View) -> Self {
        let mut uses = Vec::new();
        let mut templates = Vec::new();
        for kind in Kind::ALL {
            let objects = view.objects(kind);
            let selected: Vec<Object<Spec>> = if kind == Kind::Account {
                objects.mentioning("mounts").collect()
            } else if kind == Kind::Storage || kind.referenced_kinds().contains(&Kind::Storage) {
                objects.names(None).filter_map(|name| objects.object(name)).collect()
            } else {
                continue;
            };
            for object in selected {
                uses.extend(uses_of(view, &object));
                for mount in folders::own_mounts(&object.spec).filter(|mount| mount.is_template()) {
                    templates.push((ObjectKey::new(kind, &object.name), mount.clone()));
                }
            }
        }
        Self { view, uses, templates }
    }

    /// Returns the uses of some accounts, among which is one whose home overlaps `location` if there is any.
    fn homes_near(&self, location: &StoragePath) -> Vec<FolderUse> {
        let view = self.view;
        let accounts = view.objects(Kind::Account);
        let mut mount = Mount {
            path: VirtualPath::root(),
            storage: location.storage.clone().into(),
            folder: location.path.clone(),
            scanner: None,
            grants: Vec::new(),
            quota: Default::default(),
            after_download: Default::default(),
        };

        let mut names = Vec::from_iter(view.accounts.with_home_below(&mount));
        while let Some(parent) = mount.folder.parent() {
            names.extend(view.accounts.with_home(&mount).next());
            mount.folder = parent;
        }
        let mut objects = Vec::from_iter(names.into_iter().filter_map(|name| accounts.object(name.as_str())));

        // A group can give the folder to the account whose name is in its path.
        let components = location.path.components();
        objects.extend(components.filter_map(|name| accounts.object(std::str::from_utf8(name).ok()?)));

        for other in view.storages.keys() {
            if *other != location.storage && folders::storages_overlap(view, other, &location.storage) {
                objects.extend(accounts.mentioning(other.as_str()));
            }
        }

        objects.iter().flat_map(|object| uses_of(view, object)).collect()
    }

    /// Returns an object that uses `folder` or a part of it. One that merely reaches it from above does not count.
    pub fn user_of(&self, folder: &PartnerFolder) -> Option<ObjectKey> {
        let location = &folder.location;
        let place = physical_key(self.view, location)?;
        let homes = self.homes_near(location);
        let found = self.uses.iter().chain(&homes).find(|other| {
            other.place.starts_with(&place) || other.outweighs >= folder.ownership && place.starts_with(&other.place)
        });
        if let Some(found) = found {
            return Some(found.user.clone());
        }
        if folder.ownership >= Some(Ownership::Named) {
            return None;
        }
        let mut templates = self.templates.iter();
        let template = templates
            .find(|(_, mount)| folders::overlap(self.view, mount, &location.storage, &location.path).is_some());
        template.map(|(user, _)| user.clone())
    }

    /// Returns why no job can change the files of `location`, which was valid in `before`.
    pub fn storage_obstacle(&self, before: &View, location: &StoragePath) -> Option<StayReason> {
        let old = before.storages.get(&location.storage).map(|storage| &storage.spec);
        let new = self.view.storages.get(&location.storage).map(|storage| &storage.spec);
        if old.is_some_and(|old| old.is_remote() || old.partner.is_some()) {
            return Some(StayReason::NotOurStorage);
        }
        let is_usable = old
            .zip(new)
            .is_some_and(|(old, new)| !new.read_only && old.location() == new.location());
        (!is_usable).then_some(StayReason::StorageUnavailable)
    }

    /// Decides about each folder that `partner` has in `before`. The view of `self` is the one after its deletion.
    pub fn plan(&self, before: &View, partner: &Object<Partner>) -> Vec<FolderPlan> {
        let former = before.operational.former_folders.get(&partner.name);
        let mut all = former.map(|former| former.0.clone()).unwrap_or_default();
        if let Some(tenant) = before.tenant(partner.spec.tenant.as_ref()) {
            all.retain(|folder| tenant.contains(&folder.location));
        }

        for key in before.objects_of_partner(&partner.name) {
            if let Some(object) = before.object(&key) {
                all.extend(of_object(before, &partner.name, &object));
            }
        }

        claim_clear_text(before, &mut all);
        // A folder precedes those within it.
        all.sort_by_key(|folder| (folder.location.clone(), std::cmp::Reverse(folder.ownership)));
        all.dedup_by(|later, earlier| later.location == earlier.location);

        let mut plans: Vec<FolderPlan> = Vec::new();
        for folder in all {
            let location = &folder.location;
            if plans
                .iter()
                .any(|outer| outer.stays.is_none() && location.is_within(&outer.folder.location))
            {
                continue;
            }

            let mut used_by = None;
            let stays = if let Some(obstacle) = self.storage_obstacle(before, location) {
                Some(obstacle)
            } else if location.path == base_of(before, location) {
                Some(StayReason::Root)
            } else if folder.ownership.is_none() {
                Some(StayReason::NotOwned)
            } else {
                // Sharing an entire folder of the partner also shares those within it.
                let outer = plans.iter().find(|outer| {
                    outer.used_by.is_some()
                        && location.is_within(&outer.folder.location)
                        && !self.is_separate(partner, location, outer)
                });
                used_by = outer
                    .and_then(|outer| outer.used_by.clone())
                    .or_else(|| self.user_of(&folder));
                used_by.is_some().then_some(StayReason::Shared)
            };

            plans.push(FolderPlan { folder, stays, used_by });
        }

        plans
    }

    /// Returns whether `location` is the partner's own part of the common folder `outer`, as `/common/acme` is.
    fn is_separate(&self, partner: &Object<Partner>, location: &StoragePath, outer: &FolderPlan) -> bool {
        is_named_after(self.view, location, &partner.name)
            && !is_named_after(self.view, &outer.folder.location, &partner.name)
    }
}
