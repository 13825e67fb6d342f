//! An attacker who has taken over a gateway, with its identity and its address.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_crypto::gateway::{PrivateKey, Token};
use argosy_gateway::wire::{self, Destination, FromGateway, FromNode, Hello, Offer, Request};
use argosy_gateway::{Identity, tls};
use argosy_model::health::GatewayStatement;
use argosy_net::Tunnel;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::{Gateway, NODE_PORT, await_event, await_output, cli, events};
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, limits};

const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// An address that the cluster trusts in every way when it connects directly.
const TRUSTED: &str = "192.0.2.7";

struct Attacker {
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    proof: Vec<u8>,
}

/// A control connection, whose heartbeats are answered.
struct Control {
    sender: mpsc::Sender<FromGateway>,
    messages: mpsc::UnboundedReceiver<FromNode>,
}

impl Attacker {
    async fn new(gateway: &Gateway) -> Self {
        let identity = Identity::generate(&Token::parse(&gateway.token).unwrap()).unwrap();
        let key = PrivateKey::from_bytes(&identity.private_key).unwrap();
        Self {
            listener: TcpListener::bind(gateway.port(NODE_PORT)).await.unwrap(),
            tls: tls::server_config(&key, identity.node_key).unwrap(),
            proof: identity.proof,
        }
    }

    async fn accept(&self) -> (Tunnel, Request) {
        loop {
            let socket = self.listener.accept().await.unwrap().0;
            if let Ok(mut tunnel) = tls::accept(self.tls.clone(), socket).await
                && let Ok(request) = wire::receive(&mut tunnel.0, MAX_MESSAGE_BYTES).await
            {
                return (tunnel, request);
            }
        }
    }

    async fn greet(&self, proof: &[u8]) -> Tunnel {
        let (mut tunnel, request) = self.accept().await;
        assert!(matches!(request, Request::Control(_)), "{request:?}");
        let proof = proof.to_vec();
        wire::send(&mut tunnel.0, &Hello { proof }).await.unwrap();
        tunnel
    }

    async fn control(&self, statement: GatewayStatement) -> Control {
        let mut tunnel = self.greet(&self.proof).await;
        let (sender, mut outgoing) = mpsc::channel(16);
        let (incoming, messages) = mpsc::unbounded_channel();
        let reports = sender.clone();
        tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(&mut tunnel.0);
            let write = async {
                while let Some(message) = outgoing.recv().await {
                    let _ = wire::send(&mut writer, &message).await;
                }
            };
            let read = async {
                while let Ok(message) = wire::receive(&mut reader, MAX_MESSAGE_BYTES).await {
                    let FromNode::Heartbeat(heartbeat) = message else {
                        let _ = incoming.send(message);
                        continue;
                    };
                    let mut statement = statement.clone();
                    statement.revision = heartbeat.revision;
                    let _ = reports.send(FromGateway::Report(statement)).await;
                }
            };
            tokio::select! { () = write => {}, () = read => {} }
        });
        Control { sender, messages }
    }

    /// Claims a client, and returns its tunnel unless the node declines.
    async fn offer(&self, control: &mut Control, to: Destination, client: &str) -> Option<Tunnel> {
        let client = SocketAddr::new(client.parse().unwrap(), 4711);
        let local = ([127, 0, 0, 1], 1).into();
        let offer = Offer {
            id: 1,
            to,
            client,
            local,
        };
        control.sender.send(FromGateway::Offer(offer)).await.unwrap();
        let declined = async { while !matches!(control.messages.recv().await.unwrap(), FromNode::Decline(_)) {} };
        tokio::select! {
            (tunnel, _) = self.accept() => Some(tunnel),
            () = declined => None,
        }
    }
}

fn service(name: &str) -> Destination {
    Destination::Service(name.parse().unwrap())
}

/// Sends an FTP command, unless it is empty, and returns the next line. That is empty if the connection has ended.
async fn exchange(tunnel: &mut Tunnel, command: &str) -> String {
    if !command.is_empty() {
        let _ = tunnel.0.write_all(format!("{command}\r\n").as_bytes()).await;
        let _ = tunnel.0.flush().await;
    }
    let mut line = String::new();
    while let Ok(byte) = tunnel.0.read_u8().await
        && byte != b'\n'
    {
        line.push(byte.into());
    }
    line
}

async fn log_in(mut tunnel: Tunnel, name: &str, password: &str) -> (Tunnel, String) {
    exchange(&mut tunnel, "").await;
    exchange(&mut tunnel, &format!("USER {name}")).await;
    let reply = exchange(&mut tunnel, &format!("PASS {password}")).await;
    (tunnel, reply)
}

fn run(test: impl Future<Output = ()>) {
    let limited = async { tokio::time::timeout(4 * limits::START, test).await };
    Runtime::new().unwrap().block_on(limited).unwrap();
}

#[test]
#[ignore = "full: slow"]
fn gateway_reaches_only_published_services_and_earns_no_trust() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let gateway = Gateway::create(&cluster, "dmz-1");
    let account = Account::create(&cluster);
    let inside = Service::create_as(&cluster, "ftp", &json!({}));
    let flags =
        format!("--gateway dmz-1 --publish-unencrypted true --proxy-network 127.0.0.0/8 --proxy-network {TRUSTED}");
    cli(&cluster, &format!("service create ftp --type ftp --port 7021 {flags}")).assert_ok();
    let change_settings = |spec| {
        let objects = json!({"objects": [{"kind": "settings", "name": "cluster", "spec": spec}]});
        cluster
            .cli(0, &["apply", "-f", "-", "--overwrite"], objects.to_string().as_bytes())
            .assert_ok();
    };
    run(async {
        let attacker = Attacker::new(&gateway).await;
        let _enrollment = attacker.greet(&attacker.proof).await;
        let mut control = attacker.control(GatewayStatement::default()).await;
        let config = serde_json::to_value(control.messages.recv().await).unwrap();
        let port = json!({"number": 7021, "max_connections": 20_000, "max_connections_per_address": 1_000});
        let expected =
            json!({"address": gateway.address, "services": {"ftp": port}, "bans": [], "client_networks": "any"});
        assert_eq!(config["config"], expected);

        for to in ["admin", "peer", "sftp", &inside.name]
            .map(service)
            .into_iter()
            .chain([Destination::Passive(0)])
        {
            assert!(
                attacker.offer(&mut control, to.clone(), TRUSTED).await.is_none(),
                "{to:?}"
            );
        }
        let mut connect = async |client| attacker.offer(&mut control, service("ftp"), client).await;
        assert!(connect("0.0.0.0").await.is_none());

        let mut tunnel = connect(TRUSTED).await.unwrap();
        assert!(
            exchange(&mut tunnel, "PROXY TCP4 10.0.0.1 10.0.0.2 1 2")
                .await
                .starts_with("220")
        );
        assert_eq!(exchange(&mut tunnel, "USER anyone").await, "");

        // The gateway claims the address of a machine inside, so that the node would connect to it.
        let victim = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        victim.set_nonblocking(true).unwrap();
        let (mut tunnel, reply) = log_in(connect("127.0.0.1").await.unwrap(), &account.name, &account.password).await;
        assert!(reply.starts_with("230"), "{reply}");
        let port = victim.local_addr().unwrap().port();
        exchange(&mut tunnel, &format!("EPRT |1|127.0.0.1|{port}|")).await;
        let (_, (_, request)) = tokio::join!(exchange(&mut tunnel, "LIST"), attacker.accept());
        assert!(
            matches!(&request, Request::Connect(target) if target.port == port),
            "{request:?}"
        );
        assert!(victim.accept().is_err());

        change_settings(json!({"mfa": {"required_for": [{"except_networks": [TRUSTED]}]}}));
        let (_, reply) = log_in(connect(TRUSTED).await.unwrap(), &account.name, &account.password).await;
        assert!(reply.starts_with("530"), "{reply}");

        change_settings(
            json!({"login_delay": "0s", "throttle": {"max_failures_per_address": 2, "exempt_networks": [TRUSTED]}}),
        );
        for password in ["first", "second", "third"] {
            log_in(connect(TRUSTED).await.unwrap(), "nobody", password).await;
        }
        await_output(&cluster, "ban list", TRUSTED);
        let (_, reply) = log_in(connect(TRUSTED).await.unwrap(), &account.name, &account.password).await;
        assert!(!reply.starts_with("230"), "{reply}");

        // The node enforces bans itself.
        cli(&cluster, "ban create scanner --network 198.51.100.0/24 --wait").assert_ok();
        assert!(
            !exchange(&mut connect("198.51.100.1").await.unwrap(), "")
                .await
                .starts_with("220")
        );

        // It also enforces the client networks, for sessions too. A private one must be listed.
        assert!(connect("10.1.0.1").await.is_none());
        cli(&cluster, "gateway set dmz-1 --client-network 10.1.0.0/16 --wait").assert_ok();
        change_settings(json!({"mfa": {"required_for": []}}));
        let (mut inside, reply) = log_in(connect("10.1.0.1").await.unwrap(), &account.name, &account.password).await;
        assert!(reply.starts_with("230"), "{reply}");
        cli(&cluster, "gateway set dmz-1 --client-network 0.0.0.0/0 --wait").assert_ok();
        let _ = inside.0.read_to_end(&mut Vec::new()).await;
        for claimed in ["10.1.0.1", "::ffff:10.1.0.1", "2001:db8::1"] {
            assert!(connect(claimed).await.is_none(), "{claimed}");
        }

        let mut tunnel = connect("203.0.113.1").await.unwrap();
        assert!(exchange(&mut tunnel, "").await.starts_with("220"));
        cli(&cluster, "gateway delete dmz-1 --yes --wait").assert_ok();
        assert_eq!(exchange(&mut tunnel, "NOOP").await, "");
    });
    assert_eq!(events(&cluster, "login-accepted").len(), 2);
}

#[test]
#[ignore = "full: repeats a rule through a gateway"]
fn node_bounds_what_a_gateway_sends() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let gateway = Gateway::create(&cluster, "dmz-1");
    cli(&cluster, "service set sftp --gateway dmz-1").assert_ok();
    run(async {
        let attacker = Attacker::new(&gateway).await;
        let _forgery = attacker.greet(&[0; 64]).await;
        await_output(&cluster, "gateway show dmz-1", "does not have the gateway's identity");
        assert_eq!(events(&cluster, "gateway-enrolled").first(), None);
        let _enrollment = attacker.greet(&attacker.proof).await;
        await_event(&cluster, "gateway-enrolled", |_| true);

        for garbage in [&b"\xff\xff\xff\xff"[..], b"\0\0\0\x02{}", b"\0\0\0\x0b{\"listen\":1}"] {
            let mut tunnel = attacker.greet(&attacker.proof).await;
            tunnel.0.write_all(garbage).await.unwrap();
            tunnel.0.flush().await.unwrap();
            let _ = tunnel.0.read_to_end(&mut Vec::new()).await;
        }

        let text = format!("\x1b[2Jforged\n{}", "x".repeat(20_000));
        let statement = GatewayStatement {
            version: text.clone(),
            failures: ["sftp", "invented"]
                .map(|name| (name.parse().unwrap(), text.clone()))
                .into(),
            connections: u64::MAX,
            revision: 0,
        };
        let control = attacker.control(statement).await;
        await_output(&cluster, "status", "forged");
        for command in ["status", "gateway show dmz-1", "gateway list"] {
            let output = cli(&cluster, command).combined();
            assert!(
                output.len() < 4000 && !output.contains('\x1b') && !output.contains("invented"),
                "{output}"
            );
        }

        // The tunnels are never answered, so the node runs out of places for them.
        let Control { sender, mut messages } = control;
        let client = SocketAddr::from(([203, 0, 113, 1], 1));
        let flood = async {
            for id in 0..=u64::MAX {
                let to = service("sftp");
                let local = client;
                sender
                    .send(FromGateway::Offer(Offer { id, to, client, local }))
                    .await
                    .unwrap();
            }
        };
        let mut declined = 0;
        let refusals = async {
            while declined < 5000 {
                declined += u32::from(matches!(messages.recv().await.unwrap(), FromNode::Decline(_)));
            }
        };
        tokio::select! { () = flood => {}, () = refusals => {} }
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", cluster.nodes[0].pid())).unwrap();
        assert!(descriptors.count() < 1000);
        Login::new(&cluster, &Account::create(&cluster), 0)
            .sftp("pwd")
            .assert_ok();
    });
}
