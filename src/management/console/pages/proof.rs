//! The download of a proof of delivery.

use argosy_api::files::{GetProof, ProofFilter};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use crate::prelude::*;

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/files/{id}/proof", get(download))
}

async fn download(ctx: Context, Path(id): Path<String>) -> Result {
    let filter = ProofFilter {
        partner: ctx.query.trimmed("partner").map(|name| name.parse()).transpose()?,
    };
    let proof = ctx.call(GetProof { id, filter }).await?;

    let headers = [
        (CONTENT_TYPE, "text/plain; charset=utf-8"),
        (CONTENT_DISPOSITION, "attachment; filename=\"proof.txt\""),
    ];
    Ok((headers, proof.text).into_response())
}
