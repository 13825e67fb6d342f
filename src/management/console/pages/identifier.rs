//! The form that gives the key of waiting files to a partner.

use argosy_api::field;
use argosy_model::catalog::Partner;

use super::resources::back;
use crate::html::ValueExt;
use crate::prelude::*;
use crate::review::{self, Change};

/// The path of the form.
pub const PATH: &str = "/console/identifier";

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route(PATH, get(form).post(save))
}

#[derive(Template)]
#[template(path = "partners/identifier.html")]
struct IdentifierPage<'a> {
    ctx: &'a Context,
}

async fn form(ctx: Context) -> Result {
    render(&IdentifierPage { ctx: &ctx })
}

async fn save(ctx: Context) -> Result {
    let name = ctx.form.get("partner").trim();
    let partner = match ctx.object(Kind::Partner, name).await {
        Ok(partner) => partner,
        Err(error) => return review::reject_input(&error, "partner"),
    };

    let mut spec = partner.spec;
    let mut identifiers = spec.items(field!(Partner, identifiers)).to_vec();
    let identifier = json!(ctx.form.get("key").trim());
    identifiers.retain(|other| *other != identifier);
    identifiers.push(identifier);
    spec[field!(Partner, identifiers)] = identifiers.into();

    let done = Some(back(&ctx.form)).filter(|page| !page.is_empty());
    let mut change = Change::new(
        format!("Give the identifier to {name}"),
        done.unwrap_or_else(|| "/console".to_owned()),
    );
    change.notice = "The files that wait with this key are sent to that partner at once.";
    change.put(Kind::Partner, name, spec, partner.revision);

    let response = review::respond(&ctx, &change).await;
    response.or_else(|error| review::reject(error, &[("spec", "key")]))
}
