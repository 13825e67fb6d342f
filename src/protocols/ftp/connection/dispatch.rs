//! Command dispatch. Commands are processed in order and are queued while a job runs, except for ABOR, STAT and NOOP,
//! which can be handled immediately.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use argosy_auth::reason::ReasonCode;
use argosy_model::catalog::PassiveAddress;
use argosy_session::Credential;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::control::ControlError;
use super::job::{Job, JobKind, JobOutcome};
use super::{Connection, ConnectionEndError};
use crate::data::passive::{ExpectedPeer, PortLease};
use crate::data::tls_accept::TlsCandidates;
use crate::data::{DataEndpoint, DataTls, Route};
use crate::limits::{DNS_LOOKUP_TIMEOUT, MAX_BAD_LINES, MAX_QUEUED_LINES, PENDING_INPUT_TIMEOUT};
use crate::state::{Action, DataChannelMode, PassiveReplyFormat, Transfer, VfsTask};
use crate::transfer::{self, ReceivedUpload, TransferContext, TransferOutcome};
use crate::verbs::{self, CommandContext, TaskOutput};
use crate::wire::{Command, Line, Reply, address, command};

impl Connection {
    /// Processes queued lines until the queue is empty or a job starts.
    pub(super) async fn process_queued_lines(&mut self) -> Result<(), ConnectionEndError> {
        while self.job.is_none() {
            let Some(line) = self.queued_lines.pop_front() else {
                return Ok(());
            };
            self.process_line(line).await?;
        }
        Ok(())
    }

    async fn process_line(&mut self, line: Line) -> Result<(), ConnectionEndError> {
        self.last_activity = Instant::now();
        let contains_nul = line == Line::ContainsNul;
        match self.state.handle_line(line) {
            Action::Reply(reply) => {
                if self.state.data_mode != DataChannelMode::Passive {
                    // PORT, PROT or ABOR may have cancelled passive mode. Release the port and any connection accepted
                    // on it.
                    self.data_endpoint = None;
                }

                self.bad_lines += u32::from(contains_nul || reply.code == 500);
                self.send_reply(&reply).await?;
                if self.bad_lines > MAX_BAD_LINES {
                    return Err(self
                        .disconnect(ReasonCode::ProtocolError, "too many invalid commands")
                        .await);
                }
                Ok(())
            }
            Action::Quit(reply) => {
                self.note_logout();
                self.send_reply(&reply).await?;
                self.control.close().await;
                Err(ConnectionEndError::Quit)
            }
            Action::StartTls(private) => self.start_tls(private).await,
            Action::CertificateLogin(user) => self.try_certificate_login(user).await,
            Action::PasswordLogin(user, password) => {
                self.start_password_login(user, password);
                Ok(())
            }
            Action::Reinitialize(reply) => self.reinitialize(reply).await,
            Action::OpenPassive(format) => self.open_passive(format).await,
            Action::Task(task) => {
                self.start_task(task);
                Ok(())
            }
            Action::Transfer(transfer) => self.start_transfer(transfer).await,
            Action::Status => {
                let reply = self.status_reply();
                self.send_reply(&reply).await
            }
        }
    }

    /// Handles the result of a read from the control connection.
    pub(super) async fn on_read(&mut self, read: io::Result<usize>) -> Result<(), ConnectionEndError> {
        match read {
            Ok(0) => self.peer_closed = true,
            Ok(_) => {}
            Err(error) if self.job.is_none() => return Err(ControlError::Io(error).into()),
            Err(_) => self.peer_closed = true,
        }

        loop {
            match self.control.framer.next_line() {
                Ok(Some(line)) => self.on_line(line).await?,
                Ok(None) => break,
                Err(_) => {
                    return Err(self
                        .disconnect(ReasonCode::ProtocolError, "command line too long")
                        .await);
                }
            }
        }

        let is_transfer = self.job.as_ref().is_some_and(Job::is_transfer);
        if self.peer_closed && is_transfer && !self.quit_received {
            // The client has disconnected without QUIT, so abandon the transfer.
            return Err(ConnectionEndError::DisconnectedInTransfer);
        }

        Ok(())
    }

    /// Queues a line, or handles it during the running job: ABOR if the job is abortable, NOOP and STAT if nothing is
    /// queued before them.
    async fn on_line(&mut self, line: Line) -> Result<(), ConnectionEndError> {
        let command = match &line {
            Line::Valid(line) => command::parse(line).ok(),
            _ => None,
        };

        let Some(job) = &self.job else {
            self.quit_received |= command == Some(Command::Quit);
            self.queued_lines.push_back(line);
            return Ok(());
        };

        let queue_empty = self.queued_lines.is_empty();
        match command {
            Some(Command::Abor) if job.is_abortable() => {
                let is_transfer = job.is_transfer();
                self.queued_lines.push_back(line);
                if is_transfer {
                    self.cancel_job("transfer aborted").await;
                } else {
                    self.job = None;
                    self.send_reply(&Reply::new(426, "Command aborted.")).await?;
                }
                Ok(())
            }
            Some(Command::Noop) if queue_empty && job.is_long_running() => {
                self.send_reply(&Reply::new(200, "NOOP ok; command in progress.")).await
            }
            Some(Command::Stat(None)) if queue_empty && job.is_long_running() => {
                let reply = self.status_reply();
                self.send_reply(&reply).await
            }
            command => {
                self.quit_received |= command == Some(Command::Quit);
                self.queued_lines.push_back(line);
                Ok(())
            }
        }
    }

    fn status_reply(&self) -> Reply {
        let mut lines = vec![format!("Client: {}", self.peer).into_bytes()];
        if let Some(registered) = &self.registered {
            lines.push(format!("Account: {}", registered.session().account()).into_bytes());
        }
        lines.extend(self.state.status_lines());
        lines.extend(self.job.as_ref().and_then(Job::status_line).map(String::into_bytes));
        Reply::multiline(211, "FTP server status:", lines, "End of status")
    }

    /// Returns the TLS parameters for data connections, or `None` without a logged-in TLS control connection.
    fn data_tls(&self) -> Option<DataTls> {
        let config = self.control.stream()?.tls_config()?.clone();
        let session = self.registered.as_ref()?.session();
        let certificate_only = matches!(session.principal.credential, Credential::ClientCertificate(_));
        Some(DataTls {
            config,
            session_tags: self.session_tags.clone(),
            peer_policy: self.settings.spec.ftp.data_peer,
            client_fingerprint: self.certificate.as_ref().map(|certificate| certificate.fingerprint),
            certificate_login_ip: certificate_only.then_some(self.peer.ip()),
        })
    }

    fn route(&self) -> Option<Route> {
        let socket = self.control.stream()?.socket();
        let gateway = socket.gateway().cloned();
        let address = match gateway {
            Some(_) => self.local,
            None => socket.tcp().local_addr().ok()?.ip().to_canonical(),
        };
        Some(Route { address, gateway })
    }

    /// Reserves a passive port for this session.
    async fn reserve_passive_port(&mut self) -> Result<DataEndpoint, Reply> {
        let route = self
            .route()
            .ok_or_else(|| Reply::new(425, "Control connection closed."))?;
        let ftp = &self.settings.spec.ftp;

        let expected = ExpectedPeer {
            client: self.peer.ip(),
            policy: if self.state.is_private() {
                ftp.data_peer
            } else {
                ftp.data_peer.without_tls()
            },
            balancers: self.balancers.clone(),
        };

        let passive_ports = &self.service.shared.passive_ports;
        let range = self.settings.spec.passive_ports_on(&self.service.node.name);
        let leased = match &route.gateway {
            Some(gateway) => PortLease::on_gateway(&**gateway, route.address, ftp.passive_ports, expected).await,
            None => passive_ports.lease(route.address, range, expected),
        };
        let lease = leased.map_err(|error| {
            if let Some(suppressed) = passive_ports.log_limiter.try_acquire() {
                tracing::warn!(service = %self.service.name, %error, suppressed, "failed to allocate a passive port");
            }
            Reply::new(425, "No passive port available; try again later.")
        })?;

        Ok(match self.data_tls() {
            Some(data_tls) if self.state.is_private() => {
                DataEndpoint::PassiveTls(Box::new(TlsCandidates::new(lease, data_tls)))
            }
            _ => DataEndpoint::Passive(lease),
        })
    }

    async fn open_passive(&mut self, format: PassiveReplyFormat) -> Result<(), ConnectionEndError> {
        self.data_endpoint = None;
        match self.reserve_passive_port().await {
            Ok(endpoint) => self.data_endpoint = Some(endpoint),
            Err(reply) => return self.send_reply(&reply).await,
        }

        if format == PassiveReplyFormat::Extended {
            let port = self
                .data_endpoint
                .as_ref()
                .and_then(DataEndpoint::port)
                .unwrap_or_default();
            self.state.on_passive_opened();
            return self
                .send_reply(&Reply::new(229, format!("Entering Extended Passive Mode (|||{port}|)")))
                .await;
        }

        let node = &self.service.node;
        let gateway = node.gateway.as_ref();
        let address = match gateway.and_then(|name| (node.views)().gateways.get(name).cloned()) {
            Some(gateway) => gateway.spec.passive_address.clone(),
            None => self
                .settings
                .spec
                .passive_address_for(&node.name, self.peer.ip())
                .clone(),
        };

        match address {
            PassiveAddress::Connection => self.send_pasv_reply(require_ipv4(self.local)).await,
            PassiveAddress::Address(address) => self.send_pasv_reply(Ok(address)).await,
            PassiveAddress::Name(name) => {
                self.job = Some(Job::new(JobKind::Short, async move {
                    JobOutcome::PassiveAddress(resolve_ipv4(&name).await)
                }));
                Ok(())
            }
        }
    }

    /// Sends the reply to PASV with the address and port to connect to.
    async fn send_pasv_reply(&mut self, address: Result<Ipv4Addr, Reply>) -> Result<(), ConnectionEndError> {
        let reply = match (address, self.data_endpoint.as_ref().and_then(DataEndpoint::port)) {
            (Ok(address), Some(port)) => {
                let host_port = address::format_port(SocketAddrV4::new(address, port));
                self.state.on_passive_opened();
                Reply::new(227, format!("Entering Passive Mode ({host_port})."))
            }
            (Err(reply), _) => reply,
            (Ok(_), None) => Reply::new(425, "No passive port available; try again later."),
        };
        self.send_reply(&reply).await
    }

    /// Hands the session's files over.
    pub(super) fn note_logout(&self) {
        if let Some(registered) = &self.registered {
            let session = registered.session();
            self.service
                .node
                .vfs
                .note_departure(&session.service, session.peer, argosy_vfs::Departure::Logout);
        }
    }

    fn context(&self) -> Option<CommandContext> {
        let registered = self.registered.as_ref()?;
        // NcFTP can damage an upload that it resumes.
        let vfs = match self.state.software {
            crate::wire::command::ClientSoftware::NcFtp => self.service.node.vfs.clone(),
            _ => self.service.node.vfs.with_resume(),
        };

        Some(CommandContext {
            vfs,
            session: registered.session().clone(),
            clock: self.service.node.clock.clone(),
            reported_size: self.reported_size.clone(),
            software: self.state.software,
        })
    }

    fn start_task(&mut self, task: VfsTask) {
        let Some(context) = self.context() else { return };
        let is_query = matches!(task, VfsTask::Hash(..) | VfsTask::Xhash(..) | VfsTask::List(..));
        let kind = if is_query { JobKind::Query } else { JobKind::Short };
        self.job = Some(Job::new(kind, async move {
            JobOutcome::Task(verbs::run_task(context, task).await)
        }));
    }

    async fn start_transfer(&mut self, transfer: Transfer) -> Result<(), ConnectionEndError> {
        let endpoint = match (transfer.data_mode, self.data_endpoint.take(), self.route()) {
            (DataChannelMode::Passive, Some(endpoint), _) => endpoint,
            (DataChannelMode::Active(target), _, Some(route)) => DataEndpoint::Active(target, route),
            _ => {
                return self
                    .send_reply(&Reply::new(425, "Use PASV, EPSV, PORT or EPRT first."))
                    .await;
            }
        };

        let Some(context) = self.context() else {
            return self
                .send_reply(&Reply::new(530, "Please log in with USER and PASS."))
                .await;
        };

        if self.drain_deadline.is_some() {
            return self.close_if_draining().await;
        }

        let data_tls = if transfer.private { self.data_tls() } else { None };
        if transfer.private && data_tls.is_none() {
            return self
                .send_reply(&Reply::new(425, "TLS is not available for the data connection."))
                .await;
        }

        let progress = match &endpoint {
            DataEndpoint::PassiveTls(candidates) => candidates.progress.clone(),
            _ => Arc::default(),
        };
        let (reply_tx, reply_rx) = mpsc::channel(1);
        let transfer_context = TransferContext {
            context,
            transfer,
            data_tls,
            progress: progress.clone(),
            buffers: self.service.shared.buffers.clone(),
            linger_slots: self.linger_slots.clone(),
            refused_resume: self.refused_resume.clone(),
            allow_missing_close_notify: self.settings.spec.ftp.allow_missing_close_notify,
            reply_tx,
        };

        let job = Job::new(JobKind::Transfer, async move {
            JobOutcome::Transfer(transfer::run(transfer_context, endpoint).await)
        });
        self.job = Some(job.with_monitor(progress, reply_rx));
        Ok(())
    }

    /// Handles the outcome of a finished job.
    pub(super) async fn on_job_done(&mut self, outcome: JobOutcome) -> Result<(), ConnectionEndError> {
        let pending_reply = self.job.as_mut().and_then(Job::take_pending_reply);
        self.job = None;
        self.last_activity = Instant::now();
        if let Some(reply) = pending_reply {
            self.send_reply(&reply).await?;
        }
        match outcome {
            JobOutcome::Login(user, result) => self.finish_password_login(user, result).await?,
            JobOutcome::PassiveAddress(address) => self.send_pasv_reply(address).await?,
            JobOutcome::Task(TaskOutput { reply, change }) => {
                if let Some(change) = change {
                    self.state.apply(change);
                }
                self.send_reply(&reply).await?;
            }
            JobOutcome::Transfer(TransferOutcome::Received(received)) => return self.publish(received).await,
            JobOutcome::Transfer(TransferOutcome::Reply(reply)) | JobOutcome::Published(reply) => {
                self.send_reply(&reply).await?
            }
        }
        self.close_if_draining().await
    }

    /// Publishes an upload unless the client has aborted it or appears to have crashed.
    ///
    /// An aborting client sends ABOR just before it closes the data connection, so pending control input is read first.
    /// A killed client closes both connections, so unless close_notify or ALLO has confirmed the end of the data, the
    /// client must still be connected. QUIT confirms nothing, because it can be sent before the data.
    async fn publish(&mut self, received: ReceivedUpload) -> Result<(), ConnectionEndError> {
        let mut deadline = Instant::now();
        let is_confirmed = received.got_close_notify || received.has_announced_size;
        if !is_confirmed {
            deadline += self
                .uploads
                .next_wait(received.file.bytes_transferred().1, received.duration);
        }

        while !self.peer_closed && self.queued_lines.len() < MAX_QUEUED_LINES {
            let is_pending = self.control.has_pending_input();
            let wait = if is_pending {
                PENDING_INPUT_TIMEOUT
            } else {
                deadline.saturating_duration_since(Instant::now())
            };
            if wait.is_zero() {
                break;
            }

            let Ok(read) = timeout(wait, self.control.read()).await else {
                if is_pending {
                    break;
                }
                // On a busy node, the timer can fire before the runtime has seen the input.
                continue;
            };
            // Treat a read error as EOF. A confirmed upload is still published.
            self.on_read(read.or(Ok(0))).await?;
        }

        let is_abor = |line: &Line| matches!(line, Line::Valid(line) if command::parse(line) == Ok(Command::Abor));
        if self.queued_lines.iter().any(is_abor) {
            drop(received);
            self.send_reply(&Reply::new(426, "Transfer aborted.")).await?;
            return self.close_if_draining().await;
        }

        if !is_confirmed && self.peer_closed {
            drop(received);
            return Err(ConnectionEndError::DisconnectedBeforePublish);
        }

        // A full queue hides whether the client is still connected.
        if !is_confirmed && self.queued_lines.len() >= MAX_QUEUED_LINES {
            drop(received);
            let reply = Reply::new(
                426,
                "Too many commands during the upload. Wait for its reply, or send ALLO.",
            );
            self.send_reply(&reply).await?;
            return self.close_if_draining().await;
        }

        let Some(context) = self.context() else { return Ok(()) };
        self.job = Some(Job::new(JobKind::Publish, async move {
            JobOutcome::Published(transfer::publish(received, &context.session).await)
        }));

        // Lines that arrived between the two jobs may be eligible for an immediate reply during this one.
        for line in std::mem::take(&mut self.queued_lines) {
            self.on_line(line).await?;
        }

        Ok(())
    }
}

fn require_ipv4(address: IpAddr) -> Result<Ipv4Addr, Reply> {
    match address {
        IpAddr::V4(address) => Ok(address),
        IpAddr::V6(_) => Err(Reply::new(425, "No IPv4 address available for PASV; use EPSV.")),
    }
}

async fn resolve_ipv4(name: &str) -> Result<Ipv4Addr, Reply> {
    let unresolved = || Reply::new(425, "Cannot resolve the passive address; try EPSV.");
    let addresses = timeout(DNS_LOOKUP_TIMEOUT, tokio::net::lookup_host((name, 0))).await;
    let addresses = addresses.map_err(|_| unresolved())?.map_err(|error| {
        tracing::warn!(name, %error, "failed to resolve the passive address");
        unresolved()
    })?;
    addresses
        .filter_map(|address| match address.ip() {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        })
        .next()
        .ok_or_else(unresolved)
}
