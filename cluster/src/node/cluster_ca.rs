//! Rotation of the cluster CA, and the certificates that it issues for the application's servers.
//!
//! A rotation is one log entry with the new certificate and the sealed key. Each node that applies it signs its own key
//! with the new CA. Connections between members do not depend on the CA, so a node that is down does this later.

use std::sync::Arc;
use std::time::Duration;

use argosy_util::error::{Message, explained};
use bytes::Bytes;
use futures_util::future::join_all;
use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;
use tokio::time::Instant;

use super::forward::SubmitError;
use super::join::now_ms;
use super::keys::run_blocking;
use super::lifecycle::Node;
use super::{Cluster, limits, serve};
use crate::envelope::{ApplyResult, CaV1, ClusterCommand, PreviousCa};
use crate::identity::{CertificateAuthority, NodeKey, ca_generation, sign_csr, to_pem};
use crate::transport::{Lane, StatusError, TlsCredentials};
use crate::{NodeError, StateMachine};

/// Context with which the CA key is sealed.
const SEAL_CONTEXT: &[u8] = b"cluster CA";

/// The certificates that a node currently uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterCertificates {
    /// Generation of the CA: 1 for the first, and one more after each rotation.
    pub generation: u32,
    /// Certificate of the CA, in DER.
    pub ca: Vec<u8>,
    /// Certificate of this node, in DER.
    pub node: Vec<u8>,
    /// The replaced CA, while its overlap lasts.
    pub previous: Option<PreviousCa>,
}

impl ClusterCertificates {
    /// Returns the certificate of the CA as PEM.
    pub fn ca_pem(&self) -> String {
        to_pem(&self.ca)
    }
}

/// A failure to rotate or retire the cluster CA.
#[explained]
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// Another rotation would end the overlap of the previous one without notice.
    #[error("the CA has already been rotated, and clients may still rely on the previous one; nothing was changed")]
    #[hint("to rotate again, first run `argosy node ca retire`")]
    OverlapActive,
    /// Another rotation was committed first.
    #[error("another request has just rotated the CA; nothing was changed")]
    #[hint("see `argosy node ca show`")]
    Concurrent,
    /// There is no quorum.
    #[error("{0}; nothing was changed")]
    #[hint("check `argosy status`, and try again when the cluster has a quorum")]
    Unavailable(String),
    /// The change may or may not have been committed.
    #[error("the outcome is unknown: {0}")]
    #[hint("check `argosy node ca show`")]
    Unknown(String),
    /// This node could not prepare the change.
    #[error(transparent)]
    Node(#[from] NodeError),
}

impl<M: StateMachine> Cluster<M> {
    /// Returns the certificates that this node currently uses.
    pub fn certificates(&self) -> ClusterCertificates {
        self.node().certificates()
    }

    /// Replaces the cluster CA and invalidates all join tokens. For `overlap`, clients that trust only the old CA can
    /// still verify [server certificates](Self::issue_server_certificate).
    ///
    /// Returns the names of the members that have not confirmed the change. They make it when they catch up.
    pub async fn rotate_ca(&self, overlap: Duration) -> Result<Vec<String>, CaError> {
        let node = self.node();
        node.confirm_ca().await?;
        let old = node.authority()?;
        if node.certificates().previous.is_some() {
            return Err(CaError::OverlapActive);
        }
        let (new, cross_certificate) = old.successor(node.identity.cluster)?;
        let previous = PreviousCa {
            certificate: old.certificate().to_vec(),
            cross_certificate: cross_certificate.to_vec(),
            until_ms: now_ms().saturating_add(u64::try_from(overlap.as_millis()).unwrap_or(u64::MAX)),
        };
        let ca = CaV1 {
            generation: ca_generation(new.certificate()),
            certificate: new.certificate().to_vec(),
            sealed_key: self.seal(SEAL_CONTEXT, &new.to_pkcs8())?,
            previous: (!overlap.is_zero()).then_some(previous),
        };
        node.commit_ca(ca).await
    }

    /// Ends the overlap of the last [rotation](Self::rotate_ca), if any. Returns the same as that method.
    pub async fn retire_previous_ca(&self) -> Result<Vec<String>, CaError> {
        let node = self.node();
        node.confirm_ca().await?;
        match node.core.cluster_rows().rotated_ca() {
            Some(ca) => node.commit_ca(CaV1 { previous: None, ..ca }).await,
            None => Ok(Vec::new()),
        }
    }

    /// Issues a key and a certificate chain for `names` (DNS names and IP addresses). The chain ends with the cluster
    /// CA. Issue another one when the [CA or its overlap](Self::certificates) changes.
    ///
    /// Fails until this node has received the CA key.
    pub fn issue_server_certificate(&self, names: Vec<String>) -> Result<CertifiedKey, NodeError> {
        let ca = self.node().authority()?;
        let (certificate, key) = ca.issue_server(names)?;
        let mut chain = vec![certificate];
        if let Some(previous) = self.certificates().previous {
            // The old CA itself is for clients that know only its fingerprint.
            chain.extend([previous.cross_certificate.into(), previous.certificate.into()]);
        }
        chain.push(ca.certificate().clone());
        CertifiedKey::from_der(chain, key.into(), &aws_lc_rs::default_provider())
            .map_err(|error| NodeError::new(format!("failed to load the server certificate: {error}")))
    }
}

impl<M: StateMachine> Node<M> {
    /// See [`Cluster::certificates`].
    pub(super) fn certificates(&self) -> ClusterCertificates {
        let initial = || {
            (
                self.identity.certificate.to_vec(),
                self.identity.ca_certificate.to_vec(),
            )
        };
        let (node, ca) = self.key_store.rotated_certificates().unwrap_or_else(initial);
        let replicated = self.core.cluster_rows().rotated_ca();
        let previous = replicated
            .filter(|row| row.certificate == ca)
            .and_then(|row| row.previous);
        ClusterCertificates {
            generation: ca_generation(&ca),
            ca,
            node,
            previous: previous.filter(|previous| now_ms() < previous.until_ms),
        }
    }

    /// Returns the CA that this node currently uses, with its key.
    pub(super) fn authority(&self) -> Result<CertificateAuthority, NodeError> {
        let ca = self.key_store.ca(&self.identity.ca_certificate)?;
        ca.ok_or_else(|| {
            NodeError::new(Message::hinted(
                "this node has not received the CA key yet",
                "try again shortly",
            ))
        })
    }

    /// Ensures that this node uses the newest committed CA.
    async fn confirm_ca(self: &Arc<Self>) -> Result<(), CaError> {
        let confirmed = self.linearize(limits::ROTATION_STEP_TIMEOUT).await;
        confirmed.map_err(|error| CaError::Unavailable(error.to_string()))?;
        Ok(self.adopt_ca().await?)
    }

    /// Commits `ca`, and returns the names of the members that do not confirm that they use it.
    async fn commit_ca(self: &Arc<Self>, ca: CaV1) -> Result<Vec<String>, CaError> {
        let submitted = self.submit_cluster_command(ClusterCommand::SetCa(ca), limits::ROTATION_STEP_TIMEOUT);
        let revision = match submitted.await {
            Ok(ApplyResult::Done { revision }) => revision,
            Ok(_) => return Err(CaError::Concurrent),
            Err(SubmitError::Unavailable(reason)) => return Err(CaError::Unavailable(reason)),
            Err(SubmitError::Unknown(reason)) => return Err(CaError::Unknown(reason)),
        };
        let request = Bytes::copy_from_slice(&revision.to_be_bytes());
        let adopted = self.handle_adopt_ca(&request).await;
        adopted.map_err(|error| CaError::Unknown(error.message.detail))?;
        Ok(self.members_that_fail(serve::ADOPT_CA, request).await)
    }

    /// Calls `path` on all other members, and returns the names of those that do not succeed.
    pub(super) async fn members_that_fail(&self, path: &str, request: Bytes) -> Vec<String> {
        let mut members = self.core.metrics().members;
        members.remove(&self.id);
        let calls = members.into_iter().map(|(id, record)| {
            let call = self
                .client
                .call(id, Lane::Peer, path, request.clone(), limits::ROTATION_STEP_TIMEOUT);
            async move { call.await.is_err().then_some(record.name) }
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Waits for the revision in `body`, and then adopts the CA.
    pub(super) async fn handle_adopt_ca(self: &Arc<Self>, body: &[u8]) -> Result<Bytes, StatusError> {
        let revision = <[u8; 8]>::try_from(body).map_err(|e| StatusError::new(400, e.to_string()))?;
        let deadline = Instant::now() + limits::ROTATION_STEP_TIMEOUT;
        let applied = self.wait_applied(u64::from_be_bytes(revision), deadline).await;
        applied.map_err(|error| StatusError::new(503, error.reason))?;
        self.adopt_ca()
            .await
            .map_err(|e| StatusError::new(500, e.to_string()))?;
        Ok(Bytes::new())
    }

    /// Switches to the CA in the applied state if it is newer. It can be older while the log is being replayed.
    pub(super) async fn adopt_ca(self: &Arc<Self>) -> Result<(), NodeError> {
        let replicated = self.core.cluster_rows().rotated_ca();
        let Some(row) = replicated.filter(|row| row.generation > self.certificates().generation) else {
            return Ok(());
        };
        let key = self.unseal(SEAL_CONTEXT, &row.sealed_key).await?;
        let ca = CertificateAuthority::restore(row.certificate.into(), &key)?;
        let node = self.clone();
        run_blocking(move || {
            let _guard = node.credentials_lock.lock();
            if row.generation > node.certificates().generation {
                node.install_credentials(&NodeKey::restore(&node.key_store.node_key())?, &ca)?;
                tracing::info!(generation = row.generation, "switched to the new cluster CA");
            }
            Ok(())
        })
        .await
    }

    /// Signs `key` with `ca`, stores both, and uses them for new connections. Blocks on fsyncs. The caller must hold
    /// `credentials_lock`.
    pub(super) fn install_credentials(&self, key: &NodeKey, ca: &CertificateAuthority) -> Result<(), NodeError> {
        let cluster = self.identity.cluster;
        let certificate = sign_csr(ca, cluster, self.id, &key.create_csr()?)?;
        let pkcs8 = key.to_pkcs8().to_vec().into();
        let credentials = TlsCredentials::new(cluster, certificate.clone(), ca.certificate().clone(), pkcs8)?;
        self.key_store.rotate(key, &certificate, ca)?;
        self.credentials.replace(&credentials);
        Ok(())
    }
}

/// Completes the rotations of the CA and of this node's key that were missed or interrupted.
pub(super) async fn rotation_loop<M: StateMachine>(node: Arc<Node<M>>) {
    let mut failing = false;
    loop {
        let result = node.adopt_ca().await.and(node.resume_key_rotation().await);
        if let Err(error) = &result
            && !failing
        {
            tracing::warn!(%error, "failed to complete a rotation of the cluster CA or the node key; retrying");
        }
        failing = result.is_err();
        tokio::time::sleep(limits::RECONCILE_INTERVAL).await;
    }
}
