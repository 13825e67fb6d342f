//! Downloads a support bundle. The form is on the doctor's page.

use argosy_api::Operation;
use argosy_api::support::{BundleOptions, CreateSupportBundle};
use http::header;

use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route("/console/support-bundle", post(download))
}

async fn download(ctx: Context) -> Result {
    let options = BundleOptions {
        anonymize: ctx.form.is("anonymize", "true"),
    };
    let bundle = ctx.send(&CreateSupportBundle { options }.to_request()).await?;
    let headers = [(header::CONTENT_DISPOSITION, "attachment; filename=argosy-support.zip")];
    Ok((headers, bundle).into_response())
}
