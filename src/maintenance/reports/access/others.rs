//! Describes the access of administrators, transfers and links like that of accounts.

use std::sync::Arc;

use argosy_model::catalog::tables::shares::{Share, ShareTarget};
use argosy_model::catalog::{Account, AdminRole, AfterDelivery, AllowList, Object, StoragePath, View};
use argosy_model::identity::effective_account;
use argosy_model::ids::Name;

use super::{EVERY_STORAGE, Permission, User};

fn permission(label: &str, folder: &StoragePath, operations: &str) -> Permission {
    Permission {
        storage: folder.storage.to_string(),
        folder: folder.path.to_string(),
        account: label.to_owned(),
        path: String::new(),
        operations: operations.to_owned(),
        exceptions: String::new(),
    }
}

fn user<T: Clone>(label: String, object: &Object<T>, account: Account, permissions: Vec<Permission>) -> User {
    User {
        label,
        account: Arc::new(object.clone().map_spec(|_| account)),
        fixed: Some(permissions),
    }
}

/// Returns the administrator `name`, unless they can do nothing with files.
pub(super) fn administrator(view: &View, name: &Name) -> Option<User> {
    let object = view.administrators.get(name)?;
    let operations = match (object.spec.role, object.spec.file_content) {
        (AdminRole::Viewer, _) => return None,
        (AdminRole::Auditor, false) => "list",
        (AdminRole::Auditor, true) => "list, read",
        (AdminRole::Operator | AdminRole::Owner, false) => "list, delete, rename",
        (AdminRole::Operator | AdminRole::Owner, true) => "list, read, write, delete, rename",
    };
    let label = format!("administrator {name}");

    let exceptions = match &object.spec.tenants {
        AllowList::Only(tenants) => {
            let names = Vec::from_iter(tenants.iter().map(|tenant| tenant.name().as_str()));
            format!("only in the tenants {}", names.join(", "))
        }
        _ => String::new(),
    };
    let everything = Permission {
        storage: EVERY_STORAGE.to_owned(),
        folder: "/".to_owned(),
        account: label.clone(),
        path: String::new(),
        operations: operations.to_owned(),
        exceptions,
    };

    let account = Account {
        enabled: object.spec.enabled,
        ..Account::default()
    };
    Some(user(label, object, account, vec![everything]))
}

/// Returns the transfer `name` with its source and the folders that it writes.
pub(super) fn transfer(view: &View, name: &Name) -> Option<User> {
    let object = view.transfers.get(name)?;
    let spec = &object.spec;
    let label = format!("transfer {name}");

    let takes = if spec.after == AfterDelivery::Keep {
        "list, read"
    } else {
        "list, read, delete"
    };
    let mut permissions = vec![permission(&label, &spec.input().folder, takes)];
    permissions.extend(spec.outputs().iter().map(|to| permission(&label, &to.folder, "write")));

    let to_partners = spec.destinations.iter().filter(|to| to.finds_partners());
    permissions.extend(to_partners.map(|to| Permission {
        storage: EVERY_STORAGE.to_owned(),
        folder: "/".to_owned(),
        exceptions: format!("only the outgoing folders of {}", to.label()),
        ..permission(&label, &spec.input().folder, "write")
    }));

    let account = Account {
        tenant: spec.tenant.clone(),
        ..Account::default()
    };
    Some(user(label, object, account, permissions))
}

/// Returns whoever holds the link `share`.
pub(super) fn link(view: &View, share: &Share) -> Option<User> {
    let owner = effective_account(view, &share.account, share.external.as_ref()).ok()?;
    let label = format!("link {} of {}", share.id, share.owner());

    let (operations, exceptions) = match &share.target {
        ShareTarget::Download(_) => ("read", "only the files that were sent"),
        ShareTarget::Folder if share.contents.is_some() => ("list, read", "only the files that were sent"),
        ShareTarget::Folder => ("list, read", ""),
        ShareTarget::Upload { .. } => ("write", "only new files"),
    };
    let permission = Permission {
        exceptions: exceptions.to_owned(),
        ..permission(&label, &share.location, operations)
    };

    let until = share.valid_until(view, &owner.spec);
    let account = Account {
        enabled: until.is_some() && view.is_account_enabled(&owner.spec) && !share.is_used_up(),
        expires_at: until,
        ..Account::default()
    };
    Some(user(label, &owner, account, vec![permission]))
}
