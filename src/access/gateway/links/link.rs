//! A node's connections to one gateway with one address and one set of keys.

use std::io;
use std::sync::{Arc, Weak};

use argosy_crypto::gateway::{PrivateKey, PublicKey, is_valid_proof};
use argosy_events::Event;
use argosy_model::catalog::{Gateway, GatewayKeys, Kind, Object, ObjectKey, Precondition, Secret, Transaction};
use argosy_model::health::GatewayReport;
use argosy_net::Tunnel;
use argosy_net::dial::{self, DialError};
use argosy_net::gateway::Target;
use argosy_node::{CommitError, NodeHandle};
use argosy_util::connection::describe;
use argosy_util::text::excerpt;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{OnceCell, Semaphore, SetOnce};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::control::Control;
use crate::limits::{ENROLLMENT_TIMEOUT, HANDSHAKE_TIMEOUT, MAX_OPENING_TUNNELS, MAX_TEXT_CHARS};
use crate::tls;
use crate::wire::{self, Request};

/// Why a node has no connection to a gateway.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("the gateway does not respond")]
    Timeout(#[from] Elapsed),
    #[error("the connection to the gateway was closed")]
    Closed,
    #[error("the connection to the gateway failed: {}", excerpt(&describe(.0), MAX_TEXT_CHARS))]
    Io(#[source] io::Error),
    #[error(
        "the program at this address does not have the gateway's identity or token; check the address, or get a new \
         token with `argosy gateway rotate`"
    )]
    OtherIdentity,
    #[error("the gateway has no valid token; get a new one with `argosy gateway rotate`")]
    NoToken,
    #[error(
        "a restored cluster does not connect to it yet; if the original cluster is down, run `argosy node job resume`"
    )]
    Restored,
    #[error("this node cannot decrypt its key for the gateway")]
    Key,
    #[error("failed to store the gateway's key: {0}")]
    Enrollment(#[from] CommitError),
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(
                rustls::Error::InvalidCertificate(_)
                | rustls::Error::AlertReceived(_)
                | rustls::Error::InvalidMessage(_),
            ) => Self::OtherIdentity,
            _ if matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof) => Self::Closed,
            _ => Self::Io(error),
        }
    }
}

/// The connections to one gateway.
pub(super) struct Link {
    pub(super) node: NodeHandle,
    /// The resource when the link was created. Its address and keys are still the same.
    pub(super) gateway: Arc<Object<Gateway>>,
    pub(super) report: Mutex<GatewayReport>,
    /// Set while the control connection is open.
    pub(super) control: Mutex<Option<Arc<Control>>>,
    /// Limits the tunnels that are being opened for offers.
    pub(super) opening: Arc<Semaphore>,
    pub(super) closed: SetOnce<()>,
    tls: OnceCell<Arc<rustls::ClientConfig>>,
    sockets: Mutex<Vec<Weak<TcpStream>>>,
}

impl Link {
    pub(super) fn new(node: NodeHandle, gateway: Arc<Object<Gateway>>) -> Arc<Self> {
        let report = GatewayReport {
            enrolled: gateway.spec.key().is_some(),
            error: Some("the node is connecting".to_owned()),
            ..GatewayReport::default()
        };
        Arc::new(Self {
            node,
            gateway,
            report: Mutex::new(report),
            control: Mutex::default(),
            opening: Arc::new(Semaphore::new(MAX_OPENING_TUNNELS)),
            closed: SetOnce::new(),
            tls: OnceCell::new(),
            sockets: Mutex::default(),
        })
    }

    /// Returns whether the link is still right for the resource.
    pub(super) fn serves(&self, current: &Gateway) -> bool {
        let public_keys = |spec: &Gateway| spec.keys.as_ref().map(|keys| (keys.token_key, keys.gateway_key));
        current.enabled
            && current.address == self.gateway.spec.address
            && public_keys(current) == public_keys(&self.gateway.spec)
    }

    /// Ends every connection to the gateway, and allows no new one.
    pub(super) fn close(&self) {
        let _ = self.closed.set(());
        for socket in self.sockets.lock().drain(..).filter_map(|socket| socket.upgrade()) {
            let _ = rustix::net::shutdown(&*socket, rustix::net::Shutdown::Both);
        }
    }

    /// Returns the keys, unless the gateway can neither be recognized nor enrolled with them.
    fn keys(&self) -> Result<&GatewayKeys, LinkError> {
        let is_usable =
            |keys: &&GatewayKeys| keys.gateway_key.is_some() || self.node.clock.now() < keys.token_expires_at;
        self.gateway
            .spec
            .keys
            .as_ref()
            .filter(is_usable)
            .ok_or(LinkError::NoToken)
    }

    /// Opens a connection and sends its first message.
    pub(super) async fn open(&self, request: &Request) -> Result<Tunnel, LinkError> {
        // The gateway cannot tell a copy from the original, and would give it a share of the clients.
        if self.node.view().operational.may_be_copy() {
            return Err(LinkError::Restored);
        }

        let keys = self.keys()?;
        let config = self.tls.get_or_try_init(async || {
            let context = Secret::context(Kind::Gateway, &self.gateway.name);
            let key = self.node.unseal(&context, &keys.node_key.sealed).await.ok();
            let key = key.and_then(|key| PrivateKey::from_bytes(&key));
            key.and_then(|key| tls::client_config(&key, keys.gateway_key).ok())
                .ok_or(LinkError::Key)
        });
        let config = config.await?.clone();

        let (host, port) = self.gateway.spec.endpoint().unwrap_or_default();
        let target = Target {
            host: host.to_owned(),
            port,
            source: None,
        };
        let socket = dial::connect_to(&target, HANDSHAKE_TIMEOUT, &drop).await?;
        let mut tunnel = timeout(HANDSHAKE_TIMEOUT, tls::connect(config, socket)).await??;

        self.register(&tunnel)?;
        timeout(HANDSHAKE_TIMEOUT, wire::send(&mut tunnel.0, request)).await??;
        Ok(tunnel)
    }

    fn register(&self, tunnel: &Tunnel) -> Result<(), LinkError> {
        let mut sockets = self.sockets.lock();
        if self.closed.initialized() {
            return Err(LinkError::Closed);
        }
        if sockets.len() == sockets.capacity() {
            sockets.retain(|socket| socket.strong_count() > 0);
            let open = sockets.len();
            sockets.reserve(open);
        }
        sockets.push(Arc::downgrade(tunnel.tcp()));
        Ok(())
    }

    /// Pins the key of a gateway that proves to have had the token. Of several nodes that try, one succeeds.
    pub(super) async fn enroll(self: Arc<Self>, key: PublicKey, proof: Vec<u8>) -> Result<(), LinkError> {
        if !is_valid_proof(&self.keys()?.token_key, &key, &proof) {
            return Err(LinkError::OtherIdentity);
        }

        let view = self.node.view();
        let name = self.gateway.name.clone();
        let Some(current) = view.gateways.get(&name).filter(|current| self.serves(&current.spec)) else {
            return Ok(());
        };

        let mut spec = current.spec.clone();
        spec.keys.iter_mut().for_each(|keys| keys.gateway_key = Some(key));
        let object = ObjectKey {
            kind: Kind::Gateway,
            name: name.clone(),
        };
        let transaction = Transaction {
            expected: vec![(object, Precondition::Revision(current.revision))],
            puts: vec![(name.clone(), spec.into())],
            ..Transaction::default()
        };
        self.node.propose(transaction).commit(ENROLLMENT_TIMEOUT).await?;

        self.node.journal.record(Event::GatewayEnrolled {
            gateway: name,
            public_key: hex::encode(key),
        });
        Ok(())
    }
}
