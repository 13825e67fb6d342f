//! What russh asks of us on one connection: logins, channels, bytes. Runs inside russh's loop, so it never waits for
//! a file or for the peer.
//!
//! When the connection ends is left to `connection`; what a login takes, to `auth`; what runs on a channel, to
//! `channel`; what a channel sends, to `channel_output`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_net::Accepted;
use argosy_session::Registered;
use bytes::Bytes;
use russh::keys::Certificate;
use russh::server::{Auth, ChannelOpenHandle, Msg, PublicKeyOffer, Response, Session, VerifiedPublicKey};
use russh::{Channel, ChannelId, ChannelOpenFailure, Disconnect, Pty, Sig};
use tokio::sync::mpsc;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::auth_state::Login;
use super::channel::{Open, Subsystem};
use super::channel_output::{ChannelOutlet, Writer};
use super::limits::{ANSWERS_MAX, CHANNELS_MAX, UPLOAD_PACKET_BYTES_MIN};
use super::rejected_channels::Refusals;
use super::socket::Line;
use super::{Ready, SshService, exec, window_min};
use crate::scp::command::OFFERED;
use crate::scp::{self, Refused};
use crate::sftp::flow::Flow;

/// One connection, as russh sees it.
pub(super) struct Connection {
    pub(super) service: Arc<SshService>,
    pub(super) peer: std::net::SocketAddr,
    pub(super) line: Arc<Line>,
    pub(super) flow: Arc<Flow>,
    pub(super) orders: mpsc::Sender<Order>,
    pub(super) ready: Arc<Ready>,
    pub(super) login: Login,
    pub(super) session: Option<Arc<argosy_session::Session>>,
    /// Why a proven user gets no session: said on the way out.
    pub(super) too_many: Option<String>,
    channels: HashMap<ChannelId, Open>,
    /// When the peer was told that it is signed in.
    signed_in: Option<Instant>,
    /// The shortest time that it took to answer; a balancer's or a jump host's part of the line is in it.
    round_trip: Duration,
    refusals: Refusals,
    window_min: u32,
    /// Channels that have ended by our own word.
    ended: usize,
    /// They are many, and the channel that was opened last is the only one that may run a program.
    is_last: Arc<AtomicBool>,
}

impl Connection {
    pub(super) fn new(
        service: Arc<SshService>,
        ready: Arc<Ready>,
        accepted: &Accepted,
        line: Arc<Line>,
        flow: Arc<Flow>,
        orders: mpsc::Sender<Order>,
    ) -> Self {
        Self {
            service,
            ready,
            peer: accepted.peer,
            line,
            flow,
            orders,
            login: Login::default(),
            session: None,
            too_many: None,
            channels: HashMap::new(),
            signed_in: None,
            round_trip: Duration::MAX,
            refusals: Refusals::default(),
            window_min: 0,
            ended: 0,
            is_last: Arc::default(),
        }
    }

    /// The peer has answered what it was told at `told`.
    fn answered(&mut self, told: Instant) {
        self.round_trip = self.round_trip.min(told.elapsed());
    }

    /// What runs on a channel.
    fn subsystem(&self, channel: ChannelId) -> Option<&Subsystem> {
        self.channels.get(&channel)?.subsystem.as_ref()
    }

    /// The writer of a channel on which nothing runs yet: one channel serves one thing (RFC 4254, 6.5).
    fn unused(&self, channel: ChannelId) -> Option<Arc<Writer>> {
        let open = self.channels.get(&channel).filter(|open| open.subsystem.is_none())?;
        Some(open.writer.clone())
    }

    /// Refuses what would run a program: says why on the peer's terminal, and ends as a program that failed.
    /// Clients do not show the text if the request itself is answered by a failure.
    fn refuse_program(
        &mut self,
        channel: ChannelId,
        refused: &Refused,
        russh: &mut Session,
    ) -> Result<(), russh::Error> {
        if self.unused(channel).is_none() {
            return russh.channel_failure(channel);
        }
        self.channels.remove(&channel);
        self.ended += 1;
        russh.channel_success(channel)?;
        russh.extended_data(channel, 1, exec::refusal(refused))?;
        russh.exit_status_request(channel, refused.status)?;
        russh.eof(channel)?;
        russh.close(channel)
    }

    /// Runs a program, or else SFTP, on a channel that nothing runs on yet.
    fn run(
        &mut self,
        channel: ChannelId,
        program: Option<scp::Program>,
        russh: &mut Session,
    ) -> Result<(), russh::Error> {
        let (Some(writer), Some(session)) = (self.unused(channel), self.session.clone()) else {
            return russh.channel_failure(channel);
        };
        self.answered(writer.opened);
        writer.backlog.bound(russh.remote_sshid(), self.round_trip);
        let outlet = ChannelOutlet::new(russh.handle(), writer.clone(), self.line.clone(), self.orders.clone());
        let (node, flow) = (&self.service.node, self.flow.clone());
        let subsystem = Some(match program {
            Some(program) => Subsystem::program(node, session, flow, outlet, (program, self.is_last.clone())),
            None => Subsystem::sftp(node, session, flow, outlet, russh.remote_sshid()),
        });
        self.channels.insert(channel, Open { writer, subsystem });
        russh.channel_success(channel)
    }
}

/// What was typed; what is no text matches nothing.
fn answer(typed: Bytes) -> Zeroizing<String> {
    Zeroizing::new(String::from_utf8_lossy(&typed).into_owned())
}

impl russh::server::Handler for Connection {
    type Error = russh::Error;

    async fn auth_none(&mut self, user: &str) -> Result<Auth, Self::Error> {
        self.login.bind(user);
        Ok(self.reject())
    }

    async fn auth_password(&mut self, user: &str, password: &str) -> Result<Auth, Self::Error> {
        Ok(self.by_password(user, password).await)
    }

    async fn auth_publickey_offered(&mut self, user: &str, offer: PublicKeyOffer<'_>) -> Result<Auth, Self::Error> {
        Ok(self.offered(user, offer))
    }

    async fn auth_publickey(&mut self, user: &str, key: VerifiedPublicKey<'_>) -> Result<Auth, Self::Error> {
        Ok(self.by_key(user, key).await)
    }

    async fn auth_openssh_certificate(&mut self, user: &str, certificate: &Certificate) -> Result<Auth, Self::Error> {
        Ok(self.by_certificate(user, certificate).await)
    }

    async fn auth_keyboard_interactive<'a>(
        &'a mut self,
        user: &str,
        _submethods: &str,
        response: Option<Response<'a>>,
    ) -> Result<Auth, Self::Error> {
        let answers = response.map(|response| response.take(ANSWERS_MAX).map(answer).collect());
        Ok(self.by_keyboard(user, answers).await)
    }

    async fn auth_succeeded(&mut self, russh: &mut Session) -> Result<(), Self::Error> {
        self.signed_in = Some(Instant::now());
        match &self.too_many {
            Some(text) => russh.disconnect(Disconnect::TooManyConnections, text, ""),
            None => Ok(()),
        }
    }

    async fn authentication_banner(&mut self) -> Result<Option<String>, Self::Error> {
        let banner = &self.ready.service().banner;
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
        self.window_min = window_min(russh.remote_sshid());
        if let Some(told) = self.signed_in {
            self.answered(told);
        }
        let before = self.channels.len();
        self.channels.retain(|_, open| !open.has_ended());
        self.ended += before - self.channels.len();
        let is_worn = self.ended >= self.service.channels_ended_max;
        if self.session.is_none() || self.channels.len() >= CHANNELS_MAX || is_worn {
            let why = ChannelOpenFailure::ResourceShortage;
            self.refusals.refuse(channel, reply, why).await?;
            if is_worn && self.channels.is_empty() {
                let _ = self.orders.try_send(Order::Worn);
            }
            return Ok(());
        }
        let is_sftp = |other: &Open| matches!(other.subsystem, Some(Subsystem::Sftp { .. }));
        let is_last = self.ended >= self.service.channels_ended_many && self.channels.values().all(is_sftp);
        self.is_last.store(is_last, Ordering::Relaxed);
        self.channels.insert(channel.id(), Open::new(channel).await);
        reply.accept().await;
        Ok(())
    }

    async fn channel_open_x11(
        &mut self,
        channel: Channel<Msg>,
        _address: &str,
        _port: u32,
        reply: ChannelOpenHandle,
        _russh: &mut Session,
    ) -> Result<(), Self::Error> {
        self.refusals.forbid(channel, reply).await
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
        self.refusals.forbid(channel, reply).await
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
        self.refusals.forbid(channel, reply).await
    }

    async fn channel_open_direct_streamlocal(
        &mut self,
        channel: Channel<Msg>,
        _path: &str,
        reply: ChannelOpenHandle,
        _russh: &mut Session,
    ) -> Result<(), Self::Error> {
        self.refusals.forbid(channel, reply).await
    }

    async fn channel_eof(&mut self, channel: ChannelId, _russh: &mut Session) -> Result<(), Self::Error> {
        match self.subsystem(channel) {
            Some(Subsystem::Sftp { inbox, .. }) => inbox.end(),
            Some(Subsystem::Program { intake, .. }) => intake.end(),
            None => {}
        }
        Ok(())
    }

    async fn channel_close(&mut self, channel: ChannelId, _russh: &mut Session) -> Result<(), Self::Error> {
        self.channels.remove(&channel);
        Ok(())
    }

    async fn data(&mut self, channel: ChannelId, received: &[u8], _russh: &mut Session) -> Result<(), Self::Error> {
        match self.subsystem(channel) {
            Some(Subsystem::Sftp { inbox, .. }) => inbox.put(received),
            Some(Subsystem::Program { intake, .. }) => intake.put(received),
            None => return Ok(()),
        }
        // What the peer tells of its window stands in line behind an upload: the round trip says nothing any more.
        if received.len() >= UPLOAD_PACKET_BYTES_MIN {
            self.channels.values().for_each(|open| open.writer.backlog.lift());
        }
        self.line.touch();
        Ok(())
    }

    /// The peer has taken some of what is on its way to it, and may have nothing to ask for meanwhile.
    async fn window_adjusted(
        &mut self,
        channel: ChannelId,
        window: u32,
        _russh: &mut Session,
    ) -> Result<(), Self::Error> {
        if let Some(open) = self.channels.get(&channel) {
            open.writer.backlog.adjusted(window);
        }
        self.line.touch();
        Ok(())
    }

    fn adjust_window(&mut self, _channel: ChannelId, _current: u32) -> u32 {
        self.flow.window().max(self.window_min)
    }

    async fn subsystem_request(
        &mut self,
        channel: ChannelId,
        name: &str,
        russh: &mut Session,
    ) -> Result<(), Self::Error> {
        match name {
            "sftp" => self.run(channel, None, russh),
            _ => russh.channel_failure(channel),
        }
    }

    async fn shell_request(&mut self, channel: ChannelId, russh: &mut Session) -> Result<(), Self::Error> {
        if scp::is_winscp(russh.remote_sshid()) {
            return self.run(channel, Some(scp::Program::WinScp), russh);
        }
        let refused = Refused {
            status: 1,
            text: OFFERED.to_owned(),
        };
        self.refuse_program(channel, &refused, russh)
    }

    async fn exec_request(
        &mut self,
        channel: ChannelId,
        command: &[u8],
        russh: &mut Session,
    ) -> Result<(), Self::Error> {
        match scp::command::parse(command) {
            Ok(program) => self.run(channel, Some(program), russh),
            Err(refused) => self.refuse_program(channel, &refused, russh),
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

/// What the handler tells the connection.
pub(super) enum Order {
    /// Somebody signed in.
    SignedIn(Registered),
    /// The peer takes nothing of what it asked for.
    Stalled,
    /// So many channels have ended that their client does better with a new connection.
    Worn,
}
