//! The page of a service.

use argosy_api::status::{GetStatus, NodeStatus};
use argosy_model::catalog::{ObjectKey, Service, Spec};

use crate::navigation::{form_url, object_url};
use crate::prelude::*;

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/services/{name}", get(show))
}

#[derive(Template)]
#[template(path = "service.html")]
struct ServicePage<'a> {
    ctx: &'a Context,
    service: Typed<Service>,
    references: Vec<ObjectKey>,
    nodes: Vec<NodeStatus>,
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let (service, status) = tokio::try_join!(ctx.read::<Service>(&name), ctx.call(GetStatus {}))?;
    let references = Vec::from_iter(Spec::from(Service::clone(&service.spec)).references());
    render(&ServicePage {
        ctx: &ctx,
        service,
        references,
        nodes: status.nodes,
    })
}
