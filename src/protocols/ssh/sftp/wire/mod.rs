//! SFTP version 3 wire format (draft-ietf-secsh-filexfer-02 and OpenSSH's PROTOCOL file).
//!
//! Parses packets into typed requests and serializes replies, without any I/O. `operations` executes the requests, and
//! `state` decides when each may run.

use std::sync::Arc;

use argosy_vfs::{BufferPool, Chunk};
use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::limits::{LONG_PACKET_BYTES, MAX_EXTENDED_ATTRIBUTES, MAX_IDS, MAX_PACKET_BYTES};

/// Splits a byte stream into packets. A packet's buffer is allocated only after its length has been validated.
#[derive(Debug, Default)]
pub struct Framer {
    length: [u8; 4],
    length_filled: usize,
    packet: PartialPacket,
    remaining: usize,
    buffers: Arc<BufferPool>,
}

/// A partially received packet.
#[derive(Debug)]
enum PartialPacket {
    Short(BytesMut),
    /// A packet long enough to use a pooled buffer, and the number of bytes received so far.
    Long(Chunk, usize),
}

impl Default for PartialPacket {
    fn default() -> Self {
        Self::Short(BytesMut::new())
    }
}

impl PartialPacket {
    fn new(length: usize, buffers: &Arc<BufferPool>) -> Self {
        if length < LONG_PACKET_BYTES {
            Self::Short(BytesMut::with_capacity(length))
        } else {
            Self::Long(buffers.take(length), 0)
        }
    }

    fn append(&mut self, bytes: &[u8]) {
        match self {
            Self::Short(packet) => packet.extend_from_slice(bytes),
            Self::Long(packet, filled) => {
                packet.as_mut_slice()[*filled..*filled + bytes.len()].copy_from_slice(bytes);
                *filled += bytes.len();
            }
        }
    }

    fn finish(self) -> Bytes {
        match self {
            Self::Short(packet) => packet.freeze(),
            Self::Long(packet, _) => packet.into(),
        }
    }
}

/// An invalid packet length. The rest of the stream cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid packet length {0}: must be between 1 and {MAX_PACKET_BYTES} bytes")]
pub struct PacketLengthError(
    /// The value of the length field.
    pub u32,
);

impl Framer {
    /// Creates a framer that assembles long packets in buffers from `buffers`.
    pub fn new(buffers: Arc<BufferPool>) -> Self {
        Self {
            buffers,
            ..Self::default()
        }
    }

    /// Consumes `input` up to the end of the next packet and returns the packet without its length field.
    ///
    /// Returns `None` if all of `input` was consumed and the packet is still incomplete.
    pub fn next(&mut self, input: &mut &[u8]) -> Result<Option<Bytes>, PacketLengthError> {
        while self.length_filled < 4 {
            let Some((first, rest)) = input.split_first() else {
                return Ok(None);
            };
            self.length[self.length_filled] = *first;
            self.length_filled += 1;
            *input = rest;

            if self.length_filled == 4 {
                let length = u32::from_be_bytes(self.length);
                if length == 0 || length as usize > MAX_PACKET_BYTES {
                    return Err(PacketLengthError(length));
                }
                self.remaining = length as usize;
                self.packet = PartialPacket::new(self.remaining, &self.buffers);
            }
        }

        let count = self.remaining.min(input.len());
        let (consumed, rest) = input.split_at(count);
        self.packet.append(consumed);
        self.remaining -= count;
        *input = rest;

        if self.remaining > 0 {
            return Ok(None);
        }

        self.length_filled = 0;
        Ok(Some(std::mem::take(&mut self.packet).finish()))
    }

    /// Returns `true` if the input so far ends in the middle of a packet.
    pub fn is_mid_packet(&self) -> bool {
        self.length_filled > 0
    }

    /// Returns the number of bytes allocated for the incomplete packet.
    pub fn allocated_bytes(&self) -> usize {
        match &self.packet {
            PartialPacket::Short(packet) => packet.capacity(),
            PartialPacket::Long(packet, _) => packet.len(),
        }
    }
}

/// File attributes on the wire. A field is `Some` only if its flag is set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "fields are named as in section 5 of the draft")]
pub struct WireAttributes {
    pub size: Option<u64>,
    pub owner: Option<(u32, u32)>,
    pub permissions: Option<u32>,
    /// Access and modification times, in seconds since the Unix epoch.
    pub times: Option<(u32, u32)>,
}

/// Flags of OPEN (section 6.3).
pub mod open {
    /// Open for reading.
    pub const READ: u32 = 1;
    /// Open for writing.
    pub const WRITE: u32 = 2;
    /// Append all writes to the end of the file.
    pub const APPEND: u32 = 4;
    /// Create the file if it does not exist.
    pub const CREAT: u32 = 8;
    /// Truncate the file to zero length.
    pub const TRUNC: u32 = 0x10;
    /// Fail if the file exists.
    pub const EXCL: u32 = 0x20;
}

/// An SFTP request. Paths and handles are the raw bytes that the client sent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "variants and fields follow section 6 of the draft")]
pub enum Request {
    Open {
        path: Bytes,
        flags: u32,
        attributes: WireAttributes,
    },
    Close {
        handle: Bytes,
    },
    Read {
        handle: Bytes,
        offset: u64,
        length: u32,
    },
    Write {
        handle: Bytes,
        offset: u64,
        chunk: Bytes,
    },
    Lstat {
        path: Bytes,
    },
    Fstat {
        handle: Bytes,
    },
    Setstat {
        path: Bytes,
        attributes: WireAttributes,
    },
    Fsetstat {
        handle: Bytes,
        attributes: WireAttributes,
    },
    Opendir {
        path: Bytes,
    },
    Readdir {
        handle: Bytes,
    },
    Remove {
        path: Bytes,
    },
    Mkdir {
        path: Bytes,
        attributes: WireAttributes,
    },
    Rmdir {
        path: Bytes,
    },
    Realpath {
        path: Bytes,
    },
    Stat {
        path: Bytes,
    },
    Rename {
        from: Bytes,
        to: Bytes,
    },
    Readlink {
        path: Bytes,
    },
    /// The target precedes the link on the wire. This is OpenSSH's order, the reverse of the draft's.
    Symlink {
        target: Bytes,
        link: Bytes,
    },
    /// posix-rename@openssh.com
    PosixRename {
        from: Bytes,
        to: Bytes,
    },
    /// fsync@openssh.com
    Fsync {
        handle: Bytes,
    },
    /// hardlink@openssh.com
    Hardlink {
        existing: Bytes,
        link: Bytes,
    },
    /// statvfs@openssh.com
    Statvfs {
        path: Bytes,
    },
    /// fstatvfs@openssh.com
    Fstatvfs {
        handle: Bytes,
    },
    /// Any other supported extension.
    Extended(Extended),
    /// An unsupported packet type or extension.
    Unknown,
}

/// A parsed packet from the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet {
    /// INIT with the client's version.
    Init {
        /// The highest version that the client supports.
        version: u32,
    },
    /// A request whose reply must carry `id`.
    Request {
        /// The request ID chosen by the client.
        id: u32,
        /// The parsed request.
        request: Request,
    },
    /// A packet that could not be parsed. The reply is BAD_MESSAGE.
    Malformed {
        /// The request ID, or 0 if the packet is too short to contain one.
        id: u32,
    },
}

mod kind {
    pub(super) const INIT: u8 = 1;
    pub(super) const VERSION: u8 = 2;
    pub(super) const OPEN: u8 = 3;
    pub(super) const CLOSE: u8 = 4;
    pub(super) const READ: u8 = 5;
    pub(super) const WRITE: u8 = 6;
    pub(super) const LSTAT: u8 = 7;
    pub(super) const FSTAT: u8 = 8;
    pub(super) const SETSTAT: u8 = 9;
    pub(super) const FSETSTAT: u8 = 10;
    pub(super) const OPENDIR: u8 = 11;
    pub(super) const READDIR: u8 = 12;
    pub(super) const REMOVE: u8 = 13;
    pub(super) const MKDIR: u8 = 14;
    pub(super) const RMDIR: u8 = 15;
    pub(super) const REALPATH: u8 = 16;
    pub(super) const STAT: u8 = 17;
    pub(super) const RENAME: u8 = 18;
    pub(super) const READLINK: u8 = 19;
    pub(super) const SYMLINK: u8 = 20;
    pub(super) const STATUS: u8 = 101;
    pub(super) const HANDLE: u8 = 102;
    pub(super) const DATA: u8 = 103;
    pub(super) const NAME: u8 = 104;
    pub(super) const ATTRS: u8 = 105;
    pub(super) const EXTENDED: u8 = 200;
    pub(super) const EXTENDED_REPLY: u8 = 201;
}

/// Returns `true` if `packet`, given without its length field, is a CLOSE request.
pub fn is_close(packet: &[u8]) -> bool {
    packet.first() == Some(&kind::CLOSE)
}

/// Parses one packet returned by [`Framer`]. Trailing bytes are ignored, as in OpenSSH.
pub fn parse(packet: Bytes) -> Packet {
    let mut fields = FieldReader(packet);
    let Some(kind) = fields.u8() else {
        return Packet::Malformed { id: 0 };
    };
    let Some(id) = fields.u32() else {
        return Packet::Malformed { id: 0 };
    };
    if kind == kind::INIT {
        return Packet::Init { version: id };
    }
    match parse_request(kind, &mut fields) {
        Some(request) => Packet::Request { id, request },
        None => Packet::Malformed { id },
    }
}

fn parse_request(kind: u8, fields: &mut FieldReader) -> Option<Request> {
    Some(match kind {
        kind::OPEN => Request::Open {
            path: fields.bytes()?,
            flags: fields.u32()?,
            attributes: fields.attributes()?,
        },
        kind::CLOSE => Request::Close {
            handle: fields.bytes()?,
        },
        kind::READ => Request::Read {
            handle: fields.bytes()?,
            offset: fields.u64()?,
            length: fields.u32()?,
        },
        kind::WRITE => Request::Write {
            handle: fields.bytes()?,
            offset: fields.u64()?,
            chunk: fields.bytes()?,
        },
        kind::LSTAT => Request::Lstat { path: fields.bytes()? },
        kind::FSTAT => Request::Fstat {
            handle: fields.bytes()?,
        },
        kind::SETSTAT => Request::Setstat {
            path: fields.bytes()?,
            attributes: fields.attributes()?,
        },
        kind::FSETSTAT => Request::Fsetstat {
            handle: fields.bytes()?,
            attributes: fields.attributes()?,
        },
        kind::OPENDIR => Request::Opendir { path: fields.bytes()? },
        kind::READDIR => Request::Readdir {
            handle: fields.bytes()?,
        },
        kind::REMOVE => Request::Remove { path: fields.bytes()? },
        kind::MKDIR => Request::Mkdir {
            path: fields.bytes()?,
            attributes: fields.attributes()?,
        },
        kind::RMDIR => Request::Rmdir { path: fields.bytes()? },
        kind::REALPATH => Request::Realpath { path: fields.bytes()? },
        kind::STAT => Request::Stat { path: fields.bytes()? },
        kind::RENAME => Request::Rename {
            from: fields.bytes()?,
            to: fields.bytes()?,
        },
        kind::READLINK => Request::Readlink { path: fields.bytes()? },
        kind::SYMLINK => Request::Symlink {
            target: fields.bytes()?,
            link: fields.bytes()?,
        },
        kind::EXTENDED => parse_extended(fields)?,
        _ => Request::Unknown,
    })
}

struct FieldReader(Bytes);

impl FieldReader {
    fn u8(&mut self) -> Option<u8> {
        self.0.try_get_u8().ok()
    }

    fn u32(&mut self) -> Option<u32> {
        self.0.try_get_u32().ok()
    }

    fn u64(&mut self) -> Option<u64> {
        self.0.try_get_u64().ok()
    }

    fn bytes(&mut self) -> Option<Bytes> {
        let length = self.u32()? as usize;
        (length <= self.0.len()).then(|| self.0.split_to(length))
    }

    fn attributes(&mut self) -> Option<WireAttributes> {
        let flags = self.u32()?;
        let mut attributes = WireAttributes::default();

        if flags & flag::SIZE != 0 {
            attributes.size = Some(self.u64()?);
        }
        if flags & flag::OWNER != 0 {
            attributes.owner = Some((self.u32()?, self.u32()?));
        }
        if flags & flag::PERMISSIONS != 0 {
            attributes.permissions = Some(self.u32()?);
        }
        if flags & flag::TIMES != 0 {
            attributes.times = Some((self.u32()?, self.u32()?));
        }

        if flags & flag::EXTENDED != 0 {
            let count = self.u32()?;
            if count > MAX_EXTENDED_ATTRIBUTES {
                return None;
            }
            for _ in 0..count {
                self.bytes()?;
                self.bytes()?;
            }
        }

        Some(attributes)
    }
}

mod flag {
    pub(super) const SIZE: u32 = 1;
    pub(super) const OWNER: u32 = 2;
    pub(super) const PERMISSIONS: u32 = 4;
    pub(super) const TIMES: u32 = 8;
    pub(super) const EXTENDED: u32 = 0x8000_0000;
}

/// Extension names and values announced in VERSION. Paramiko reads the value of `check-file` as the list of hash
/// algorithms.
pub const ANNOUNCED_EXTENSIONS: &[(&str, &str)] = &[
    ("posix-rename@openssh.com", "1"),
    ("statvfs@openssh.com", "2"),
    ("fstatvfs@openssh.com", "2"),
    ("hardlink@openssh.com", "1"),
    ("fsync@openssh.com", "1"),
    ("lsetstat@openssh.com", "1"),
    ("limits@openssh.com", "1"),
    ("expand-path@openssh.com", "1"),
    ("copy-data", "1"),
    ("home-directory", "1"),
    ("users-groups-by-id@openssh.com", "1"),
    ("check-file", "sha256,sha384,sha512,sha1,md5"),
    ("check-file-handle", "sha256,sha384,sha512,sha1,md5"),
    ("check-file-name", "sha256,sha384,sha512,sha1,md5"),
    ("md5-hash", "1"),
    ("md5-hash-handle", "1"),
];

/// The target of a request that has both a handle form and a path form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileRef {
    /// An open file handle.
    Handle(Bytes),
    /// A file path.
    Path(Bytes),
}

/// An extension request that is not part of SFTP version 3.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Extended {
    /// limits@openssh.com
    Limits,
    /// lsetstat@openssh.com: sets attributes without following a symbolic link.
    Lsetstat {
        /// The path of the file or link.
        path: Bytes,
        /// The attributes to set.
        attributes: WireAttributes,
    },
    /// expand-path@openssh.com
    ExpandPath {
        /// A path that may start with `~`.
        path: Bytes,
    },
    /// home-directory
    HomeDirectory {
        /// The user name. Empty for the current user.
        user: Bytes,
    },
    /// users-groups-by-id@openssh.com
    NamesById {
        /// User IDs.
        users: Vec<u32>,
        /// Group IDs.
        groups: Vec<u32>,
    },
    /// copy-data
    CopyData {
        /// The source handle.
        from: Bytes,
        /// The offset in the source.
        from_offset: u64,
        /// The number of bytes to copy, or 0 to copy to the end of the file.
        length: u64,
        /// The destination handle.
        to: Bytes,
        /// The offset in the destination.
        to_offset: u64,
    },
    /// check-file-handle, check-file-name and check-file (Paramiko's name for check-file-handle).
    CheckFile {
        /// The file to hash.
        file: FileRef,
        /// Comma-separated hash algorithm names, in order of preference.
        hashes: Bytes,
        /// The offset of the first byte to hash.
        start: u64,
        /// The number of bytes to hash, or 0 to hash to the end of the file.
        length: u64,
        /// The number of bytes covered by each hash, or 0 for a single hash of the whole range.
        block_size: u32,
    },
    /// md5-hash, md5-hash-handle
    Md5Hash {
        /// The file to hash.
        file: FileRef,
        /// The offset of the first byte to hash.
        start: u64,
        /// The number of bytes to hash, or 0 to hash to the end of the file.
        length: u64,
        /// The client's hash of the first 2,048 bytes. Empty if the client sent none.
        quick_check_hash: Bytes,
    },
}

fn parse_extended(fields: &mut FieldReader) -> Option<Request> {
    let name = fields.bytes()?;
    let extended = match &name[..] {
        b"posix-rename@openssh.com" => {
            return Some(Request::PosixRename {
                from: fields.bytes()?,
                to: fields.bytes()?,
            });
        }
        b"fsync@openssh.com" => {
            return Some(Request::Fsync {
                handle: fields.bytes()?,
            });
        }
        b"hardlink@openssh.com" => {
            return Some(Request::Hardlink {
                existing: fields.bytes()?,
                link: fields.bytes()?,
            });
        }
        b"statvfs@openssh.com" => return Some(Request::Statvfs { path: fields.bytes()? }),
        b"fstatvfs@openssh.com" => {
            return Some(Request::Fstatvfs {
                handle: fields.bytes()?,
            });
        }
        b"limits@openssh.com" => Extended::Limits,
        b"lsetstat@openssh.com" => Extended::Lsetstat {
            path: fields.bytes()?,
            attributes: fields.attributes()?,
        },
        b"expand-path@openssh.com" => Extended::ExpandPath { path: fields.bytes()? },
        b"home-directory" => Extended::HomeDirectory { user: fields.bytes()? },
        b"users-groups-by-id@openssh.com" => Extended::NamesById {
            users: parse_ids(fields.bytes()?)?,
            groups: parse_ids(fields.bytes()?)?,
        },
        b"copy-data" => Extended::CopyData {
            from: fields.bytes()?,
            from_offset: fields.u64()?,
            length: fields.u64()?,
            to: fields.bytes()?,
            to_offset: fields.u64()?,
        },
        b"check-file-name" => parse_check_file(FileRef::Path(fields.bytes()?), fields)?,
        b"check-file-handle" | b"check-file" => parse_check_file(FileRef::Handle(fields.bytes()?), fields)?,
        b"md5-hash" => parse_md5_hash(FileRef::Path(fields.bytes()?), fields)?,
        b"md5-hash-handle" => parse_md5_hash(FileRef::Handle(fields.bytes()?), fields)?,
        _ => return Some(Request::Unknown),
    };

    Some(Request::Extended(extended))
}

fn parse_check_file(file: FileRef, fields: &mut FieldReader) -> Option<Extended> {
    Some(Extended::CheckFile {
        file,
        hashes: fields.bytes()?,
        start: fields.u64()?,
        length: fields.u64()?,
        block_size: fields.u32()?,
    })
}

fn parse_md5_hash(file: FileRef, fields: &mut FieldReader) -> Option<Extended> {
    Some(Extended::Md5Hash {
        file,
        start: fields.u64()?,
        length: fields.u64()?,
        quick_check_hash: fields.bytes()?,
    })
}

/// Parses a packed array of user or group IDs.
fn parse_ids(mut bytes: Bytes) -> Option<Vec<u32>> {
    let count = bytes.len() / 4;
    (bytes.len().is_multiple_of(4) && count <= MAX_IDS).then(|| (0..count).map(|_| bytes.get_u32()).collect())
}

/// An entry in a NAME reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameEntry {
    /// The file name, as raw bytes.
    pub name: Bytes,
    /// The human-readable line in `ls -l` format.
    pub long_name: Bytes,
    /// The file's attributes. All fields are `None` if only the name matters.
    pub attributes: WireAttributes,
}

/// Encoded size of a full set of attributes: flags, size, owner, permissions and times.
const ATTRIBUTES_BYTES: usize = 4 + 8 + 8 + 4 + 8;

impl NameEntry {
    /// Returns the encoded size of the entry, assuming that all attributes are present.
    pub fn wire_bytes(&self) -> usize {
        4 + self.name.len() + 4 + self.long_name.len() + ATTRIBUTES_BYTES
    }
}

/// A serialized reply, including its length field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Any reply other than DATA. Several of these may be sent together.
    Control(BytesMut),
    /// A DATA reply: the [`data_header`] followed by file data, in the buffer that the data was read into.
    Data(Bytes),
}

impl Reply {
    /// Returns the length of the reply in bytes, including the length field.
    #[expect(clippy::len_without_is_empty, reason = "a reply has at least its length field")]
    pub fn len(&self) -> usize {
        match self {
            Self::Control(bytes) => bytes.len(),
            Self::Data(data) => data.len(),
        }
    }
}

/// Status codes of version 3 (section 7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "variants are named as in section 7 of the draft")]
pub enum Status {
    Ok = 0,
    Eof = 1,
    NoSuchFile = 2,
    PermissionDenied = 3,
    Failure = 4,
    BadMessage = 5,
    OpUnsupported = 8,
}

fn build_reply(kind: u8, id: u32, fields: impl FnOnce(&mut BytesMut)) -> Reply {
    let mut reply = BytesMut::with_capacity(64);
    reply.put_u32(0);
    reply.put_u8(kind);
    reply.put_u32(id);
    fields(&mut reply);
    let length = (reply.len() - 4) as u32;
    reply[..4].copy_from_slice(&length.to_be_bytes());
    Reply::Control(reply)
}

fn put_string(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn put_attributes(out: &mut BytesMut, attributes: &WireAttributes) {
    let flags = attributes.size.map_or(0, |_| flag::SIZE)
        | attributes.owner.map_or(0, |_| flag::OWNER)
        | attributes.permissions.map_or(0, |_| flag::PERMISSIONS)
        | attributes.times.map_or(0, |_| flag::TIMES);
    out.put_u32(flags);
    if let Some(size) = attributes.size {
        out.put_u64(size);
    }
    if let Some((user, group)) = attributes.owner {
        out.put_u32(user);
        out.put_u32(group);
    }
    if let Some(permissions) = attributes.permissions {
        out.put_u32(permissions);
    }
    if let Some((accessed, modified)) = attributes.times {
        out.put_u32(accessed);
        out.put_u32(modified);
    }
}

/// Builds the VERSION reply for version 3, listing the supported extensions.
pub fn version() -> Reply {
    build_reply(kind::VERSION, 3, |out| {
        for (name, version) in ANNOUNCED_EXTENSIONS {
            put_string(out, name.as_bytes());
            put_string(out, version.as_bytes());
        }
    })
}

/// Builds a STATUS reply with a human-readable message.
pub fn status(id: u32, status: Status, message: &str) -> Reply {
    build_reply(kind::STATUS, id, |out| {
        out.put_u32(status as u32);
        put_string(out, message.as_bytes());
        put_string(out, b"en");
    })
}

/// Builds a HANDLE reply.
pub fn handle(id: u32, handle: &[u8]) -> Reply {
    build_reply(kind::HANDLE, id, |out| put_string(out, handle))
}

/// Size of the part of a DATA reply that precedes the file data.
pub const DATA_HEADER_BYTES: usize = 13;

/// Builds the header of a DATA reply that carries `length` bytes of file data.
pub fn data_header(id: u32, length: usize) -> [u8; DATA_HEADER_BYTES] {
    let mut header = [0; DATA_HEADER_BYTES];
    let mut out = &mut header[..];
    out.put_u32((length + DATA_HEADER_BYTES - 4) as u32);
    out.put_u8(kind::DATA);
    out.put_u32(id);
    out.put_u32(length as u32);
    header
}

/// Builds a NAME reply.
pub fn names(id: u32, names: &[NameEntry]) -> Reply {
    build_reply(kind::NAME, id, |out| {
        out.put_u32(names.len() as u32);
        for entry in names {
            put_string(out, &entry.name);
            put_string(out, &entry.long_name);
            put_attributes(out, &entry.attributes);
        }
    })
}

/// Builds an ATTRS reply.
pub fn attributes(id: u32, attributes: &WireAttributes) -> Reply {
    build_reply(kind::ATTRS, id, |out| put_attributes(out, attributes))
}

/// Builds an EXTENDED_REPLY of 64-bit integers, as used by limits@openssh.com and statvfs@openssh.com.
pub fn numbers(id: u32, numbers: &[u64]) -> Reply {
    build_reply(kind::EXTENDED_REPLY, id, |out| {
        numbers.iter().for_each(|number| out.put_u64(*number));
    })
}

/// Builds an EXTENDED_REPLY of length-prefixed `strings` followed by the raw bytes `rest`.
pub fn strings(id: u32, strings: &[&[u8]], rest: &[u8]) -> Reply {
    build_reply(kind::EXTENDED_REPLY, id, |out| {
        strings.iter().for_each(|string| put_string(out, string));
        out.put_slice(rest);
    })
}

/// Concatenates length-prefixed strings, for nesting inside one string field of a reply.
pub fn concat_strings<'a>(strings: impl Iterator<Item = &'a [u8]>) -> Bytes {
    let mut out = BytesMut::new();
    strings.for_each(|string| put_string(&mut out, string));
    out.freeze()
}

#[cfg(test)]
mod tests;
