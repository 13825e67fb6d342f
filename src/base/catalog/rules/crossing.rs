//! Keeps files from passing from one partner to another, unless one of the two says so in `shares_files_with`.
//!
//! Files enter and leave at a partner's *ends*: the folders that it owns, its storages, and what its accounts can upload to
//! or download from. Between those, transfers carry them from folder to folder. File name filters are not considered.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use argosy_model::access::Access;
use argosy_model::catalog::folders::{FolderUse, Role};
use argosy_model::catalog::{
    Account, Kind, Object, ObjectKey, Operation, Step, StoragePath, Transfer, View, Violation,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;

/// Checks the routes on which one of the `affected` objects is.
pub(super) fn check(before: &View, next: &View, affected: &BTreeSet<ObjectKey>) -> Result<(), Violation> {
    if next.partners.is_empty() || affected.is_empty() {
        return Ok(());
    }

    let view = Arc::new(next.clone());
    let mut routes = Routes::new(&view);

    let mut keys = affected.clone();
    for key in affected {
        keys.extend(dependents(before, next, key));
    }

    let mut partners = BTreeSet::new();
    for key in &keys {
        match next.transfers.get(&key.name) {
            Some(transfer) if key.kind == Kind::Transfer => routes.check_transfer(transfer)?,
            _ => routes.check_ends(key)?,
        }
        partners.extend(next.objects(key.kind).partner(key.name.as_str()));
    }

    partners
        .iter()
        .try_for_each(|partner| routes.check_waiting_files(partner))
}

/// Returns whether a file of the partners `owners` may be moved between two folders. A file without one may have come
/// from any partner whose files can get to `from`.
pub(super) fn may_move(view: &Arc<View>, mut owners: BTreeSet<Name>, from: StoragePath, to: StoragePath) -> bool {
    let mut routes = Routes::new(view);
    let mut partners = |side, folder| {
        let folder = FolderUse {
            role: Role::Mount,
            folder,
            is_recursive: false,
        };
        routes.partners(side, folder)
    };

    if owners.is_empty() {
        owners.extend(partners(Side::Senders, from).keys().cloned());
    }

    let recipients = partners(Side::Recipients, to);
    let may_receive = |recipient: &Name| owners.iter().all(|owner| view.may_share(owner, recipient));
    recipients.keys().all(may_receive)
}

/// Returns the partners that can get the files that `transfer` takes.
pub(super) fn recipients(view: &Arc<View>, transfer: &Transfer) -> BTreeSet<Name> {
    let mut routes = Routes::new(view);
    let mut recipients = BTreeSet::from_iter(as2_partners(transfer).cloned());
    for output in transfer.outputs() {
        recipients.extend(routes.search(Side::Recipients, &output).into_keys());
    }
    recipients
}

/// Returns the objects whose routes a change to `key` can make invalid.
fn dependents(before: &View, next: &View, key: &ObjectKey) -> Vec<ObjectKey> {
    let name = &key.name;
    let [old, new] = [before, next].map(|view| view.partners.get(name).map(|it| &it.spec.shares_files_with));

    match key.kind {
        Kind::Group if before.contains(key.kind, name) => {
            let members = partner_members(next, name).into_iter();
            Vec::from_iter(members.map(|account| ObjectKey::new(Kind::Account, &account.name)))
        }
        Kind::Partner if old.is_some() && old != new => {
            let senders = next.transfers.referring_to(key);
            let senders = senders.filter(|transfer| as2_partners(&transfer.spec).any(|partner| partner == name));

            let mut keys = next.objects_of_partner(name);
            keys.extend(senders.map(|transfer| ObjectKey::new(Kind::Transfer, &transfer.name)));
            keys
        }
        _ => Vec::new(),
    }
}

/// Returns the accounts of partners that inherit from `group`.
fn partner_members(view: &View, group: &Name) -> Vec<Arc<Object<Account>>> {
    let mut members = BTreeMap::new();
    let mut visited = BTreeSet::from([group.clone()]);
    let mut pending = vec![ObjectKey::new(Kind::Group, group)];

    while let Some(key) = pending.pop() {
        for account in view.accounts.partner_members(&key.name) {
            members.insert(account.name.clone(), account);
        }

        for child in view.groups.referring_to(&key) {
            if visited.insert(child.name.clone()) {
                pending.push(ObjectKey::new(Kind::Group, &child.name));
            }
        }
    }
    members.into_values().collect()
}

fn as2_partners(transfer: &Transfer) -> impl Iterator<Item = &Name> {
    transfer.destinations.iter().filter_map(|to| to.as2_partner.as_deref())
}

/// A folder at which the files of a partner enter or leave.
#[derive(Clone)]
struct End {
    partner: Name,
    folder: FolderUse,
    sends: bool,
    receives: bool,
}

/// Whom a search from a folder finds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    /// The partners whose files can get there.
    Senders,
    /// The partners that can get its files.
    Recipients,
}

/// Partners, each with the last transfer through which it was found.
type Partners = BTreeMap<Name, Option<Name>>;

/// The routes of one view. Many objects of a change can use the same folder, so what was found is remembered.
struct Routes<'a> {
    view: &'a Arc<View>,
    group_ends: BTreeMap<Name, Rc<[End]>>,
    found: BTreeMap<(Side, FolderUse), Rc<Partners>>,
}

impl<'a> Routes<'a> {
    fn new(view: &'a Arc<View>) -> Self {
        Self {
            view,
            group_ends: BTreeMap::new(),
            found: BTreeMap::new(),
        }
    }

    fn ends(&mut self, key: &ObjectKey) -> Rc<[End]> {
        let view = self.view;
        let owned = |partner: &Name, folder: FolderUse| End {
            partner: partner.clone(),
            folder,
            sends: true,
            receives: true,
        };

        match key.kind {
            Kind::Partner => {
                let folders = view.objects(key.kind).folders(key.name.as_str());
                folders.into_iter().map(|folder| owned(&key.name, folder)).collect()
            }
            Kind::Storage => {
                let root = FolderUse::new(Role::Root, StoragePath::new(&key.name, &VirtualPath::root()));
                let partner = view.objects(key.kind).partner(key.name.as_str());
                partner.iter().map(|partner| owned(partner, root.clone())).collect()
            }
            Kind::Account => {
                let account = view.accounts.get(&key.name);
                account.iter().flat_map(|account| account_ends(view, account)).collect()
            }
            Kind::Group => {
                let ends = self.group_ends.entry(key.name.clone()).or_insert_with(|| {
                    let members = partner_members(view, &key.name);
                    members.iter().flat_map(|account| account_ends(view, account)).collect()
                });
                ends.clone()
            }
            _ => Rc::default(),
        }
    }

    /// Returns the partners on one `side` of the routes through `start`, except for those that share with any.
    fn partners(&mut self, side: Side, start: FolderUse) -> Rc<Partners> {
        if let Some(known) = self.found.get(&(side, start.clone())) {
            return known.clone();
        }

        let mut partners = self.search(side, &start);
        partners.retain(|name, _| !self.shares_with_any(name));

        let partners = Rc::new(partners);
        self.found.insert((side, start), partners.clone());
        partners
    }

    /// Returns all partners on one `side` of the routes through `start`.
    fn search(&mut self, side: Side, start: &FolderUse) -> Partners {
        let view = self.view;
        let mut partners = Partners::new();
        let mut visited = BTreeSet::from([start.clone()]);
        let mut pending = vec![(start.clone(), None)];

        while let Some((folder, through)) = pending.pop() {
            let found = self.partners_at(side, &folder).into_iter();
            partners.extend(found.map(|partner| (partner, through.clone())));

            let roles: &[Role] = match side {
                Side::Senders => &[Role::Destination],
                Side::Recipients => &[Role::Source],
            };
            for transfer in view.folder_sharers(&folder, roles) {
                let Some(transfer) = view.transfers.get(&transfer.key.name) else {
                    continue;
                };

                let through = || Some(transfer.name.clone());
                let further = if side == Side::Senders {
                    vec![transfer.spec.input()]
                } else {
                    partners.extend(as2_partners(&transfer.spec).map(|partner| (partner.clone(), through())));
                    transfer.spec.outputs()
                };
                let unvisited = further.into_iter().filter(|folder| visited.insert(folder.clone()));
                pending.extend(unvisited.map(|folder| (folder, through())));
            }
        }

        partners
    }

    /// Returns the partners that have an end on one `side` of `folder` itself.
    fn partners_at(&mut self, side: Side, folder: &FolderUse) -> Vec<Name> {
        let view = self.view;
        let users = view.folder_sharers(folder, &[Role::Owner, Role::Root, Role::Home, Role::Mount]);

        let mut partners = Vec::new();
        for key in BTreeSet::from_iter(users.map(|user| user.key)) {
            for end in self.ends(&key).iter() {
                let is_on_side = if side == Side::Senders { end.sends } else { end.receives };
                if is_on_side && view.share_files(&end.folder, folder) {
                    partners.push(end.partner.clone());
                }
            }
        }
        partners
    }

    fn shares_with_any(&self, name: &Name) -> bool {
        let partner = self.view.partners.get(name);
        partner.is_some_and(|partner| partner.spec.shares_files_with.is_any())
    }

    /// Refuses a pair that may not share files. `key` is the object between the two sides.
    fn check_pairs(&self, key: &ObjectKey, senders: &Partners, recipients: &Partners) -> Result<(), Violation> {
        for (sender, before) in senders {
            let mut recipients = recipients.iter();
            let Some((recipient, after)) = recipients.find(|(recipient, _)| !self.view.may_share(sender, recipient))
            else {
                continue;
            };

            let key = match before.as_ref().or(after.as_ref()) {
                Some(transfer) if key.kind != Kind::Transfer => ObjectKey::new(Kind::Transfer, transfer),
                _ => key.clone(),
            };
            return Err(Violation::FilesCross {
                sender: sender.clone(),
                recipient: recipient.clone(),
                key,
            });
        }
        Ok(())
    }

    fn check_ends(&mut self, key: &ObjectKey) -> Result<(), Violation> {
        // The members of a group are checked themselves.
        if key.kind == Kind::Group {
            return Ok(());
        }

        for end in self.ends(key).iter() {
            let own = Partners::from([(end.partner.clone(), None)]);
            if end.receives {
                let senders = self.partners(Side::Senders, end.folder.clone());
                self.check_pairs(key, &senders, &own)?;
            }
            if end.sends {
                let recipients = self.partners(Side::Recipients, end.folder.clone());
                self.check_pairs(key, &own, &recipients)?;
            }
        }
        Ok(())
    }

    fn check_transfer(&mut self, transfer: &Object<Transfer>) -> Result<(), Violation> {
        let spec = &transfer.spec;
        let mut recipients = Partners::from_iter(as2_partners(spec).map(|partner| (partner.clone(), None)));
        for output in spec.outputs() {
            recipients.extend(Partners::clone(&self.partners(Side::Recipients, output)));
        }

        if !recipients.is_empty() {
            let senders = self.partners(Side::Senders, spec.input());
            self.check_pairs(&ObjectKey::new(Kind::Transfer, &transfer.name), &senders, &recipients)?;
        }

        if spec.require_release {
            for reader in self.partners_at(Side::Recipients, &spec.input()) {
                self.check_waiting_files(&reader)?;
            }
        }

        // Each file would go to whichever transfer takes it first.
        let Some(partner) = spec.partner.as_deref() else {
            return Ok(());
        };
        let is_foreign = |other: &&Object<Transfer>| {
            let owner = other.spec.partner.as_deref();
            owner.is_some_and(|owner| !self.view.may_share(partner, owner))
        };
        match spec.competitors(&transfer.name, self.view).find(is_foreign) {
            Some(other) => Err(Violation::PartnersCompete {
                transfer: transfer.name.clone(),
                other: other.name.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Checks that no account of `partner` can download files that wait to be released, or to be encrypted by one of its
    /// transfers. Those in a folder to which it can upload are its own.
    fn check_waiting_files(&mut self, partner: &Name) -> Result<(), Violation> {
        let view = self.view;
        for account in view.objects(Kind::Account).names_of_partner(partner) {
            let ends = self.ends(&ObjectKey::new(Kind::Account, &account));
            let readable = ends.iter().filter(|end| end.receives && !end.sends);

            for source in readable.flat_map(|end| view.folder_sharers(&end.folder, &[Role::Source])) {
                let Some(spec) = view.transfers.get(&source.key.name).map(|transfer| &transfer.spec) else {
                    continue;
                };
                if ends
                    .iter()
                    .any(|end| end.sends && view.share_files(&end.folder, &source.used))
                {
                    continue;
                }

                let transfer = source.key.name;
                if spec.require_release {
                    return Err(Violation::HeldFilesExposed { account, transfer });
                }

                let encrypts = spec.all_steps().any(|step| matches!(step, Step::PgpEncrypt(_)));
                if encrypts && spec.partner.as_deref() == Some(partner) {
                    return Err(Violation::ClearTextExposed { account, transfer });
                }
            }
        }
        Ok(())
    }
}

/// Returns each folder that a grant of a partner's account opens. A pattern is assumed to match some file.
fn account_ends(view: &Arc<View>, account: &Arc<Object<Account>>) -> Vec<End> {
    let Some(partner) = account.spec.partner.as_deref() else {
        return Vec::new();
    };
    let access = Access::new(view.clone(), account.clone());

    let ends = access.reach().into_iter().map(|reach| {
        let granted = access.granted_in(&reach.path, &|_, denies| !denies);
        let changes = [Operation::Write, Operation::Append, Operation::Overwrite];
        End {
            partner: partner.clone(),
            folder: FolderUse::new(Role::Mount, reach.location),
            sends: changes.iter().any(|operation| granted.contains(*operation)),
            receives: granted.contains(Operation::Read),
        }
    });

    // The account decides which files are moved there, although it may have no permission in that folder.
    let archives = access.mounts().filter_map(|mount| {
        let archive = mount.locate(mount.after_download.archive.as_ref()?)?;
        Some(End {
            partner: partner.clone(),
            folder: FolderUse::new(Role::Mount, archive),
            sends: true,
            receives: false,
        })
    });

    ends.chain(archives).collect()
}
