//! The client's side of the SFTP version 3 wire format (draft-ietf-secsh-filexfer-02 and OpenSSH's PROTOCOL file).
//!
//! The server's side is in `argosy-ssh`. Each side encodes what the other parses, so they share no code.

use argosy_model::clock::UnixMillis;
use argosy_storage::FileType;
use argosy_util::error::Message;
use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::client::{RemoteAttributes, RemoteEntry, RemoteError, printable};

/// Maximum length of a packet from the server. Some send a whole folder in one.
pub const MAX_PACKET_BYTES: usize = 4 << 20;
/// Maximum length of a reply other than a listing. OpenSSH sends up to 256 KiB.
const MAX_REPLY_BYTES: usize = 257 * 1024;

/// Packet types (section 3).
pub mod kind {
    pub const INIT: u8 = 1;
    pub const VERSION: u8 = 2;
    pub const OPEN: u8 = 3;
    pub const CLOSE: u8 = 4;
    pub const READ: u8 = 5;
    pub const WRITE: u8 = 6;
    pub const LSTAT: u8 = 7;
    pub const SETSTAT: u8 = 9;
    pub const OPENDIR: u8 = 11;
    pub const READDIR: u8 = 12;
    pub const REMOVE: u8 = 13;
    pub const MKDIR: u8 = 14;
    pub const RMDIR: u8 = 15;
    pub const REALPATH: u8 = 16;
    pub const STAT: u8 = 17;
    pub const RENAME: u8 = 18;
    pub const STATUS: u8 = 101;
    pub const HANDLE: u8 = 102;
    pub const DATA: u8 = 103;
    pub const NAME: u8 = 104;
    pub const ATTRS: u8 = 105;
    pub const EXTENDED: u8 = 200;
    pub const EXTENDED_REPLY: u8 = 201;
}

/// Flags of OPEN (section 6.3).
pub mod open {
    pub const READ: u32 = 1;
    pub const WRITE: u32 = 2;
    pub const CREAT: u32 = 8;
    pub const TRUNC: u32 = 0x10;
    pub const EXCL: u32 = 0x20;
}

/// Flags of the attributes (section 5).
pub mod attribute {
    pub const NONE: u32 = 0;
    pub const SIZE: u32 = 1;
    pub const OWNER: u32 = 2;
    pub const PERMISSIONS: u32 = 4;
    pub const TIMES: u32 = 8;
    pub const EXTENDED: u32 = 0x8000_0000;
}

/// The fields of a reply after its ID, or `None` for the status EOF.
pub type Reply = Result<Option<Fields>, RemoteError>;

/// A request without its ID.
pub struct Request {
    kind: u8,
    fields: BytesMut,
    /// The data of a WRITE, which follows the fields.
    data: Bytes,
    /// The reply that it must get.
    pub expected: Expected,
}

/// The type of a successful reply, and the most bytes that its fields may have.
#[derive(Clone, Copy)]
pub struct Expected {
    kind: u8,
    max_bytes: usize,
}

impl Request {
    /// Starts a request. In every request, the first field is a path, a handle or the name of an extension.
    pub fn new(kind: u8, subject: &[u8]) -> Self {
        let reply = match kind {
            kind::OPEN | kind::OPENDIR => kind::HANDLE,
            kind::READ => kind::DATA,
            kind::READDIR | kind::REALPATH => kind::NAME,
            kind::STAT | kind::LSTAT => kind::ATTRS,
            kind::EXTENDED if subject == super::LIMITS => kind::EXTENDED_REPLY,
            _ => kind::STATUS,
        };
        let request = Self {
            kind,
            fields: BytesMut::with_capacity(subject.len() + 16),
            data: Bytes::new(),
            expected: Expected {
                kind: reply,
                max_bytes: if kind == kind::READDIR {
                    MAX_PACKET_BYTES
                } else {
                    MAX_REPLY_BYTES
                },
            },
        };
        request.string(subject)
    }

    pub fn read(handle: &[u8], offset: u64, length: u32) -> Self {
        let mut request = Self::new(kind::READ, handle);
        request.fields.put_u64(offset);
        // Some servers append the end-of-file flag of version 6. The reader checks the exact length.
        request.expected.max_bytes = 4 + length as usize + 1;
        request.u32(length)
    }

    pub fn write(handle: &[u8], offset: u64, data: Bytes) -> Self {
        let mut request = Self::new(kind::WRITE, handle);
        request.fields.put_u64(offset);
        request.fields.put_u32(data.len() as u32);
        Self { data, ..request }
    }

    pub fn u32(mut self, value: u32) -> Self {
        self.fields.put_u32(value);
        self
    }

    pub fn string(mut self, value: &[u8]) -> Self {
        self.fields.put_u32(value.len() as u32);
        self.fields.put_slice(value);
        self
    }

    /// Appends the packet, including its length field.
    pub fn encode(&self, id: u32, out: &mut BytesMut) {
        let length = 5 + self.fields.len() + self.data.len();
        out.reserve(4 + length);
        out.put_u32(length as u32);
        out.put_u8(self.kind);
        out.put_u32(id);
        out.put_slice(&self.fields);
        out.put_slice(&self.data);
    }
}

impl Expected {
    /// Interprets a packet as the reply. Fails if the server may not answer the request in this way.
    pub fn check(self, kind: u8, mut fields: Fields) -> Result<Reply, RemoteError> {
        if kind != kind::STATUS {
            return if kind != self.kind {
                Err(violation(format!("an unexpected reply of type {kind}")))
            } else if fields.0.len() <= self.max_bytes {
                Ok(Ok(Some(fields)))
            } else {
                Err(violation("more data than requested"))
            };
        }

        let code = fields.u32()?;
        // Old servers omit the message.
        let message = fields.string().unwrap_or_default();
        let text = || format!("{} (SFTP status {code})", printable(&message));

        // The codes above 8 are those of later versions, which some servers use in version 3.
        Ok(match code {
            0 if self.kind == kind::STATUS => Ok(Some(Fields(Bytes::new()))),
            0 => return Err(violation("the status OK instead of a result")),
            1 if matches!(self.kind, kind::DATA | kind::NAME) => Ok(None),
            2 | 10 => Err(RemoteError::NotFound),
            3 | 12 => Err(RemoteError::Denied(text())),
            8 => Err(RemoteError::Unsupported("this SFTP request")),
            11 => Err(RemoteError::Exists),
            14 | 15 => Err(RemoteError::Full),
            _ => Err(RemoteError::Failed(text())),
        })
    }
}

/// Returns the error for a server that has sent `what`.
pub fn violation(what: impl Into<String>) -> RemoteError {
    RemoteError::Protocol(Message::new(what))
}

fn truncated<E>(_: E) -> RemoteError {
    violation("a truncated SFTP packet")
}

/// The unread part of a packet.
pub struct Fields(pub Bytes);

impl Fields {
    pub fn u32(&mut self) -> Result<u32, RemoteError> {
        self.0.try_get_u32().map_err(truncated)
    }

    pub fn u64(&mut self) -> Result<u64, RemoteError> {
        self.0.try_get_u64().map_err(truncated)
    }

    pub fn string(&mut self) -> Result<Bytes, RemoteError> {
        let length = self.u32()? as usize;
        if length > self.0.len() {
            return Err(truncated(()));
        }
        Ok(self.0.split_to(length))
    }

    /// Reads attributes. If they lack the file type, it is taken from `long_name`, a line in the format of `ls -l`.
    pub fn attributes(&mut self, long_name: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        let flags = self.u32()?;
        let has = |flag| flags & flag != 0;

        let size = has(attribute::SIZE).then(|| self.u64()).transpose()?;
        has(attribute::OWNER).then(|| self.u64()).transpose()?;
        let mode = has(attribute::PERMISSIONS).then(|| self.u32()).transpose()?;
        let times = has(attribute::TIMES).then(|| self.u64()).transpose()?;

        if has(attribute::EXTENDED) {
            for _ in 0..self.u32()? {
                self.string()?;
                self.string()?;
            }
        }

        let file_type = match (mode.unwrap_or(0) & 0o170_000, long_name.first()) {
            (0o040_000, _) | (0, Some(b'd')) => FileType::Folder,
            (0o120_000, _) | (0, Some(b'l')) => FileType::Link,
            (0o100_000 | 0, _) => FileType::File,
            _ => FileType::Other,
        };

        Ok(RemoteAttributes {
            file_type,
            size,
            // The modification time follows the access time.
            modified: times.map(|times| UnixMillis(i64::from(times as u32) * 1000)),
            mode: mode.map(|mode| mode & 0o7777),
        })
    }

    /// Reads the entries of a NAME reply.
    pub fn entries(&mut self) -> Result<Vec<RemoteEntry>, RemoteError> {
        let mut entries = Vec::new();
        for _ in 0..self.u32()? {
            // A copy, so that a name that is kept does not keep the packet in memory.
            let name = Bytes::copy_from_slice(&self.string()?);
            let long_name = self.string()?;
            let attributes = self.attributes(&long_name)?;
            entries.push(RemoteEntry { name, attributes });
        }
        Ok(entries)
    }
}
