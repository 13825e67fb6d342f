//! The FTP session state machine. It maps each command to an [`Action`] and uses no sockets, files or clock.
//!
//! The handlers of individual commands are in `verbs`. `connection` executes the actions.

use std::net::{IpAddr, SocketAddr};

use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_vfs::HashAlgorithm;
use zeroize::Zeroizing;

use super::listing::{FactSet, ListFormat};
use super::wire::address::AddressFamily;
use super::wire::command::ListOptions;
use super::wire::{Command, Line, ParseError, Reply, command};

/// The TLS mode of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    /// TLS is not offered.
    Disabled,
    /// TLS starts after AUTH.
    Explicit,
    /// TLS starts with the first byte.
    Implicit,
}

/// Session settings, fixed when the connection is accepted.
#[derive(Debug, Clone)]
pub struct SessionPolicy {
    /// The service's TLS mode.
    pub tls: TlsMode,
    /// Login requires TLS on the control connection.
    pub require_tls_control: bool,
    /// Transfers require TLS on the data connection.
    pub require_tls_data: bool,
    /// Active mode (PORT and EPRT) is allowed.
    pub allow_active: bool,
    /// Whether EPSV is allowed.
    pub allow_epsv: bool,
    /// The client's address.
    pub peer: IpAddr,
}

/// Progress of the login sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginState {
    /// No user name has been given.
    AwaitingUser,
    /// USER named this account, and PASS is expected next.
    AwaitingPassword(String),
    /// The client is logged in.
    LoggedIn,
}

/// The way in which the next data connection is established.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataChannelMode {
    /// No mode has been selected.
    None,
    /// The client connects to the port announced by the server.
    Passive,
    /// The server connects to this address.
    Active(SocketAddr),
}

/// Parameters of a transfer over a data connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// The operation and its path.
    pub kind: TransferKind,
    /// The way in which the data connection is established.
    pub data_mode: DataChannelMode,
    /// The data connection uses TLS (PROT P).
    pub private: bool,
    /// Line endings are converted (TYPE A).
    pub ascii: bool,
    /// File offset at which the transfer starts (REST).
    pub offset: u64,
    /// Upload size announced by the client (ALLO).
    pub announced_size: Option<u64>,
}

/// The operation that a transfer performs.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum TransferKind {
    Retrieve(VirtualPath),
    Store {
        path: VirtualPath,
        append: bool,
    },
    StoreUnique {
        folder: VirtualPath,
        requested: Option<VirtualPath>,
    },
    List {
        path: VirtualPath,
        format: ListFormat,
        options: ListOptions,
    },
}

/// A VFS operation that needs no data connection.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum VfsTask {
    ChangeFolder(VirtualPath),
    CreateFolder(VirtualPath),
    RemoveFolder(VirtualPath),
    Delete(VirtualPath),
    RenameFrom(VirtualPath),
    Rename {
        from: VirtualPath,
        to: VirtualPath,
    },
    Size(VirtualPath),
    /// MDTM. The second field is the argument parsed as `<time> <path>`: if the first path does not exist, the
    /// modification time of that path is set instead.
    Modified(VirtualPath, Option<(UnixMillis, VirtualPath)>),
    SetModified(VirtualPath, UnixMillis),
    SetTimes(VirtualPath, UnixMillis, UnixMillis),
    SetMode(VirtualPath, u32),
    Mlst(VirtualPath, FactSet),
    /// HASH, from the FTP HASH Internet-Draft.
    Hash(VirtualPath, HashAlgorithm),
    /// XSHA256 and related commands, with an optional byte range.
    Xhash(VirtualPath, HashAlgorithm, Option<(u64, Option<u64>)>),
    List(VirtualPath, ListOptions),
}

/// A change to the session state that results from a successful task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateChange {
    /// Sets the working folder.
    Folder(VirtualPath),
    /// Sets the source path for the next RNTO.
    RenameFrom(VirtualPath),
}

/// The reply format for a passive-mode command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PassiveReplyFormat {
    /// PASV: 227 with address and port.
    Plain,
    /// EPSV: 229 with the port only.
    Extended,
}

/// The work that the connection must perform for a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send this reply.
    Reply(Reply),
    /// Send this reply and close the connection.
    Quit(Reply),
    /// Start TLS if it is available. If the flag is `true`, data connections are also protected from now on.
    StartTls(bool),
    /// Try to log in this user with the client certificate.
    CertificateLogin(String),
    /// Verify this user name and password.
    PasswordLogin(String, Zeroizing<String>),
    /// End the session but keep the connection (REIN).
    Reinitialize(Reply),
    /// Open a passive port.
    OpenPassive(PassiveReplyFormat),
    /// Run a VFS operation.
    Task(VfsTask),
    /// Start a transfer.
    Transfer(Transfer),
    /// Report the session status (STAT).
    Status,
}

/// The state of an FTP session between commands.
#[derive(Debug, Clone)]
pub struct SessionState {
    pub(super) policy: SessionPolicy,
    pub(super) secure: bool,
    pub(super) has_client_certificate: bool,
    pub(super) login: LoginState,
    /// The name in the last USER command before login.
    pub(super) user: String,
    pub(super) folder: VirtualPath,
    pub(super) start_folder: VirtualPath,
    /// Whether MFMT is advertised. A client that relies on it would upload its files again and again.
    pub(super) keeps_times: bool,
    pub(super) ascii: bool,
    pub(super) offset: u64,
    pub(super) announced_size: Option<u64>,
    pub(super) rename_from: Option<VirtualPath>,
    pub(super) pbsz_received: bool,
    pub(super) private: bool,
    pub(super) data_mode: DataChannelMode,
    pub(super) epsv_only: bool,
    pub(super) facts: FactSet,
    pub(super) hash: HashAlgorithm,
    pub(super) software: command::ClientSoftware,
}

impl SessionState {
    /// Creates the initial state of a new connection.
    pub fn new(policy: SessionPolicy) -> Self {
        let implicit = policy.tls == TlsMode::Implicit;
        Self {
            policy,
            has_client_certificate: false,
            secure: implicit,
            login: LoginState::AwaitingUser,
            user: String::new(),
            folder: VirtualPath::root(),
            start_folder: VirtualPath::root(),
            keeps_times: true,
            // RFC 959 makes ASCII the default. As with vsftpd, a client that sends no TYPE gets no conversion, which
            // would damage binary files.
            ascii: false,
            offset: 0,
            announced_size: None,
            rename_from: None,
            pbsz_received: false,
            // Implicit FTPS clients expect protected data connections even without PBSZ and PROT.
            private: implicit,
            data_mode: DataChannelMode::None,
            epsv_only: false,
            facts: FactSet::default(),
            hash: HashAlgorithm::Sha256,
            software: command::ClientSoftware::Other,
        }
    }

    /// Parses and handles a line, and returns the action to perform.
    pub fn handle_line(&mut self, line: Line) -> Action {
        match line {
            Line::TooLong => Action::Reply(Reply::new(500, "Command line too long.")),
            Line::ContainsNul => Action::Reply(Reply::new(501, "Command line contains a NUL byte.")),
            Line::Valid(line) => match command::parse(&line) {
                Ok(command) => self.handle_command(command),
                Err(error) => Action::Reply(self.parse_error_reply(error)),
            },
        }
    }

    /// Handles a command and returns the action to perform.
    pub fn handle_command(&mut self, command: Command) -> Action {
        if let Err(reply) = self.check_allowed(&command) {
            return Action::Reply(reply);
        }

        if matches!(command, Command::Rnfr(_)) {
            self.rename_from = None;
        }

        match command {
            Command::User(name) => self.user(name),
            Command::Pass(password) => self.pass(password),
            Command::Acct => Action::Reply(Reply::new(202, "ACCT is not required.")),
            Command::Quit => Action::Quit(Reply::new(221, "Goodbye.")),
            Command::Rein => self.rein(),
            Command::Clnt(software) => {
                self.software = software;
                Action::Reply(Reply::new(200, "Noted."))
            }
            Command::Auth(mechanism) => self.auth(mechanism),
            Command::Pbsz(size) => Action::Reply(self.pbsz(size)),
            Command::Prot(level) => Action::Reply(self.prot(level)),
            Command::Ccc => Action::Reply(self.ccc()),
            Command::Protected => Action::Reply(Reply::new(503, "Command not applicable to TLS.")),
            Command::Pasv => self.pasv(),
            Command::Epsv(argument) => self.epsv(argument),
            Command::Port(address) => Action::Reply(self.port(address.into())),
            Command::Eprt(address) => Action::Reply(self.port(address)),
            Command::Type(representation) => Action::Reply(self.set_type(representation)),
            Command::Stru(supported) => Action::Reply(super::verbs::stru_reply(supported)),
            Command::Mode(supported) => Action::Reply(super::verbs::mode_reply(supported)),
            Command::Rest(offset) => Action::Reply(self.rest(offset)),
            Command::Allo(size) => Action::Reply(self.allo(size)),
            Command::Abor => Action::Reply(self.abor()),
            Command::Stat(None) => Action::Status,
            Command::OptsMlst(facts) => Action::Reply(self.opts_mlst(&facts)),
            Command::OptsHash(hash) => Action::Reply(self.opts_hash(hash)),
            Command::Feat => Action::Reply(self.feat()),
            Command::Pwd => Action::Reply(self.pwd()),
            Command::Rnto(path) => self.rnto(&path),
            Command::Retr(_) | Command::Stor(_) | Command::Appe(_) | Command::Stou(_) => self.build_transfer(command),
            Command::List(..) | Command::Nlst(..) | Command::Mlsd(_) => self.build_transfer(command),
            other => match super::verbs::stateless_reply(&other) {
                Some(reply) => Action::Reply(reply),
                None => self.build_task(other),
            },
        }
    }

    /// Checks that the command is allowed in the current state.
    fn check_allowed(&self, command: &Command) -> Result<(), Reply> {
        let is_non_epsv_setup = matches!(command, Command::Pasv | Command::Port(_) | Command::Eprt(_));
        if self.login != LoginState::LoggedIn && !super::verbs::is_allowed_before_login(command) {
            return Err(Reply::new(530, "Please log in with USER and PASS."));
        }
        if self.epsv_only && is_non_epsv_setup {
            return Err(Reply::new(503, "Only EPSV is allowed after EPSV ALL."));
        }
        Ok(())
    }

    fn parse_error_reply(&self, error: ParseError) -> Reply {
        match error {
            ParseError::UnknownCommand => Reply::new(500, "Unknown command."),
            ParseError::NotImplemented => Reply::new(502, "Command not implemented."),
            ParseError::InvalidArgument(usage) => Reply::new(501, format!("Invalid argument; usage: {usage}.")),
            ParseError::UnsupportedFamily => self.unsupported_family_reply(),
            ParseError::UnsupportedOption => Reply::new(501, "Option not understood."),
        }
    }

    pub(super) fn unsupported_family_reply(&self) -> Reply {
        let family = AddressFamily::from_ip(self.policy.peer).number();
        Reply::new(522, format!("Network protocol not supported, use ({family})."))
    }

    /// Resolves a path argument against the working folder. An empty argument resolves to that folder, and `~` to the
    /// start folder.
    pub(super) fn resolve_path(&self, argument: &[u8]) -> Result<VirtualPath, Reply> {
        let (base, argument): (_, &[u8]) = match argument {
            b"~" => (&self.start_folder, b""),
            [b'~', b'/', rest @ ..] => (&self.start_folder, rest),
            _ => (&self.folder, argument),
        };
        VirtualPath::resolve(base, argument).map_err(|error| Reply::new(553, format!("{error}.")))
    }

    /// Records that the control connection now uses TLS.
    pub fn on_tls_established(&mut self, private: bool) {
        self.secure = true;
        self.login = LoginState::AwaitingUser;
        self.private = private;
        self.pbsz_received = private;
    }

    /// Records that the client presented a certificate that the service trusts.
    pub fn on_client_certificate(&mut self) {
        self.has_client_certificate = true;
    }

    /// Returns whether the control connection uses TLS.
    pub fn is_secure(&self) -> bool {
        self.secure
    }

    /// Returns whether data connections use TLS (PROT P).
    pub fn is_private(&self) -> bool {
        self.private
    }

    /// Records a successful login.
    pub fn on_login_succeeded(&mut self) {
        self.login = LoginState::LoggedIn;
        self.folder = self.start_folder.clone();
    }

    /// Records a failed login. The client must send USER again to retry.
    pub fn on_login_failed(&mut self) {
        self.login = LoginState::AwaitingUser;
    }

    /// Records that a passive port was opened.
    pub fn on_passive_opened(&mut self) {
        self.data_mode = DataChannelMode::Passive;
    }

    /// Applies the state change of a completed task.
    pub fn apply(&mut self, change: StateChange) {
        match change {
            StateChange::Folder(folder) => self.folder = folder,
            StateChange::RenameFrom(path) => self.rename_from = Some(path),
        }
    }

    /// Returns the lines that describe the session state in a STAT reply.
    pub fn status_lines(&self) -> Vec<Vec<u8>> {
        let choose =
            |flag: bool, if_set: &str, if_unset: &str| if flag { if_set } else { if_unset }.as_bytes().to_vec();
        vec![
            [b"Folder: ", self.folder.as_bytes()].concat(),
            choose(self.secure, "Control connection: TLS", "Control connection: clear"),
            choose(self.private, "Data connections: TLS", "Data connections: clear"),
            choose(self.ascii, "TYPE: ASCII", "TYPE: Image"),
        ]
    }
}

#[cfg(test)]
mod tests;
