//! The control connection: commands and replies (RFC 959, sections 4 and 5.4).

use std::time::Duration;

use argosy_net::dial::Stream;
use argosy_storage::Restriction;
use argosy_util::error::Message;
use futures_util::FutureExt;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use zeroize::Zeroizing;

use crate::client::{RemoteError, printable};
use crate::connect::within;

/// Maximum size of one line of a reply or a listing.
const MAX_LINE_BYTES: u64 = 8 * 1024;
/// Maximum size of a reply.
pub(super) const MAX_REPLY_BYTES: usize = 64 * 1024;
/// Maximum size of an argument. Some servers take the rest of a longer line for another command.
const MAX_ARGUMENT_BYTES: usize = 2048;

/// A control or data connection.
pub(super) type Connection = BufReader<Box<dyn Stream>>;

/// A reply of the server.
pub(super) struct Reply {
    pub code: u16,
    /// The lines after the first code, separated by LF.
    pub text: Vec<u8>,
}

impl Reply {
    /// Returns whether the text contains `phrase`, which is in lower case.
    pub fn mentions(&self, phrase: &str) -> bool {
        String::from_utf8_lossy(&self.text).to_lowercase().contains(phrase)
    }

    /// Returns the code and the text for an error message.
    pub fn message(&self) -> String {
        format!("{} {}", self.code, printable(&self.text))
    }

    /// Fails if this refuses a session because there are too many.
    pub fn check_session_limit(&self) -> Result<(), RemoteError> {
        match RemoteError::from_session_limit(&self.message()) {
            Some(limit) if self.code >= 400 => Err(limit),
            _ => Ok(()),
        }
    }

    /// Converts an unwanted reply. The result is never `NotFound`, because 550 stands for any failure.
    pub fn error(&self) -> RemoteError {
        match self.code {
            ..400 => RemoteError::Protocol(Message::new(format!("unexpected reply {}", self.message()))),
            421 | 425 => {
                let detail = format!("the FTP connection failed: {}", self.message());
                RemoteError::Unreachable(Restriction::FewConnections.message(detail))
            }
            426 => RemoteError::Unreachable(Message::new(format!("the FTP connection failed: {}", self.message()))),
            452 | 552 => RemoteError::Full,
            502 | 504 => RemoteError::Unsupported("this operation"),
            530 | 532 => RemoteError::Denied(self.message()),
            _ if self.mentions("denied") => RemoteError::Denied(self.message()),
            _ => RemoteError::Failed(self.message()),
        }
    }
}

/// Rejects an argument that could end the command. 0xFF starts a Telnet sequence, which only some servers decode.
pub(super) fn check_argument(argument: &[u8]) -> Result<(), RemoteError> {
    if argument.len() > MAX_ARGUMENT_BYTES || argument.iter().any(|byte| b"\r\n\0\xff".contains(byte)) {
        return Err(RemoteError::InvalidName(Message::new(format!(
            "FTP cannot transmit a line break, the bytes 0 and 255, or more than {MAX_ARGUMENT_BYTES} bytes in a name"
        ))));
    }
    Ok(())
}

/// Reads a line without its ending. Returns `None` at the end of the stream.
pub(super) async fn read_line(connection: &mut Connection) -> Result<Option<Vec<u8>>, RemoteError> {
    let mut line = Vec::new();
    match connection.take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await? as u64 {
        0 => Ok(None),
        MAX_LINE_BYTES => Err(RemoteError::Protocol(Message::new(format!(
            "a line exceeds {MAX_LINE_BYTES} bytes"
        )))),
        _ => {
            line.pop_if(|byte| *byte == b'\n');
            line.pop_if(|byte| *byte == b'\r');
            Ok(Some(line))
        }
    }
}

/// A control connection.
pub(super) struct Control {
    connection: Connection,
    timeout: Duration,
    /// Whether every command has had its final reply. Otherwise a reply could be attributed to the wrong command.
    synchronized: bool,
    pub is_logged_in: bool,
}

impl Control {
    pub fn new(stream: Box<dyn Stream>, timeout: Duration) -> Self {
        Self {
            connection: BufReader::new(stream),
            timeout,
            synchronized: true,
            is_logged_in: false,
        }
    }

    /// Returns the stream for the TLS handshake. Fails if plain text follows the reply to `AUTH`.
    pub fn into_stream(self) -> Result<Box<dyn Stream>, RemoteError> {
        if !self.connection.buffer().is_empty() {
            return Err(RemoteError::Protocol(
                "unencrypted data follows the reply to AUTH TLS".into(),
            ));
        }
        Ok(self.connection.into_inner())
    }

    /// Returns whether a command can be sent: no reply is due, and the server has neither sent one nor disconnected.
    pub fn is_usable(&mut self) -> bool {
        self.synchronized && self.connection.fill_buf().now_or_never().is_none()
    }

    /// Prevents further commands.
    pub fn abandon(&mut self) {
        self.synchronized = false;
    }

    /// Sends a command and returns its first reply. An empty argument is omitted.
    pub async fn send(&mut self, verb: &str, argument: &[u8]) -> Result<Reply, RemoteError> {
        check_argument(argument)?;
        if !self.is_usable() {
            return Err(RemoteError::Unreachable(
                "the FTP connection was closed or interrupted".into(),
            ));
        }
        self.synchronized = false;
        let separator: &[u8] = if argument.is_empty() { b"" } else { b" " };
        let line = Zeroizing::new([verb.as_bytes(), separator, argument, b"\r\n"].concat());
        let write = async {
            self.connection.write_all(&line).await?;
            Ok(self.connection.flush().await?)
        };
        within(self.timeout, "the FTP server", write).await?;
        self.reply().await
    }

    /// Sends a command whose reply must have one of the `codes`.
    pub async fn require(&mut self, verb: &str, argument: &[u8], codes: &[u16]) -> Result<Reply, RemoteError> {
        let reply = self.send(verb, argument).await?;
        if codes.contains(&reply.code) {
            return Ok(reply);
        }
        self.synchronized &= reply.code >= 400;
        Err(reply.error())
    }

    /// Reads the next reply. 421, with which the server disconnects, is an error.
    pub async fn reply(&mut self) -> Result<Reply, RemoteError> {
        let reply = within(self.timeout, "a reply of the FTP server", self.read_reply()).await?;
        if reply.code == 421 {
            if !self.is_logged_in {
                reply.check_session_limit()?;
            }
            return Err(reply.error());
        }
        self.synchronized = reply.code >= 200;
        Ok(reply)
    }

    async fn read_reply(&mut self) -> Result<Reply, RemoteError> {
        let closed = || RemoteError::Unreachable("the FTP server closed the connection".into());
        let first = read_line(&mut self.connection).await?.ok_or_else(closed)?;

        let (digits, mut continues) = match first.split_at_checked(3) {
            Some((digits @ [b'1'..=b'5', b'0'..=b'9', b'0'..=b'9'], rest @ ([] | [b' ' | b'-', ..]))) => {
                (digits, rest.starts_with(b"-"))
            }
            _ => {
                return Err(RemoteError::Protocol(Message::new(format!(
                    "not an FTP reply: {}",
                    printable(&first)
                ))));
            }
        };

        let mut text = first.get(4..).unwrap_or_default().to_vec();
        while continues {
            let line = read_line(&mut self.connection).await?.ok_or_else(closed)?;
            let rest = match line.strip_prefix(digits) {
                Some([b'-', rest @ ..]) => rest,
                Some([b' ', rest @ ..] | rest @ []) => {
                    continues = false;
                    rest
                }
                _ => &line,
            };

            text.push(b'\n');
            text.extend(rest);
            if text.len() > MAX_REPLY_BYTES {
                return Err(RemoteError::Protocol(Message::new(format!(
                    "a reply exceeds {MAX_REPLY_BYTES} bytes"
                ))));
            }
        }

        let code = digits.iter().fold(0, |code, digit| code * 10 + u16::from(digit - b'0'));
        Ok(Reply { code, text })
    }
}
