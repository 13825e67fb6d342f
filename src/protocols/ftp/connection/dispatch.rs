//! Lines are answered in the order in which they came; while a job runs they wait, but for what may not wait: ABOR,
//! STAT, NOOP.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use argosy_model::catalog::PassiveAddress;
use argosy_session::Credential;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::control::ControlError;
use super::job::{Job, Kind, Outcome};
use super::{Connection, ConnectionEndError};
use crate::ftp::data::passive::Expected;
use crate::ftp::data::tls_accept::Candidates;
use crate::ftp::data::{Opening, Privacy};
use crate::ftp::limits::{BAD_LINES_MAX, LAST_WORD_MAX, LOOKUP_MAX, QUEUE_MAX};
use crate::ftp::state::{DataChannelMode, PassiveForm, Step, Task, Transfer};
use crate::ftp::transfer::{self, Ended, Received, Work};
use crate::ftp::verbs::{self, Context, Done};
use crate::ftp::wire::{Command, Line, Reply, address, command};

impl Connection {
    /// Answers what waits, until a job runs.
    pub(super) async fn answer_all(&mut self) -> Result<(), ConnectionEndError> {
        while self.job.is_none() {
            let Some(line) = self.lines.pop_front() else {
                return Ok(());
            };
            self.answer(line).await?;
        }
        Ok(())
    }

    async fn answer(&mut self, line: Line) -> Result<(), ConnectionEndError> {
        self.active_at = Instant::now();
        let holds_nul = line == Line::Nul;
        match self.state.line(line) {
            Step::Reply(reply) => {
                if self.state.door != DataChannelMode::Passive {
                    // PORT, PROT or ABOR has closed it, and who came there.
                    self.opening = None;
                }
                self.bad_lines += u32::from(holds_nul || reply.code == 500);
                self.say(&reply).await?;
                if self.bad_lines > BAD_LINES_MAX {
                    return Err(self.goodbye("too many lines that are no commands").await);
                }
                Ok(())
            }
            Step::Quit(reply) => {
                self.say(&reply).await?;
                self.control.close().await;
                Err(ConnectionEndError::Quit)
            }
            Step::Secure(private) => self.begin_tls(private).await,
            Step::Certify(user) => self.certify(user).await,
            Step::Prove(user, password) => {
                self.prove(user, password);
                Ok(())
            }
            Step::Restart(reply) => self.restart(reply).await,
            Step::OpenPassive(form) => self.open_passive(form).await,
            Step::Task(task) => {
                self.ask(task);
                Ok(())
            }
            Step::Transfer(transfer) => self.transfer(transfer).await,
            Step::Status => {
                let reply = self.status();
                self.say(&reply).await
            }
        }
    }

    /// Bytes came.
    pub(super) async fn received(&mut self, read: io::Result<usize>) -> Result<(), ConnectionEndError> {
        match read {
            Ok(0) => self.gone = true,
            Ok(_) => {}
            Err(error) if self.job.is_none() => return Err(ControlError::Io(error).into()),
            Err(_) => self.gone = true,
        }
        loop {
            match self.control.framer.next_line() {
                Ok(Some(line)) => self.arrived(line).await?,
                Ok(None) => break,
                Err(_) => return Err(self.goodbye("a line has no end").await),
            }
        }
        let is_transfer = self.job.as_ref().is_some_and(Job::is_transfer);
        if self.gone && is_transfer && !self.quits {
            // Nobody is there any more to whom it matters.
            return Err(ConnectionEndError::DisconnectedInTransfer);
        }
        Ok(())
    }

    /// A line came; what may not wait is answered at once, if nothing before it waits.
    async fn arrived(&mut self, line: Line) -> Result<(), ConnectionEndError> {
        let command = match &line {
            Line::Whole(line) => command::parse(line).ok(),
            _ => None,
        };
        let Some(job) = &self.job else {
            self.quits |= command == Some(Command::Quit);
            self.lines.push_back(line);
            return Ok(());
        };
        let first = self.lines.is_empty();
        match command {
            Some(Command::Abor) if job.may_end() => {
                let is_transfer = job.is_transfer();
                self.lines.push_back(line);
                if is_transfer {
                    self.stop_job("the transfer was aborted").await;
                } else {
                    self.job = None;
                    self.say(&Reply::new(426, "It was ended.")).await?;
                }
                Ok(())
            }
            Some(Command::Noop) if first && job.is_long() => self.say(&Reply::new(200, "A command runs.")).await,
            Some(Command::Stat(None)) if first && job.is_long() => {
                let reply = self.status();
                self.say(&reply).await
            }
            command => {
                self.quits |= command == Some(Command::Quit);
                self.lines.push_back(line);
                Ok(())
            }
        }
    }

    fn status(&self) -> Reply {
        let mut lines = vec![format!("Client: {}", self.peer).into_bytes()];
        if let Some(registered) = &self.registered {
            lines.push(format!("Account: {}", registered.session().account()).into_bytes());
        }
        lines.extend(self.state.shown());
        lines.extend(self.job.as_ref().and_then(Job::shown).map(String::into_bytes));
        Reply::many(211, "The session:", lines, "End")
    }

    /// What TLS data connections get; `None`: there is none to go by.
    fn privacy(&self) -> Option<Privacy> {
        let config = self.control.stream()?.tls_config()?.clone();
        let session = self.registered.as_ref()?.session();
        let alone = matches!(session.principal.credential, Credential::ClientCertificate(_));
        Some(Privacy {
            config,
            marks: self.marks.clone(),
            peer: self.settings.spec.ftp.data_peer,
            shown: self.certificate.as_ref().map(|certificate| certificate.fingerprint),
            certified: alone.then_some(self.peer.ip()),
        })
    }

    /// A place at a passive port.
    fn open(&self) -> Result<Opening, Reply> {
        let own = self
            .control
            .stream()
            .and_then(|stream| stream.socket().local_addr().ok());
        let own = own.ok_or_else(|| Reply::new(425, "The connection is gone."))?;
        let ftp = &self.settings.spec.ftp;
        let expected = Expected {
            client: self.peer.ip(),
            peer: if self.state.is_private() {
                ftp.data_peer
            } else {
                ftp.data_peer.without_tls()
            },
            balancers: self.balancers.clone(),
        };
        let passive = &self.service.shared.passive;
        let leased = passive.lease(own.ip().to_canonical(), ftp.passive_ports, expected);
        let lease = leased.map_err(|error| {
            if let Some(unsaid) = passive.told.may_tell() {
                tracing::warn!(service = %self.service.name, %error, unsaid, "no passive port");
            }
            Reply::new(425, "No port is free; try again later.")
        })?;
        Ok(match self.privacy().filter(|_| self.state.is_private()) {
            Some(privacy) => Opening::Private(Box::new(Candidates::new(lease, privacy))),
            None => Opening::Passive(lease),
        })
    }

    async fn open_passive(&mut self, form: PassiveForm) -> Result<(), ConnectionEndError> {
        self.opening = None;
        match self.open() {
            Ok(opening) => self.opening = Some(opening),
            Err(reply) => return self.say(&reply).await,
        }
        if form == PassiveForm::Extended {
            let port = self.opening.as_ref().and_then(Opening::port).unwrap_or_default();
            self.state.opened_passive();
            return self
                .say(&Reply::new(229, format!("Entering Extended Passive Mode (|||{port}|)")))
                .await;
        }
        let spec = &self.settings.spec;
        match spec.passive_address_for(&self.service.node.name, self.peer.ip()) {
            PassiveAddress::Connection => self.told(v4(self.local)).await,
            PassiveAddress::Address(address) => self.told(Ok(*address)).await,
            PassiveAddress::Name(name) => {
                let name = name.clone();
                self.job = Some(Job::new(
                    Kind::Short,
                    async move { Outcome::Address(look_up(&name).await) },
                ));
                Ok(())
            }
        }
    }

    /// The client is told where to go.
    async fn told(&mut self, address: Result<Ipv4Addr, Reply>) -> Result<(), ConnectionEndError> {
        let reply = match (address, self.opening.as_ref().and_then(Opening::port)) {
            (Ok(address), Some(port)) => {
                let shown = address::show_port(SocketAddrV4::new(address, port));
                self.state.opened_passive();
                Reply::new(227, format!("Entering Passive Mode ({shown})."))
            }
            (Err(reply), _) => reply,
            (Ok(_), None) => Reply::new(425, "No port is free; try again later."),
        };
        self.say(&reply).await
    }

    fn context(&self) -> Option<Context> {
        let registered = self.registered.as_ref()?;
        Some(Context {
            vfs: self.service.node.vfs.clone(),
            session: registered.session().clone(),
            clock: self.service.node.clock.clone(),
        })
    }

    fn ask(&mut self, task: Task) {
        let Some(context) = self.context() else { return };
        let is_question = matches!(task, Task::Hash(..) | Task::Xhash(..) | Task::List(_));
        let kind = if is_question { Kind::Question } else { Kind::Short };
        self.job = Some(Job::new(kind, async move {
            Outcome::Task(verbs::perform(context, task).await)
        }));
    }

    async fn transfer(&mut self, transfer: Transfer) -> Result<(), ConnectionEndError> {
        let own = self
            .control
            .stream()
            .and_then(|stream| stream.socket().local_addr().ok());
        let opening = match (transfer.door, self.opening.take(), own) {
            (DataChannelMode::Passive, Some(opening), _) => opening,
            (DataChannelMode::Active(to), _, Some(own)) => Opening::Active(to, own.ip()),
            _ => {
                return self
                    .say(&Reply::new(425, "PASV, EPSV, PORT or EPRT comes first."))
                    .await;
            }
        };
        let Some(context) = self.context() else {
            return self.say(&Reply::new(530, "Sign in first.")).await;
        };
        if self.drained_at.is_some() {
            return self.end_drained().await;
        }
        let privacy = self.privacy().filter(|_| transfer.private);
        if transfer.private && privacy.is_none() {
            return self.say(&Reply::new(425, "There is no TLS to go by.")).await;
        }
        let gauge = match &opening {
            Opening::Private(candidates) => candidates.gauge.clone(),
            _ => Arc::default(),
        };
        let (say, said) = mpsc::channel(1);
        let work = Work {
            context,
            transfer,
            privacy,
            gauge: gauge.clone(),
            buffers: self.service.shared.buffers.clone(),
            lingering: self.lingering.clone(),
            lenient: self.settings.spec.ftp.allow_missing_close_notify,
            say,
        };
        let job = Job::new(Kind::Transfer, async move {
            Outcome::Transfer(transfer::run(work, opening).await)
        });
        self.job = Some(job.watched(gauge, said));
        Ok(())
    }

    /// A job is done.
    pub(super) async fn done(&mut self, outcome: Outcome) -> Result<(), ConnectionEndError> {
        let unheard = self.job.as_mut().and_then(Job::unheard);
        self.job = None;
        self.active_at = Instant::now();
        if let Some(reply) = unheard {
            self.say(&reply).await?;
        }
        match outcome {
            Outcome::Proven(user, proven) => self.proven(user, proven).await?,
            Outcome::Address(address) => self.told(address).await?,
            Outcome::Task(Done { reply, change }) => {
                if let Some(change) = change {
                    self.state.done(change);
                }
                self.say(&reply).await?;
            }
            Outcome::Transfer(Ended::Received(received)) => return self.publish(received).await,
            Outcome::Transfer(Ended::Reply(reply)) | Outcome::Published(reply) => self.say(&reply).await?,
        }
        self.end_drained().await
    }

    /// Publishes an upload, unless its client aborts it, which it says just before it closes the data connection, or is
    /// gone without having said that this was all: a process that was killed closes both its connections.
    async fn publish(&mut self, received: Received) -> Result<(), ConnectionEndError> {
        while !self.gone && self.lines.len() < QUEUE_MAX && self.control.has_more() {
            let Ok(read) = timeout(LAST_WORD_MAX, self.control.read()).await else {
                break;
            };
            // A connection that is broken has ended, perhaps after a QUIT.
            self.received(read.or(Ok(0))).await?;
        }
        let is_abor = |line: &Line| matches!(line, Line::Whole(line) if command::parse(line) == Ok(Command::Abor));
        if self.lines.iter().any(is_abor) {
            drop(received);
            self.say(&Reply::new(426, "The transfer was aborted.")).await?;
            return self.end_drained().await;
        }
        if !received.is_sure && self.gone && !self.quits {
            drop(received);
            return Err(ConnectionEndError::DisconnectedBeforePublish);
        }
        let Some(context) = self.context() else { return Ok(()) };
        self.job = Some(Job::new(Kind::Publication, async move {
            Outcome::Published(transfer::publish(received, &context.session).await)
        }));
        // What came between the two jobs may be answered during this one.
        for line in std::mem::take(&mut self.lines) {
            self.arrived(line).await?;
        }
        Ok(())
    }
}

fn v4(address: IpAddr) -> Result<Ipv4Addr, Reply> {
    match address {
        IpAddr::V4(address) => Ok(address),
        IpAddr::V6(_) => Err(Reply::new(425, "There is no IPv4 address to tell; use EPSV.")),
    }
}

async fn look_up(name: &str) -> Result<Ipv4Addr, Reply> {
    let none = || Reply::new(425, "The address to connect to is not known just now; try EPSV.");
    let found = timeout(LOOKUP_MAX, tokio::net::lookup_host((name, 0))).await;
    let found = found.map_err(|_| none())?.map_err(|error| {
        tracing::warn!(name, %error, "a passive address was not found");
        none()
    })?;
    found
        .filter_map(|address| match address.ip() {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        })
        .next()
        .ok_or_else(none)
}
