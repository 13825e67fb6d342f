//! The form that pauses a transfer or a partner, and the actions of the latter.

use argosy_api::partners::{PausePartner, ResumePartner};
use argosy_api::transfers::PauseEnd;
use argosy_model::clock::UnixMillis;
use argosy_util::text::visible;

use crate::navigation::object_url;
use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/partners/{name}/pause", post(pause_partner))
        .route("/console/partners/{name}/resume", post(resume_partner))
}

/// Reads the optional end from the form. Its control gives a time without a zone, which is labeled as UTC.
pub fn end(form: &Fields) -> Result<PauseEnd> {
    let time = form.trimmed("until");
    let until = time.map(|time| UnixMillis::from_rfc3339(&format!("{time}Z")));
    Ok(PauseEnd {
        until: until.transpose().map_err(Error::invalid)?,
    })
}

async fn pause_partner(ctx: Context, Path(name): Path<String>) -> Result {
    let operation = PausePartner {
        name: name.parse()?,
        end: end(&ctx.form)?,
    };
    ctx.call(operation).await?;
    Ok(ctx.redirect(&object_url(Kind::Partner, &name), &format!("Paused {}", visible(&name))))
}

async fn resume_partner(ctx: Context, Path(name): Path<String>) -> Result {
    let operation = ResumePartner { name: name.parse()? };
    ctx.call(operation).await?;
    Ok(ctx.redirect(
        &object_url(Kind::Partner, &name),
        &format!("Resumed {}", visible(&name)),
    ))
}
