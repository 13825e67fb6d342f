//! The connection test of a storage, and pinning the host key that it shows.

use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route("/console/storages/{name}/test", get(show).post(test))
}

#[derive(Template)]
#[template(path = "transfers/storage_test.html")]
struct TestPage<'a> {
    ctx: &'a Context,
    storage: Value,
    /// `null` until a test has run.
    report: Value,
    /// The transfer that the query names, or `null`.
    transfer: Value,
}

impl<'a> TestPage<'a> {
    /// Returns the folder of this storage that the transfer uses, or else its root.
    fn folder(&self) -> String {
        let mut places = self
            .transfer
            .items("spec.destinations")
            .iter()
            .chain([self.transfer.at("spec.source")]);
        let is_remote = !self.storage.at("spec.max_connections").is_null();
        let place = places.find(|place| is_remote && place["storage"] == self.storage["name"]);
        place.map_or_else(|| "/".to_owned(), |place| place.text("path"))
    }

    async fn load(ctx: &'a Context, name: &str) -> Result<Self> {
        let transfer = match ctx.query.get("transfer") {
            "" => Value::Null,
            transfer => ctx.get(&format!("/transfers/{}", encode(transfer))).await?,
        };
        Ok(Self {
            ctx,
            storage: ctx.get(&format!("/storages/{}", encode(name))).await?,
            report: Value::Null,
            transfer,
        })
    }
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    render(&TestPage::load(&ctx, &name).await?)
}

/// Runs a test, after pinning the host key `pin` if the form has one.
async fn test(ctx: Context, Path(name): Path<String>) -> Result {
    let path = format!("/storages/{}", encode(&name));
    if ctx.form.has("pin") {
        // The key is that of the server which was tested, so the storage must not have changed since.
        let revision = format!("\"{}\"", ctx.form.get("revision"));
        let patch = json!({ "spec": { "host_keys": [ctx.form.get("pin")] } });
        ctx.call(Method::PATCH, &path, &[("if-match", &revision)], Some(&patch))
            .await?;
    }
    let mut page = TestPage::load(&ctx, &name).await?;
    let request = json!({ "write": ctx.form.has("write"), "folder": page.folder() });
    page.report = ctx.post(&format!("{path}/test"), &request).await?;
    render(&page)
}
