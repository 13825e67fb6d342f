//! The form that changes only our password at a partner's server.

use super::resources::back;
use crate::html::ValueExt;
use crate::navigation::{form_url, object_url};
use crate::prelude::*;
use crate::review::{self, Change};

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route("/console/server-password/{kind}/{name}", get(form).post(save))
}

/// Returns the URL of the form for a storage, or for the AS2 settings of a partner.
pub fn href(kind: Kind, name: &str) -> String {
    format!("/console/server-password/{kind}/{}", encode(name))
}

/// Returns the path of the fields with the login.
fn login_path(kind: Kind) -> &'static str {
    if kind == Kind::Partner { "as2" } else { "" }
}

#[derive(Template)]
#[template(path = "storages/password.html")]
struct PasswordPage<'a> {
    ctx: &'a Context,
    object: Object,
    user: String,
    full_form: String,
}

async fn form(ctx: Context, Path((kind, name)): Path<(Kind, String)>) -> Result {
    let object = ctx.object(kind, &name).await?;
    let login = object.spec.at(login_path(kind));
    let full_form = url(&form_url(kind, &name), &[("back", ctx.query.get("back"))]);
    if !login.flag("password_set") || login.flag("private_key_set") {
        return Ok(ctx.redirect(&full_form, ""));
    }

    render(&PasswordPage {
        ctx: &ctx,
        user: login.text("username"),
        object,
        full_form,
    })
}

async fn save(ctx: Context, Path((kind, name)): Path<(Kind, String)>) -> Result {
    let mut spec = ctx.object(kind, &name).await?.spec;
    let password = json!(ctx.form.get("password"));
    match login_path(kind) {
        "" => spec["password"] = password,
        path => spec[path]["password"] = password,
    }

    let done = Some(back(&ctx.form)).filter(|page| !page.is_empty());
    let mut change = Change::new("Change the password", done.unwrap_or_else(|| object_url(kind, &name)));
    change.put(kind, &name, spec, ctx.form.get("revision").parse().unwrap_or_default());

    let response = review::respond(&ctx, &change).await;
    response.or_else(|error| review::reject(error, &[("spec", "password")]))
}
