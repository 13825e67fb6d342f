//! Decides what an administrator may do with a file. The operation's role has been checked before.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_model::catalog::folders::{FolderUse, Relation, Role};
use argosy_model::catalog::{
    Actor, AdminRole, ObjectId, Pattern, Rights, StoragePath, Transfer, TransferMode, View, has_file_content,
};
use argosy_model::path::VirtualPath;
use argosy_util::error::explained;

use super::crossing;
use argosy_model::catalog::archive::ARCHIVE_FOLDER;

/// What an administrator wants to do with a file.
#[derive(Debug, Clone, Copy)]
pub enum FileAccess<'a> {
    /// Get its size and its tracking ID.
    Inspect,
    /// Download it, or continue an upload.
    Content,
    /// Start to upload it.
    Upload,
    /// Delete it.
    Delete,
    /// Put a file from the archive at this place.
    Restore {
        /// Whether it only returns to where it was, for the same owner and without being delivered.
        is_undo: bool,
        /// The partner or account to which it belongs.
        owners: &'a [ObjectId],
    },
    /// Give it another name, another folder or both.
    Move {
        /// Its new location.
        to: &'a StoragePath,
        /// The partners that have sent it or out of whose folders it was moved, according to tracking.
        owners: &'a [ObjectId],
    },
}

/// The reason why an administrator may not do something with a file. It names no object, which may be another tenant's.
#[explained]
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum FileRefusal {
    #[error("the path is outside your tenants")]
    OutsideTenants,
    #[error("only an owner may handle the files of a restricted storage, backups and quarantined files")]
    Restricted,
    #[error("downloads, uploads and moves beyond one partner's folders need the permission `file_content`")]
    #[hint("an owner grants it with `argosy administrator set NAME --file-content true`")]
    NoPermission,
    #[error("while changes need approval, a file can only be renamed, or moved within one partner's folders")]
    #[hint("run the command on a node")]
    Approval,
    #[error("the file would reach a partner that does not share files with the file's own partner")]
    #[hint("to allow that, list one of the two in `shares_files_with` of the other")]
    OtherPartner,
    #[error("the file cannot leave the folders of a disabled partner")]
    #[hint("enable the partner first")]
    DisabledPartner,
    #[error("the file is in the source of a transfer that requires a release")]
    #[hint("release, skip or delete it; only a file that the transfer does not take can be renamed")]
    AwaitsRelease,
    #[error("the folder is a destination of a transfer that requires a release")]
    #[hint("put the file into the source of that transfer")]
    BypassesRelease,
    #[error("the folder is the source of a transfer that requires a release, and that transfer names it differently")]
    #[hint("use the storage and the exact path of the transfer's source")]
    SourceAlias,
}

/// Checks that `actor`, who has `rights`, may have `access` to `file`. `view` is that of the whole cluster.
pub fn check(
    view: &Arc<View>,
    actor: &Actor,
    rights: &Rights,
    file: &StoragePath,
    access: FileAccess<'_>,
) -> Result<(), FileRefusal> {
    let check_approval = || {
        if view.has_approval() && !matches!(actor, Actor::Root { .. }) {
            return Err(FileRefusal::Approval);
        }
        Ok(())
    };
    let check_content = || {
        if !has_file_content(view, actor) {
            return Err(FileRefusal::NoPermission);
        }
        check_approval()
    };

    check_reach(view, rights, file)?;
    let (to, owners) = match access {
        FileAccess::Inspect => return Ok(()),
        FileAccess::Content => return check_content(),
        FileAccess::Upload => {
            check_content()?;
            check_source_name(view, file)?;
            return check_destination(view, file);
        }
        FileAccess::Delete => return check_approval(),
        FileAccess::Restore { is_undo: true, .. } => return Ok(()),
        FileAccess::Restore { owners, .. } => {
            check(view, actor, rights, file, FileAccess::Upload)?;

            let owners = view.partners.values().filter(|partner| owners.contains(&partner.id));
            let owners = BTreeSet::from_iter(owners.map(|partner| partner.name.clone()));
            let root = StoragePath::new(
                &file.storage,
                &VirtualPath::root().join(ARCHIVE_FOLDER.as_bytes()).unwrap_or_default(),
            );
            let may_move = crossing::may_move(view, owners, root, folder_of(file));
            return may_move.then_some(()).ok_or(FileRefusal::OtherPartner);
        }
        FileAccess::Move { to, owners } => (to, owners),
    };

    check_reach(view, rights, to)?;
    check_held(view, file, to)?;
    check_source_name(view, to)?;

    if folder_of(file) == folder_of(to) {
        return check_rename(view, file, to, check_content);
    }
    check_destination(view, to)?;

    // An administrator could otherwise move a file to a folder that they can read.
    let host = view.partner_at(file).map(|partner| &partner.name);
    if host.is_none() || host != view.partner_at(to).map(|partner| &partner.name) {
        check_content()?;
        if view.disabled_partner_in(file).is_some() {
            return Err(FileRefusal::DisabledPartner);
        }
    }

    let owners = view.partners.values().filter(|partner| owners.contains(&partner.id));
    let owners = BTreeSet::from_iter(owners.map(|partner| &partner.name).chain(host).cloned());
    if !crossing::may_move(view, owners, folder_of(file), folder_of(to)) {
        return Err(FileRefusal::OtherPartner);
    }
    Ok(())
}

fn folder_of(file: &StoragePath) -> StoragePath {
    StoragePath::new(&file.storage, &file.path.parent().unwrap_or_default())
}

/// Returns the folder of `file`, without its subfolders.
fn folder_use(file: &StoragePath) -> FolderUse {
    FolderUse {
        role: Role::Mount,
        folder: folder_of(file),
        is_recursive: false,
    }
}

/// Returns the transfers that deliver files from the folder of `file`, whichever storage names it.
fn readers<'a>(view: &'a View, file: &StoragePath) -> Vec<&'a Transfer> {
    view.folder_sharers(&folder_use(file), &[Role::Source])
        .filter_map(|user| view.transfers.get(&user.key.name))
        .map(|transfer| &transfer.spec)
        .filter(|transfer| transfer.mode == TransferMode::Deliver)
        .collect()
}

/// Whether a transfer takes a file of its source, according to the name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selection {
    Taken,
    Left,
    /// It depends on a date or on a regular expression.
    Unknown,
}

fn selection(transfer: &Transfer, file: &StoragePath) -> Selection {
    let source = &transfer.source;
    let mut patterns = source.include.iter().chain(&source.exclude);
    if patterns.any(|pattern| pattern.source().contains("{date")) {
        return Selection::Unknown;
    }

    let name = file.path.file_name().unwrap_or_default();
    let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(name));
    let is_included = source.include.is_empty() || matches(&source.include);

    if !is_included || matches(&source.exclude) {
        Selection::Left
    } else if source.regex.is_some() {
        Selection::Unknown
    } else {
        Selection::Taken
    }
}

/// Returns whether `transfer` may take a file only because it is renamed to `to`.
fn may_gain(transfer: &Transfer, file: &StoragePath, to: &StoragePath) -> bool {
    selection(transfer, to) != Selection::Left && selection(transfer, file) != Selection::Taken
}

/// Keeps a file in the source of a transfer that requires a release.
///
/// A file that the transfer takes also keeps its name, because the one who releases it is shown that name.
fn check_held(view: &View, file: &StoragePath, to: &StoragePath) -> Result<(), FileRefusal> {
    let transfers = readers(view, file);
    if !transfers.iter().any(|transfer| transfer.require_release) {
        return Ok(());
    }

    let is_bypassed = transfers.iter().any(|transfer| {
        if transfer.require_release {
            selection(transfer, file) != Selection::Left
        } else {
            may_gain(transfer, file, to)
        }
    });
    if is_bypassed || folder_of(file) != folder_of(to) {
        return Err(FileRefusal::AwaitsRelease);
    }
    Ok(())
}

/// Checks that a transfer that requires a release will find the sender of `file`. Tracking compares exact locations.
fn check_source_name(view: &View, file: &StoragePath) -> Result<(), FileRefusal> {
    for transfer in readers(view, file) {
        let source = transfer.input().folder;
        let fixed_path = transfer.source.fixed_path();

        let mut folders = std::iter::successors(file.path.parent(), VirtualPath::parent);
        let is_exact = source.storage == file.storage && folders.any(|folder| folder == fixed_path);
        if transfer.require_release && !is_exact {
            return Err(FileRefusal::SourceAlias);
        }
    }
    Ok(())
}

/// Checks that `file` is in no destination of a transfer that requires a release.
fn check_destination(view: &View, file: &StoragePath) -> Result<(), FileRefusal> {
    for user in view.folder_sharers(&folder_use(file), &[Role::Destination]) {
        let Some(transfer) = view.transfers.get(&user.key.name) else {
            continue;
        };

        // The archive and the error folder have the same role.
        let mut destinations = transfer.spec.destinations.iter();
        if transfer.spec.require_release && destinations.any(|to| to.path == user.used.folder.path) {
            return Err(FileRefusal::BypassesRelease);
        }
    }
    Ok(())
}

/// Treats a rename as a move if the new name chooses among the partners that get files from the folder.
fn check_rename(
    view: &Arc<View>,
    file: &StoragePath,
    to: &StoragePath,
    check_content: impl Fn() -> Result<(), FileRefusal>,
) -> Result<(), FileRefusal> {
    let mut all = BTreeSet::new();
    let mut owners = BTreeSet::new();
    let mut gained = BTreeSet::new();

    for transfer in readers(view, file) {
        let recipients = crossing::recipients(view, transfer);
        if selection(transfer, file) == Selection::Taken {
            owners.extend(recipients.iter().cloned());
        }
        if may_gain(transfer, file, to) {
            gained.extend(recipients.iter().cloned());
        }
        all.extend(recipients);
    }

    if all.len() <= 1 || gained.is_subset(&owners) {
        return Ok(());
    }
    check_content()?;

    for recipient in gained.difference(&owners) {
        if !owners.iter().all(|owner| view.may_share(owner, recipient)) {
            return Err(FileRefusal::OtherPartner);
        }
    }
    Ok(())
}

/// Checks that `rights` extend to the place of `file`, whichever storage names it.
fn check_reach(view: &View, rights: &Rights, file: &StoragePath) -> Result<(), FileRefusal> {
    if !rights.covers(view.tenant_at(file).as_ref()) {
        return Err(FileRefusal::OutsideTenants);
    }
    if rights.role == AdminRole::Owner {
        return Ok(());
    }

    // An owner has given this folder of the storage to the tenant.
    let is_granted = rights.tenants.is_some();
    let mut restricted = view.restricted_storages(file);
    let is_restricted = restricted.any(|key| !is_granted || key.name != file.storage);

    let mut writers = view.folder_users(&folder_of(file), &[Relation::Same], &[Role::Backups, Role::Quarantine]);
    if is_restricted || writers.next().is_some() {
        return Err(FileRefusal::Restricted);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::{Kind, Object, ObjectKey, SETTINGS_NAME};
    use argosy_model::clock::UnixMillis;
    use argosy_model::ids::Name;
    use serde_json::{Value, json};

    use super::*;

    fn name(text: &str) -> Name {
        Name::parse(text).unwrap()
    }

    /// Parses `STORAGE:/PATH`, or a path on the storage `files`.
    fn location(text: &str) -> StoragePath {
        let (storage, path) = text.split_once(':').unwrap_or(("files", text));
        StoragePath::new(&name(storage), &VirtualPath::parse(path.as_bytes()).unwrap())
    }

    fn site(has_approval: bool) -> Arc<View> {
        let at = |path: &str| json!({"storage": "files", "path": path});
        let disk = |root: &str| json!({"type": "posix", "root": root});
        let route = |from: &str, glob: &str, to: &str, require_release: bool| {
            let source = json!({"storage": "files", "path": from, "include": [glob]});
            json!({"source": source, "destinations": [at(to)], "after": "delete", "require_release": require_release})
        };

        #[rustfmt::skip]
        let objects: Vec<(Kind, &str, Value)> = vec![
            (Kind::Settings, SETTINGS_NAME, json!({"approval": has_approval})),
            (Kind::Storage, "files", disk("/srv")),
            (Kind::Storage, "alias", disk("/srv")),
            (Kind::Storage, "vault", json!({"type": "posix", "root": "/srv/vault", "restricted": true})),
            (Kind::Tenant, "finance", json!({"folders": [at("/finance")]})),
            (Kind::Partner, "acme", json!({"folders": [at("/acme")]})),
            (Kind::Partner, "bank", json!({"folders": [at("/bank")]})),
            (Kind::Partner, "ally", json!({"folders": [at("/ally")], "shares_files_with": ["acme"]})),
            (Kind::Partner, "idle", json!({"folders": [at("/idle")], "enabled": false})),
            (Kind::Transfer, "in", json!({"source": at("/acme/in"), "destinations": [at("/erp")], "after": "delete"})),
            (Kind::Transfer, "out", json!({"source": at("/pay"), "destinations": [at("/bank/out")], "after": "delete"})),
            (Kind::Transfer, "held", route("/bank/pay", "PO*", "/bank/paid", true)),
            (Kind::Transfer, "free", route("/bank/pay", "info*", "/bank/out", false)),
            (Kind::Transfer, "to-acme", route("/shared", "a-*", "/acme/out", false)),
            (Kind::Transfer, "to-bank", route("/shared", "b-*", "/bank/out", false)),
            (Kind::Administrator, "owner", json!({"role": "owner"})),
            (Kind::Administrator, "olga", json!({"role": "operator"})),
            (Kind::Administrator, "clerk", json!({"role": "operator", "file_content": true})),
            (Kind::Administrator, "fiona", json!({"role": "operator", "file_content": true, "tenants": ["finance"]})),
        ];

        let mut view = View::default();
        for (kind, text, spec) in objects {
            let key = ObjectKey::new(kind, &name(text));
            let object = Object {
                id: ObjectId::new(&key, 1, UnixMillis(0)),
                name: name(text),
                spec: kind.deserialize_spec(&spec).unwrap(),
                revision: 1,
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            };
            view.restore(&key, Some(&object)).unwrap();
        }
        Arc::new(view)
    }

    /// Decides on `WHO VERB FILE`, which for a move is followed by the target and the partners that have sent the file.
    fn decide(view: &Arc<View>, request: &str) -> Result<(), FileRefusal> {
        let words = Vec::from_iter(request.split(' '));
        let administrator = view.administrators.get(words[0]);
        let rights = administrator.map_or(AdminRole::Owner.into(), |found| found.spec.rights());
        let actor = match administrator {
            Some(found) => Actor::Administrator {
                name: found.name.clone(),
                token: found.name.clone(),
                secret_hash: [0; 32],
            },
            None => Actor::Root {
                node: "n1".to_owned(),
                user: None,
            },
        };

        let to = location(words.get(3).copied().unwrap_or("/"));
        let senders = Vec::from_iter(
            words
                .iter()
                .skip(4)
                .map(|sender| view.partners.get(*sender).unwrap().id),
        );
        let access = match words[1] {
            "inspects" => FileAccess::Inspect,
            "reads" => FileAccess::Content,
            "uploads" => FileAccess::Upload,
            "deletes" => FileAccess::Delete,
            _ => FileAccess::Move {
                to: &to,
                owners: &senders,
            },
        };
        check(view, &actor, &rights, &location(words[2]), access)
    }

    #[test]
    fn file_operations_cross_no_boundary() {
        use FileRefusal::{
            Approval, AwaitsRelease, BypassesRelease, DisabledPartner, NoPermission, OtherPartner, OutsideTenants,
            Restricted, SourceAlias,
        };

        // Each request has its refusal while approval is off, and while it is on.
        let cases = [
            ("olga inspects /acme/in/a", None, None),
            ("olga moves /acme/in/a /acme/in/b", None, None),
            ("olga moves /erp/a /erp/b", None, None),
            ("olga moves /acme/a /acme/in/a", None, None),
            ("olga moves /idle/a /idle/in/a", None, None),
            ("olga deletes /acme/in/a", None, Some(Approval)),
            ("olga moves /acme/a /own/a", Some(NoPermission), Some(NoPermission)),
            ("olga moves /erp/a /own/a", Some(NoPermission), Some(NoPermission)),
            ("olga moves /own/a /bank/a", Some(NoPermission), Some(NoPermission)),
            ("owner reads /acme/in/a", Some(NoPermission), Some(NoPermission)),
            ("clerk reads /acme/in/a", None, Some(Approval)),
            ("root reads /acme/in/a", None, None),
            ("clerk moves /acme/a /own/a", None, Some(Approval)),
            ("clerk moves /acme/a /ally/a", None, Some(Approval)),
            ("clerk moves /own/a /pay/a", None, Some(Approval)),
            ("clerk moves /idle/a /own/a", Some(DisabledPartner), Some(Approval)),
            ("root moves /acme/a /bank/a", Some(OtherPartner), Some(OtherPartner)),
            (
                "root moves /acme/a alias:/BANK/a",
                Some(OtherPartner),
                Some(OtherPartner),
            ),
            ("root moves /acme/a /pay/a", Some(OtherPartner), Some(OtherPartner)),
            ("root moves /erp/a /pay/a", Some(OtherPartner), Some(OtherPartner)),
            ("root moves /own/a /pay/a acme", Some(OtherPartner), Some(OtherPartner)),
            ("root moves /erp/a /acme/a acme", None, None),
            (
                "root moves /bank/pay/PO1 /bank/paid/PO1",
                Some(AwaitsRelease),
                Some(AwaitsRelease),
            ),
            (
                "olga moves alias:/bank/pay/x /bank/x",
                Some(AwaitsRelease),
                Some(AwaitsRelease),
            ),
            (
                "olga moves /bank/pay/PO1 /bank/pay/PO2",
                Some(AwaitsRelease),
                Some(AwaitsRelease),
            ),
            (
                "olga moves /bank/pay/x /bank/pay/info",
                Some(AwaitsRelease),
                Some(AwaitsRelease),
            ),
            ("olga moves /bank/pay/x /bank/pay/PO1", None, None),
            ("olga moves /bank/x /bank/pay/PO1", None, None),
            ("olga moves /bank/paid/a /bank/paid/b", None, None),
            (
                "olga moves /bank/x /bank/paid/x",
                Some(BypassesRelease),
                Some(BypassesRelease),
            ),
            (
                "root uploads /bank/paid/x",
                Some(BypassesRelease),
                Some(BypassesRelease),
            ),
            ("root uploads alias:/bank/pay/PO1", Some(SourceAlias), Some(SourceAlias)),
            ("root moves /bank/x /bank/PAY/PO1", Some(SourceAlias), Some(SourceAlias)),
            ("clerk uploads /bank/pay/PO1", None, Some(Approval)),
            ("olga moves /shared/a-1 /shared/a-2", None, None),
            (
                "olga moves /shared/a-1 /shared/b-1",
                Some(NoPermission),
                Some(NoPermission),
            ),
            (
                "olga moves /shared/x /shared/b-1",
                Some(NoPermission),
                Some(NoPermission),
            ),
            ("clerk moves /shared/x /shared/b-1", None, Some(Approval)),
            (
                "root moves /shared/a-1 /shared/b-1",
                Some(OtherPartner),
                Some(OtherPartner),
            ),
            ("olga deletes vault:/a", Some(Restricted), Some(Restricted)),
            ("olga inspects /vault/a", Some(Restricted), Some(Restricted)),
            ("clerk moves /own/a /vault/a", Some(Restricted), Some(Restricted)),
            ("owner moves vault:/a vault:/b", None, None),
            ("fiona reads /finance/a", None, Some(Approval)),
            ("fiona inspects /acme/a", Some(OutsideTenants), Some(OutsideTenants)),
            (
                "fiona reads alias:/finance/a",
                Some(OutsideTenants),
                Some(OutsideTenants),
            ),
            (
                "fiona moves /finance/a /own/a",
                Some(OutsideTenants),
                Some(OutsideTenants),
            ),
            (
                "fiona moves /own/a /finance/a",
                Some(OutsideTenants),
                Some(OutsideTenants),
            ),
        ];

        let views = [false, true].map(site);
        for (request, without, with) in cases {
            let refusals = views.each_ref().map(|view| decide(view, request).err());
            assert_eq!(refusals, [without, with], "{request}");
        }
    }
}
