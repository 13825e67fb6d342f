//! The lifecycle of one SSH connection: handshake, login grace time, idle timeout and shutdown.
//!
//! A connection ends when the peer disconnects, a limit is reached, or its session is closed. `handler` processes the
//! SSH messages.

use std::sync::Arc;
use std::time::Duration;

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_net::{AcceptedConnection, BUSY_MESSAGE, ConnectionState, is_untrusted_proxy_header};
use argosy_session::{CloseReason, RegisteredSession};
use argosy_util::task::spawn;
use russh::Disconnect;
use russh::server::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::handler::{ConnectionHandler, Notification};
use super::limits::{ABORT_TIMEOUT, DISCONNECT_TIMEOUT, DRAIN_QUIET_PERIOD, MAX_QUEUED_NOTIFICATIONS};
use super::socket::{Socket, SocketControl};
use super::{PreparedConfig, SshService};
use crate::sftp::flow::FlowControl;
use crate::sftp::limits::COMPLETION_TIMEOUT;

/// Aborts the socket when dropped, so that no task outlives its connection.
struct AbortOnDrop(Arc<SocketControl>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The reason for closing a connection.
struct Termination {
    /// The disconnect message to send, or `None` if the peer is already gone.
    disconnect: Option<(Disconnect, String)>,
    /// The reason recorded in the journal.
    reason: Reason,
}

impl Termination {
    fn by_server(code: ReasonCode, text: &str) -> Self {
        Self {
            disconnect: Some((Disconnect::ByApplication, text.to_owned())),
            reason: Reason::new(code, text),
        }
    }

    /// Describes a closed session. The message to the peer does not reveal what an administrator changed.
    fn session_closed(reason: &CloseReason) -> Self {
        let text = match reason {
            CloseReason::Revoked(_) => "Your access has changed; the session was closed.".to_owned(),
            other => other.to_string(),
        };
        Self {
            disconnect: Some((Disconnect::ByApplication, text)),
            reason: reason.into(),
        }
    }
}

/// Serves one connection.
pub(super) async fn serve(service: Arc<SshService>, prepared: Arc<PreparedConfig>, accepted: AcceptedConnection) {
    let settings = prepared.service();
    let login_deadline = accepted.accepted_at + service.node.timeouts.login;

    let (notifications, receiver) = mpsc::channel(MAX_QUEUED_NOTIFICATIONS);
    let control = SocketControl::new();
    let flow = FlowControl::new(service.flow.clone());
    let _abort_guard = AbortOnDrop(control.clone());

    let mut handler = ConnectionHandler::new(
        service.clone(),
        prepared.clone(),
        &accepted,
        control.clone(),
        flow.clone(),
        notifications,
    );

    let has_finished = handler.has_finished.clone();
    let session_limit_message = handler.session_limit_message.clone();
    let sent_disconnect = watch::Sender::new(false);
    handler.publish_on_logout = settings
        .ssh
        .publish_unclosed_uploads
        .then(|| sent_disconnect.subscribe());
    let AcceptedConnection {
        stream,
        peer,
        permit,
        state,
        mut drain,
        ..
    } = accepted;

    let socket = Socket::new(stream, control.clone(), flow.clone());
    let started = tokio::select! {
        started = timeout_at(login_deadline, russh::server::start_stream(prepared.config.clone(), socket, handler)) => started,
        _ = drain.started() => return record_rejection(&service, &state, peer, Reason::new(ReasonCode::Shutdown, "the service is shutting down")),
    };

    let (handle, mut running) = match started {
        Ok(Ok((handle, session))) => (handle, spawn(session)),
        // The listener has already reported this connection.
        Ok(Err(russh::Error::IO(error))) if is_untrusted_proxy_header(&error) => return,
        failed => {
            let reason = match failed {
                Ok(Err(error)) => Reason::new(ReasonCode::HandshakeFailed, format!("SSH handshake failed: {error}")),
                _ => Reason::new(ReasonCode::Timeout, "SSH handshake timed out"),
            };
            record_rejection(&service, &state, peer, reason);
            return;
        }
    };

    let mut supervisor = Supervisor {
        control: control.clone(),
        flow,
        vfs: service.node.vfs.clone(),
        idle_timeout: settings.idle_timeout.0,
        login_deadline,
        permit: Some(permit),
        state: state.clone(),
        drain,
        registered: None,
        notifications: receiver,
    };

    let termination = tokio::select! {
        result = &mut running => Termination {
            disconnect: None,
            reason: match result {
                Ok(Ok(())) => {
                    sent_disconnect.send_replace(true);
                    Reason::new(ReasonCode::Success, "the client closed the connection")
                }
                Err(_) => {
                    tracing::error!(%peer, "SSH connection task panicked; other connections are not affected");
                    Reason::new(ReasonCode::Internal, "internal server error")
                }
                Ok(Err(error)) => {
                    let code = match error {
                        russh::Error::IO(_) | russh::Error::HUP | russh::Error::Disconnect | russh::Error::KeepaliveTimeout => {
                            ReasonCode::ConnectionLost
                        }
                        russh::Error::NoCommonAlgo { .. } => ReasonCode::HandshakeFailed,
                        _ => ReasonCode::ProtocolError,
                    };
                    Reason::new(code, format!("connection error: {error}"))
                }
            },
        },
        termination = supervisor.watch() => termination,
    };

    // Many libraries close their channels and then the socket, without a disconnect message.
    let is_logout = termination.disconnect.is_none()
        && (*sent_disconnect.borrow() || has_finished.load(std::sync::atomic::Ordering::SeqCst));

    if let Some((code, text)) = termination.disconnect {
        let disconnected = timeout(DISCONNECT_TIMEOUT, async {
            send_disconnect(&handle, code, text).await;
            let _ = (&mut running).await;
        })
        .await;
        control.abort();
        if disconnected.is_err() {
            let _ = timeout(ABORT_TIMEOUT, &mut running).await;
        }
    }

    drop(sent_disconnect);
    let _ = timeout(COMPLETION_TIMEOUT, supervisor.wait_for_channels()).await;

    if let Some(registered) = &supervisor.registered
        && is_logout
    {
        let session = registered.session();
        service
            .node
            .vfs
            .note_departure(&session.service, session.peer, argosy_vfs::Departure::Logout);
    }

    match &supervisor.registered {
        Some(registered) => service.node.record_session_end(registered, termination.reason),
        None => {
            // The library reports the server's own disconnect as an orderly end.
            let limit = session_limit_message
                .get()
                .map(|text| Reason::new(ReasonCode::Limit, text));
            record_rejection(&service, &state, peer, limit.unwrap_or(termination.reason));
        }
    }
}

async fn send_disconnect(handle: &Handle, code: Disconnect, text: String) {
    let _ = handle.disconnect(code, text, String::new()).await;
}

/// Monitors the timeouts, the session and the service shutdown for a running connection.
struct Supervisor {
    control: Arc<SocketControl>,
    flow: Arc<FlowControl>,
    vfs: argosy_vfs::Vfs,
    /// Zero disables the idle timeout.
    idle_timeout: Duration,
    login_deadline: Instant,
    permit: Option<argosy_net::Permit>,
    state: Arc<ConnectionState>,
    drain: argosy_net::Drain,
    registered: Option<RegisteredSession>,
    notifications: mpsc::Receiver<Notification>,
}

impl Supervisor {
    /// Waits until the connection must be closed.
    async fn watch(&mut self) -> Termination {
        let mut drain_deadline = None;
        // When a drained node last found the connection silent but in an upload or download. This does not reset the
        // idle timeout.
        let mut last_busy = None;

        loop {
            let session = self.registered.as_ref().map(|registered| registered.session().clone());
            let logged_in = session.is_some();
            let closed = async {
                match session {
                    Some(session) => session.closed().await,
                    None => std::future::pending().await,
                }
            };

            let idle_at = self.control.last_active() + self.idle_timeout;
            // While the service drains, close the connection as soon as it is quiet, and a busy session at the drain
            // deadline.
            let quiet_at = self.control.last_active() + DRAIN_QUIET_PERIOD;
            let quiet_at =
                drain_deadline.map(|deadline: Instant| if logged_in { deadline.min(quiet_at) } else { quiet_at });
            let last_active = self.control.last_active();

            let idle_expired = self
                .drain
                .idle_expired(last_active.max(last_busy.unwrap_or(last_active)));
            tokio::select! {
                reason = closed => return Termination::session_closed(&reason),
                deadline = self.drain.started(), if drain_deadline.is_none() => drain_deadline = Some(deadline),
                () = sleep_until(quiet_at.unwrap_or(idle_at)), if quiet_at.is_some() => {
                    let expired = drain_deadline.is_some_and(|deadline| deadline <= Instant::now());
                    if logged_in && !expired && self.flow.is_busy() {
                        self.control.touch();
                    } else if expired || self.control.last_active() + DRAIN_QUIET_PERIOD <= Instant::now() {
                        return Termination::by_server(ReasonCode::Shutdown, "the service is shutting down");
                    }
                }
                () = idle_expired => {
                    // An upload or download may pause for any time, for example while a slow client empties its
                    // buffers.
                    let has_open_files = self.registered.as_ref().is_some_and(|registered| self.vfs.has_open_handles(registered.session()));
                    if !self.flow.is_busy() && !has_open_files && self.control.last_active() == last_active {
                        return Termination::by_server(ReasonCode::Shutdown, "the node is drained; please reconnect");
                    }
                    last_busy = (self.control.last_active() == last_active).then(Instant::now);
                }
                Some(notification) = self.notifications.recv() => match notification {
                    Notification::LoggedIn(registered) => {
                        self.control.touch();
                        self.registered = Some(registered);
                        self.permit = None;
                    }
                    Notification::TooManyAttempts => {
                        let text = "Too many authentication attempts";
                        return Termination {
                            disconnect: Some((Disconnect::NoMoreAuthMethodsAvailable, text.to_owned())),
                            reason: Reason::new(ReasonCode::Limit, text.to_lowercase()),
                        };
                    }
                    Notification::Stalled => {
                        return Termination::by_server(ReasonCode::Timeout, "the client stopped reading");
                    }
                    Notification::TooManyClosedChannels => {
                        return Termination::by_server(ReasonCode::Limit, "too many channels used; please reconnect");
                    }
                },
                () = self.state.evicted(), if !logged_in => {
                    return Termination {
                        disconnect: Some((Disconnect::TooManyConnections, BUSY_MESSAGE.to_owned())),
                        reason: Reason::new(ReasonCode::Limit, BUSY_MESSAGE),
                    };
                }
                () = sleep_until(self.state.extend_login(self.login_deadline)), if !logged_in => {
                    if self.state.extend_login(self.login_deadline) <= Instant::now() {
                        return Termination::by_server(ReasonCode::Timeout, "login timed out");
                    }
                }
                () = sleep_until(idle_at), if logged_in && !self.idle_timeout.is_zero() => {
                    // A connection with a request in flight is not idle.
                    if self.flow.is_busy() {
                        self.control.touch();
                    } else if self.control.last_active() + self.idle_timeout <= Instant::now() {
                        return Termination::by_server(ReasonCode::Timeout, "the session was idle for too long");
                    }
                }
            }
        }
    }

    /// Waits until the handler and all channel tasks have ended, so that the session can be revoked for as long as it
    /// completes uploads. Also picks up a login that completed just before the connection closed, so that the end of
    /// its session is recorded.
    async fn wait_for_channels(&mut self) {
        while let Some(notification) = self.notifications.recv().await {
            if let Notification::LoggedIn(registered) = notification {
                self.registered = Some(registered);
            }
        }
    }
}

fn record_rejection(service: &SshService, state: &ConnectionState, peer: std::net::SocketAddr, reason: Reason) {
    if state.is_recorded_by_listener() {
        return;
    }
    service
        .node
        .record_rejected_connection(&service.rejected_connection_log, &service.name, peer, reason);
}
