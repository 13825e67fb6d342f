//! The page of a storage or a partner's server, and the dialog in which a form chooses a folder.

mod connection_test;
mod moves;

use std::collections::BTreeMap;

use argosy_api::diagnostics::{GetStorageUsage, StorageUsage};
use argosy_api::encryption::{
    DestroyStorageKey, EncryptionStatus, GetEncryption, MigrateStorage, MigrationOptions, RestoreKeyOptions,
    RestoreStorageKey, RotateStorageKey,
};
use argosy_api::status::{GetStatus, NodeStatus};
use argosy_api::storage_moves::{GetStorageMove, StorageMoveStatus};
use argosy_model::catalog::tables::migrations::MigrationMode;
use argosy_model::catalog::{Account, GrantScope, Storage, StoragePath};

use super::folders::Folder;
use crate::navigation::{form_url, object_url};
use crate::objects::list_local;
use crate::prelude::*;
use crate::safeguard::{ConfirmationPage, Safeguard};

/// Maximum number of storages that a page reads.
pub const MAX_STORAGES: usize = argosy_api::limits::MAX_PAGE_SIZE;
/// Number of accounts whose folders the picker offers at a time.
const MAX_ACCOUNTS: usize = 8;
/// Maximum number of requests with which it searches for them.
const MAX_SEARCH_REQUESTS: usize = 6;

/// Returns the routes.
pub fn routes() -> Router {
    connection_test::routes()
        .merge(moves::routes())
        .route("/console/storages/{name}", get(show))
        .route("/console/storages/{name}/encryption", post(change_encryption))
        .route("/console/storage-keys/{name}/destroy", post(destroy_key))
        .route("/console/storage-keys/{name}/restore", post(restore_key))
        .route("/console/folders", get(pick))
}

/// Returns whether a spec, which may be incomplete, is that of a remote storage.
pub fn is_remote(spec: &Value) -> bool {
    matches!(spec["type"].as_str(), Some("sftp" | "ftp" | "smb" | "webdav" | "http"))
}

/// Returns the cluster's own storages. Those that suit the files of accounts come first.
pub async fn own(ctx: &Context) -> Result<Vec<Typed<Storage>>> {
    let mut storages = Typed::<Storage>::all(ctx.objects(Kind::Storage, MAX_STORAGES).await?)?;
    storages.retain(|storage| !storage.spec.is_remote());
    storages.sort_by_key(|storage| {
        (
            storage.spec.read_only,
            storage.spec.restricted,
            storage.name.as_str() != "files",
        )
    });
    Ok(storages)
}

#[derive(Template)]
#[template(path = "storages/show.html")]
struct StoragePage<'a> {
    ctx: &'a Context,
    storage: Typed<Storage>,
    usage: StorageUsage,
    encryption: Option<EncryptionStatus>,
    moves: Option<StorageMoveStatus>,
    nodes: Vec<NodeStatus>,
    folder: Option<Folder>,
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let storage = ctx.read::<Storage>(&name).await?;
    let (usage, status) = tokio::try_join!(
        ctx.call(GetStorageUsage {
            name: storage.name.clone()
        }),
        ctx.call(GetStatus {})
    )?;

    // A partner's server or a failed storage can take long, and is listed only on request.
    let is_quick = !storage.spec.is_remote()
        && status
            .nodes
            .iter()
            .filter_map(|node| node.storages.get(&storage.name))
            .all(|state| state.state != "unreachable");
    let is_listed = !ctx.is_script() && ctx.is_auditor() && is_quick;
    let folder = if is_listed {
        Some(Folder::read(&ctx, &name).await?)
    } else {
        None
    };

    let encryption = if storage.spec.encryption.enabled && !ctx.is_limited() {
        Some(
            ctx.call(GetEncryption {
                name: storage.name.clone(),
            })
            .await?,
        )
    } else {
        None
    };

    let moves = if storage.spec.is_remote() || ctx.is_limited() {
        None
    } else {
        let name = storage.name.clone();
        Some(ctx.call(GetStorageMove { name }).await?)
    };

    render(&StoragePage {
        moves,
        encryption,
        ctx: &ctx,
        storage,
        usage,
        nodes: status.nodes,
        folder,
    })
}

async fn change_encryption(ctx: Context, Path(name): Path<String>) -> Result {
    let page = object_url(Kind::Storage, &name);
    let name = name.parse()?;
    let mode = match ctx.form.get("action") {
        "rotate" => {
            ctx.call(RotateStorageKey { name }).await?;
            return Ok(ctx.redirect(&page, "New files use a new key"));
        }
        "rekey" => MigrationMode::Rekey,
        "encrypt" => MigrationMode::Encrypt,
        _ => MigrationMode::Check,
    };
    ctx.call(MigrateStorage {
        name,
        options: MigrationOptions { mode },
    })
    .await?;
    Ok(ctx.redirect(&page, "Started in the background"))
}

async fn destroy_key(ctx: Context, Path(name): Path<String>) -> Result {
    let safeguard = Safeguard::of_storage_key(&ctx, &name).await?;
    if !safeguard.is_met() {
        let consequence = "Files and snapshots that use this key become unreadable. After 7 days, it is erased.";
        return render(&ConfirmationPage {
            ctx: &ctx,
            verb: "Destroy",
            consequence: consequence.to_owned(),
            back: object_url(Kind::StorageKey, &name),
            safeguard,
        });
    }
    ctx.call(DestroyStorageKey {
        name: name.parse()?,
        options: Default::default(),
    })
    .await?;
    Ok(ctx.redirect(
        "/console/resources/storage-keys",
        "The key is destroyed. For 7 days, its page can restore it.",
    ))
}

async fn restore_key(ctx: Context, Path(name): Path<String>) -> Result {
    let storage = Some(ctx.form.get("storage")).filter(|storage| !storage.is_empty());
    let options = RestoreKeyOptions {
        storage: storage.map(str::parse).transpose()?,
    };
    ctx.call(RestoreStorageKey {
        name: name.parse()?,
        options,
    })
    .await?;
    Ok(ctx.redirect("/console/resources/storage-keys", "The key is restored"))
}

/// Shows a folder, or else the storages and accounts to start from.
#[derive(Template)]
#[template(path = "storages/picker.html")]
struct Picker {
    folder: Option<Folder>,
    storages: Vec<Typed<Storage>>,
    accounts: Vec<Typed<Account>>,
}

/// Returns the mounts and the granted folders of an account, by the path at which it sees them.
fn folders_of(account: &Typed<Account>) -> BTreeMap<String, StoragePath> {
    let mut folders = BTreeMap::new();
    for mount in account.spec.home.iter().chain(&account.spec.mounts) {
        let granted = mount
            .grants
            .iter()
            .chain(&account.spec.grants)
            .filter_map(|grant| match &grant.scope {
                GrantScope::Below(path) => Some(path),
                GrantScope::Matching(_) => None,
            });
        folders.extend(
            granted
                .chain([&mount.path])
                .filter_map(|path| Some((path.to_string(), mount.locate(path)?))),
        );
    }
    folders
}

async fn pick(ctx: Context) -> Result {
    let mut picker = Picker {
        folder: None,
        storages: own(&ctx).await?,
        accounts: Vec::new(),
    };
    let is_own = |name: &String| picker.storages.iter().any(|storage| storage.name.as_str() == name);
    match ctx
        .query
        .trimmed("storage")
        .filter(|name| ctx.query.has("path") || !is_own(name))
    {
        Some(storage) => picker.folder = Some(Folder::read(&ctx, &storage).await?),
        None => {
            let list = list_local(Kind::Account, first(MAX_ACCOUNTS));
            picker.accounts = Typed::all(
                ctx.search(list, ctx.query.get("q").trim(), MAX_SEARCH_REQUESTS)
                    .await?
                    .objects,
            )?;
        }
    }
    render(&picker)
}
