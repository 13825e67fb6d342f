//! The connection test of a storage, and pinning the host key or certificate that it shows.

use argosy_api::diagnostics::{StorageTest, StorageTestOptions, TestStorage};
use argosy_model::catalog::{Storage, Transfer};
use argosy_model::path::VirtualPath;

use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route("/console/storages/{name}/test", get(show).post(test))
}

#[derive(Template)]
#[template(path = "transfers/storage_test.html")]
struct TestPage<'a> {
    ctx: &'a Context,
    storage: Typed<Storage>,
    /// `None` until a test has run.
    test: Option<StorageTest>,
    /// The transfer that the query names.
    transfer: Option<Typed<Transfer>>,
}

impl<'a> TestPage<'a> {
    /// Returns the folder of this storage that the transfer uses, or else its root.
    fn folder(&self) -> VirtualPath {
        let (Some(transfer), Some(_)) = (&self.transfer, self.storage.spec.remote()) else {
            return VirtualPath::root();
        };
        let destinations = transfer
            .spec
            .destinations
            .iter()
            .filter_map(|to| Some((to.storage.as_ref()?, &to.path)));
        let mut places = destinations.chain([(&transfer.spec.source.storage, &transfer.spec.source.path)]);
        let place = places.find(|(storage, _)| **storage == self.storage.name);
        place.map_or_else(VirtualPath::root, |(_, path)| path.clone())
    }

    fn has_passed(&self) -> bool {
        self.test.as_ref().is_some_and(|test| test.report.error.is_none())
    }

    fn has_pinned_key(&self) -> bool {
        self.storage.spec.pins().is_some_and(|pins| !pins.is_empty())
    }

    async fn load(ctx: &'a Context, name: &str) -> Result<Self> {
        let transfer = match ctx.query.get("transfer") {
            "" => None,
            transfer => Some(ctx.read(transfer).await?),
        };
        Ok(Self {
            ctx,
            storage: ctx.read(name).await?,
            test: None,
            transfer,
        })
    }
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    render(&TestPage::load(&ctx, &name).await?)
}

/// Runs a test, after pinning the fingerprint `pin` if the form has one.
async fn test(ctx: Context, Path(name): Path<String>) -> Result {
    if ctx.form.has("pin") {
        // The key is that of the server which was tested, so the storage must not have changed since.
        let revision = Some(ctx.form.get("revision"));
        let pins = [ctx.form.get("pin")];
        let spec = if ctx.form.has("tls") {
            json!({ "tls": { "pinned_certificates": pins } })
        } else {
            json!({ "host_keys": pins })
        };
        ctx.patch(Kind::Storage, &name, spec, revision).await?;
    }
    let mut page = TestPage::load(&ctx, &name).await?;
    let options = StorageTestOptions {
        write: ctx.form.has("write"),
        folder: page.folder(),
        ..StorageTestOptions::default()
    };
    let name = page.storage.name.clone();
    page.test = Some(ctx.call(TestStorage { name, options }).await?);
    render(&page)
}
