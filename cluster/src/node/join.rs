//! Joining a cluster: issuing tokens, admission on the leader, and the joining node's side.
//!
//! The replicated state validates tokens, and `membership` promotes the new learner to a voter unless it is permanent.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use argosy_util::error::Message;
use bytes::Bytes;
use rustls_pki_types::CertificateDer;
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

use super::find_leader::LeaderSearch;
use super::lifecycle::Node;
use super::messages::{JoinReplyV1, JoinRequestV1};
use super::{IssuedJoinToken, JoinOptions, limits, serve};
use crate::envelope::wire::Framed;
use crate::envelope::{AdmitNode, ApplyResult, Blob, ClusterCommand};
use crate::error::NodeError;
use crate::identity::{
    Identity, JoinToken, NodeKey, SealingKey, SecretsV1, check_empty, check_node_name, fingerprint,
    node_of_certificate, random, sha256, sign_csr, token_secret_hash,
};
use crate::raft::{CoreError, NodeRecord};
use crate::transport::{CallError, Lane, StatusError, join_request};
use crate::{NodeId, PeerAddress, StateMachine};

/// Status returned by a node that is not the leader.
const NOT_LEADER: u16 = 421;
/// Status of a permanent rejection, which must not be retried.
const REJECTED: u16 = 409;

impl<M: StateMachine> Node<M> {
    /// See [`Cluster::create_join_token`](crate::Cluster::create_join_token).
    pub(super) async fn create_join_token(self: &Arc<Self>, ttl: Duration) -> Result<IssuedJoinToken, NodeError> {
        if ttl.is_zero() || ttl > limits::MAX_TOKEN_TTL {
            return Err(NodeError::new(format!(
                "the lifetime of a join token must be greater than zero and at most {} days",
                limits::MAX_TOKEN_TTL.as_secs() / 86_400
            )));
        }

        // The token must pin the newest CA.
        let confirmed = self.linearize(limits::TOKEN_ISSUE_TIMEOUT).await;
        confirmed.map_err(|error| NodeError::new(format!("failed to issue a join token: {error}")))?;
        self.adopt_ca().await?;

        let mut addresses = vec![self.identity.peer_address.clone()];
        addresses.extend(self.peers.borrow().values().map(|peer| peer.address.clone()));
        let token = JoinToken {
            cluster: self.identity.cluster,
            ca_fingerprint: fingerprint(&self.certificates().ca),
            id: random()?,
            secret: Zeroizing::new(random()?),
            addresses,
        };

        let command = ClusterCommand::IssueJoinToken {
            token: token.id,
            secret_hash: token_secret_hash(&token.secret),
            expires_ms: now_ms().saturating_add(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
        };
        match self.submit_cluster_command(command, limits::TOKEN_ISSUE_TIMEOUT).await {
            Ok(ApplyResult::Done { .. }) => Ok(IssuedJoinToken {
                id: token.id,
                text: token.encode().to_string(),
            }),
            Ok(other) => Err(NodeError::new(format!(
                "failed to issue a join token: unexpected result {other:?}"
            ))),
            Err(error) => Err(NodeError::new(format!("failed to issue a join token: {error}"))),
        }
    }

    /// Routes a join request to the leader.
    pub(super) async fn admit(self: &Arc<Self>, request: JoinRequestV1) -> Result<Bytes, StatusError> {
        check_node_name(&request.name).map_err(|e| StatusError::new(REJECTED, e))?;
        check_peer_address(&request.peer_address).map_err(|e| StatusError::new(REJECTED, e))?;
        self.check_token(&request).await?;

        // Joins are rare, so each node handles only one at a time.
        let Ok(_guard) = self.admission_slot.try_acquire() else {
            return Err(StatusError::new(
                503,
                Message::hinted("another node is joining", "try again shortly"),
            ));
        };

        let deadline = Instant::now() + limits::MEMBERSHIP_TIMEOUT;
        let mut search = LeaderSearch::default();
        loop {
            let leader = self.find_leader(&mut search, deadline).await;
            let leader = leader.map_err(|reason| StatusError::new(503, reason.to_string()))?;
            search.avoid = Some(leader);

            let rejection = if leader == self.id {
                match self.admit_as_leader(&request).await {
                    Ok(reply) => return Ok(reply.encode()),
                    Err(rejection) => rejection,
                }
            } else {
                let remaining = deadline.saturating_duration_since(Instant::now());
                match self
                    .client
                    .call(leader, Lane::Peer, serve::JOIN, request.encode(), remaining)
                    .await
                {
                    Ok(reply) => return Ok(reply),
                    Err(CallError::Rejected { status, message: text }) => StatusError { status, message: text },
                    Err(error) => StatusError::new(503, error.to_string()),
                }
            };

            if rejection.status == REJECTED || rejection.status == 400 || Instant::now() >= deadline {
                return Err(rejection);
            }
            if rejection.status != NOT_LEADER {
                search.avoid = None;
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
    }

    /// Rejects an unknown token, so that it cannot take the admission slot from a valid one.
    ///
    /// A new token may not have been applied on this node yet, so a linearizable read precedes the rejection. These
    /// reads run one at a time.
    async fn check_token(&self, request: &JoinRequestV1) -> Result<(), StatusError> {
        if self.knows_token(request) {
            return Ok(());
        }
        let timed_out = |_| {
            StatusError::new(
                503,
                Message::hinted("too many join requests with unknown tokens", "try again shortly"),
            )
        };
        let _guard = timeout(limits::MEMBERSHIP_TIMEOUT, self.token_lookup_lock.lock())
            .await
            .map_err(timed_out)?;
        if !self.knows_token(request) {
            let applied = self.linearize(limits::TOKEN_LOOKUP_TIMEOUT).await;
            applied.map_err(|error| StatusError::new(503, error.reason))?;
        }
        if self.knows_token(request) {
            return Ok(());
        }
        Err(unknown_token_error())
    }

    fn knows_token(&self, request: &JoinRequestV1) -> bool {
        let secret_hash = token_secret_hash(&request.secret);
        self.core
            .cluster_rows()
            .join_token_is_known(&request.token, &secret_hash)
    }

    /// Admits a node if this node is the leader. Runs in its own task, so it completes even if the caller disconnects.
    pub(super) async fn admit_as_leader(self: &Arc<Self>, request: &JoinRequestV1) -> Result<JoinReplyV1, StatusError> {
        let node = self.clone();
        let request = request.clone();
        let task = tokio::spawn(async move {
            let timed_out = |_| StatusError::new(503, Message::hinted("admission timed out", "try again"));
            timeout(limits::MEMBERSHIP_TIMEOUT, node.add_member(&request))
                .await
                .map_err(timed_out)
                .flatten()
        });
        task.await
            .map_err(|e| StatusError::new(503, format!("admission was aborted: {e}")))
            .flatten()
    }

    /// Redeems the token, allocates a node ID, signs the certificate and adds the node as a learner.
    async fn add_member(self: &Arc<Self>, request: &JoinRequestV1) -> Result<JoinReplyV1, StatusError> {
        let _guard = self.membership_lock.lock().await;

        let metrics = self.core.metrics();
        if metrics.leader != Some(self.id) {
            return Err(StatusError::new(NOT_LEADER, "this node is not the leader"));
        }
        if metrics.members.len() >= limits::MAX_MEMBERS {
            return Err(StatusError::new(
                REJECTED,
                format!("the cluster already has {} members", metrics.members.len()),
            ));
        }

        let ca = self.adopt_ca().await.and_then(|()| self.authority());
        let ca = ca.map_err(|e| StatusError::new(503, e))?;

        let command = AdmitNode {
            token: request.token,
            secret_hash: token_secret_hash(&request.secret),
            now_ms: now_ms(),
            name: request.name.clone(),
            peer_address: request.peer_address.to_string(),
            request_hash: sha256(&request.csr.0),
        };

        // Only a request with a known token may cause a write to the log.
        if !self.knows_token(request) {
            return Err(unknown_token_error());
        }

        let node = match self.core.propose_cluster(ClusterCommand::AdmitNode(command)).await {
            Ok(ApplyResult::Admitted { node }) => NodeId(node),
            Ok(ApplyResult::Rejected(reason)) => return Err(StatusError::new(REJECTED, reason)),
            Ok(other) => return Err(StatusError::new(500, format!("unexpected result {other:?}"))),
            Err(error) => return Err(map_core_error(error)),
        };

        let certificate = sign_csr(&ca, self.identity.cluster, node, &request.csr.0)
            .map_err(|e| StatusError::new(REJECTED, e.to_string()))?;
        let record = NodeRecord {
            name: request.name.clone(),
            peer_address: request.peer_address.clone(),
            fingerprint: fingerprint(&certificate),
            next_fingerprint: None,
        };

        if request.learner {
            self.set_permanent_learner(node, true).await.map_err(map_core_error)?;
        }
        self.core.add_learner(node, record).await.map_err(map_core_error)?;
        self.refresh_peers();

        tracing::info!(%node, name = request.name, address = %request.peer_address, "node admitted");
        Ok(JoinReplyV1 {
            node,
            certificate: Blob(certificate.to_vec().into()),
            ca_certificate: Blob(ca.certificate().to_vec().into()),
            members: self
                .known_peers()
                .into_iter()
                .filter(|peer| peer.node != node)
                .collect(),
        })
    }
}

/// Checks that `address` is one that other nodes can connect to.
pub(super) fn check_peer_address(address: &PeerAddress) -> Result<(), NodeError> {
    if address.port() != 0 && !address.ip().is_some_and(|ip| ip.is_unspecified()) {
        return Ok(());
    }
    Err(NodeError::new(Message::hinted(
        format!("other nodes cannot connect to {address}"),
        "specify this machine's IP address or DNS name, and a port",
    )))
}

/// See [`Cluster::join`](crate::Cluster::join).
pub(super) async fn join(options: &JoinOptions) -> Result<NodeId, NodeError> {
    let token = JoinToken::parse(&options.token)?;
    check_empty(&options.dir)?;
    check_node_name(&options.name)?;
    check_peer_address(&options.peer_address)?;

    let key = NodeKey::generate()?;
    let passphrase = options.passphrase.clone();
    // Do everything that can fail locally before contacting the cluster.
    let seal = super::keys::run_blocking(move || passphrase.as_ref().map(SealingKey::new).transpose()).await?;

    let request = JoinRequestV1 {
        token: token.id,
        secret: *token.secret,
        name: options.name.clone(),
        peer_address: options.peer_address.clone(),
        learner: options.learner,
        csr: Blob(key.create_csr()?.into()),
    };
    let reply = request_join(&token, &request).await?;

    let to_error = |reason: &str| NodeError::new(format!("invalid response to the join request: {reason}"));
    let certificate = CertificateDer::from(reply.certificate.0.to_vec());
    let ca_certificate = CertificateDer::from(reply.ca_certificate.0.to_vec());
    if fingerprint(&ca_certificate) != token.ca_fingerprint {
        return Err(to_error("the CA does not match the token"));
    }
    if node_of_certificate(&certificate).map_err(|e| to_error(&e.to_string()))? != (token.cluster, reply.node) {
        return Err(to_error("the certificate was issued for a different node"));
    }

    let identity = Identity {
        cluster: token.cluster,
        node: reply.node,
        name: options.name.clone(),
        peer_address: options.peer_address.clone(),
        peers: reply.members,
        certificate,
        ca_certificate,
    };

    let dir = options.dir.clone();
    let secrets = SecretsV1::new(&key.to_pkcs8(), None, None);
    super::keys::run_blocking(move || identity.create(&dir, &secrets, seal.as_ref(), None)).await?;

    Ok(reply.node)
}

/// Tries each address in the token. Every attempt sends the same request, so a lost response is harmless.
async fn request_join(token: &JoinToken, request: &JoinRequestV1) -> Result<JoinReplyV1, NodeError> {
    let mut last_error = String::new();
    for round in 0..limits::MAX_JOIN_ROUNDS {
        if round > 0 {
            tokio::time::sleep(limits::JOIN_RETRY_DELAY).await;
        }
        for address in &token.addresses {
            match request_join_at(address, token, request).await {
                Ok(reply) => return Ok(reply),
                Err(CallError::Rejected {
                    status: REJECTED,
                    message: text,
                }) => {
                    return Err(NodeError::new(Message::caused(
                        "the cluster rejected the join request",
                        &text,
                    )));
                }
                Err(error) => last_error = error.to_string(),
            }
        }
    }

    let is_loopback = |address: &PeerAddress| address.ip().is_some_and(|ip| ip.is_loopback());
    let hint = if token.addresses.iter().all(is_loopback) {
        "check that the cluster is running; to join from another machine, change its loopback `peer_address` in \
         argosy.toml, restart it and create a new token"
    } else {
        "check that the cluster is running and reachable from this machine, and create a new token if the cluster \
         CA was rotated"
    };

    Err(NodeError::new(Message::hinted(
        format!(
            "none of the token's {} addresses accepted the join request (last error: {last_error})",
            token.addresses.len()
        ),
        hint,
    )))
}

async fn request_join_at(
    address: &PeerAddress,
    token: &JoinToken,
    request: &JoinRequestV1,
) -> Result<JoinReplyV1, CallError> {
    let body = request.encode();
    let response = join_request(
        address,
        token.cluster,
        token.ca_fingerprint,
        body,
        limits::JOIN_REQUEST_TIMEOUT,
    )
    .await?;
    JoinReplyV1::decode(&response).map_err(|e| CallError::Broken(format!("{address}: {e}")))
}

fn unknown_token_error() -> StatusError {
    StatusError::new(REJECTED, crate::envelope::CommandRejection::TokenUnknown)
}

fn map_core_error(error: CoreError) -> StatusError {
    let status = if matches!(error, CoreError::NotLeader { .. }) {
        NOT_LEADER
    } else {
        503
    };
    StatusError::new(status, error.to_string())
}

pub(super) fn now_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}
