//! The russh callbacks for one connection: authentication, channel requests and incoming data.
//!
//! They run inside russh's event loop, so they must never wait for file I/O or for the peer. See `connection` for
//! timeouts and shutdown, `auth` for logins, `channel` for the channel tasks, and `channel_output` for sending.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argosy_net::AcceptedConnection;
use argosy_session::RegisteredSession;
use bytes::Bytes;
use russh::client::GexParams;
use russh::host_keys::Challenge;
use russh::kex::dh::groups::DhGroup;
use russh::keys::Certificate;
use russh::server::{Auth, ChannelOpenHandle, Msg, PublicKeyOffer, Response, Session, VerifiedPublicKey};
use russh::{Channel, ChannelId, ChannelOpenFailure, Disconnect, Pty, Sig};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::algorithms::select_group;
use super::auth_state::LoginState;
use super::channel::{OpenChannel, Subsystem};
use super::channel_output::{ChannelOutput, ChannelWriter};
use super::host_keys::Announcement;
use super::limits::{MAX_CHANNELS, MAX_PROMPT_RESPONSES, MIN_UPLOAD_PACKET_BYTES};
use super::rejected_channels::RejectedChannels;
use super::socket::SocketControl;
use super::window::WindowTuner;
use super::{PreparedConfig, SshService, exec, min_window};
use crate::scp::command::SUPPORTED_COMMANDS;
use crate::scp::{self, CommandError};
use crate::sftp::flow::FlowControl;

/// The russh handler of one connection.
pub(super) struct ConnectionHandler {
    pub(super) service: Arc<SshService>,
    pub(super) peer: std::net::SocketAddr,
    pub(super) socket_control: Arc<SocketControl>,
    pub(super) flow: Arc<FlowControl>,
    pub(super) notifications: mpsc::Sender<Notification>,
    pub(super) prepared: Arc<PreparedConfig>,
    pub(super) login: LoginState,
    pub(super) login_client: argosy_auth::LoginClient,
    /// The fingerprint of the key or certificate in the latest `publickey` request, for events.
    pub(super) offered_key: Option<String>,
    /// Why the latest key that was only offered was declined. It is recorded if the client then gives up.
    pub(super) declined_offer: Option<argosy_auth::reason::Reason>,
    pub(super) failed_attempts: u32,
    pub(super) session: Option<Arc<argosy_session::Session>>,
    /// The disconnect message for an authenticated user who has reached a session limit.
    pub(super) session_limit_message: Arc<OnceLock<String>>,
    /// See [`SftpChannel::publish_on_logout`](crate::sftp::SftpChannel::publish_on_logout).
    pub(super) publish_on_logout: Option<watch::Receiver<bool>>,
    channels: HashMap<ChannelId, OpenChannel>,
    /// The time at which the server reported successful authentication.
    authenticated_at: Option<Instant>,
    /// The peer's shortest response time so far. It includes the path through any load balancer or jump host.
    round_trip: Duration,
    rejected_channels: RejectedChannels,
    announcement: Announcement,
    min_window: u32,
    window_tuner: WindowTuner,
    /// The number of channels that the server has closed.
    closed_channels: usize,
    /// Set if the soft limit on closed channels has been reached and only the newest channel can be running a program.
    is_last: Arc<AtomicBool>,
    /// Set at the end of the connection if the client had finished with all of its channels.
    pub(super) has_finished: Arc<AtomicBool>,
}

impl ConnectionHandler {
    /// Notes whether the client has left in the middle of its work.
    pub(super) fn note_end(&self) {
        let has_finished = self.channels.values().all(OpenChannel::is_finished);
        self.has_finished
            .store(has_finished, std::sync::atomic::Ordering::SeqCst);
    }

    pub(super) fn new(
        service: Arc<SshService>,
        prepared: Arc<PreparedConfig>,
        accepted: &AcceptedConnection,
        socket_control: Arc<SocketControl>,
        flow: Arc<FlowControl>,
        notifications: mpsc::Sender<Notification>,
    ) -> Self {
        Self {
            login_client: argosy_auth::LoginClient {
                service: service.name.clone(),
                peer: accepted.peer,
                protocol: super::PROTOCOL,
                on_wait: Some(accepted.permit.wait_hook()),
            },
            service,
            prepared,
            peer: accepted.peer,
            socket_control,
            window_tuner: WindowTuner::new(flow.clone()),
            flow,
            notifications,
            login: LoginState::default(),
            offered_key: None,
            declined_offer: None,
            failed_attempts: 0,
            session: None,
            session_limit_message: Arc::default(),
            publish_on_logout: None,
            channels: HashMap::new(),
            authenticated_at: None,
            round_trip: Duration::MAX,
            rejected_channels: RejectedChannels::default(),
            announcement: Announcement::default(),
            min_window: 0,
            closed_channels: 0,
            has_finished: Arc::default(),
            is_last: Arc::default(),
        }
    }

    /// Updates the round-trip estimate when the peer responds to a message sent at `sent_at`.
    fn record_round_trip(&mut self, sent_at: Instant) {
        self.round_trip = self.round_trip.min(sent_at.elapsed());
    }

    /// Returns the subsystem or program that runs on `channel`.
    fn subsystem(&self, channel: ChannelId) -> Option<&Subsystem> {
        self.channels.get(&channel)?.subsystem.as_ref()
    }

    /// Returns the writer of `channel` if nothing runs on it yet. A channel runs only one program or subsystem (RFC
    /// 4254, section 6.5).
    fn writer_if_unused(&self, channel: ChannelId) -> Option<Arc<ChannelWriter>> {
        let open = self.channels.get(&channel).filter(|open| open.subsystem.is_none())?;
        Some(open.writer.clone())
    }

    /// Rejects a shell or exec request by acting as a failed program, with the reason on standard error.
    ///
    /// The request itself succeeds, because clients do not display the text after a failure reply.
    fn reject_program(
        &mut self,
        channel: ChannelId,
        rejection: &CommandError,
        russh: &mut Session,
    ) -> Result<(), russh::Error> {
        if self.writer_if_unused(channel).is_none() {
            return russh.channel_failure(channel);
        }
        self.channels.remove(&channel);
        self.closed_channels += 1;
        russh.channel_success(channel)?;
        russh.extended_data(channel, 1, exec::format_rejection(rejection))?;
        russh.exit_status_request(channel, rejection.status)?;
        russh.eof(channel)?;
        russh.close(channel)
    }

    /// Starts `program`, or SFTP if it is `None`, on an unused channel.
    fn start(
        &mut self,
        channel: ChannelId,
        program: Option<scp::Program>,
        russh: &mut Session,
    ) -> Result<(), russh::Error> {
        let (Some(writer), Some(session)) = (self.writer_if_unused(channel), self.session.clone()) else {
            return russh.channel_failure(channel);
        };

        self.record_round_trip(writer.opened_at);
        writer.backlog.enable_limit(russh.remote_sshid(), self.round_trip);

        let outlet = ChannelOutput::new(
            russh.handle(),
            writer.clone(),
            self.socket_control.clone(),
            self.flow.clone(),
            self.notifications.clone(),
        );

        let node = &self.service.node;
        let flow = self.flow.clone();
        let subsystem = Some(match program {
            Some(program) => Subsystem::start_program(node, session, flow, outlet, (program, self.is_last.clone())),
            None => Subsystem::start_sftp(
                node,
                session,
                flow,
                outlet,
                russh.remote_sshid(),
                self.publish_on_logout.clone(),
            ),
        });

        self.channels.insert(channel, OpenChannel { writer, subsystem });
        russh.channel_success(channel)
    }
}

/// Decodes a keyboard-interactive response. Invalid UTF-8 is replaced, so it will fail verification.
fn decode_response(response: Bytes) -> Zeroizing<String> {
    Zeroizing::new(String::from_utf8_lossy(&response).into_owned())
}

impl russh::server::Handler for ConnectionHandler {
    type Error = russh::Error;

    async fn lookup_dh_gex_group(&mut self, request: &GexParams) -> Result<Option<DhGroup>, Self::Error> {
        Ok(select_group(request))
    }

    async fn auth_none(&mut self, user: &str) -> Result<Auth, Self::Error> {
        self.login.set_user(user);
        Ok(self.reject())
    }

    async fn auth_password(&mut self, user: &str, password: &str) -> Result<Auth, Self::Error> {
        Ok(self.handle_password(user, password).await)
    }

    async fn auth_publickey_offered(&mut self, user: &str, offer: PublicKeyOffer<'_>) -> Result<Auth, Self::Error> {
        Ok(self.handle_key_offer(user, offer).await)
    }

    async fn auth_publickey(&mut self, user: &str, key: VerifiedPublicKey<'_>) -> Result<Auth, Self::Error> {
        Ok(self.handle_public_key(user, key).await)
    }

    async fn auth_openssh_certificate(&mut self, user: &str, certificate: &Certificate) -> Result<Auth, Self::Error> {
        Ok(self.handle_certificate(user, certificate).await)
    }

    async fn auth_keyboard_interactive<'a>(
        &'a mut self,
        user: &str,
        _submethods: &str,
        response: Option<Response<'a>>,
    ) -> Result<Auth, Self::Error> {
        let responses = response.map(|response| response.take(MAX_PROMPT_RESPONSES).map(decode_response).collect());
        Ok(self.handle_keyboard_interactive(user, responses).await)
    }

    async fn auth_succeeded(&mut self, russh: &mut Session) -> Result<(), Self::Error> {
        self.authenticated_at = Some(Instant::now());
        match self.session_limit_message.get() {
            Some(text) => russh.disconnect(Disconnect::TooManyConnections, text, ""),
            None => Ok(()),
        }
    }

    async fn authentication_banner(&mut self) -> Result<Option<String>, Self::Error> {
        let banner = &self.prepared.service().banner;
        Ok((!banner.is_empty()).then(|| {
            let mut text = banner.replace("\r\n", "\n").replace('\n', "\r\n");
            text.push_str("\r\n");
            text
        }))
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        russh: &mut Session,
    ) -> Result<(), Self::Error> {
        self.min_window = min_window(russh.remote_sshid());
        if let Some(sent_at) = self.authenticated_at {
            self.record_round_trip(sent_at);
        }
        let before = self.channels.len();
        self.channels.retain(|_, open| !open.is_finished());
        self.closed_channels += before - self.channels.len();
        let is_exhausted = self.closed_channels >= self.service.max_closed_channels;
        if self.session.is_none() || self.channels.len() >= MAX_CHANNELS || is_exhausted {
            let reason = ChannelOpenFailure::ResourceShortage;
            self.rejected_channels.reject(channel, reply, reason).await?;
            if is_exhausted && self.channels.is_empty() {
                let _ = self.notifications.try_send(Notification::TooManyClosedChannels);
            }
            return Ok(());
        }
        let is_sftp = |other: &OpenChannel| matches!(other.subsystem, Some(Subsystem::Sftp { .. }));
        let is_last =
            self.closed_channels >= self.service.closed_channels_soft_limit && self.channels.values().all(is_sftp);
        self.is_last.store(is_last, Ordering::Relaxed);
        self.announcement.send(&self.prepared.host_keys, russh)?;

        self.channels.insert(channel.id(), OpenChannel::new(channel).await);
        reply.accept().await;
        Ok(())
    }

    async fn prove_host_keys(&mut self, keys: &[Vec<u8>], challenge: Challenge) -> Option<Vec<Vec<u8>>> {
        self.announcement.prove(keys, challenge).await
    }

    async fn channel_open_x11(
        &mut self,
        channel: Channel<Msg>,
        _address: &str,
        _port: u32,
        reply: ChannelOpenHandle,
        _russh: &mut Session,
    ) -> Result<(), Self::Error> {
        self.rejected_channels.reject_prohibited(channel, reply).await
    }

    async fn channel_open_direct_tcpip(
        &mut self,
        channel: Channel<Msg>,
        _host: &str,
        _port: u32,
        _from: &str,
        _from_port: u32,
        reply: ChannelOpenHandle,
        _russh: &mut Session,
    ) -> Result<(), Self::Error> {
        self.rejected_channels.reject_prohibited(channel, reply).await
    }

    async fn channel_open_forwarded_tcpip(
        &mut self,
        channel: Channel<Msg>,
        _host: &str,
        _port: u32,
        _from: &str,
        _from_port: u32,
        reply: ChannelOpenHandle,
        _russh: &mut Session,
    ) -> Result<(), Self::Error> {
        self.rejected_channels.reject_prohibited(channel, reply).await
    }

    async fn channel_open_direct_streamlocal(
        &mut self,
        channel: Channel<Msg>,
        _path: &str,
        reply: ChannelOpenHandle,
        _russh: &mut Session,
    ) -> Result<(), Self::Error> {
        self.rejected_channels.reject_prohibited(channel, reply).await
    }

    async fn channel_eof(&mut self, channel: ChannelId, _russh: &mut Session) -> Result<(), Self::Error> {
        match self.subsystem(channel) {
            Some(Subsystem::Sftp { inbox, .. }) => inbox.mark_eof(),
            Some(Subsystem::Program { input, .. }) => input.set_eof(),
            None => {}
        }
        Ok(())
    }

    async fn channel_close(&mut self, channel: ChannelId, russh: &mut Session) -> Result<(), Self::Error> {
        // A client may close a channel without sending EOF first (RFC 4254, section 5.3).
        self.channel_eof(channel, russh).await?;
        self.channels.remove(&channel);
        Ok(())
    }

    async fn data(&mut self, channel: ChannelId, received: &[u8], _russh: &mut Session) -> Result<(), Self::Error> {
        self.window_tuner.record(received.len());
        match self.subsystem(channel) {
            Some(Subsystem::Sftp { inbox, .. }) => inbox.push(received),
            Some(Subsystem::Program { input, .. }) => input.push(received),
            None => return Ok(()),
        }
        // The peer's window adjustments queue up behind an upload, so the limit based on the round-trip time no longer
        // applies.
        if received.len() >= MIN_UPLOAD_PACKET_BYTES {
            self.channels
                .values()
                .for_each(|open| open.writer.backlog.disable_limit());
        }
        self.socket_control.touch();
        Ok(())
    }

    /// Counts a window adjustment as activity. The peer is consuming data and may have no requests to send in the
    /// meantime.
    async fn window_adjusted(
        &mut self,
        channel: ChannelId,
        window: u32,
        _russh: &mut Session,
    ) -> Result<(), Self::Error> {
        if let Some(open) = self.channels.get(&channel) {
            open.writer.backlog.on_window_adjusted(window);
        }
        self.socket_control.touch();
        Ok(())
    }

    fn adjust_window(&mut self, _channel: ChannelId, _current: u32) -> u32 {
        self.window_tuner.update(self.round_trip, Instant::now());
        self.flow.window().max(self.min_window)
    }

    async fn subsystem_request(
        &mut self,
        channel: ChannelId,
        name: &str,
        russh: &mut Session,
    ) -> Result<(), Self::Error> {
        match name {
            "sftp" => self.start(channel, None, russh),
            _ => russh.channel_failure(channel),
        }
    }

    async fn shell_request(&mut self, channel: ChannelId, russh: &mut Session) -> Result<(), Self::Error> {
        // WinSCP's SCP mode needs a shell.
        let message = if russh.remote_sshid().starts_with(b"SSH-2.0-WinSCP") {
            "no shell is available; set the file protocol of this site to SFTP in WinSCP"
        } else {
            SUPPORTED_COMMANDS
        };
        let rejection = CommandError {
            status: 1,
            message: message.to_owned(),
        };
        self.reject_program(channel, &rejection, russh)
    }

    async fn exec_request(
        &mut self,
        channel: ChannelId,
        command: &[u8],
        russh: &mut Session,
    ) -> Result<(), Self::Error> {
        match scp::command::parse(command) {
            Ok(program) => self.start(channel, Some(program), russh),
            Err(rejection) => self.reject_program(channel, &rejection, russh),
        }
    }

    async fn pty_request(
        &mut self,
        channel: ChannelId,
        _term: &str,
        _columns: u32,
        _rows: u32,
        _width: u32,
        _height: u32,
        _modes: &[(Pty, u32)],
        russh: &mut Session,
    ) -> Result<(), Self::Error> {
        russh.channel_failure(channel)
    }

    async fn env_request(
        &mut self,
        channel: ChannelId,
        _name: &str,
        _value: &str,
        russh: &mut Session,
    ) -> Result<(), Self::Error> {
        russh.channel_failure(channel)
    }

    async fn x11_request(
        &mut self,
        channel: ChannelId,
        _single: bool,
        _protocol: &str,
        _cookie: &str,
        _screen: u32,
        russh: &mut Session,
    ) -> Result<(), Self::Error> {
        russh.channel_failure(channel)
    }

    async fn window_change_request(
        &mut self,
        channel: ChannelId,
        _columns: u32,
        _rows: u32,
        _width: u32,
        _height: u32,
        russh: &mut Session,
    ) -> Result<(), Self::Error> {
        russh.channel_failure(channel)
    }

    async fn signal(&mut self, channel: ChannelId, _signal: Sig, russh: &mut Session) -> Result<(), Self::Error> {
        russh.channel_failure(channel)
    }
}

/// A message from the handler or a channel task to the task that supervises the connection.
pub(super) enum Notification {
    /// The user has logged in.
    LoggedIn(RegisteredSession),
    /// The client has used up its login attempts.
    TooManyAttempts,
    /// The peer has stopped reading the data that it requested.
    Stalled,
    /// So many channels have been closed that the client should reconnect.
    TooManyClosedChannels,
}
