//! Checks that the accounts of a partner can upload and download where its files are awaited and delivered.
//!
//! The messages name no transfer, because a tenant may read them in an alert although the transfer is a central one.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_api::partners::{Check, CheckResult};
use argosy_model::access::Access;
use argosy_model::catalog::folders::{FolderUse, Role};
use argosy_model::catalog::{
    Account, AfterDelivery, GrantScope, Kind, Object, ObjectKey, Operation, Partner, Pattern, StoragePath, Transfer,
    TransferDestination, TransferMode, View,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;

use crate::health::is_as2_only;
use crate::scope::Scope;

/// The name of a file that no grant singles out.
pub(crate) const ANY_NAME: &[u8] = b"any file";

/// The permissions of an account.
struct Member {
    name: Name,
    access: Access,
    /// Whether it logs in, and does not only store AS2 messages.
    logs_in: bool,
}

impl Member {
    fn new(view: &Arc<View>, partner: &Object<Partner>, account: Arc<Object<Account>>) -> Self {
        Self {
            name: account.name.clone(),
            logs_in: !is_as2_only(partner, &account),
            access: Access::new(view.clone(), account),
        }
    }

    /// Returns the paths under which the account sees `location`.
    fn paths_of(&self, location: &StoragePath) -> Vec<VirtualPath> {
        let mounts = self.access.mounts().filter(|mount| mount.storage == location.storage);
        let paths = mounts.filter_map(|mount| location.path.rebase(&mount.folder, &mount.path));

        // Another mount can hide the path.
        let locate = |path: &VirtualPath| self.access.mount_of(path)?.locate(path);
        paths.filter(|path| locate(path).as_ref() == Some(location)).collect()
    }

    /// Returns whether `operation` is allowed for some file directly in `folder`.
    fn may_in(&self, operation: Operation, folder: &VirtualPath) -> bool {
        let file = folder.join(ANY_NAME).unwrap_or_else(|_| folder.clone());
        let applies = |pattern: &Pattern, denies: bool| !denies || pattern.matches(file.as_bytes());
        self.access.granted_in(folder, &applies).contains(operation)
    }

    /// Like [`Self::may_in`], and with `is_recursive` also for the subfolders.
    fn may(&self, operation: Operation, folder: &VirtualPath, is_recursive: bool) -> bool {
        if self.may_in(operation, folder) {
            return true;
        }

        let may_below = |path: &VirtualPath| path.is_within(folder) && self.may_in(operation, path);
        is_recursive && self.access.reach().iter().any(|reach| may_below(&reach.path))
    }

    fn may_exchange(&self, folder: &VirtualPath, is_recursive: bool) -> bool {
        self.may(Operation::Write, folder, is_recursive) || self.may(Operation::Read, folder, is_recursive)
    }

    /// Returns a folder that was set up for the account and is of no use to it, if it cannot upload anywhere.
    ///
    /// That tells a partner that has lost its inbox from one that only downloads.
    fn lost_inbox(&self) -> Option<&VirtualPath> {
        let account = self.access.account();
        if !account.enabled || self.may(Operation::Write, &VirtualPath::root(), true) {
            return None;
        }

        let of_home = account.home.iter().flat_map(|home| &home.grants);
        of_home.chain(&account.grants).find_map(|grant| {
            let GrantScope::Below(folder) = &grant.scope else {
                return None;
            };

            let is_hidden = grant.deny.contains(Operation::Read);
            (!is_hidden && !self.may_exchange(folder, true)).then_some(folder)
        })
    }

    fn may_use(&self, operation: Operation, used: &FolderUse) -> bool {
        let paths = self.paths_of(&used.folder);
        paths.iter().any(|path| self.may(operation, path, used.is_recursive))
    }
}

/// Returns whether an account of `partner` can log in and download the file at `location`.
pub fn may_download(view: &Arc<View>, partner: &Object<Partner>, location: &StoragePath) -> bool {
    let names = view.objects(Kind::Account).names_of_partner(&partner.name);
    let mut accounts = names.iter().filter_map(|name| view.accounts.get(name));

    accounts.any(|account| {
        let member = Member::new(view, partner, account);
        let may_read = |path: &VirtualPath| member.may_in(Operation::Read, path);
        member.logs_in && member.paths_of(location).iter().any(may_read)
    })
}

/// Returns a failed check for each folder that the accounts of `partner` need and cannot use.
pub fn check(view: &Arc<View>, partner: &Object<Partner>, scope: &Scope) -> Vec<Check> {
    let accounts = scope.names(Kind::Account).filter_map(|name| view.accounts.get(name));
    let members = Vec::from_iter(accounts.map(|account| Member::new(view, partner, account)));
    let folders = Folders { view, partner, members };

    let mut faults = BTreeSet::new();
    for member in &folders.members {
        if member.access.account().enabled && !member.may_exchange(&VirtualPath::root(), true) {
            faults.insert((member.name.clone(), Fault::NoFolder));
        }
    }

    // Whatever else such an account lacks follows from that.
    if faults.is_empty() {
        for member in &folders.members {
            let upload = |folder: &VirtualPath| (member.name.clone(), Fault::Upload(folder.to_string()));
            faults.extend(member.lost_inbox().map(upload));
        }

        faults.extend(folders.check_as2());
        faults.extend(
            scope
                .expected_files
                .iter()
                .filter_map(|name| folders.check_expected(name)),
        );

        for (name, destinations) in &scope.transfers {
            if let Some(transfer) = view.transfers.get(name)
                && transfer.spec.mode == TransferMode::Deliver
            {
                let spec = &transfer.spec;
                faults.extend(folders.check_source(spec));
                faults.extend(destinations.iter().filter_map(|to| folders.check_destination(spec, to)));
            }
        }
    }

    faults
        .into_iter()
        .map(|(account, fault)| fault.describe(&account))
        .collect()
}

/// What an account cannot do. A folder is named as the account sees it, if it does.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    NoFolder,
    Upload(String),
    Download(String),
}

impl Fault {
    fn describe(self, account: &Name) -> Check {
        let key = ObjectKey::new(Kind::Account, account);
        let detail = match self {
            Self::NoFolder => format!("{key} has no folder in which it can upload or download"),
            Self::Upload(folder) => format!("{key} cannot upload to {folder}, where its files are expected"),
            Self::Download(folder) => format!("{key} cannot download from {folder}, where its files are delivered"),
        };

        let hint = "allow it with `argosy account grant add`, or check its groups and whether the storage is read-only";
        Check::new(&key, CheckResult::Failed, Message::hinted(detail, hint))
    }
}

struct Folders<'a> {
    view: &'a Arc<View>,
    partner: &'a Object<Partner>,
    members: Vec<Member>,
}

impl Folders<'_> {
    fn member(&self, name: &Name) -> Option<&Member> {
        self.members.iter().find(|member| member.name == *name)
    }

    fn any_may(&self, operation: Operation, used: &FolderUse) -> bool {
        self.members.iter().any(|member| member.may_use(operation, used))
    }

    /// Returns an account that sees `folder`, and the path under which it does.
    fn viewer_of(&self, folder: &StoragePath) -> Option<(&Member, VirtualPath)> {
        let mut members = self.members.iter();
        members.find_map(|member| Some((member, member.paths_of(folder).pop()?)))
    }

    /// Returns the account that should be able to use `folder`, and what to call the folder.
    fn user_of(&self, folder: &StoragePath) -> Option<(&Member, String)> {
        match self.viewer_of(folder) {
            Some((member, path)) => Some((member, path.to_string())),
            None => Some((self.members.first()?, folder.to_string())),
        }
    }

    fn owns_transfer(&self, transfer: &Transfer) -> bool {
        transfer.partner.as_deref() == Some(&self.partner.name)
    }

    fn owns_storage(&self, storage: &Name) -> bool {
        let owner = self.view.partner_of(Kind::Storage, storage.as_str());
        owner.is_some_and(|owner| owner.id == self.partner.id)
    }

    /// Returns whether `folder`, which `transfer` uses, is on our side and is meant for the partner alone.
    fn is_own(&self, transfer: &Transfer, folder: &StoragePath) -> bool {
        let is_owner = self
            .view
            .partner_at(folder)
            .is_some_and(|owner| owner.id == self.partner.id);
        let is_mounted = self.owns_transfer(transfer) && self.viewer_of(folder).is_some();
        (is_owner || is_mounted) && !self.owns_storage(&folder.storage)
    }

    /// Returns whether a transfer uses the folder in `role`, so that it is only a step between two transfers.
    fn is_used_as(&self, used: &FolderUse, role: Role) -> bool {
        self.view.folder_sharers(used, &[role]).next().is_some()
    }

    fn is_for_partner(&self, destination: &TransferDestination) -> bool {
        let Some(storage) = &destination.storage else {
            return destination.as2_partner.as_deref() == Some(&self.partner.name);
        };

        let folder = StoragePath::new(storage, &destination.path);
        self.owns_storage(storage) || self.viewer_of(&folder).is_some()
    }

    fn check_as2(&self) -> Option<(Name, Fault)> {
        let receive = &self.partner.spec.as2.as_ref()?.receive;
        let member = self.member(receive.account.as_deref()?)?;

        let may_write = member.may_in(Operation::Write, &receive.folder);
        (!may_write).then(|| (member.name.clone(), Fault::Upload(receive.folder.to_string())))
    }

    /// Files can also be expected in a folder from which the account downloads.
    fn check_expected(&self, name: &Name) -> Option<(Name, Fault)> {
        let expected = &self.view.expected_files.get(name)?.spec;
        let member = self.member(expected.account.as_deref()?)?;

        let is_usable = member.may_exchange(&expected.folder, expected.recursive);
        (!is_usable).then(|| (member.name.clone(), Fault::Upload(expected.folder.to_string())))
    }

    fn check_source(&self, transfer: &Transfer) -> Option<(Name, Fault)> {
        let used = source_of(transfer);
        if !self.is_own(transfer, &used.folder) || self.any_may(Operation::Write, &used) {
            return None;
        }

        let is_outbound = transfer.destinations.iter().any(|to| self.is_for_partner(to));
        let copies_downloads = !self.owns_transfer(transfer)
            && transfer.after == AfterDelivery::Keep
            && self.any_may(Operation::Read, &used);
        if is_outbound || copies_downloads || self.is_used_as(&used, Role::Destination) {
            return None;
        }

        let (member, folder) = self.user_of(&used.folder)?;
        Some((member.name.clone(), Fault::Upload(folder)))
    }

    fn check_destination(&self, transfer: &Transfer, destination: &TransferDestination) -> Option<(Name, Fault)> {
        let used = FolderUse {
            role: Role::Destination,
            folder: StoragePath::new(destination.storage.as_deref()?, &destination.path),
            is_recursive: transfer.source.recursive || destination.name.is_some(),
        };
        if !self.is_own(transfer, &used.folder) || self.any_may(Operation::Read, &used) {
            return None;
        }

        let source = source_of(transfer);
        let is_inbound = self.owns_storage(&source.folder.storage) || self.any_may(Operation::Write, &source);
        // Files in clear text are kept in the partner's folder, beside its home.
        let is_internal = self.viewer_of(&used.folder).is_none() && self.is_own(transfer, &source.folder);
        if is_inbound || is_internal || self.is_used_as(&used, Role::Source) {
            return None;
        }

        let (member, folder) = self.user_of(&used.folder)?;
        member.logs_in.then(|| (member.name.clone(), Fault::Download(folder)))
    }
}

/// Returns the folder that has the files of `transfer` on any date.
fn source_of(transfer: &Transfer) -> FolderUse {
    let source = &transfer.source;
    let path = source.fixed_path();

    FolderUse {
        role: Role::Source,
        folder: StoragePath::new(&source.storage, &path),
        is_recursive: source.recursive || path != source.path,
    }
}
