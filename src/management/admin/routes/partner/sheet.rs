//! `GET /api/v1/partners/NAME/sheet`: what a partner needs to know.

use argosy_api::Problem;
use argosy_api::onboarding::{GetPartnerSheet, PartnerSheet};
use argosy_partners::sheet;

use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{find, read_view};

pub(super) fn routes() -> Vec<Route> {
    vec![route(show)]
}

async fn show(call: Call, GetPartnerSheet { name, read, query }: GetPartnerSheet) -> Result<PartnerSheet, Problem> {
    let visible = read_view(&call, &read).await?;
    find(&visible.partners, &name)?;
    // The view of a tenant lacks the certificates of services.
    sheet::of(&call.node.view(), &name, query.host.as_deref())
}
