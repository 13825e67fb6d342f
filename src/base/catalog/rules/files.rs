//! Decides what an administrator may do with a file. The operation's role has been checked before.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::{Actor, AdminRole, ObjectId, Rights, StoragePath, View, has_file_content};
use argosy_util::error::explained;

use super::crossing;

/// What an administrator wants to do with a file.
#[derive(Debug, Clone, Copy)]
pub enum FileAccess<'a> {
    /// Get its size and its tracking ID.
    Inspect,
    /// Download or upload it.
    Content,
    /// Delete it.
    Delete,
    /// Give it another name, another folder or both.
    Move {
        /// Its new location.
        to: &'a StoragePath,
        /// The partners that have sent it, according to tracking.
        senders: &'a [ObjectId],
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
    let (to, senders) = match access {
        FileAccess::Inspect => return Ok(()),
        FileAccess::Content => return check_content(),
        FileAccess::Delete => return check_approval(),
        FileAccess::Move { to, senders } => (to, senders),
    };

    check_reach(view, rights, to)?;
    if folder_of(file) == folder_of(to) {
        return Ok(());
    }

    // Whoever chooses where a file goes can choose a folder that they can read.
    let host = view.partner_at(file).map(|partner| &partner.name);
    if host.is_none() || host != view.partner_at(to).map(|partner| &partner.name) {
        check_content()?;
        if view.disabled_partner_in(file).is_some() {
            return Err(FileRefusal::DisabledPartner);
        }
    }

    let senders = view.partners.values().filter(|partner| senders.contains(&partner.id));
    let owners = BTreeSet::from_iter(senders.map(|partner| &partner.name).chain(host).cloned());
    if !crossing::may_move(view, owners, folder_of(file), folder_of(to)) {
        return Err(FileRefusal::OtherPartner);
    }
    Ok(())
}

fn folder_of(file: &StoragePath) -> StoragePath {
    StoragePath::new(&file.storage, &file.path.parent().unwrap_or_default())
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
    use argosy_model::path::VirtualPath;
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
            "deletes" => FileAccess::Delete,
            _ => FileAccess::Move {
                to: &to,
                senders: &senders,
            },
        };
        check(view, &actor, &rights, &location(words[2]), access)
    }

    #[test]
    fn file_operations_cross_no_boundary() {
        use FileRefusal::{Approval, DisabledPartner, NoPermission, OtherPartner, OutsideTenants, Restricted};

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
