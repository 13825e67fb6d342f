//! A logged-in session: paths, data connections and attributes.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_model::path::windows;
use argosy_net::dial::{Dialer, Stream};
use argosy_storage::FileType;
use argosy_util::error::Message;
use bytes::Bytes;
use rustls::ClientConfig;
use rustls::client::{ClientSessionMemoryCache, ClientSessionStore};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::control::{Connection, Control, check_argument, read_line};
use super::{advise_unreachable, parse};
use crate::client::{RemoteAttributes, RemoteEntry, RemoteError};
use crate::connect::{start_tls, unobserved, within};

/// Limit of the search for a name in listings, as a multiple of the timeout.
const SEARCH_TIMEOUTS: u32 = 10;
/// Maximum size of a chunk of a download.
const MAX_CHUNK_BYTES: usize = 256 * 1024;

/// Returns whether the server does not know the command, whatever it has announced.
pub(super) fn is_unknown_command(error: &RemoteError) -> bool {
    matches!(error, RemoteError::Unsupported(_))
        || matches!(error, RemoteError::Failed(reply) if reply.starts_with("500"))
}

/// Turns a refusal into `None`.
pub(super) fn unless_refused<T>(result: Result<T, RemoteError>) -> Result<Option<T>, RemoteError> {
    match result {
        Err(error) if error.is_refusal() => Ok(None),
        result => result.map(Some),
    }
}

/// Splits a path into its folder and its name. The root and the login folder have neither.
pub(super) fn split(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let (folder, name): (&[u8], _) = match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash.max(1)], &path[slash + 1..]),
        None => (b".", path),
    };
    (!matches!(name, b"" | b"." | b"..")).then_some((folder, name))
}

/// A file that is being received.
pub(super) struct Download {
    argument: Vec<u8>,
    /// The offset after the last byte that has arrived.
    position: u64,
}

/// A logged-in session.
pub(super) struct Session {
    pub control: Control,
    pub dialer: Dialer,
    /// Where data connections go. The address in a reply to `PASV` is ignored.
    pub data_host: String,
    /// The settings with this session's TLS session cache, and the name in the certificate.
    pub tls: Option<(Arc<ClientConfig>, String)>,
    pub connector: super::FtpConnector,
    pub cache: Arc<ClientSessionMemoryCache>,
    /// Whether the server has issued TLS 1.3 tickets on the control connection.
    pub uses_tickets: bool,
    /// Whether the last `REST` had an offset other than 0.
    pub has_offset: bool,
    /// Whether the last `TYPE` was `A`.
    pub is_ascii: bool,
    /// Whether the data of an ASCII transfer so far ends in CR.
    pub ends_in_cr: bool,
    /// Whether the latest data connection has ended without `close_notify`.
    pub lacks_close_notify: bool,
    /// The file that the latest data connection has received, unless that was a listing.
    pub download: Option<Download>,
    pub has_mlst: bool,
    pub has_mfmt: bool,
    pub has_epsv: bool,
    /// The login folder, while another one is the working directory.
    pub return_to: Option<Vec<u8>>,
}

impl Session {
    /// Returns the argument that names `path`. Restores the working directory if the path is relative.
    pub async fn argument(&mut self, path: &[u8]) -> Result<Vec<u8>, RemoteError> {
        check_argument(path)?;

        // Servers trim the command, and those on Windows take a backslash for a separator.
        let leaves_folder = |name: &[u8]| name != b".." && windows::components(name).any(|part| part == b"..");
        // Java also trims control characters, and other languages trim Unicode spaces.
        let is_trimmed = |character: char| character.is_whitespace() || character.is_control();
        let text = String::from_utf8_lossy(path);
        if path.is_empty() || text.ends_with(is_trimmed) || path.split(|byte| *byte == b'/').any(leaves_folder) {
            return Err(RemoteError::InvalidName(
                "a name on an FTP server must not end with a space or a control character, or have `..` next to a \
                 backslash"
                    .into(),
            ));
        }

        if !path.starts_with(b"/")
            && let Some(home) = &self.return_to
        {
            if let Err(error) = self.control.require("CWD", home, &[200, 250]).await {
                self.control.abandon();
                return Err(error);
            }
            self.return_to = None;
        }

        // These would be trimmed, or taken for an option or a home folder.
        let prefix: &[u8] = if text.starts_with(is_trimmed) || text.starts_with(['-', '~']) {
            b"./"
        } else {
            b""
        };
        Ok([prefix, path].concat())
    }

    /// Sends a command with a path, and returns the text of its reply, which must have one of the `codes`.
    pub async fn request(&mut self, verb: &str, path: &[u8], codes: &[u16]) -> Result<Vec<u8>, RemoteError> {
        let argument = self.argument(path).await?;
        Ok(self.control.require(verb, &argument, codes).await?.text)
    }

    /// Changes the working directory.
    pub async fn enter(&mut self, folder: &[u8]) -> Result<(), RemoteError> {
        let argument = self.argument(folder).await?;
        if folder == b"." {
            return Ok(());
        }
        if self.return_to.is_none() {
            let reply = self.control.require("PWD", b"", &[257]).await?;
            self.return_to = Some(parse::quoted_path(&reply.text).ok_or_else(|| reply.error())?);
        }
        self.control.require("CWD", &argument, &[200, 250]).await.map(drop)
    }

    async fn passive_port(&mut self) -> Result<u16, RemoteError> {
        if self.has_epsv {
            match unless_refused(self.control.require("EPSV", b"", &[229]).await)? {
                Some(reply) => return parse::extended_port(&reply.text).ok_or_else(|| reply.error()),
                None => self.has_epsv = false,
            }
        }
        let reply = self.control.require("PASV", b"", &[227]).await?;
        parse::passive_port(&reply.text).ok_or_else(|| reply.error())
    }

    /// Returns whether a TLS 1.3 ticket is left for a data connection.
    pub fn has_ticket(&self) -> bool {
        let Ok(name) = ServerName::try_from(self.connector.host.clone()) else {
            return false;
        };
        let ticket = self.cache.take_tls13_ticket(&name);
        ticket
            .map(|ticket| self.cache.insert_tls13_ticket(name, ticket))
            .is_some()
    }

    /// Replaces a session whose TLS 1.3 tickets are used up. ProFTPD requires one for each data connection but does not
    /// renew them, and rustls uses each only once. A TLS 1.2 session can be resumed any number of times.
    async fn log_in_again(&mut self) -> Result<(), RemoteError> {
        let mut folder = None;
        if self.return_to.is_some() {
            let reply = self.control.require("PWD", b"", &[257]).await?;
            folder = Some(parse::quoted_path(&reply.text).ok_or_else(|| reply.error())?);
        }
        // Disconnects first, because the server may limit the number of sessions.
        self.control.send("QUIT", b"").await?;
        self.control = Control::new(Box::new(tokio::io::empty()), self.dialer.timeout);
        let connector = self.connector.clone();
        let observer = unobserved();
        *self = match connector.open(&observer, connector.tls12.as_ref()).await {
            // The server may allow only TLS 1.3.
            Err(RemoteError::Protocol(_) | RemoteError::Unreachable(_)) => connector.open(&observer, None).await?,
            result => result?,
        };
        match folder {
            Some(folder) => self.enter(&folder).await,
            None => Ok(()),
        }
    }

    /// Selects the ASCII or the image type. Many servers refuse `SIZE` with the former.
    async fn set_type(&mut self, is_ascii: bool) -> Result<(), RemoteError> {
        if self.is_ascii != is_ascii {
            self.control
                .require("TYPE", if is_ascii { b"A" } else { b"I" }, &[200])
                .await?;
        }
        self.is_ascii = is_ascii;
        self.ends_in_cr = false;
        Ok(())
    }

    /// Returns the next data of an upload as it is sent. In ASCII mode, lines end in CR LF (RFC 959, section 3.1.1.1).
    pub fn encode(&mut self, data: Bytes) -> Bytes {
        if !self.is_ascii {
            return data;
        }
        let mut text = Vec::with_capacity(data.len());
        for byte in data {
            text.extend((byte == b'\n' && !self.ends_in_cr).then_some(b'\r'));
            text.push(byte);
            self.ends_in_cr = byte == b'\r';
        }
        text.into()
    }

    /// Reverses [`encode`](Self::encode). A final CR is held back until the next call, whose `data` is empty at the end.
    fn decode(&mut self, data: Vec<u8>) -> Vec<u8> {
        if !self.is_ascii {
            return data;
        }
        let mut text = Vec::from_iter((data.is_empty() && std::mem::take(&mut self.ends_in_cr)).then_some(b'\r'));
        for byte in data {
            text.extend((self.ends_in_cr && byte != b'\n').then_some(b'\r'));
            self.ends_in_cr = byte == b'\r';
            text.extend((!self.ends_in_cr).then_some(byte));
        }
        text
    }

    /// Opens a data connection and starts a transfer on it.
    pub async fn start(&mut self, verb: &str, argument: &[u8], offset: u64) -> Result<Connection, RemoteError> {
        if self.uses_tickets && !self.has_ticket() {
            self.log_in_again().await?;
        }

        if self.connector.ascii && matches!(verb, "RETR" | "STOR") {
            if offset > 0 {
                return Err(RemoteError::Unsupported("resuming from an offset in ASCII mode"));
            }
            self.set_type(true).await?;
        }

        let port = self.passive_port().await?;
        let socket = self.dialer.connect(&self.data_host, port, &drop).await;
        let socket = socket.map_err(|error| {
            advise_unreachable(
                error.into(),
                "check that firewalls and proxies allow the server's passive ports",
            )
        })?;

        // A normal close would tell the server that an abandoned upload is complete.
        socket.tcp().set_zero_linger()?;

        // Some servers keep the offset of a failed transfer for the next one.
        if offset > 0 || self.has_offset {
            let reply = self
                .control
                .require("REST", offset.to_string().as_bytes(), &[350])
                .await;
            if unless_refused(reply)?.is_none() {
                if self.has_offset {
                    self.control.abandon();
                }
                return Err(RemoteError::Unsupported("resuming from an offset"));
            }
            self.has_offset = offset > 0;
        }

        self.control.require(verb, argument, &[125, 150]).await?;
        self.lacks_close_notify = false;
        self.download = (verb == "RETR").then(|| Download {
            argument: argument.to_vec(),
            position: offset,
        });

        let stream: Box<dyn Stream> = match self.tls.clone() {
            None => Box::new(socket),
            Some((config, name)) => match start_tls(&self.dialer, socket, config, &name, &unobserved()).await {
                Ok(stream) => Box::new(stream),
                Err(error @ RemoteError::Untrusted(_)) => return Err(error),
                Err(error) => return Err(self.interrupted(error).await),
            },
        };
        Ok(BufReader::new(stream))
    }

    /// Returns the server's reason for the failure of a data connection, or else `error`.
    pub async fn interrupted(&mut self, error: RemoteError) -> RemoteError {
        match tokio::time::timeout(super::GRACE_PERIOD, self.control.reply()).await {
            Ok(Ok(reply)) if matches!(reply.code, 450 | 550 | 553) => reply.error(),
            outcome => {
                // The TLS session may be used up, and some servers send a second reply.
                self.control.abandon();
                match outcome {
                    Ok(Ok(reply)) if reply.code >= 400 => reply.error(),
                    _ => error,
                }
            }
        }
    }

    /// Waits for the server to confirm a transfer.
    pub async fn confirm(&mut self) -> Result<(), RemoteError> {
        let reply = self.control.reply().await?;
        match reply.code {
            // vsftpd and libunftp report an unreadable folder like this.
            226 if reply.mentions("failed to open directory") || reply.mentions("failed to list") => {
                Err(RemoteError::Denied(reply.message()))
            }
            // Pure-FTPd cuts a listing short, and z/OS the lines of a file.
            226 | 250 if reply.mentions("output truncated") || reply.mentions("data was truncated") => {
                Err(RemoteError::Truncated(reply.message()))
            }
            // RFC 959 allows both. IBM's servers send 250.
            226 | 250 => Ok(()),
            450 | 550 | 553 => Err(reply.error()),
            _ => {
                self.control.abandon();
                Err(reply.error())
            }
        }
    }

    /// Closes a data connection that was read to its end, and waits for the confirmation.
    pub async fn end_download(&mut self, data: &mut Connection) -> Result<(), RemoteError> {
        // Some servers wait for `close_notify`, and others have already closed the socket.
        let _ = tokio::time::timeout(self.dialer.timeout, data.shutdown()).await;
        self.confirm().await?;

        if self.lacks_close_notify {
            self.check_unannounced_end().await?;
        }
        Ok(())
    }

    /// Decides about data whose end TLS has not authenticated, so that anyone on the way could have cut it short.
    async fn check_unannounced_end(&mut self) -> Result<(), RemoteError> {
        const CAUSE: &str = "it has confirmed the transfer, but has closed the data connection without the `close_notify` of \
             TLS, so the data may be incomplete";

        if !self.connector.allow_missing_close_notify {
            let hint = "if the server always does that, set `allow_missing_close_notify` on the storage \
                 (`--allow-missing-close-notify true`)";
            return Err(RemoteError::Protocol(Message::hinted(CAUSE, hint)));
        }
        let Some(download) = self.download.take() else {
            return Ok(());
        };

        let size = unless_refused(self.control.require("SIZE", &download.argument, &[213]).await)?;
        if size.and_then(|size| parse::number(&size.text)) != Some(download.position) {
            return Err(RemoteError::Protocol(Message::new(format!(
                "{CAUSE}, and it does not confirm a size of {} bytes",
                download.position
            ))));
        }
        Ok(())
    }

    /// Notes an end without `close_notify`, and turns it into a normal one. [`end_download`](Self::end_download) decides about it.
    fn note_end(&mut self, read: io::Result<usize>) -> Result<usize, RemoteError> {
        match read {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                self.lacks_close_notify = true;
                Ok(0)
            }
            read => Ok(read?),
        }
    }

    /// Returns the next line of a listing, or `None` at its end.
    pub async fn next_line(&mut self, data: &mut Connection) -> Result<Option<Vec<u8>>, RemoteError> {
        let available = data.fill_buf().await.map(<[u8]>::len);
        match self.note_end(available)? {
            0 => Ok(None),
            _ => read_line(data).await,
        }
    }

    /// Returns the next chunk of a download, or `None` once the server has confirmed its end.
    pub async fn next_chunk(&mut self, data: &mut Connection) -> Result<Option<Bytes>, RemoteError> {
        loop {
            let mut chunk = Vec::with_capacity(MAX_CHUNK_BYTES);
            let timeout = self.dialer.timeout;
            let read = async { self.note_end(data.read_buf(&mut chunk).await) };
            let length = match within(timeout, "data from the FTP server", read).await {
                Ok(length) => length,
                Err(error) => return Err(self.interrupted(error).await),
            };
            if let Some(download) = &mut self.download {
                download.position += length as u64;
            }

            let mut chunk = self.decode(chunk);
            if !chunk.is_empty() {
                chunk.shrink_to_fit();
                return Ok(Some(chunk.into()));
            } else if length == 0 {
                return self.end_download(data).await.map(|()| None);
            }
        }
    }

    /// Finds out what `path` is with `SIZE` and `MDTM`, or with `CWD`. Returns `None` if the server refuses all.
    pub async fn describe(&mut self, path: &[u8]) -> Result<Option<RemoteAttributes>, RemoteError> {
        self.set_type(false).await?;
        let mut found = RemoteAttributes {
            file_type: FileType::File,
            size: None,
            modified: None,
            mode: None,
        };
        let is_entry = split(path).is_some();
        if is_entry && let Some(size) = unless_refused(self.request("SIZE", path, &[213]).await)? {
            found.size = parse::number(&size);
            found.modified = self.modified(path).await?;
            return Ok(Some(found));
        }
        found.file_type = FileType::Folder;
        Ok(unless_refused(self.enter(path).await)?.map(|()| found))
    }

    /// Returns the time that `MDTM` reports.
    pub async fn modified(&mut self, path: &[u8]) -> Result<Option<UnixMillis>, RemoteError> {
        let time = unless_refused(self.request("MDTM", path, &[213]).await)?;
        Ok(time.and_then(|time| parse::time_value(&time)))
    }

    /// Returns the attributes of a path. It is `NotFound` only if a listing confirms that.
    pub async fn stat(&mut self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        let mut is_absent = false;
        if self.has_mlst {
            let reply = self.request("MLST", path, &[250]).await;
            self.has_mlst = !reply.as_ref().is_err_and(is_unknown_command);
            let reply = unless_refused(reply)?;
            is_absent = reply.is_none() && self.has_mlst;

            let mut lines = reply.iter().flat_map(|text| text.split(|byte| *byte == b'\n').skip(1));
            let entry = lines.find_map(|line| parse::facts(line.trim_ascii_start()));
            // ProFTPD reports a symbolic link with the type of its target, but with its own size and mode.
            if let Some(RemoteEntry { attributes, .. }) = entry
                && attributes.file_type != FileType::Link
                && attributes.mode != Some(0o777)
            {
                return Ok(attributes);
            }
        }

        if !is_absent && let Some(found) = self.describe(path).await? {
            return Ok(found);
        }

        within(
            self.dialer.timeout * SEARCH_TIMEOUTS,
            "the end of a listing",
            self.search(path),
        )
        .await
    }

    /// Looks for `path` in the listing of its folder. If that cannot be listed, finds out whether it exists.
    async fn search(&mut self, mut path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        let mut refusal = None;
        while let Some((folder, name)) = split(path) {
            match self.find(folder, name).await {
                Ok(Some(found)) if refusal.is_none() => return Ok(found),
                Ok(Some(found)) if found.file_type != FileType::File => break,
                Ok(_) => return Err(RemoteError::NotFound),
                Err(error) if error.is_refusal() => refusal = refusal.or(Some(error)),
                Err(error) => return Err(error),
            }
            path = folder;
        }
        Err(refusal.unwrap_or_else(|| RemoteError::Denied("the top folder is not accessible".into())))
    }

    async fn find(&mut self, folder: &[u8], name: &[u8]) -> Result<Option<RemoteAttributes>, RemoteError> {
        let mut entries = self.list(folder, Some(name)).await?;
        let mut found = None;
        loop {
            let batch = match self.next_entries(&mut entries).await {
                // The server has not found the name either, and the listing shows that its folder is readable.
                Err(RemoteError::Truncated(_)) => break,
                batch => batch?,
            };
            if batch.is_empty() {
                break;
            }
            found = found.or(batch
                .iter()
                .find(|entry| entry.name == name)
                .map(|entry| entry.attributes));
        }
        if found.is_none() && entries.incomplete {
            return Err(RemoteError::Protocol(
                "cannot tell whether the file exists: its folder's listing has an invalid line".into(),
            ));
        }
        Ok(found)
    }

    /// Replaces a refusal with `NotFound` if `path` is confirmed not to exist.
    pub async fn explain<T>(&mut self, result: Result<T, RemoteError>, path: &[u8]) -> Result<T, RemoteError> {
        if result.as_ref().is_err_and(RemoteError::is_refusal) && self.stat(path).await == Err(RemoteError::NotFound) {
            return Err(RemoteError::NotFound);
        }
        result
    }

    /// Succeeds only if `path` is confirmed not to exist.
    pub async fn require_absent(&mut self, path: &[u8]) -> Result<(), RemoteError> {
        match self.stat(path).await {
            Ok(_) => Err(RemoteError::Exists),
            Err(RemoteError::NotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
