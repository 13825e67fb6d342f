//! The download of AS2 receipts.

use argosy_api::audit::{EventFilter, Order, as2_receipt};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use super::activity::{find, records};
use crate::prelude::*;

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/as2-receipts/{id}", get(receipt))
}

/// Returns the receipt in the event `id`.
async fn receipt(ctx: Context, Path(id): Path<String>) -> Result {
    let filter = EventFilter {
        id: Some(id),
        ..EventFilter::default()
    };
    let found = records(&find(&ctx, filter, Order::Oldest, first(1)).await?)?;
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment; filename=\"receipt.eml\""),
    ];
    Ok((
        headers,
        found.first().and_then(as2_receipt).ok_or_else(Error::not_found)?,
    )
        .into_response())
}
