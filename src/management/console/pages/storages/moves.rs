//! The page that moves a storage to another folder or bucket, and shows the progress.

use argosy_api::diagnostics::GetStorageUsage;
use argosy_api::storage_moves::{
    CancelStorageMove, GetStorageMove, MoveStorage, StorageMoveOptions, StorageMoveStatus,
};
use argosy_model::catalog::Storage;

use crate::navigation::object_url;
use crate::prelude::*;

/// Maximum number of storages that are considered as targets.
const MAX_TARGETS: usize = 50;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/storages/{name}/move", get(show).post(start))
        .route("/console/storages/{name}/cancel-move", post(cancel))
}

#[derive(Template)]
#[template(path = "storages/move.html")]
struct MovePage<'a> {
    ctx: &'a Context,
    storage: Typed<Storage>,
    status: StorageMoveStatus,
    targets: Vec<Typed<Storage>>,
}

impl MovePage<'_> {
    fn is_running(&self) -> bool {
        self.status.known().is_some_and(|latest| latest.phase.is_running())
    }
}

fn page_url(name: &str) -> String {
    format!("/console/storages/{}/move", encode(name))
}

/// Returns the storages that nothing uses, and that can take the files of another.
async fn targets(ctx: &Context, source: &Typed<Storage>) -> Result<Vec<Typed<Storage>>> {
    let mut candidates = super::own(ctx).await?;
    candidates.retain(|it| it.name != source.name && !it.spec.read_only && !it.spec.encryption.enabled);

    let mut targets = Vec::new();
    for storage in candidates.into_iter().take(MAX_TARGETS) {
        let name = storage.name.clone();
        if ctx.call(GetStorageUsage { name }).await?.used_by.is_empty() {
            targets.push(storage);
        }
    }
    Ok(targets)
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let storage = ctx.read::<Storage>(&name).await?;
    let name = storage.name.clone();
    let mut page = MovePage {
        ctx: &ctx,
        status: ctx.call(GetStorageMove { name }).await?,
        storage,
        targets: Vec::new(),
    };

    if ctx.can_own() && !page.is_running() {
        page.targets = targets(&ctx, &page.storage).await?;
    }
    render(&page)
}

async fn start(ctx: Context, Path(name): Path<String>) -> Result {
    let options = StorageMoveOptions {
        to: ctx.form.get("to").parse()?,
    };
    ctx.call(MoveStorage {
        name: name.parse()?,
        options,
    })
    .await?;
    Ok(ctx.redirect(&page_url(&name), "The move has started"))
}

async fn cancel(ctx: Context, Path(name): Path<String>) -> Result {
    ctx.call(CancelStorageMove { name: name.parse()? }).await?;
    Ok(ctx.redirect(&page_url(&name), "The move is cancelled"))
}
