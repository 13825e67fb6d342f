//! The sheet of a partner, and the download of its certificates and keys.

use argosy_api::accounts::EndpointQuery;
use argosy_api::onboarding::{GetPartnerSheet, PartnerSheet, SheetFileFormat};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use super::connection::{Handover, browser_host};
use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/partners/{name}/sheet", get(show))
        .route("/console/partners/{name}/sheet/{index}", get(download))
}

/// Returns the query that puts the browser's host on a sheet if the settings have no public one.
pub(super) fn host_query(ctx: &Context) -> EndpointQuery {
    let host = Some(browser_host(ctx)).filter(|host| !host.is_empty());
    EndpointQuery { host }
}

#[derive(Template)]
#[template(path = "partners/sheet.html")]
struct SheetPage<'a> {
    ctx: &'a Context,
    name: &'a str,
    /// The URL of the partner's page.
    href: String,
    sheet: PartnerSheet,
    handover: Handover,
}

impl SheetPage<'_> {
    fn has_as2(&self) -> bool {
        self.sheet
            .files
            .iter()
            .any(|file| file.format == SheetFileFormat::Certificate)
    }
}

/// Renders a sheet. If a script sent the request, it replaces the whole page.
pub(super) fn respond(ctx: &Context, name: &str, sheet: PartnerSheet, handover: Handover) -> Result {
    let href = format!("/console/partners/{}", encode(name));
    let location = format!("{href}/sheet");
    let page = render(&SheetPage {
        ctx,
        name,
        href,
        sheet,
        handover,
    })?;
    let headers = [("argosy-replace", "#main"), ("argosy-location", location.as_str())];
    Ok((ctx.is_script().then_some(headers), page).into_response())
}

async fn read(ctx: &Context, name: &str) -> Result<PartnerSheet> {
    let operation = GetPartnerSheet {
        name: name.parse()?,
        read: Default::default(),
        query: host_query(ctx),
    };
    ctx.call(operation).await
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let sheet = read(&ctx, &name).await?;
    respond(&ctx, &name, sheet, Handover::default())
}

async fn download(ctx: Context, Path((name, index)): Path<(String, usize)>) -> Result {
    let sheet = read(&ctx, &name).await?;
    let file = sheet.files.get(index).ok_or_else(Error::not_found)?;
    let file_name = match file.format {
        SheetFileFormat::Certificate => "as2-certificate.crt",
        SheetFileFormat::PgpKey => "openpgp-key.asc",
        SheetFileFormat::SshKey => "ssh-key.pub",
        SheetFileFormat::Unknown => "key.txt",
    };
    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (CONTENT_DISPOSITION, format!("attachment; filename=\"{file_name}\"")),
    ];
    Ok((headers, format!("{}\n", file.content.trim_end())).into_response())
}
