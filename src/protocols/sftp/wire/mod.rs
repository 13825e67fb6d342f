//! SFTP version 3 as bytes: packets to typed requests, replies to bytes (draft-ietf-secsh-filexfer-02 and OpenSSH's
//! PROTOCOL file). No I/O, no decision.
//!
//! What a request does is left to `operations`; when it may run, to `state`.

use std::sync::Arc;

use argosy_vfs::{Buffers, Chunk};
use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::limits::{EXTENDED_ATTRIBUTES_MAX, IDS_MAX, LONG_PACKET_BYTES, PACKET_BYTES_MAX};

/// Cuts a byte stream into packets. What a packet needs is set aside only once its length was found acceptable.
#[derive(Debug, Default)]
pub struct Framer {
    length: [u8; 4],
    length_known: usize,
    packet: Assembly,
    missing: usize,
    buffers: Arc<Buffers>,
}

/// A packet of which a part has come.
#[derive(Debug)]
enum Assembly {
    Short(BytesMut),
    /// Long enough for a buffer that is used again, and how much of it has come.
    Long(Chunk, usize),
}

impl Default for Assembly {
    fn default() -> Self {
        Self::Short(BytesMut::new())
    }
}

impl Assembly {
    fn of(length: usize, buffers: &Arc<Buffers>) -> Self {
        if length < LONG_PACKET_BYTES {
            Self::Short(BytesMut::with_capacity(length))
        } else {
            Self::Long(buffers.take(length), 0)
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        match self {
            Self::Short(packet) => packet.extend_from_slice(bytes),
            Self::Long(packet, known) => {
                packet.room()[*known..*known + bytes.len()].copy_from_slice(bytes);
                *known += bytes.len();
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

/// A length that no packet has; nothing after it can be understood.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a packet of {0} bytes; 1 to {PACKET_BYTES_MAX} are accepted")]
pub struct BadLength(
    /// What the length field said.
    pub u32,
);

impl Framer {
    /// Takes long packets into `buffers`.
    pub fn new(buffers: Arc<Buffers>) -> Self {
        Self {
            buffers,
            ..Self::default()
        }
    }

    /// Takes bytes off `input` up to the end of one packet, and gives it without its length field. `None`: all of
    /// `input` was taken and more is needed.
    pub fn next(&mut self, input: &mut &[u8]) -> Result<Option<Bytes>, BadLength> {
        while self.length_known < 4 {
            let Some((first, rest)) = input.split_first() else {
                return Ok(None);
            };
            self.length[self.length_known] = *first;
            self.length_known += 1;
            *input = rest;
            if self.length_known == 4 {
                let length = u32::from_be_bytes(self.length);
                if length == 0 || length as usize > PACKET_BYTES_MAX {
                    return Err(BadLength(length));
                }
                self.missing = length as usize;
                self.packet = Assembly::of(self.missing, &self.buffers);
            }
        }
        let taken = self.missing.min(input.len());
        let (now, rest) = input.split_at(taken);
        self.packet.add(now);
        self.missing -= taken;
        *input = rest;
        if self.missing > 0 {
            return Ok(None);
        }
        self.length_known = 0;
        Ok(Some(std::mem::take(&mut self.packet).finish()))
    }

    /// Bytes set aside for a packet that is not complete.
    pub fn held(&self) -> usize {
        match &self.packet {
            Assembly::Short(packet) => packet.capacity(),
            Assembly::Long(packet, _) => packet.len(),
        }
    }
}

/// Attributes as sent: only what the flags name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "names of the draft, section 5")]
pub struct WireAttributes {
    pub size: Option<u64>,
    pub owner: Option<(u32, u32)>,
    pub permissions: Option<u32>,
    /// Access and modification, in seconds since 1970.
    pub times: Option<(u32, u32)>,
}

/// Flags of OPEN (section 6.3).
pub mod open {
    /// Open for reading.
    pub const READ: u32 = 1;
    /// Open for writing.
    pub const WRITE: u32 = 2;
    /// Write at the end.
    pub const APPEND: u32 = 4;
    /// Make it.
    pub const CREAT: u32 = 8;
    /// Empty it.
    pub const TRUNC: u32 = 0x10;
    /// Fail if it exists.
    pub const EXCL: u32 = 0x20;
}

/// A request. Paths and handles are bytes as sent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "names of the draft, section 6")]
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
    /// In OpenSSH's order, which all clients use: the target first.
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
    /// What version 3 and the draft do not have.
    Extended(Extended),
    /// A packet type or extension that this server does not have.
    Unknown,
}

/// What a packet said.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet {
    /// INIT with the client's version.
    Init {
        /// The highest version that the client speaks.
        version: u32,
    },
    /// A request to be answered under `id`.
    Request {
        /// The client's number for it.
        id: u32,
        /// What it asks for.
        request: Request,
    },
    /// It cannot be read; answered BAD_MESSAGE under `id`, as far as there is one.
    Malformed {
        /// The client's number, or 0.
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

/// Reads one packet as the framer gave it. Bytes after what a request needs are ignored, as OpenSSH does.
pub fn parse(packet: Bytes) -> Packet {
    let mut fields = Fields(packet);
    let Some(kind) = fields.u8() else {
        return Packet::Malformed { id: 0 };
    };
    let Some(id) = fields.u32() else {
        return Packet::Malformed { id: 0 };
    };
    if kind == kind::INIT {
        return Packet::Init { version: id };
    }
    match request(kind, &mut fields) {
        Some(request) => Packet::Request { id, request },
        None => Packet::Malformed { id },
    }
}

fn request(kind: u8, fields: &mut Fields) -> Option<Request> {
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
        kind::EXTENDED => read(fields)?,
        _ => Request::Unknown,
    })
}

struct Fields(Bytes);

impl Fields {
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
            if count > EXTENDED_ATTRIBUTES_MAX {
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

/// Names and values that VERSION announces. Paramiko takes the value of `check-file` as its list of hashes.
pub const ANNOUNCED: &[(&str, &str)] = &[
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

/// A file in a request that has a form for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Named {
    /// By its handle.
    Handle(Bytes),
    /// By its path.
    Path(Bytes),
}

/// A request that version 3 itself does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Extended {
    /// limits@openssh.com
    Limits,
    /// lsetstat@openssh.com: of a symbolic link its own attributes.
    Lsetstat {
        /// The path.
        path: Bytes,
        /// What to set.
        attributes: WireAttributes,
    },
    /// expand-path@openssh.com
    ExpandPath {
        /// A path that may begin with `~`.
        path: Bytes,
    },
    /// home-directory
    HomeDirectory {
        /// Whose; empty: one's own.
        user: Bytes,
    },
    /// users-groups-by-id@openssh.com
    NamesById {
        /// Numbers of users.
        users: Vec<u32>,
        /// Numbers of groups.
        groups: Vec<u32>,
    },
    /// copy-data
    CopyData {
        /// The handle that is read.
        from: Bytes,
        /// Where reading begins.
        from_offset: u64,
        /// Bytes; 0: up to the end.
        length: u64,
        /// The handle that is written.
        to: Bytes,
        /// Where writing begins.
        to_offset: u64,
    },
    /// check-file-handle, check-file-name, and check-file, which is Paramiko's name for the first.
    CheckFile {
        /// The file.
        file: Named,
        /// Names of hashes with commas between, the preferred one first.
        hashes: Bytes,
        /// The first byte.
        start: u64,
        /// Bytes; 0: up to the end.
        length: u64,
        /// Bytes of each piece; 0: one hash for all.
        piece: u32,
    },
    /// md5-hash, md5-hash-handle
    Md5Hash {
        /// The file.
        file: Named,
        /// The first byte.
        start: u64,
        /// Bytes; 0: up to the end.
        length: u64,
        /// What the client has as the hash of the first 2,048 bytes; empty: nothing.
        quick: Bytes,
    },
}

fn read(fields: &mut Fields) -> Option<Request> {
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
        b"check-file-name" => check_file(Named::Path(fields.bytes()?), fields)?,
        b"check-file-handle" | b"check-file" => check_file(Named::Handle(fields.bytes()?), fields)?,
        b"md5-hash" => md5_hash(Named::Path(fields.bytes()?), fields)?,
        b"md5-hash-handle" => md5_hash(Named::Handle(fields.bytes()?), fields)?,
        _ => return Some(Request::Unknown),
    };
    Some(Request::Extended(extended))
}

fn check_file(file: Named, fields: &mut Fields) -> Option<Extended> {
    Some(Extended::CheckFile {
        file,
        hashes: fields.bytes()?,
        start: fields.u64()?,
        length: fields.u64()?,
        piece: fields.u32()?,
    })
}

fn md5_hash(file: Named, fields: &mut Fields) -> Option<Extended> {
    Some(Extended::Md5Hash {
        file,
        start: fields.u64()?,
        length: fields.u64()?,
        quick: fields.bytes()?,
    })
}

/// Numbers one after the other.
fn parse_ids(mut bytes: Bytes) -> Option<Vec<u32>> {
    let count = bytes.len() / 4;
    (bytes.len().is_multiple_of(4) && count <= IDS_MAX).then(|| (0..count).map(|_| bytes.get_u32()).collect())
}

/// A name in a NAME reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameEntry {
    /// The name, bytes.
    pub name: Bytes,
    /// The line of `ls -l`, for people.
    pub long: Bytes,
    /// Its attributes; all `None` where only the name matters.
    pub attributes: WireAttributes,
}

/// Bytes of attributes in a reply if all are there: flags, size, owner, permissions, times.
const ATTRIBUTES_BYTES: usize = 4 + 8 + 8 + 4 + 8;

impl NameEntry {
    /// Bytes that it takes in a reply if it has all attributes.
    pub fn wire_bytes(&self) -> usize {
        4 + self.name.len() + 4 + self.long.len() + ATTRIBUTES_BYTES
    }
}

/// A reply as it goes to the client, its length field first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Everything but DATA; several are sent together.
    Words(BytesMut),
    /// DATA: bytes of a file behind their [`data_head`], in the buffer into which they were read.
    Data(Bytes),
}

impl Reply {
    /// Bytes of the whole reply.
    #[expect(clippy::len_without_is_empty, reason = "a reply has at least its length field")]
    pub fn len(&self) -> usize {
        match self {
            Self::Words(words) => words.len(),
            Self::Data(data) => data.len(),
        }
    }
}

/// Status codes of version 3 (section 7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "names of the draft, section 7")]
pub enum Status {
    Ok = 0,
    Eof = 1,
    NoSuchFile = 2,
    PermissionDenied = 3,
    Failure = 4,
    BadMessage = 5,
    OpUnsupported = 8,
}

fn reply(kind: u8, id: u32, fields: impl FnOnce(&mut BytesMut)) -> Reply {
    let mut reply = BytesMut::with_capacity(64);
    reply.put_u32(0);
    reply.put_u8(kind);
    reply.put_u32(id);
    fields(&mut reply);
    let length = (reply.len() - 4) as u32;
    reply[..4].copy_from_slice(&length.to_be_bytes());
    Reply::Words(reply)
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

/// VERSION 3 with the extensions that this server has.
pub fn version() -> Reply {
    reply(kind::VERSION, 3, |out| {
        for (name, version) in ANNOUNCED {
            put_string(out, name.as_bytes());
            put_string(out, version.as_bytes());
        }
    })
}

/// STATUS with a text for people.
pub fn status(id: u32, status: Status, message: &str) -> Reply {
    reply(kind::STATUS, id, |out| {
        out.put_u32(status as u32);
        put_string(out, message.as_bytes());
        put_string(out, b"en");
    })
}

/// HANDLE.
pub fn handle(id: u32, handle: &[u8]) -> Reply {
    reply(kind::HANDLE, id, |out| put_string(out, handle))
}

/// Bytes of DATA before those of the file.
pub const DATA_HEAD_BYTES: usize = 13;

/// The start of DATA that carries `length` bytes of a file.
pub fn data_head(id: u32, length: usize) -> [u8; DATA_HEAD_BYTES] {
    let mut head = [0; DATA_HEAD_BYTES];
    let mut out = &mut head[..];
    out.put_u32((length + DATA_HEAD_BYTES - 4) as u32);
    out.put_u8(kind::DATA);
    out.put_u32(id);
    out.put_u32(length as u32);
    head
}

/// NAME.
pub fn names(id: u32, names: &[NameEntry]) -> Reply {
    reply(kind::NAME, id, |out| {
        out.put_u32(names.len() as u32);
        for entry in names {
            put_string(out, &entry.name);
            put_string(out, &entry.long);
            put_attributes(out, &entry.attributes);
        }
    })
}

/// ATTRS.
pub fn attributes(id: u32, attributes: &WireAttributes) -> Reply {
    reply(kind::ATTRS, id, |out| put_attributes(out, attributes))
}

/// EXTENDED_REPLY made of numbers: what limits@ and statvfs@ answer.
pub fn numbers(id: u32, numbers: &[u64]) -> Reply {
    reply(kind::EXTENDED_REPLY, id, |out| {
        numbers.iter().for_each(|number| out.put_u64(*number));
    })
}

/// EXTENDED_REPLY made of strings and of bytes up to its end.
pub fn strings(id: u32, strings: &[&[u8]], rest: &[u8]) -> Reply {
    reply(kind::EXTENDED_REPLY, id, |out| {
        strings.iter().for_each(|string| put_string(out, string));
        out.put_slice(rest);
    })
}

/// Strings one after the other, as one of the strings of a reply.
pub fn concatenated<'a>(strings: impl Iterator<Item = &'a [u8]>) -> Bytes {
    let mut out = BytesMut::new();
    strings.for_each(|string| put_string(&mut out, string));
    out.freeze()
}

#[cfg(test)]
mod tests;
