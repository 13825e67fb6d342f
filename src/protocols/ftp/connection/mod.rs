//! Event loop of a control connection: reads commands, sends replies and runs one job at a time, until the client
//! disconnects, a limit is reached or the session is closed.
//!
//! `state` interprets the commands. `verbs`, `login` and `transfer` implement the jobs.

mod auth;
mod control;
mod dispatch;
mod job;
mod settle;

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_model::catalog::{Network, Object, Service, ServiceKind};
use argosy_model::x509::ClientCertificate;
use argosy_net::{AcceptedConnection, BUSY_MESSAGE, ConnectionState, Drain, Permit, contains};
use argosy_session::{CloseReason, Principal, RegisteredSession};
use control::{ControlError, ControlStream};
use ipnet::IpNet;
use job::{Job, JobOutcome};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::FtpService;
use super::data::DataEndpoint;
use super::data::tls_resumption::SessionTags;
use super::limits::{MAX_LINGERING_CONNECTIONS, MAX_QUEUED_LINES};
use super::state::{SessionPolicy, SessionState, TlsMode};
use super::status::to_sentence;
use super::wire::{Line, Reply};

/// The reason why a control connection ended, as recorded in the journal.
#[derive(Debug, thiserror::Error)]
enum ConnectionEndError {
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("{1}")]
    ClosedByServer(ReasonCode, String),
    #[error("{0}")]
    SessionClosed(CloseReason),
    #[error("TLS negotiation failed: {0}")]
    Tls(#[source] ControlError),
    #[error("client closed the connection")]
    Disconnected,
    #[error("client sent QUIT")]
    Quit,
    #[error("client disconnected during a transfer")]
    DisconnectedInTransfer,
    #[error("client disconnected at the end of an upload; the file was not published")]
    DisconnectedBeforePublish,
}

impl ConnectionEndError {
    fn to_reason(&self) -> Reason {
        let code = match self {
            Self::Quit => ReasonCode::Success,
            Self::ClosedByServer(code, _) => *code,
            Self::SessionClosed(reason) => return reason.into(),
            Self::Control(ControlError::ClientCertificate(error))
            | Self::Tls(ControlError::ClientCertificate(error)) => Reason::from(error).code,
            Self::Tls(_)
            | Self::Control(ControlError::Handshake(_) | ControlError::Config(_) | ControlError::Resumption(_)) => {
                ReasonCode::HandshakeFailed
            }
            Self::Control(ControlError::ReplyTimeout) => ReasonCode::Timeout,
            Self::Disconnected | Self::Control(ControlError::Closed | ControlError::Io(_)) => {
                ReasonCode::ConnectionLost
            }
            Self::DisconnectedInTransfer | Self::DisconnectedBeforePublish => ReasonCode::Interrupted,
        };
        Reason::new(code, self)
    }
}

/// A control connection.
struct Connection {
    service: Arc<FtpService>,
    settings: Arc<Object<Service>>,
    peer: SocketAddr,
    /// The address that the client connected to.
    local: IpAddr,
    /// The trusted load balancer networks, if the connection came through a balancer with a PROXY header.
    balancers: Option<Arc<[IpNet]>>,
    control: ControlStream,
    state: SessionState,
    /// Distinguishes this connection's TLS sessions from all others.
    session_tags: Arc<SessionTags>,
    queued_lines: VecDeque<Line>,
    job: Option<Job>,
    /// Limits the data connections that are waiting for the client to close them.
    linger_slots: Arc<Semaphore>,
    refused_resume: super::transfer::RefusedResume,
    reported_size: super::resume::ReportedSize,
    /// The passive port reserved for the next transfer.
    data_endpoint: Option<DataEndpoint>,
    registered: Option<RegisteredSession>,
    permit: Option<Permit>,
    admission: Arc<ConnectionState>,
    drain: Drain,
    /// Set while the service is draining. A running job may continue until this time.
    drain_deadline: Option<Instant>,
    /// The client must have logged in by this time.
    login_deadline: Instant,
    last_activity: Instant,
    /// The certificate that the client presented in the control connection's TLS handshake.
    certificate: Option<Arc<ClientCertificate>>,
    /// The result of certificate authentication, if a password is also required.
    partial_auth: Option<Principal>,
    failed_logins: u32,
    bad_lines: u32,
    uploads: settle::UploadHistory,
    /// The client has sent QUIT, so a transfer continues after the control connection has closed.
    quit_received: bool,
    /// The client has closed its side of the connection.
    peer_closed: bool,
}

/// An event that wakes the connection loop.
enum ConnectionEvent {
    /// The job has finished.
    JobDone(JobOutcome),
    /// The job has produced a preliminary reply.
    JobReply(Reply),
    /// A read from the control connection has completed. Zero bytes means EOF.
    Read(std::io::Result<usize>),
    /// The session was closed.
    SessionClosed(CloseReason),
    /// The service or node is shutting down. A running job may continue until this deadline.
    DrainStarted(Instant),
    /// The node is drained, and the connection has been idle for long enough to be closed.
    IdleExpired,
    /// The connection has lost its permit to another one.
    Evicted,
    /// A deadline may have passed, or a data connection handshake has made progress.
    Tick,
}

/// Serves one connection.
pub(super) async fn serve(service: Arc<FtpService>, settings: Arc<Object<Service>>, accepted: AcceptedConnection) {
    let peer = accepted.peer;
    let record_rejection = |reason: Reason| {
        service
            .node
            .record_rejected_connection(&service.rejection_log, &service.name, peer, reason);
    };

    let Some(mut connection) = Connection::new(&service, settings, accepted) else {
        return record_rejection(Reason::new(ReasonCode::Internal, "the random number generator failed"));
    };

    let reason = match connection.greet().await {
        Ok(()) => connection.run().await,
        Err(reason) => reason,
    };

    // Cancel the job before its session ends.
    connection.job = None;
    match connection.registered.take() {
        Some(registered) => service.node.record_session_end(&registered, reason.to_reason()),
        None if connection.control.rejection_recorded || connection.admission.is_recorded_by_listener() => {}
        None => record_rejection(reason.to_reason()),
    }

    // Release the connection slot now; it need not be held while the client reads the TLS alert.
    connection.permit = None;
    connection.control.close_after_failed_handshake().await;
}

impl Connection {
    fn new(service: &Arc<FtpService>, settings: Arc<Object<Service>>, accepted: AcceptedConnection) -> Option<Self> {
        let spec = &settings.spec;
        let networks = Network::to_ip_nets(&spec.proxy_networks);
        let socket_peer = accepted.balancer.unwrap_or(accepted.peer);
        let is_direct = service.node.gateway.is_none();
        let balancers = (is_direct && contains(&networks, socket_peer.ip())).then(|| networks.into());

        let policy = SessionPolicy {
            tls: match (spec.kind, &service.tls) {
                (ServiceKind::FtpsImplicit, _) => TlsMode::Implicit,
                (_, Some(source)) if spec.kind == ServiceKind::Ftps || source().is_ok() => TlsMode::Explicit,
                _ => TlsMode::Disabled,
            },
            require_tls_control: spec.ftp.require_tls_control && spec.kind != ServiceKind::Ftp,
            require_tls_data: spec.ftp.require_tls_data && spec.kind != ServiceKind::Ftp,
            allow_active: spec.ftp.active,
            // PASV cannot replace EPSV over IPv6.
            allow_epsv: spec.ftp.epsv || accepted.peer.ip().to_canonical().is_ipv6(),
            peer: accepted.peer.ip(),
        };

        Some(Self {
            service: service.clone(),
            peer: accepted.peer,
            local: accepted.local.ip().to_canonical(),
            balancers,
            control: ControlStream::new(accepted.stream),
            state: SessionState::new(policy),
            session_tags: SessionTags::new()?,
            queued_lines: VecDeque::new(),
            job: None,
            linger_slots: Arc::new(Semaphore::new(MAX_LINGERING_CONNECTIONS)),
            refused_resume: Arc::default(),
            reported_size: Arc::default(),
            data_endpoint: None,
            registered: None,
            permit: Some(accepted.permit),
            admission: accepted.state,
            drain: accepted.drain,
            drain_deadline: None,
            login_deadline: accepted.accepted_at + service.node.timeouts.login,
            last_activity: Instant::now(),
            certificate: None,
            partial_auth: None,
            failed_logins: 0,
            bad_lines: 0,
            uploads: Default::default(),
            quit_received: false,
            peer_closed: false,
            settings,
        })
    }

    /// Returns `ftps` if the control connection currently uses TLS, otherwise `ftp`.
    fn protocol(&self) -> &'static str {
        if self.state.is_secure() { "ftps" } else { "ftp" }
    }

    /// Sends the 220 greeting, after the handshake if the service uses implicit TLS.
    async fn greet(&mut self) -> Result<(), ConnectionEndError> {
        if self.settings.spec.kind == ServiceKind::FtpsImplicit {
            self.handshake().await.map_err(ConnectionEndError::Tls)?;
        }
        let banner = self.settings.spec.banner.trim_end();
        let text = if banner.is_empty() { "Argosy" } else { banner };
        self.send_reply(&Reply::new(220, text.replace("\r\n", "\n"))).await
    }

    async fn send_reply(&mut self, reply: &Reply) -> Result<(), ConnectionEndError> {
        Ok(self.control.send_reply(reply).await?)
    }

    /// Sends a best-effort 421 reply with `reason` and closes the connection.
    async fn disconnect(&mut self, code: ReasonCode, reason: &str) -> ConnectionEndError {
        let _ = self.send_reply(&Reply::new(421, to_sentence(reason))).await;
        self.control.close().await;
        ConnectionEndError::ClosedByServer(code, reason.to_owned())
    }

    /// Runs the event loop and returns the reason why the connection ended.
    async fn run(&mut self) -> ConnectionEndError {
        loop {
            if let Err(reason) = self.process_queued_lines().await {
                return reason;
            }
            if self.peer_closed && self.job.is_none() {
                return ConnectionEndError::Disconnected;
            }
            let event = self.next_event().await;
            if let Err(reason) = self.handle_event(event).await {
                return reason;
            }
        }
    }

    /// Returns when the loop must wake up to check timeouts if no event occurs.
    fn next_deadline(&self) -> Instant {
        let idle = self.settings.spec.idle_timeout.0;
        let far_future = Instant::now() + Duration::from_secs(3600);
        let mut deadline = match (&self.registered, &self.job) {
            (None, _) => self.admission.extend_login(self.login_deadline),
            (Some(_), Some(job)) => job.next_check(),
            (Some(_), None) if !idle.is_zero() => self.last_activity + idle,
            (Some(_), None) => far_future,
        };
        if let Some(drain_deadline) = self.drain_deadline {
            deadline = deadline.min(drain_deadline);
        }
        deadline
    }

    async fn next_event(&mut self) -> ConnectionEvent {
        let wake_at = self.next_deadline();
        let session = self.registered.as_ref().map(|registered| registered.session().clone());
        let closed = async {
            match session {
                Some(session) => session.closed().await,
                None => std::future::pending().await,
            }
        };

        let can_read = !self.peer_closed && self.queued_lines.len() < MAX_QUEUED_LINES;
        let is_draining = self.drain_deadline.is_some();
        let idle_expired = self.drain.idle_expired(self.last_activity);
        let is_idle = self.job.is_none();

        let job = &mut self.job;
        let control = &mut self.control;
        let drain = &mut self.drain;
        let data_endpoint = &mut self.data_endpoint;

        let job_event = async {
            match job {
                Some(job) => job.next_event().await,
                None => std::future::pending().await,
            }
        };

        // Some clients wait for the data connection's TLS handshake before they send the transfer command.
        let data_handshake = async {
            match data_endpoint {
                Some(DataEndpoint::PassiveTls(candidates)) => candidates.advance().await,
                _ => std::future::pending().await,
            }
        };

        tokio::select! {
            biased;
            reason = closed => ConnectionEvent::SessionClosed(reason),
            event = job_event => event,
            deadline = drain.started(), if !is_draining => ConnectionEvent::DrainStarted(deadline),
            () = self.admission.evicted(), if self.permit.is_some() => ConnectionEvent::Evicted,
            () = idle_expired, if is_idle => ConnectionEvent::IdleExpired,
            () = sleep_until(wake_at) => ConnectionEvent::Tick,
            () = data_handshake => ConnectionEvent::Tick,
            // Polled last, so that a client that sends continuously cannot starve the other branches.
            read = control.read(), if can_read => ConnectionEvent::Read(read),
        }
    }

    async fn handle_event(&mut self, event: ConnectionEvent) -> Result<(), ConnectionEndError> {
        match event {
            ConnectionEvent::JobDone(outcome) => self.on_job_done(outcome).await,
            ConnectionEvent::JobReply(reply) => self.send_reply(&reply).await,
            ConnectionEvent::Read(read) => self.on_read(read).await,
            ConnectionEvent::SessionClosed(reason) => Err(self.on_session_closed(&reason).await),
            ConnectionEvent::DrainStarted(deadline) => {
                self.drain_deadline = Some(deadline);
                self.close_if_draining().await
            }
            ConnectionEvent::IdleExpired => Err(self
                .disconnect(ReasonCode::Shutdown, "the node is drained; please reconnect")
                .await),
            ConnectionEvent::Evicted => Err(self.disconnect(ReasonCode::Limit, BUSY_MESSAGE).await),
            ConnectionEvent::Tick => self.check_timeouts().await,
        }
    }

    /// Closes the connection if the service is draining and no job is running.
    async fn close_if_draining(&mut self) -> Result<(), ConnectionEndError> {
        if self.drain_deadline.is_none() || self.job.is_some() {
            return Ok(());
        }
        Err(self
            .disconnect(ReasonCode::Shutdown, "service is shutting down; try again later")
            .await)
    }

    /// Notifies the client that its session was closed, without revealing what an administrator changed.
    async fn on_session_closed(&mut self, reason: &CloseReason) -> ConnectionEndError {
        self.cancel_job("session closed; transfer aborted").await;
        let message = match reason {
            CloseReason::Revoked(_) => "access settings changed; session closed".to_owned(),
            other => other.to_string(),
        };
        self.disconnect(Reason::from(reason).code, &message).await;
        ConnectionEndError::SessionClosed(reason.clone())
    }

    /// Cancels the running job. A cancelled transfer gets a 426 reply with `reason`.
    async fn cancel_job(&mut self, reason: &str) {
        if let Some(job) = self.job.take() {
            let needs_reply = job.is_transfer();
            drop(job);
            if needs_reply {
                let _ = self.send_reply(&Reply::new(426, to_sentence(reason))).await;
            }
        }
        self.last_activity = Instant::now();
    }

    async fn check_timeouts(&mut self) -> Result<(), ConnectionEndError> {
        let now = Instant::now();
        if self.drain_deadline.is_some_and(|deadline| deadline <= now) {
            self.cancel_job("service is shutting down").await;
            return self.close_if_draining().await;
        }
        if self.registered.is_none() {
            if self.admission.extend_login(self.login_deadline) <= now {
                return Err(self.disconnect(ReasonCode::Timeout, "login timeout").await);
            }
            return Ok(());
        }
        if let Some(job) = &mut self.job {
            if let Some(reason) = job.check_stalled(&self.settings.spec.ftp, now) {
                self.cancel_job(&reason).await;
            }
            return Ok(());
        }
        let idle = self.settings.spec.idle_timeout.0;
        if !idle.is_zero() && self.last_activity + idle <= now {
            return Err(self.disconnect(ReasonCode::Timeout, "idle timeout").await);
        }
        Ok(())
    }
}
