//! Delegates a business unit: its tenant, then its administrators and their passwords, and then approval.

use argosy_api::approval::ListIssuedPasswords;
use argosy_api::field;
use argosy_model::catalog::{Administrator, Settings};

use crate::html::ValueExt;
use crate::prelude::*;
use crate::review::{self, Change};

const PAGE: &str = "/console/tenant-setup";
/// Maximum number of administrators that are examined.
const MAX_ADMINISTRATORS: usize = 1000;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route(PAGE, get(show).post(create_tenant))
        .route("/console/tenant-setup/administrator", post(add_administrator))
        .route("/console/tenant-setup/approval", post(require_approval))
}

fn page_url(tenant: &str) -> String {
    url(PAGE, &[("tenant", tenant)])
}

#[derive(Template)]
#[template(path = "tenant_setup.html")]
struct SetupPage<'a> {
    ctx: &'a Context,
    /// Empty until the tenant exists.
    tenant: &'a str,
    storages: Vec<String>,
    administrators: Vec<String>,
    owners: Vec<String>,
    /// The administrators of the tenant whose password another administrator may know.
    issued: Vec<String>,
}

async fn show(ctx: Context) -> Result {
    if !ctx.can_own() {
        return Ok(ctx.redirect("/console/resources/tenants", ""));
    }

    let tenant = ctx.query.get("tenant");
    if !tenant.is_empty() {
        ctx.object(Kind::Tenant, tenant).await?;
    }

    let storages = super::storages::own(&ctx).await?;
    let all = ctx.objects(Kind::Administrator, MAX_ADMINISTRATORS).await?;
    let issued = ctx
        .call(ListIssuedPasswords {
            read: Default::default(),
        })
        .await?;
    let mut page = SetupPage {
        ctx: &ctx,
        tenant,
        storages: storages.iter().map(|storage| storage.name.to_string()).collect(),
        administrators: Vec::new(),
        owners: Vec::new(),
        issued: issued.administrators,
    };

    for person in all
        .iter()
        .filter(|person| person.spec.flag(field!(Administrator, enabled)))
    {
        if person
            .spec
            .items(field!(Administrator, tenants))
            .contains(&json!(tenant))
        {
            page.administrators.push(person.name.to_string());
        } else if person.spec[field!(Administrator, role)] == AdminRole::Owner.as_str() {
            page.owners.push(person.name.to_string());
        }
    }

    page.issued.retain(|name| page.administrators.contains(name));
    render(&page)
}

async fn create_tenant(ctx: Context) -> Result {
    let name = ctx.form.get("name").trim();
    let path = ctx.form.trimmed("folder").unwrap_or_else(|| format!("/{name}"));
    let spec = json!({ "folders": [{ "storage": ctx.form.get("storage"), "path": path }] });
    let mut change = Change::new(format!("Create tenant {name}"), page_url(name));
    change.put(Kind::Tenant, name, spec, 0);
    let response = review::respond(&ctx, &change).await;
    response.or_else(|error| review::reject(error, &[("name", "name"), ("spec.folders", "folder")]))
}

async fn add_administrator(ctx: Context) -> Result {
    let name = ctx.form.get("name").trim();
    let tenant = ctx.form.get("tenant");
    let spec = json!({
        "role": AdminRole::Operator,
        "tenants": [tenant],
        "email": ctx.form.trimmed("email"),
        "password": ctx.form.get("password"),
    });
    let mut change = Change::new(format!("Create administrator {name}"), page_url(tenant));
    change.put(Kind::Administrator, name, spec, 0);
    let inputs = [("name", "name"), ("spec.email", "email"), ("spec.password", "password")];
    let response = review::respond(&ctx, &change).await;
    response.or_else(|error| review::reject(error, &inputs))
}

async fn require_approval(ctx: Context) -> Result {
    let done = page_url(ctx.form.get("tenant"));
    if ctx.has_approval {
        return Ok(ctx.redirect(&done, "Approval is already on"));
    }
    let name = Kind::Settings.metadata().singleton.unwrap_or_default();
    let mut settings = ctx.object(Kind::Settings, name).await?;
    settings.spec[field!(Settings, approval)] = json!(true);
    let mut change = Change::new("Turn on approval", done);
    change.put(Kind::Settings, name, settings.spec, settings.revision);
    review::respond(&ctx, &change).await
}
