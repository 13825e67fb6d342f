//! People without an account: the users of identity providers, and the holders of share links.

use argosy_api::accounts::{ExternalUsers, ListExternalUsers, ReassignFolders, ReassignedUsers};
use argosy_api::objects::NamePattern;
use argosy_api::usage::{ListShares, RevokeShare, ShareFilter, SharePage};

use crate::prelude::*;

const PAGE_SIZE: usize = 50;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/directory", get(users).post(reassign))
        .route("/console/links", get(links).post(revoke))
}

/// Lists the external users whose `PROVIDER/NAME` contains `text`.
pub async fn find(ctx: &Context, text: &str, page: Paging) -> Result<ExternalUsers> {
    ctx.call(ListExternalUsers {
        pattern: NamePattern {
            name: Some(format!("*{text}*")),
        },
        page,
    })
    .await
}

#[derive(Template)]
#[template(path = "accounts/directory.html")]
struct UsersPage<'a> {
    ctx: &'a Context,
    page: ExternalUsers,
}

async fn users(ctx: Context) -> Result {
    let page = find(&ctx, ctx.query.get("q").trim(), ctx.paging(PAGE_SIZE)).await?;
    render(&UsersPage { ctx: &ctx, page })
}

async fn reassign(ctx: Context) -> Result {
    let name = ctx.form.get("provider").parse()?;
    let users = ReassignedUsers {
        user: Some(ctx.form.get("user").parse()?),
        all: false,
    };
    ctx.call(ReassignFolders { name, users }).await?;
    Ok(ctx.redirect("/console/directory", "The next user of that name gets its folders"))
}

#[derive(Template)]
#[template(path = "accounts/links.html")]
struct LinksPage<'a> {
    ctx: &'a Context,
    page: SharePage,
}

async fn links(ctx: Context) -> Result {
    let page = ctx
        .call(ListShares {
            filter: ShareFilter {
                account: ctx.query.trimmed("account"),
            },
            page: ctx.paging(PAGE_SIZE),
        })
        .await?;
    render(&LinksPage { ctx: &ctx, page })
}

async fn revoke(ctx: Context) -> Result {
    let name = ctx.form.get("id").to_owned();
    let revoked = ctx.call(RevokeShare { name }).await?;

    let toast = match revoked.warnings.first() {
        Some(warning) => format!("Revoked the link, but {warning}"),
        None => "Revoked the link".to_owned(),
    };
    Ok(ctx.redirect(&url("/console/links", &[("account", ctx.form.get("account"))]), &toast))
}
