//! Refuses to move a service to a port that another program has. Links and connection sheets would lead to that program.

use std::io::ErrorKind;

use argosy_api::Problem;
use argosy_model::catalog::{Kind, ObjectKey, Spec, Transaction};
use argosy_util::error::Message;
use tokio::net::TcpListener;

use crate::AdminApi;
use crate::changes::plan::preview;
use crate::security::authn::Caller;

/// Tries each new port on this node. Other nodes keep their old port for as long as the new one is busy.
pub async fn check(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    let view = api.node.view();
    let endpoint = |spec: &argosy_model::catalog::Service| spec.endpoint(&api.node.name, api.service_address);
    let is_ours = |port| {
        let mut current = view.services.values().filter_map(|service| endpoint(&service.spec));
        current.any(|address| address.port() == port)
    };

    for (name, spec) in &transaction.puts {
        if let Spec::Service(service) = spec
            && view.services.get(name).is_some_and(|old| endpoint(&old.spec).is_some())
            && let Some(address) = endpoint(service).filter(|address| !is_ours(address.port()))
            // Only an authorized change may try a port. Its proposal reports why this one is not.
            && Box::pin(preview(api, caller, transaction.clone())).await.is_ok()
            && TcpListener::bind(address).await.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        {
            let reason = Message::hinted(
                format!("is in use by another program on {}", api.node.name),
                "choose another port, or stop that program first",
            );
            return Err(Problem::invalid("spec.port", reason).with_object(ObjectKey::new(Kind::Service, name)));
        }
    }
    Ok(())
}
