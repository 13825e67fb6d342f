//! A node's control connection to a gateway: sends its state, and answers offers.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use argosy_events::Event;
use argosy_model::catalog::{BanTarget, Gateway, Object, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::GatewayStatement;
use argosy_net::gateway::{PassivePort, PassiveRequest};
use argosy_net::{Relayed, Socket};
use argosy_util::text::excerpt;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::link::{Link, LinkError};
use super::{Links, ReadinessCheck};
use crate::limits::{
    CONTROL_TIMEOUT, HANDSHAKE_TIMEOUT, HEARTBEAT_INTERVAL, MAX_GATEWAY_MESSAGE_BYTES, MAX_PASSIVE_CONNECTIONS,
    MAX_QUEUED_MESSAGES, MAX_TEXT_CHARS, MIN_HEARTBEAT_INTERVAL, OUTAGE, RECONNECT_DELAY,
};
use crate::server::canonical;
use crate::tls;
use crate::wire::{self, Config, Destination, FromGateway, FromNode, Heartbeat, Hello, Offer, Port, Request};

/// Keeps the control connection open until the link is closed.
pub(super) async fn run(links: Arc<Links>, link: Arc<Link>, is_ready: ReadinessCheck) {
    let mut outage = Outage::default();
    let reconnect = async {
        loop {
            let Err(error) = serve(&links, &link, &is_ready, &mut outage).await else {
                // The gateway has been enrolled, so a new link is about to replace this one.
                sleep(RECONNECT_DELAY).await;
                continue;
            };
            if let Some(control) = link.control.lock().take() {
                control.reservations.lock().clear();
            }
            outage.continues(&links, &link, error.to_string());
            sleep(RECONNECT_DELAY).await;
        }
    };
    tokio::select! {
        biased;
        _ = link.closed.wait() => {}
        () = reconnect => {}
    }
}

/// Since when there has been no control connection.
#[derive(Default)]
struct Outage(Option<Instant>);

impl Outage {
    fn continues(&mut self, links: &Links, link: &Link, reason: String) {
        let gateway = link.gateway.name.clone();
        let mut report = link.report.lock();
        report.error = Some(reason.clone());
        report.statement = GatewayStatement::default();
        let is_long = self.0.get_or_insert_with(Instant::now).elapsed() >= OUTAGE;
        if is_long && link.gateway.spec.is_in_service() && links.down.lock().insert(gateway.clone()) {
            tracing::warn!(%gateway, reason, "gateway unreachable");
            link.node.journal.record(Event::GatewayDown { gateway, reason });
        }
    }

    fn ends(&mut self, links: &Links, link: &Link) {
        self.0 = None;
        if let Some(gateway) = links.down.lock().take(&link.gateway.name) {
            tracing::info!(%gateway, "gateway reachable again");
            link.node.journal.record(Event::GatewayUp { gateway });
        }
    }
}

/// Serves one control connection until it fails, or enrolls the gateway.
async fn serve(
    links: &Arc<Links>,
    link: &Arc<Link>,
    is_ready: &ReadinessCheck,
    outage: &mut Outage,
) -> Result<(), LinkError> {
    let mut tunnel = link.open(&Request::Control(link.node.name.clone())).await?;
    let hello: Hello = timeout(
        HANDSHAKE_TIMEOUT,
        wire::receive(&mut tunnel.0, MAX_GATEWAY_MESSAGE_BYTES),
    )
    .await??;

    if link.gateway.spec.key().is_none() {
        let key = tls::peer_key(&tunnel).ok_or(LinkError::OtherIdentity)?;
        // The commit closes this link, which must not cancel the event.
        return tokio::spawn(link.clone().enroll(key, hello.proof))
            .await
            .map_err(io::Error::other)?;
    }

    let (sender, mut outgoing) = mpsc::channel(MAX_QUEUED_MESSAGES);
    let control = Arc::new(Control {
        sender,
        is_local: tunnel.tcp().peer_addr()?.ip().to_canonical().is_loopback(),
        reservations: Mutex::default(),
        last_reservation: AtomicU64::new(0),
    });
    *link.control.lock() = Some(control.clone());

    let (mut reader, mut writer) = tokio::io::split(&mut tunnel.0);
    let write = async {
        while let Some(message) = outgoing.recv().await {
            timeout(CONTROL_TIMEOUT, wire::send(&mut writer, &message)).await??;
        }
        Ok(())
    };

    let read = async {
        loop {
            match timeout(CONTROL_TIMEOUT, wire::receive(&mut reader, MAX_GATEWAY_MESSAGE_BYTES)).await?? {
                FromGateway::Report(statement) => {
                    outage.ends(links, link);
                    let mut report = link.report.lock();
                    report.error = None;
                    report.statement = shortened(statement);
                }
                FromGateway::Offer(offer) => {
                    let id = offer.id;
                    if control.accept(links, link, offer).is_none() {
                        control.send(FromNode::Decline(id)).await;
                    }
                }
                FromGateway::Listening(id, address) => control.on_listening(id, address).await,
            }
        }
    };

    tokio::select! {
        result = write => result,
        result = read => result,
        () = control.send_heartbeats(link, is_ready) => Ok(()),
    }
}

/// Makes the texts of a gateway safe to show.
fn shortened(mut statement: GatewayStatement) -> GatewayStatement {
    for text in statement.failures.values_mut().chain([&mut statement.version]) {
        *text = excerpt(text, MAX_TEXT_CHARS);
    }
    statement
}

/// Returns what `gateway` needs to know at the time `now`.
fn config(view: &View, gateway: &Object<Gateway>, now: UnixMillis) -> Config {
    let services = view.services.values().filter_map(|service| {
        let port = Port {
            number: service.spec.port_on_gateway(&gateway.name)?,
            max_connections: service.spec.max_connections(),
            max_connections_per_address: service.spec.max_connections_per_address,
        };
        Some((service.name.clone(), port))
    });
    // An automatic ban blocks only passwords, which a gateway cannot tell from keys.
    let bans = view.bans.values().filter_map(|ban| match ban.spec.target {
        BanTarget::Network(network) if !ban.spec.automatic && ban.spec.until.is_none_or(|until| now < until) => {
            Some(network)
        }
        _ => None,
    });
    Config {
        address: gateway.spec.service_address,
        services: services.collect(),
        bans: bans.collect(),
        client_networks: gateway.spec.client_networks.clone(),
    }
}

/// An open control connection.
pub(super) struct Control {
    sender: mpsc::Sender<FromNode>,
    /// Whether the gateway runs on this machine.
    is_local: bool,
    reservations: Mutex<HashMap<u64, Reservation>>,
    last_reservation: AtomicU64,
}

/// A passive port that an FTP session has asked for.
struct Reservation {
    request: PassiveRequest,
    /// Taken when the gateway has answered.
    reply: Option<oneshot::Sender<Result<SocketAddr, String>>>,
    address: Option<SocketAddr>,
    connections: mpsc::Sender<(Socket, IpAddr)>,
}

/// Ends a reservation when it is dropped.
struct Release(Arc<Control>, u64);

impl Drop for Release {
    fn drop(&mut self) {
        let control = self.0.clone();
        let id = self.1;
        let reservation = control.reservations.lock().remove(&id);
        // If possible it is queued at once, so that it precedes the session's next reservation.
        if let Some(address) = reservation.and_then(|reservation| reservation.address)
            && control.sender.try_send(FromNode::Release(id, address)).is_err()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move { control.send(FromNode::Release(id, address)).await });
        }
    }
}

impl Control {
    /// Queues a message. It is dropped if the connection has failed.
    async fn send(&self, message: FromNode) {
        let _ = self.sender.send(message).await;
    }

    async fn send_heartbeats(&self, link: &Link, is_ready: &ReadinessCheck) {
        let node = &link.node;
        let mut sent = None;
        let mut revisions = node.revisions();

        loop {
            revisions.mark_unchanged();
            let view = node.view();
            // Nothing more is sent to a gateway that is about to be cut off.
            if let Some(gateway) = view
                .gateways
                .get(&link.gateway.name)
                .filter(|gateway| link.serves(&gateway.spec))
            {
                let config = config(&view, gateway, node.clock.now());
                if sent.as_ref() != Some(&config) {
                    self.send(FromNode::Config(sent.insert(config).clone())).await;
                }

                let heartbeat = Heartbeat {
                    revision: view.revision,
                    ready: is_ready(),
                    weight: gateway.spec.weights.get(&node.name).copied().unwrap_or(1),
                };
                self.send(FromNode::Heartbeat(heartbeat)).await;
            }

            sleep(MIN_HEARTBEAT_INTERVAL).await;
            let _ = timeout(HEARTBEAT_INTERVAL - MIN_HEARTBEAT_INTERVAL, revisions.changed()).await;
        }
    }

    /// Starts to open the tunnel for an offer. Returns `None` if the node does not take the client.
    fn accept(self: &Arc<Self>, links: &Arc<Links>, link: &Arc<Link>, offer: Offer) -> Option<()> {
        let peer = canonical(offer.client);
        let name = &link.gateway.name;
        let view = link.node.view();
        let networks = &view.gateways.get(name)?.spec.client_networks;
        if !is_possible_client(peer.ip(), self.is_local) || !networks.may_report(peer.ip()) {
            return None;
        }

        let permit = link.opening.clone().try_acquire_owned().ok()?;
        let deliver: Box<dyn FnOnce(Box<Relayed>) + Send> = match &offer.to {
            Destination::Service(service) => {
                let admit = links.listener(service, name)?.reserve();
                Box::new(move |relayed| admit(relayed, canonical(offer.local)))
            }
            Destination::Passive(id) => {
                let reservations = self.reservations.lock();
                let expects = |reservation: &&Reservation| {
                    reservation
                        .request
                        .clients
                        .is_none_or(|clients| clients.contains(&peer.ip()))
                };
                let place = reservations
                    .get(id)
                    .filter(expects)?
                    .connections
                    .clone()
                    .try_reserve_owned()
                    .ok()?;
                Box::new(move |relayed| drop(place.send((Socket::Relayed(relayed), peer.ip()))))
            }
        };

        let this = self.clone();
        let link = link.clone();
        let gateway = links.gateway(name);
        tokio::spawn(async move {
            match link.open(&Request::Accept(offer.id)).await {
                Ok(tunnel) => deliver(Box::new(Relayed { tunnel, gateway, peer })),
                Err(error) => {
                    tracing::debug!(gateway = %link.gateway.name, %error, "failed to open a tunnel");
                    this.send(FromNode::Decline(offer.id)).await;
                }
            }
            drop(permit);
        });

        Some(())
    }

    /// Reserves a passive port. Cancel safe.
    pub(super) async fn listen(self: Arc<Self>, request: PassiveRequest) -> io::Result<PassivePort> {
        let id = self.last_reservation.fetch_add(1, Ordering::Relaxed);
        let (reply, replied) = oneshot::channel();
        let (sender, connections) = mpsc::channel(MAX_PASSIVE_CONNECTIONS);
        let reservation = Reservation {
            request: request.clone(),
            reply: Some(reply),
            address: None,
            connections: sender,
        };
        self.reservations.lock().insert(id, reservation);

        let release = Release(self.clone(), id);
        self.sender
            .send(FromNode::Listen(id, request))
            .await
            .map_err(|_| io::ErrorKind::NotConnected)?;
        let address = replied.await.map_err(|_| io::ErrorKind::NotConnected)?;

        Ok(PassivePort {
            port: address
                .map_err(|reason| io::Error::other(excerpt(&reason, MAX_TEXT_CHARS)))?
                .port(),
            connections,
            reservation: Box::new(release),
        })
    }

    async fn on_listening(&self, id: u64, address: Result<SocketAddr, String>) {
        let reply = self.reservations.lock().get_mut(&id).and_then(|reservation| {
            reservation.address = address.as_ref().ok().copied();
            reservation.reply.take()
        });
        match (reply, address) {
            (Some(reply), address) => drop(reply.send(address)),
            (None, Ok(address)) => self.send(FromNode::Release(id, address)).await,
            (None, Err(_)) => {}
        }
    }
}

/// Returns whether a gateway can have a client at `address`. Only one on the node's machine shares its loopback network.
fn is_possible_client(address: IpAddr, is_local: bool) -> bool {
    !address.is_unspecified() && !address.is_multicast() && (is_local || !address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the messages at the start of `stream`, each of which must survive being sent again.
    fn receive_all<T: serde::Serialize + serde::de::DeserializeOwned>(mut stream: &[u8]) -> Vec<T> {
        use futures_util::FutureExt;
        let receive = |stream: &mut &[u8]| {
            wire::receive::<T>(stream, MAX_GATEWAY_MESSAGE_BYTES)
                .now_or_never()
                .unwrap()
        };
        let messages = Vec::from_iter(std::iter::from_fn(|| receive(&mut stream).ok()));
        for message in &messages {
            let mut sent = Vec::new();
            wire::send(&mut sent, message).now_or_never().unwrap().unwrap();
            receive(&mut &sent[..]).unwrap();
        }
        messages
    }

    /// The input is read as the messages of either side of a tunnel.
    #[test]
    fn fuzz_gateway() {
        argosy_fuzz::run("gateway", |input| {
            let stream = argosy_fuzz::frames(input);
            receive_all::<Request>(&stream);
            receive_all::<Hello>(&stream);
            receive_all::<wire::Connected>(&stream);
            receive_all::<FromNode>(&stream);
            for message in receive_all(&stream) {
                if let FromGateway::Report(statement) = message {
                    let GatewayStatement { version, failures, .. } = shortened(statement);
                    assert!(
                        !failures
                            .values()
                            .chain([&version])
                            .any(|text| text.contains(char::is_control))
                    );
                }
            }
        });
    }

    #[test]
    fn remote_gateway_cannot_claim_loopback() {
        for (address, remote, local) in [
            ("192.0.2.7:1", true, true),
            ("127.0.0.9:1", false, true),
            ("[::1]:1", false, true),
            ("[::ffff:127.0.0.1]:1", false, true),
            ("0.0.0.0:1", false, false),
            ("[ff02::1]:1", false, false),
        ] {
            let address = canonical(address.parse().unwrap()).ip();
            assert_eq!(
                [false, true].map(|is_local| is_possible_client(address, is_local)),
                [remote, local],
                "{address}"
            );
        }
    }
}
