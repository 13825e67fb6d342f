//! An LDAP connection (RFC 4511) that runs one operation at a time.
//!
//! `ldap3` only parses filters here. Its own connection buffers responses of any size, parses them recursively and
//! panics on malformed ones.

use std::sync::Arc;
use std::{fmt, io};

use argosy_auth::provider::is_sendable_password;
use argosy_model::catalog::{LdapServer, LdapTransport};
use argosy_net::dial::{self, Stream};
use argosy_util::text::excerpt;
use bytes::BytesMut;
use ldap3::asn1::{ASNTag, write};
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use zeroize::Zeroizing;

/// Maximum size of all responses to one request.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Maximum number of characters kept of a server's diagnostic message.
const MAX_MESSAGE_CHARS: usize = 200;
const START_TLS_OID: &[u8] = b"1.3.6.1.4.1.1466.20037";

/// BER tags.
mod tag {
    pub const BOOLEAN: u8 = 0x01;
    pub const INTEGER: u8 = 0x02;
    pub const STRING: u8 = 0x04;
    pub const ENUMERATED: u8 = 0x0a;
    pub const SEQUENCE: u8 = 0x30;
    pub const SET: u8 = 0x31;
    pub const BIND: u8 = 0x60;
    pub const BIND_DONE: u8 = 0x61;
    pub const SEARCH: u8 = 0x63;
    pub const ENTRY: u8 = 0x64;
    pub const SEARCH_DONE: u8 = 0x65;
    pub const MODIFY: u8 = 0x66;
    pub const MODIFY_DONE: u8 = 0x67;
    pub const REFERENCE: u8 = 0x73;
    pub const EXTENDED: u8 = 0x77;
    pub const EXTENDED_DONE: u8 = 0x78;
    /// The password of a simple bind, or the name of an extended request.
    pub const CONTEXT_0: u8 = 0x80;
}

/// Result codes (RFC 4511, appendix A).
pub(super) mod code {
    pub const SIZE_LIMIT_EXCEEDED: u32 = 4;
    pub const CONSTRAINT_VIOLATION: u32 = 19;
    pub const NO_SUCH_OBJECT: u32 = 32;
    pub const INVALID_DN_SYNTAX: u32 = 34;
    pub const INAPPROPRIATE_AUTHENTICATION: u32 = 48;
    pub const INVALID_CREDENTIALS: u32 = 49;
    pub const BUSY: u32 = 51;
    pub const UNAVAILABLE: u32 = 52;
    pub const UNWILLING_TO_PERFORM: u32 = 53;
    pub const OTHER: u32 = 80;
}

/// A failed LDAP operation.
#[derive(Debug, thiserror::Error)]
pub(super) enum LdapError {
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    #[error("the TLS handshake failed: {0}")]
    Handshake(#[source] io::Error),
    #[error("the server refused StartTLS ({0}); enable TLS on the server or use ldaps://")]
    StartTls(Outcome),
    #[error("the connection was lost: {}", argosy_util::connection::describe(.0))]
    Disconnected(#[from] io::Error),
    #[error("the server did not respond in time")]
    Timeout,
    #[error("the response is not valid LDAP")]
    Malformed,
    #[error("the response exceeds the limit of {MAX_RESPONSE_BYTES} bytes")]
    TooLarge,
    #[error("the filter {0} is invalid; check user_filter")]
    Filter(String),
    #[error("{operation} failed: {outcome}")]
    Rejected { operation: String, outcome: Outcome },
}

impl LdapError {
    /// Returns whether another server might succeed.
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Rejected { outcome, .. } => matches!(outcome.code, code::BUSY | code::UNAVAILABLE | code::OTHER),
            Self::Filter(_) => false,
            _ => true,
        }
    }
}

/// The result code and diagnostic message that end an operation.
#[derive(Debug)]
pub(super) struct Outcome {
    pub code: u32,
    pub message: String,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.code {
            8 | 13 => " (TLS is required)",
            10 => " (a referral, which is not followed)",
            code::NO_SUCH_OBJECT => " (no such object)",
            code::INVALID_DN_SYNTAX => " (invalid DN)",
            code::INVALID_CREDENTIALS => " (invalid credentials)",
            50 => " (insufficient access rights)",
            _ => "",
        };
        let separator = if self.message.is_empty() { "" } else { ", " };
        write!(f, "LDAP result {}{name}{separator}{}", self.code, self.message)
    }
}

/// A search request.
pub(super) struct Search<'a> {
    base: &'a str,
    subtree: bool,
    filter: &'a str,
    attributes: &'a [&'a str],
    max_entries: u16,
}

impl<'a> Search<'a> {
    /// Searches `base` and everything below it. The attribute `1.1` stands for none.
    pub fn below(base: &'a str, filter: &'a str, attributes: &'a [&'a str], max_entries: u16) -> Self {
        Self {
            base,
            subtree: true,
            filter,
            attributes,
            max_entries,
        }
    }

    /// Reads the entry `dn`.
    pub fn entry(dn: &'a str, attributes: &'a [&'a str]) -> Self {
        Self {
            subtree: false,
            ..Self::below(dn, "(objectClass=*)", attributes, 1)
        }
    }
}

/// An entry that a search returned.
#[derive(Debug, Default)]
pub(super) struct Entry {
    pub dn: String,
    pub attributes: Vec<(String, Vec<Vec<u8>>)>,
}

impl Entry {
    /// Returns the values of an attribute.
    pub fn values(&self, name: &str) -> &[Vec<u8>] {
        let found = self.attributes.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map_or(&[], |(_, values)| values)
    }

    /// Returns those values of an attribute that are UTF-8.
    pub fn texts(&self, name: &str) -> Vec<&str> {
        let values = self.values(name).iter();
        values.filter_map(|value| str::from_utf8(value).ok()).collect()
    }

    /// Returns the first value of an attribute.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.texts(name).first().copied()
    }

    /// Returns the first value of an attribute, if it is an integer.
    pub fn number(&self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }
}

/// A connection to one server.
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    message_id: u8,
    /// Bytes that the responses to the current request may still take.
    budget: usize,
    /// Whether a request was sent and its last response has not been read. Such a connection cannot be reused.
    pub is_busy: bool,
}

impl Connection {
    pub fn new(stream: impl Stream + 'static) -> Self {
        Self {
            stream: Box::new(stream),
            message_id: 0,
            budget: 0,
            is_busy: false,
        }
    }

    /// Connects to `server`. Never continues without TLS if the server should have it.
    pub async fn open(server: &LdapServer, tls: &Arc<ClientConfig>) -> Result<Self, LdapError> {
        let socket = dial::connect((server.host.as_str(), server.port)).await;
        let socket = socket.map_err(LdapError::Connect)?;
        let mut plain = Self::new(socket);
        match server.transport {
            LdapTransport::Plain => return Ok(plain),
            LdapTransport::Tls => {}
            // Reads are not buffered, so plain text injected after the response breaks the handshake.
            LdapTransport::StartTls => {
                plain
                    .send(tag::EXTENDED, &encode(tag::CONTEXT_0, START_TLS_OID))
                    .await?;
                let outcome = plain.receive_outcome(tag::EXTENDED_DONE).await?;
                if outcome.code != 0 {
                    return Err(LdapError::StartTls(outcome));
                }
            }
        }
        let stream = dial::start_tls(&tls.clone().into(), &server.host, plain.stream).await;
        Ok(Self::new(stream.map_err(LdapError::Handshake)?))
    }

    /// Performs a simple bind. One that a server may accept as anonymous (RFC 4513, 5.1) is not sent.
    pub async fn bind(&mut self, dn: &str, password: &str) -> Result<Outcome, LdapError> {
        if dn.trim().is_empty() || !is_sendable_password(password) {
            let code = code::INVALID_CREDENTIALS;
            let message = "the name or the password is blank, or the password is not printable text".to_owned();
            return Ok(Outcome { code, message });
        }
        let password = Zeroizing::new(encode(tag::CONTEXT_0, password.as_bytes()));
        let fields = [
            &[tag::INTEGER, 1, 3][..],
            &encode(tag::STRING, dn.as_bytes()),
            &password,
        ];
        let request = Zeroizing::new(fields.concat());
        self.send(tag::BIND, &request).await?;
        self.receive_outcome(tag::BIND_DONE).await
    }

    /// Changes a password in Active Directory (MS-ADTS, section 3.1.1.3.1.5.1). Deleting the old value and adding the new
    /// one is the user's own change, which needs no privilege and obeys the whole password policy.
    pub async fn change_password(&mut self, dn: &str, old: &str, new: &str) -> Result<Outcome, LdapError> {
        let change = |operation: u8, password: &str| {
            let quoted = "\""
                .encode_utf16()
                .chain(password.encode_utf16())
                .chain("\"".encode_utf16());
            let value = Zeroizing::new(Vec::from_iter(quoted.flat_map(u16::to_le_bytes)));
            let attribute = [
                encode(tag::STRING, b"unicodePwd"),
                encode(tag::SET, &encode(tag::STRING, &value)),
            ];
            let fields = [
                vec![tag::ENUMERATED, 1, operation],
                encode(tag::SEQUENCE, &attribute.concat()),
            ];
            encode(tag::SEQUENCE, &fields.concat())
        };
        let add = 0;
        let delete = 1;
        let changes = encode(tag::SEQUENCE, &[change(delete, old), change(add, new)].concat());
        let request = Zeroizing::new([encode(tag::STRING, dn.as_bytes()), changes].concat());
        self.send(tag::MODIFY, &request).await?;
        self.receive_outcome(tag::MODIFY_DONE).await
    }

    /// Returns the matching entries, or `None` if there are more than `max_entries` or than the server allows.
    /// References to other servers are ignored.
    pub async fn search(&mut self, search: Search<'_>) -> Result<Option<Vec<Entry>>, LdapError> {
        self.send(tag::SEARCH, &encode_search(&search)?).await?;
        let mut entries = Vec::new();
        loop {
            match self.receive().await? {
                (tag::ENTRY, body) => entries.push(decode_entry(&body).ok_or(LdapError::Malformed)?),
                (tag::REFERENCE, _) => {}
                (tag::SEARCH_DONE, body) => {
                    let outcome = self.finish(&body)?;
                    return match outcome.code {
                        0 => Ok((entries.len() <= search.max_entries.into()).then_some(entries)),
                        code::SIZE_LIMIT_EXCEEDED => Ok(None),
                        _ => {
                            // The base can come from an earlier response.
                            let base = excerpt(search.base, MAX_MESSAGE_CHARS);
                            let operation = format!("the search in \"{base}\"");
                            Err(LdapError::Rejected { operation, outcome })
                        }
                    };
                }
                _ => return Err(LdapError::Malformed),
            }
        }
    }

    async fn send(&mut self, operation: u8, body: &[u8]) -> io::Result<()> {
        // An ID may be reused once its operation is complete.
        self.message_id = self.message_id % 127 + 1;
        self.is_busy = true;
        self.budget = MAX_RESPONSE_BYTES;
        let operation = Zeroizing::new(encode(operation, body));
        let content = Zeroizing::new([&[tag::INTEGER, 1, self.message_id][..], &operation].concat());
        let message = Zeroizing::new(encode(tag::SEQUENCE, &content));
        self.stream.write_all(&message).await?;
        self.stream.flush().await
    }

    /// Reads one message, and returns the tag and the content of its operation.
    async fn receive(&mut self) -> Result<(u8, Vec<u8>), LdapError> {
        let mut head = [0; 2];
        self.stream.read_exact(&mut head).await?;
        let length = match head {
            [tag::SEQUENCE, length @ 0..=0x7f] => usize::from(length),
            [tag::SEQUENCE, form @ 0x81..=0x84] => {
                let mut bytes = [0; 4];
                self.stream.read_exact(&mut bytes[usize::from(0x84 - form)..]).await?;
                u32::from_be_bytes(bytes) as usize
            }
            _ => return Err(LdapError::Malformed),
        };
        self.budget = self.budget.checked_sub(length).ok_or(LdapError::TooLarge)?;
        let mut message = vec![0; length];
        self.stream.read_exact(&mut message).await?;
        let mut reader = Reader(&message);
        match (reader.number(tag::INTEGER), reader.element()) {
            (Some(id), Some((operation, body))) if id == u32::from(self.message_id) => Ok((operation, body.to_vec())),
            // A notice of disconnection (RFC 4511, 4.4.1).
            (Some(0), _) => Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()),
            _ => Err(LdapError::Malformed),
        }
    }

    async fn receive_outcome(&mut self, expected: u8) -> Result<Outcome, LdapError> {
        match self.receive().await? {
            (operation, body) if operation == expected => self.finish(&body),
            _ => Err(LdapError::Malformed),
        }
    }

    fn finish(&mut self, body: &[u8]) -> Result<Outcome, LdapError> {
        let mut reader = Reader(body);
        let fields = (
            reader.number(tag::ENUMERATED),
            reader.take(tag::STRING),
            reader.take(tag::STRING),
        );
        let (Some(code), Some(_matched_dn), Some(message)) = fields else {
            return Err(LdapError::Malformed);
        };
        self.is_busy = false;
        let message = excerpt(&String::from_utf8_lossy(message), MAX_MESSAGE_CHARS);
        Ok(Outcome { code, message })
    }
}

/// Encodes a BER element. The length always takes four bytes, which LDAP allows.
pub(super) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag, 0x84][..], &(content.len() as u32).to_be_bytes(), content].concat()
}

fn encode_search(search: &Search<'_>) -> Result<Vec<u8>, LdapError> {
    let invalid = || LdapError::Filter(search.filter.to_owned());
    let parsed = ldap3::parse_filter(search.filter).map_err(|()| invalid())?;
    let mut filter = BytesMut::new();
    write::encode_into(&mut filter, parsed.into_structure()).map_err(|_| invalid())?;

    let names = search.attributes.iter();
    let names: Vec<u8> = names.flat_map(|name| encode(tag::STRING, name.as_bytes())).collect();
    let size_limit = search.max_entries.to_be_bytes();

    let fields: [&[u8]; 6] = [
        &encode(tag::STRING, search.base.as_bytes()),
        // The scope, and "never dereference aliases".
        &[
            tag::ENUMERATED,
            1,
            if search.subtree { 2 } else { 0 },
            tag::ENUMERATED,
            1,
            0,
        ],
        &encode(tag::INTEGER, &size_limit[usize::from(search.max_entries < 0x80)..]),
        // No time limit, and values as well as types.
        &[tag::INTEGER, 1, 0, tag::BOOLEAN, 1, 0],
        &filter,
        &encode(tag::SEQUENCE, &names),
    ];
    Ok(fields.concat())
}

fn decode_entry(body: &[u8]) -> Option<Entry> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
    let mut reader = Reader(body);
    let dn = text(reader.take(tag::STRING)?)?;
    let mut list = Reader(reader.take(tag::SEQUENCE)?);
    let mut attributes = Vec::new();
    while !list.0.is_empty() {
        let mut attribute = Reader(list.take(tag::SEQUENCE)?);
        let name = text(attribute.take(tag::STRING)?)?;
        let mut set = Reader(attribute.take(tag::SET)?);
        let mut values = Vec::new();
        while !set.0.is_empty() {
            values.push(set.take(tag::STRING)?.to_vec());
        }
        attributes.push((name, values));
    }
    Some(Entry { dn, attributes })
}

/// Reads consecutive BER elements. Each method returns `None` if the input is malformed.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn element(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, form], rest) = self.0.split_first_chunk::<2>()?;
        let (length, rest) = match form.checked_sub(0x80) {
            None => (u32::from(form), rest),
            Some(count) => {
                let (bytes, rest) = rest.split_at_checked(count.into())?;
                (unsigned(bytes)?, rest)
            }
        };
        let (content, rest) = rest.split_at_checked(length as usize)?;
        self.0 = rest;
        Some((tag, content))
    }

    fn take(&mut self, expected: u8) -> Option<&'a [u8]> {
        let (tag, content) = self.element()?;
        (tag == expected).then_some(content)
    }

    fn number(&mut self, expected: u8) -> Option<u32> {
        unsigned(self.take(expected)?)
    }
}

fn unsigned(bytes: &[u8]) -> Option<u32> {
    let value = bytes.iter().fold(0, |value, byte| value << 8 | u32::from(*byte));
    (1..=4).contains(&bytes.len()).then_some(value)
}
