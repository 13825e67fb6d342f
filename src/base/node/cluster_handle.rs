//! The cluster operations that components use, as a trait.
//!
//! [`argosy_cluster::Cluster`] implements and documents them. Tests use an in-process fake.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::{
    Backup, BackupError, CaError, Cluster, ClusterCertificates, ClusterStatus, Committed, IssuedJoinToken, NodeError,
    NodeId, Passphrase, PeerError, ProposeError, ReadError, RequestId, Row, RowQuery, StateMachine,
};
use argosy_model::catalog::{Command, EncodedCommand, Outcome, View};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// A node's interface to the cluster. Each method corresponds to the [`Cluster`] method of the same name.
#[expect(missing_docs, reason = "the methods are documented on `Cluster`")]
pub trait ClusterHandle: Send + Sync + 'static {
    fn propose_request(
        &self,
        request: RequestId,
        body_hash: Option<[u8; 32]>,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Committed<Outcome>, ProposeError>>;
    fn view(&self) -> Arc<View>;
    fn revisions(&self) -> watch::Receiver<u64>;
    fn rows(&self, query: RowQuery) -> BoxFuture<'_, Result<Vec<Row>, ReadError>>;
    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<u64, ReadError>>;
    fn applied(&self, revision: u64, deadline: Duration) -> BoxFuture<'_, Result<(), ReadError>>;
    fn backup(
        &self,
        passphrase: Passphrase,
        now_ms: i64,
        attachments: Vec<argosy_cluster::Attachment>,
    ) -> BoxFuture<'_, Result<Backup, BackupError>>;
    fn status(&self) -> ClusterStatus;
    fn feature_level(&self) -> u32;
    fn id(&self) -> NodeId;
    fn call(
        &self,
        node: NodeId,
        route: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>>;
    fn create_join_token(&self, ttl: Duration) -> BoxFuture<'_, Result<IssuedJoinToken, NodeError>>;
    fn known_nodes(&self) -> BTreeMap<NodeId, String>;
    fn remove_node(&self, node: NodeId) -> BoxFuture<'_, Result<(), NodeError>>;
    fn transfer_leadership(&self, node: Option<NodeId>) -> BoxFuture<'_, Result<(), NodeError>>;
    fn set_voter(&self, node: NodeId, voter: bool) -> BoxFuture<'_, Result<(), NodeError>>;
    fn seal(&self, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, NodeError>;
    fn unseal<'a>(
        &'a self,
        context: &'a [u8],
        sealed: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, NodeError>>;
    fn data_key_id(&self) -> u32;
    fn derive(&self, context: &[u8]) -> Option<Zeroizing<[u8; 32]>>;
    fn leader_contact_age(&self) -> Duration;
    fn certificates(&self) -> ClusterCertificates;
    fn rotate_ca(&self, overlap: Duration) -> BoxFuture<'_, Result<Vec<String>, CaError>>;
    fn retire_previous_ca(&self) -> BoxFuture<'_, Result<Vec<String>, CaError>>;
    fn rotate_node_key(&self, node: NodeId) -> BoxFuture<'_, Result<[u8; 32], NodeError>>;
}

// Generic, so that this crate and the features above it do not depend on the rules of the catalog.
impl<M> ClusterHandle for Cluster<M>
where
    M: StateMachine<Command = EncodedCommand, Outcome = Outcome, View = View>,
{
    fn propose_request(
        &self,
        request: RequestId,
        body_hash: Option<[u8; 32]>,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Committed<Outcome>, ProposeError>> {
        let command = command.encode();
        match body_hash {
            Some(body_hash) => Box::pin(Self::propose_request(self, request, body_hash, command, deadline)),
            None => Box::pin(Self::propose(self, request, command, deadline)),
        }
    }

    fn derive(&self, context: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
        Self::derive(self, context)
    }

    fn leader_contact_age(&self) -> Duration {
        Self::leader_contact_age(self)
    }

    fn view(&self) -> Arc<View> {
        Self::view(self)
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        Self::revisions(self)
    }

    fn rows(&self, query: RowQuery) -> BoxFuture<'_, Result<Vec<Row>, ReadError>> {
        Box::pin(Self::rows(self, query))
    }

    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<u64, ReadError>> {
        Box::pin(Self::linearize(self, deadline))
    }

    fn applied(&self, revision: u64, deadline: Duration) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(Self::applied(self, revision, deadline))
    }

    fn backup(
        &self,
        passphrase: Passphrase,
        now_ms: i64,
        attachments: Vec<argosy_cluster::Attachment>,
    ) -> BoxFuture<'_, Result<Backup, BackupError>> {
        Box::pin(Self::backup(self, passphrase, now_ms, attachments))
    }

    fn status(&self) -> ClusterStatus {
        Self::status(self)
    }

    fn certificates(&self) -> ClusterCertificates {
        Self::certificates(self)
    }

    fn rotate_ca(&self, overlap: Duration) -> BoxFuture<'_, Result<Vec<String>, CaError>> {
        Box::pin(Self::rotate_ca(self, overlap))
    }

    fn retire_previous_ca(&self) -> BoxFuture<'_, Result<Vec<String>, CaError>> {
        Box::pin(Self::retire_previous_ca(self))
    }

    fn rotate_node_key(&self, node: NodeId) -> BoxFuture<'_, Result<[u8; 32], NodeError>> {
        Box::pin(Self::rotate_node_key(self, node))
    }

    fn feature_level(&self) -> u32 {
        Self::feature_level(self)
    }

    fn id(&self) -> NodeId {
        Self::id(self)
    }

    fn call(
        &self,
        node: NodeId,
        route: &'static str,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(Self::call(self, node, route, request, deadline))
    }

    fn create_join_token(&self, ttl: Duration) -> BoxFuture<'_, Result<IssuedJoinToken, NodeError>> {
        Box::pin(Self::create_join_token(self, ttl))
    }

    fn known_nodes(&self) -> BTreeMap<NodeId, String> {
        Self::known_nodes(self)
    }

    fn remove_node(&self, node: NodeId) -> BoxFuture<'_, Result<(), NodeError>> {
        Box::pin(Self::remove_node(self, node))
    }

    fn transfer_leadership(&self, node: Option<NodeId>) -> BoxFuture<'_, Result<(), NodeError>> {
        Box::pin(Self::transfer_leadership(self, node))
    }

    fn set_voter(&self, node: NodeId, voter: bool) -> BoxFuture<'_, Result<(), NodeError>> {
        Box::pin(Self::set_voter(self, node, voter))
    }

    fn seal(&self, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, NodeError> {
        Self::seal(self, context, secret)
    }

    fn unseal<'a>(
        &'a self,
        context: &'a [u8],
        sealed: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, NodeError>> {
        Box::pin(Self::unseal(self, context, sealed))
    }

    fn data_key_id(&self) -> u32 {
        Self::data_key_id(self)
    }
}
