//! Refuses to move a service to a port that another program has. Links and connection sheets would lead to that program.

use std::net::{IpAddr, Ipv4Addr};

use argosy_api::Problem;
use argosy_model::catalog::{Kind, ObjectKey, Service, Spec, Transaction, View};
use argosy_node::peers::MemberResponse;
use argosy_util::error::Message;
use argosy_util::text::enumerate;
use futures_util::FutureExt;

use crate::changes::plan::preview;
use crate::peers::IS_PORT_BUSY;
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Has every member that responds try the new port of each service that moves.
pub async fn check(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    let view = api.node.view();

    for (name, spec) in &transaction.puts {
        let Spec::Service(new) = spec else { continue };
        let Some(old) = view.services.get(name) else { continue };

        let members = api.node.status().members;
        let is_moved_on = |node: &str| is_moved(&view, &old.spec, new, node);
        if !members.values().any(|member| is_moved_on(member.name.as_str())) {
            continue;
        }

        // Only an authorized change may try a port. Its proposal reports why this one is not.
        if preview(api, caller, transaction.clone()).boxed().await.is_err() {
            return Ok(());
        }

        let service = Service::clone(new);
        let responses = api.node.call_all(IS_PORT_BUSY, &service, limits::PEER_DEADLINE).await;
        let is_busy = |response: &&MemberResponse<bool>| {
            matches!(response.result, Ok(true)) && is_moved_on(response.member.name.as_str())
        };
        let busy = responses.iter().filter(is_busy);
        let nodes = enumerate(busy.map(|response| response.member.name.as_str()));

        if !nodes.is_empty() {
            let reason = Message::hinted(
                format!("is in use by another program on {nodes}"),
                "choose another port, or stop that program first",
            );
            return Err(Problem::invalid("spec.port", reason).with_object(ObjectKey::new(Kind::Service, name)));
        }
    }
    Ok(())
}

/// Returns whether `node` serves `old`, and `new` has a port there that no service of `view` has.
fn is_moved(view: &View, old: &Service, new: &Service, node: &str) -> bool {
    let port = |service: &Service| Some(service.endpoint(node, IpAddr::V4(Ipv4Addr::UNSPECIFIED))?.port());
    let mut current = view.services.values().map(|service| port(&service.spec));
    port(old).is_some() && port(new).is_some() && !current.any(|current| current == port(new))
}
