//! One control connection from its first byte to its last: lines in, replies out, one job at a time, and the end,
//! which comes from the client, from a limit, or from whoever closes the session.
//!
//! What a command means is left to `state`; what a job does, to `verbs`, `login` and `transfer`.

mod control;
mod dispatch;
mod job;
mod sign_in;

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Network, Object, Service, ServiceKind};
use argosy_model::x509::ClientCertificate;
use argosy_net::{Accepted, Drain, Permit, contains};
use argosy_session::{CloseReason, Principal, Registered};
use ipnet::IpNet;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::FtpService;
use super::data::Opening;
use super::data::tls_resumption::Marks;
use super::limits::{LINGERING_MAX, QUEUE_MAX};
use super::state::{Policy, State, Tls};
use super::status::sentence;
use super::wire::{Line, Reply};
use control::{Control, ControlError};
use job::{Job, Outcome};

/// The reason why a control connection ends, for the journal.
#[derive(Debug, thiserror::Error)]
enum ConnectionEndError {
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("{0}")]
    Goodbye(String),
    #[error("{0}")]
    SessionClosed(CloseReason),
    #[error("no TLS: {0}")]
    Tls(#[source] ControlError),
    #[error("the client ended the connection")]
    Disconnected,
    #[error("the client ended the session")]
    Quit,
    #[error("the client ended the connection in a transfer")]
    DisconnectedInTransfer,
    #[error("the client was gone at the end of an upload, which was not published")]
    DisconnectedBeforePublish,
}

/// A control connection.
struct Connection {
    service: Arc<FtpService>,
    settings: Arc<Object<Service>>,
    peer: SocketAddr,
    /// The address that the client came to.
    local: IpAddr,
    /// The networks of balancers, if the connection came with a PROXY header.
    balancers: Option<Arc<[IpNet]>>,
    control: Control,
    state: State,
    /// Tells the TLS sessions of this connection from all others.
    marks: Arc<Marks>,
    lines: VecDeque<Line>,
    job: Option<Job>,
    /// Places for data connections that their client has not ended yet.
    lingering: Arc<Semaphore>,
    /// The passive port that is open for the next transfer.
    opening: Option<Opening>,
    registered: Option<Registered>,
    permit: Option<Permit>,
    drain: Drain,
    /// Until then what runs may go on.
    drained_at: Option<Instant>,
    /// Somebody must have signed in by then.
    grace_at: Instant,
    active_at: Instant,
    /// What the client has shown in the handshake of the control connection.
    certificate: Option<Arc<ClientCertificate>>,
    /// What was proven so far, where that is not enough.
    proven: Option<Principal>,
    attempts: u32,
    bad_lines: u32,
    /// The client has sent QUIT, and may close when it likes.
    quits: bool,
    /// The client has closed its side.
    gone: bool,
}

/// What happens next.
enum Next {
    /// The job is done.
    Done(Outcome),
    /// The job has something to say before it is done.
    Say(Reply),
    /// Bytes came; none: the client has closed.
    Read(std::io::Result<usize>),
    /// The session was closed.
    Closed(CloseReason),
    /// The service or the node ends; what runs has until then.
    Drained(Instant),
    /// A deadline may have passed, or something went on that nobody is told of.
    Tick,
}

/// Serves one connection.
pub(super) async fn serve(service: Arc<FtpService>, settings: Arc<Object<Service>>, accepted: Accepted) {
    let peer = accepted.peer;
    let refused = |reason: String| {
        let journal = &service.node.journal;
        service.refusals.tell(journal, &service.name, peer, &reason);
    };
    let Some(mut connection) = Connection::new(&service, settings, accepted) else {
        return refused("the random generator failed, or the connection is gone".to_owned());
    };
    let reason = match connection.greet().await {
        Ok(()) => connection.run().await,
        Err(reason) => reason,
    };
    // What runs ends before its session does.
    connection.job = None;
    match connection.registered.take() {
        Some(registered) => service.node.ended(&registered, reason.to_string()),
        None if connection.control.is_told => {}
        None => refused(reason.to_string()),
    }
    // The place is the next one's while this one reads why it got no TLS.
    connection.permit = None;
    connection.control.end_unsecured().await;
}

impl Connection {
    fn new(service: &Arc<FtpService>, settings: Arc<Object<Service>>, accepted: Accepted) -> Option<Self> {
        let spec = &settings.spec;
        let networks = Network::to_ip_nets(spec.proxy_networks_on(&service.node.name));
        let from = accepted.stream.socket().peer_addr().ok()?;
        let balancers = contains(&networks, from.ip()).then(|| networks.into());
        let policy = Policy {
            tls: match (spec.kind, &service.tls) {
                (ServiceKind::FtpsImplicit, _) => Tls::Implicit,
                (_, Some(source)) if spec.kind == ServiceKind::Ftps || source().is_ok() => Tls::Explicit,
                _ => Tls::Absent,
            },
            require_tls_control: spec.ftp.require_tls_control && spec.kind != ServiceKind::Ftp,
            require_tls_data: spec.ftp.require_tls_data && spec.kind != ServiceKind::Ftp,
            active: spec.ftp.active,
            peer: accepted.peer.ip(),
        };
        Some(Self {
            service: service.clone(),
            peer: accepted.peer,
            local: accepted.local.ip().to_canonical(),
            balancers,
            control: Control::new(accepted.stream),
            state: State::new(policy),
            marks: Marks::new()?,
            lines: VecDeque::new(),
            job: None,
            lingering: Arc::new(Semaphore::new(LINGERING_MAX)),
            opening: None,
            registered: None,
            permit: Some(accepted.permit),
            drain: accepted.drain,
            drained_at: None,
            grace_at: accepted.at + spec.login_grace.0,
            active_at: Instant::now(),
            certificate: None,
            proven: None,
            attempts: 0,
            bad_lines: 0,
            quits: false,
            gone: false,
            settings,
        })
    }

    /// `ftp` or `ftps`, as the control connection is now.
    fn protocol(&self) -> &'static str {
        if self.state.is_secure() { "ftps" } else { "ftp" }
    }

    /// The first reply, inside TLS where the service begins with it.
    async fn greet(&mut self) -> Result<(), ConnectionEndError> {
        if self.settings.spec.kind == ServiceKind::FtpsImplicit {
            self.secure().await.map_err(ConnectionEndError::Tls)?;
        }
        let banner = self.settings.spec.banner.trim_end();
        let text = if banner.is_empty() { "Argosy" } else { banner };
        self.say(&Reply::new(220, text.replace("\r\n", "\n"))).await
    }

    async fn say(&mut self, reply: &Reply) -> Result<(), ConnectionEndError> {
        Ok(self.control.say(reply).await?)
    }

    /// Says why it ends; whether the client hears it changes nothing.
    async fn goodbye(&mut self, reason: &str) -> ConnectionEndError {
        let _ = self.say(&Reply::new(421, sentence(reason))).await;
        self.control.close().await;
        ConnectionEndError::Goodbye(reason.to_owned())
    }

    /// Until the end; gives its reason.
    async fn run(&mut self) -> ConnectionEndError {
        loop {
            if let Err(reason) = self.answer_all().await {
                return reason;
            }
            if self.gone && self.job.is_none() {
                return ConnectionEndError::Disconnected;
            }
            let next = self.next().await;
            if let Err(reason) = self.meet(next).await {
                return reason;
            }
        }
    }

    /// When something has to be looked at even if nothing happens.
    fn look_at(&self) -> Instant {
        let idle = self.settings.spec.idle.0;
        let far = Instant::now() + Duration::from_secs(3600);
        let mut at = match (&self.registered, &self.job) {
            (None, _) => self.grace_at,
            (Some(_), Some(job)) => job.look_at(),
            (Some(_), None) if !idle.is_zero() => self.active_at + idle,
            (Some(_), None) => far,
        };
        if let Some(drained_at) = self.drained_at {
            at = at.min(drained_at);
        }
        at
    }

    async fn next(&mut self) -> Next {
        let look_at = self.look_at();
        let session = self.registered.as_ref().map(|registered| registered.session().clone());
        let closed = async {
            match session {
                Some(session) => session.closed().await,
                None => std::future::pending().await,
            }
        };
        let reads = !self.gone && self.lines.len() < QUEUE_MAX;
        let is_draining = self.drained_at.is_some();
        let (job, control, drain) = (&mut self.job, &mut self.control, &mut self.drain);
        let opening = &mut self.opening;
        let working = async {
            match job {
                Some(job) => job.next().await,
                None => std::future::pending().await,
            }
        };
        // A client may wait for TLS on its data connection before it says what is to be transferred.
        let securing = async {
            match opening {
                Some(Opening::Private(candidates)) => candidates.step().await,
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            reason = closed => Next::Closed(reason),
            next = working => next,
            until = drain.begun(), if !is_draining => Next::Drained(until),
            () = sleep_until(look_at) => Next::Tick,
            () = securing => Next::Tick,
            // Last: who sends without a pause would keep all others from their turn.
            read = control.read(), if reads => Next::Read(read),
        }
    }

    async fn meet(&mut self, next: Next) -> Result<(), ConnectionEndError> {
        match next {
            Next::Done(outcome) => self.done(outcome).await,
            Next::Say(reply) => self.say(&reply).await,
            Next::Read(read) => self.received(read).await,
            Next::Closed(reason) => Err(self.closed(&reason).await),
            Next::Drained(until) => {
                self.drained_at = Some(until);
                self.end_drained().await
            }
            Next::Tick => self.tick().await,
        }
    }

    /// Ends at once if nothing runs and the service ends.
    async fn end_drained(&mut self) -> Result<(), ConnectionEndError> {
        if self.drained_at.is_none() || self.job.is_some() {
            return Ok(());
        }
        Err(self.goodbye("the service is closing; sign in again later").await)
    }

    /// What the client is told of a closed session: no detail of what an administrator changed.
    async fn closed(&mut self, reason: &CloseReason) -> ConnectionEndError {
        self.stop_job("the session was closed").await;
        let told = match reason {
            CloseReason::Revoked(_) => "your access was changed; the session was closed".to_owned(),
            other => other.to_string(),
        };
        self.goodbye(&told).await;
        ConnectionEndError::SessionClosed(reason.clone())
    }

    /// Ends what runs; a transfer is answered.
    async fn stop_job(&mut self, why: &str) {
        if let Some(job) = self.job.take() {
            let answers = job.is_transfer();
            drop(job);
            if answers {
                let _ = self.say(&Reply::new(426, sentence(why))).await;
            }
        }
        self.active_at = Instant::now();
    }

    async fn tick(&mut self) -> Result<(), ConnectionEndError> {
        let now = Instant::now();
        if self.drained_at.is_some_and(|until| until <= now) {
            self.stop_job("the service is closing").await;
            return self.end_drained().await;
        }
        if self.registered.is_none() {
            if self.grace_at <= now {
                return Err(self.goodbye("no login in time").await);
            }
            return Ok(());
        }
        if let Some(job) = &mut self.job {
            if let Some(why) = job.stalled(&self.settings.spec.ftp, now) {
                self.stop_job(&why).await;
            }
            return Ok(());
        }
        let idle = self.settings.spec.idle.0;
        if !idle.is_zero() && self.active_at + idle <= now {
            return Err(self.goodbye("the session was idle for too long").await);
        }
        Ok(())
    }
}
