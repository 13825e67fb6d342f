//! The health and metrics endpoints of a gateway, which are served without TLS on its port for nodes.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use argosy_events::metrics::{Counter, CounterVec, Metrics};
use http::{Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpStream;

use super::Server;

/// Maximum size of a request's head, which is the least that hyper allows.
const MAX_REQUEST_BYTES: usize = 8192;

/// The metrics of a gateway.
pub(super) struct GatewayMetrics {
    registry: Metrics,
    pub(super) accepted: CounterVec<1>,
    pub(super) rejected: CounterVec<2>,
    pub(super) inbound: Counter,
    pub(super) outbound: Counter,
    /// Has one additional reference for each relayed connection.
    connections: Arc<()>,
    /// Has one additional reference for each chunk that waits for a peer outside.
    writes: Arc<()>,
}

impl GatewayMetrics {
    pub(super) fn new() -> Self {
        let registry = Metrics::default();
        let bytes = registry.counter_vec(
            "argosy_gateway_relayed_bytes_total",
            "On a gateway: bytes relayed, by direction (inbound or outbound).",
            ["direction"],
        );

        Self {
            accepted: registry.counter_vec(
                "argosy_gateway_accepted_total",
                "On a gateway: clients that a node has taken.",
                ["service"],
            ),
            rejected: registry.counter_vec(
                "argosy_gateway_rejected_total",
                "On a gateway: clients that reached no node or were evicted, by reason (banned, connections, \
                 connections-per-address, evicted, no-node or source).",
                ["reason", "service"],
            ),
            inbound: bytes.with(["inbound"]),
            outbound: bytes.with(["outbound"]),
            connections: Arc::default(),
            writes: Arc::default(),
            registry,
        }
    }

    /// Counts a connection until the result is dropped.
    pub(super) fn count_connection(&self) -> Arc<()> {
        self.connections.clone()
    }

    /// Counts a write until the result is dropped.
    pub(super) fn count_write(&self) -> Arc<()> {
        self.writes.clone()
    }

    pub(super) fn is_writing(&self) -> bool {
        Arc::strong_count(&self.writes) > 1
    }

    pub(super) fn connections(&self) -> u64 {
        Arc::strong_count(&self.connections) as u64 - 1
    }

    pub(super) fn relayed_bytes(&self) -> u64 {
        self.inbound.get() + self.outbound.get()
    }
}

impl Server {
    pub(super) fn register_gauges(self: &Arc<Self>) {
        let this = self.clone();
        self.metrics.registry.on_scrape("gateway", move |samples| {
            samples.gauge(
                "argosy_gateway_ready_nodes",
                "On a gateway: connected nodes that take clients.",
                &[],
                this.nodes.count_ready(),
            );
            samples.gauge(
                "argosy_gateway_connections",
                "On a gateway: connections that are being relayed, in either direction.",
                &[],
                this.metrics.connections() as f64,
            );
        });
    }

    /// Answers one request. The caller must limit the time.
    pub(super) async fn serve_http(self: Arc<Self>, socket: TcpStream) {
        let respond =
            |request: Request<Incoming>| std::future::ready(Ok::<_, Infallible>(self.respond(request.uri().path())));
        let mut builder = http1::Builder::new();
        builder
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(MAX_REQUEST_BYTES);
        let _ = builder
            .serve_connection(TokioIo::new(socket), hyper::service::service_fn(respond))
            .await;
    }

    fn respond(&self, path: &str) -> Response<String> {
        let (status, media_type, body) = match path {
            "/metrics" => (
                StatusCode::OK,
                "text/plain; version=0.0.4",
                self.metrics.registry.render(),
            ),
            "/health/live" => (StatusCode::OK, "application/json", json!({ "live": true }).to_string()),
            "/health/ready" => {
                let reasons = [
                    (self.is_stopping.load(Ordering::Relaxed), "the gateway is stopping"),
                    (self.nodes.count_ready() == 0, "no ready node is connected"),
                    (self.ports.have_all_failed(), "no port could be opened"),
                ];
                let reasons = Vec::from_iter(reasons.iter().filter(|(applies, _)| *applies).map(|(_, reason)| reason));
                let status = if reasons.is_empty() {
                    StatusCode::OK
                } else {
                    StatusCode::SERVICE_UNAVAILABLE
                };
                (
                    status,
                    "application/json",
                    json!({ "ready": reasons.is_empty(), "reasons": reasons }).to_string(),
                )
            }
            _ => (
                StatusCode::NOT_FOUND,
                "text/plain",
                "Try /health/live, /health/ready or /metrics.\n".to_owned(),
            ),
        };

        let mut response = Response::new(body);
        *response.status_mut() = status;
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, header::HeaderValue::from_static(media_type));
        response
    }
}
