//! Our own end of a partner's routes: who collects its files, and who provides those for it.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_api::partners::Check;
use argosy_api::partners::CheckResult::{Failed, Passed, Warning};
use argosy_model::access::{Access, Decision};
use argosy_model::catalog::folders::{FolderUse, Role};
use argosy_model::catalog::{
    Kind, Object, ObjectKey, Operation, Partner, Storage, StorageBackend, StoragePath, TransferMode, View,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;

use crate::folders::ANY_NAME;

/// A folder of a partner that an account of ours uses.
pub struct OurFolder {
    /// The account.
    pub account: Name,
    /// The folder.
    pub location: StoragePath,
    /// `Read` if the account collects files there, and `Write` if it uploads them.
    pub operation: Operation,
}

impl OurFolder {
    fn describe_use(&self) -> String {
        match self.operation {
            Operation::Read => format!("download from {}", self.location),
            _ => format!("upload to {}", self.location),
        }
    }

    /// Checks the account's permission. The error is a clause about the account.
    pub(crate) fn check(&self, view: &Arc<View>) -> Result<(), Message> {
        if self.decide(view) == Some(Decision::Allow) {
            return Ok(());
        }

        let hint = "allow it with `argosy account grant add`, or check its groups and mounts";
        Err(Message::hinted(format!("cannot {}", self.describe_use()), hint))
    }

    fn decide(&self, view: &Arc<View>) -> Option<Decision> {
        let access = Access::new(view.clone(), view.accounts.get(&self.account)?);
        let home = access.account().home.as_ref()?;
        let folder = self.location.path.rebase(&home.folder, &home.path)?;

        // Another mount can hide the folder.
        if access.mount_of(&folder)?.locate(&folder)? != self.location {
            return None;
        }
        Some(access.decide(self.operation, &folder.join(ANY_NAME).ok()?))
    }
}

/// Returns the sources and destinations of the partner's own transfers, each with what someone else must do there.
fn transfer_ends(view: &View, partner: &Name) -> BTreeSet<(StoragePath, Operation)> {
    let names = view.objects(Kind::Transfer).names_of_partner(partner);
    let transfers = names.iter().filter_map(|name| view.transfers.get(name));

    let mut ends = BTreeSet::new();
    for transfer in transfers.filter(|transfer| transfer.spec.mode == TransferMode::Deliver) {
        ends.insert((transfer.spec.input().folder, Operation::Write));

        for to in &transfer.spec.destinations {
            if let Some(storage) = &to.storage {
                ends.insert((StoragePath::new(storage, &to.path), Operation::Read));
            }
        }
    }
    ends
}

/// Returns the folders in which the accounts of `our_accounts` meet the partner's transfers.
pub fn folders(view: &View, partner: &Object<Partner>) -> Vec<OurFolder> {
    let mut folders = Vec::new();

    for account in partner
        .spec
        .our_accounts
        .iter()
        .filter_map(|name| view.accounts.get(name.name()))
    {
        let is_in_home = |owned: &StoragePath| account.spec.has_directly_in_home(owned);
        let owned = Vec::from_iter(partner.spec.locations().filter(is_in_home));

        for (location, operation) in transfer_ends(view, &partner.name) {
            if owned.iter().any(|owned| location.is_within(owned)) {
                let account = account.name.clone();
                folders.push(OurFolder {
                    account,
                    location,
                    operation,
                });
            }
        }
    }

    folders
}

/// Returns the account of ours that is to do `operation` at `location`.
pub fn account_at<'a>(folders: &'a [OurFolder], location: &StoragePath, operation: Operation) -> Option<&'a Name> {
    let mut matching = folders.iter().filter(|folder| folder.operation == operation);
    Some(&matching.find(|folder| location.is_within(&folder.location))?.account)
}

/// Returns the folder `path` of `storage` as Windows names it, if that is a share.
pub(crate) fn unc_path(storage: &Storage, path: &VirtualPath) -> Option<String> {
    let StorageBackend::Smb(smb) = &storage.backend else {
        return None;
    };

    let path = format!("{}/{}/{}{path}", smb.host, smb.share, smb.remote.root);
    let names = Vec::from_iter(path.split('/').filter(|name| !name.is_empty()));
    Some(format!(r"\\{}", names.join(r"\")))
}

/// Returns the address of `folder` if it is on a server or share of ours.
pub(crate) fn server_address(view: &View, folder: &StoragePath) -> Option<String> {
    let storage = &view.storages.get(&folder.storage)?.spec;
    if !storage.is_remote() || storage.partner.is_some() {
        return None;
    }

    let root = storage.location().to_string();
    let url = || format!("{}{}", root.trim_end_matches('/'), folder.path);
    Some(unc_path(storage, &folder.path).unwrap_or_else(url))
}

/// Checks that each account of `our_accounts` can use its folders.
pub(crate) fn check_folders(view: &Arc<View>, partner: &Object<Partner>) -> Vec<Check> {
    let folders = folders(view, partner);
    let mut checks = Vec::new();

    for folder in &folders {
        let key = ObjectKey::new(Kind::Account, &folder.account);
        checks.push(match folder.check(view) {
            Ok(()) => Check::new(
                &key,
                Passed,
                Message::new(format!("{key} can {}", folder.describe_use())),
            ),
            Err(reason) => Check::new(&key, Failed, Message::about(&key, &reason)),
        });
    }

    for name in &partner.spec.our_accounts {
        if folders.iter().all(|folder| *name != folder.account) {
            let key = ObjectKey::new(Kind::Account, name);
            let message = Message::hinted(
                format!("no transfer of the partner uses a folder in the home of {key}"),
                "restore the home or the transfer, or remove the account from the partner's `our_accounts`",
            );
            checks.push(Check::new(&key, Failed, message));
        }
    }

    checks
}

/// Warns of each folder at which a route ends without reaching anything of ours.
///
/// A program can use a plain folder or a server directly, so only buckets and encrypted storages count.
pub fn check_dead_ends(view: &Arc<View>, partner: &Object<Partner>) -> Vec<Check> {
    let mut ends = transfer_ends(view, &partner.name);
    let mut reached = Vec::new();

    let accounts = view.objects(Kind::Account).names_of_partner(&partner.name);
    for account in accounts.iter().filter_map(|name| view.accounts.get(name)) {
        for reach in Access::new(view.clone(), account).reach() {
            for (theirs, ours) in [(Operation::Write, Operation::Read), (Operation::Read, Operation::Write)] {
                if reach.operations.contains(&theirs) {
                    reached.push((reach.location.clone(), theirs));
                    ends.insert((reach.location.clone(), ours));
                }
            }
        }
    }

    ends.retain(|(folder, needed)| {
        let is_partners_end = reached
            .iter()
            .any(|(outer, done)| done == needed && folder.is_within(outer));
        !is_partners_end && !is_reachable(view, folder, *needed, true)
    });

    let key = ObjectKey::new(Kind::Partner, &partner.name);
    let describe = |(folder, _)| {
        let message = Message::hinted(
            format!("no account or transfer of ours uses {folder}"),
            "on a bucket or with encryption, let an account or a server of ours be our side of the route",
        );
        Check::new(&key, Warning, message)
    };
    ends.into_iter().map(describe).collect()
}

/// Warns if `partner` can upload, and nothing of ours takes the files.
pub(crate) fn check_uploads(view: &Arc<View>, partner: &Object<Partner>) -> Option<Check> {
    let names = view.objects(Kind::Account).names_of_partner(&partner.name);
    let accounts = names.iter().filter_map(|name| view.accounts.get(name));
    let mut reaches = Vec::from_iter(accounts.flat_map(|account| Access::new(view.clone(), account).reach()));
    reaches.retain(|reach| reach.operations.contains(&Operation::Write));

    let is_taken = |folder: &StoragePath| is_reachable(view, folder, Operation::Read, !partner.spec.needs_route);
    let first = reaches.first()?;
    if reaches.iter().any(|reach| is_taken(&reach.location)) {
        return None;
    }

    let message = Message::hinted(
        format!(
            "its uploads have nowhere to go: nothing of ours takes them from {}",
            first.location
        ),
        "give it a route with `argosy partner connect`; if a program reads the folder, turn off its `needs_route`",
    );
    Some(Check::new(
        &ObjectKey::new(Kind::Partner, &partner.name),
        Warning,
        message,
    ))
}

/// Returns whether something of ours can do `needed` in `folder`. With `has_program`, one may use a plain folder directly.
fn is_reachable(view: &View, folder: &StoragePath, needed: Operation, has_program: bool) -> bool {
    let Some(storage) = view.storages.get(&folder.storage).map(|storage| &storage.spec) else {
        return true;
    };
    let is_plain_folder = storage.posix().is_some() && !view.is_encrypted(&folder.storage);
    if is_plain_folder && has_program || storage.is_remote() || storage.partner.is_some() {
        return true;
    }

    let used = FolderUse::new(Role::Mount, folder.clone());
    let transfers: &[Role] = match needed {
        Operation::Read => &[Role::Source],
        _ => &[Role::Destination],
    };

    let mut mounts = view.folder_sharers(&used, Role::MOUNTED);
    mounts.any(|user| view.partner_of(user.key.kind, user.key.name.as_str()).is_none())
        || view.folder_sharers(&used, transfers).next().is_some()
}
