//! TLS configuration for the application's HTTPS ports.
//!
//! TLS between nodes is configured in `transport`.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;

use super::lifecycle::Node;
use crate::StateMachine;
use crate::error::NodeError;

impl<M: StateMachine> Node<M> {
    /// See [`Cluster::server_tls`](crate::Cluster::server_tls).
    pub(super) fn server_tls(&self, names: Vec<String>) -> Result<Arc<ServerConfig>, NodeError> {
        let ca = self
            .key_store
            .ca(&self.identity.ca_certificate)?
            .ok_or_else(|| NodeError("this node does not have the CA key yet; try again once it is a voter".into()))?;
        let (certificate, key) = ca.issue_server(names)?;
        let to_error =
            |error: rustls::Error| NodeError(format!("failed to configure TLS for this node's servers: {error}"));
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .map_err(to_error)?
            .with_no_client_auth()
            .with_single_cert(vec![certificate, self.identity.ca_certificate.clone()], key.into())
            .map_err(to_error)?;
        Ok(Arc::new(config))
    }
}
