//! The form that pauses a transfer or a partner, and the actions of the latter.

use argosy_api::partners::{PausePartner, ResumePartner};
use argosy_api::transfers::PauseEnd;
use argosy_util::text::visible;

use crate::navigation::object_url;
use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/partners/{name}/pause", post(pause_partner))
        .route("/console/partners/{name}/resume", post(resume_partner))
}

/// Reads the optional end from the form.
pub fn end(ctx: &Context) -> Result<PauseEnd> {
    let until = ctx.submitted_time("until")?;
    Ok(PauseEnd { until })
}

async fn pause_partner(ctx: Context, Path(name): Path<String>) -> Result {
    let operation = PausePartner {
        name: name.parse()?,
        end: end(&ctx)?,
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
