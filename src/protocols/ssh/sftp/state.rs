//! The handle table and the rules for which requests may run concurrently. Performs no I/O.
//!
//! The draft (section 6) requires requests on the same file to take effect in the order received. Requests are
//! therefore started in that order, and one is delayed only while it conflicts with an in-flight request.

use super::limits::MAX_HANDLES;
use super::wire::{Extended, FileRef, Request, open};

/// Identifies an open file or folder. It consists of a slot and a generation, so that a closed handle never refers to
/// another file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct HandleId {
    slot: u32,
    generation: u32,
}

impl HandleId {
    /// Encodes the handle as 16 hexadecimal digits, because some clients decode handles as text.
    pub fn to_bytes(self) -> Vec<u8> {
        format!("{:08x}{:08x}", self.slot, self.generation).into_bytes()
    }

    /// Decodes a handle sent by a client. Returns `None` if it is not 16 hexadecimal digits.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut number = [0; 8];
        hex::decode_to_slice(bytes, &mut number).ok()?;
        let number = u64::from_be_bytes(number);
        Some(Self {
            slot: (number >> 32) as u32,
            generation: number as u32,
        })
    }
}

/// The open files and folders of one channel, at most [`MAX_HANDLES`].
#[derive(Debug)]
pub struct HandleTable<T> {
    slots: Vec<Option<(u32, T)>>,
    free: Vec<u32>,
    generation: u32,
}

impl<T> Default for HandleTable<T> {
    fn default() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            generation: 0,
        }
    }
}

impl<T> HandleTable<T> {
    /// Returns the number of open handles.
    pub fn count(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Stores `open` under a new handle. Returns it as the error if the table is full.
    pub fn insert(&mut self, open: T) -> Result<HandleId, T> {
        self.generation = self.generation.wrapping_add(1);
        let generation = self.generation;
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None if self.slots.len() < MAX_HANDLES => {
                self.slots.push(None);
                (self.slots.len() - 1) as u32
            }
            None => return Err(open),
        };
        self.slots[slot as usize] = Some((generation, open));
        Ok(HandleId { slot, generation })
    }

    /// Returns the entry for `id`.
    pub fn get(&self, id: HandleId) -> Option<&T> {
        match self.slots.get(id.slot as usize)? {
            Some((generation, open)) if *generation == id.generation => Some(open),
            _ => None,
        }
    }

    /// Removes and returns the entry for `id`, which invalidates the handle.
    pub fn remove(&mut self, id: HandleId) -> Option<T> {
        self.get(id)?;
        let (_, open) = self.slots.get_mut(id.slot as usize)?.take()?;
        self.free.push(id.slot);
        Some(open)
    }

    /// Removes and returns all entries, oldest first.
    pub fn take_all(&mut self) -> Vec<T> {
        self.free.clear();
        let mut entries: Vec<(u32, T)> = self.slots.drain(..).flatten().collect();
        entries.sort_by_key(|(generation, _)| *generation);
        entries.into_iter().map(|(_, open)| open).collect()
    }
}

/// The resources that a request reads or writes, used to detect conflicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Footprint {
    /// Accesses nothing that another request could change.
    Nothing,
    /// Reads the byte range `start..end` of an open file.
    Read(HandleId, u64, u64),
    /// Writes the byte range `start..end` of an open file.
    Write(HandleId, u64, u64),
    /// Reads the attributes of an open file.
    Stat(HandleId),
    /// Reads the next entries of an open folder.
    ReadDir(HandleId),
    /// Affects an entire open file (FSETSTAT, fsync or CLOSE).
    Change(HandleId),
    /// Reads the first open file and changes the second.
    Copy(HandleId, HandleId),
    /// Looks up a path.
    PathLookup,
    /// Changes a file or folder by path.
    PathChange,
}

impl Footprint {
    /// Returns the footprint of `request`.
    ///
    /// `appends` reports whether a handle is in append mode. Writes to such a handle go to the end of the file
    /// regardless of their offset, so they all conflict with each other.
    pub fn from_request(request: &Request, appends: impl Fn(HandleId) -> bool) -> Self {
        let with_handle =
            |bytes: &[u8], build: &dyn Fn(HandleId) -> Self| HandleId::from_bytes(bytes).map_or(Self::Nothing, build);
        match request {
            Request::Read { handle, offset, length } => {
                let end = offset.saturating_add(u64::from(*length));
                with_handle(handle, &|id| Self::Read(id, *offset, end))
            }
            Request::Write { handle, offset, chunk } => with_handle(handle, &|id| {
                if appends(id) {
                    Self::Write(id, 0, u64::MAX)
                } else {
                    Self::Write(id, *offset, offset.saturating_add(chunk.len() as u64))
                }
            }),
            Request::Fstat { handle } | Request::Fstatvfs { handle } => with_handle(handle, &Self::Stat),
            Request::Readdir { handle } => with_handle(handle, &Self::ReadDir),
            Request::Close { handle } | Request::Fsetstat { handle, .. } | Request::Fsync { handle } => {
                with_handle(handle, &Self::Change)
            }
            Request::Open { flags, .. } if *flags & !open::READ == 0 => Self::PathLookup,
            Request::Lstat { .. }
            | Request::Stat { .. }
            | Request::Readlink { .. }
            | Request::Statvfs { .. }
            | Request::Opendir { .. } => Self::PathLookup,
            Request::Open { .. }
            | Request::Setstat { .. }
            | Request::Remove { .. }
            | Request::Mkdir { .. }
            | Request::Rmdir { .. }
            | Request::Rename { .. }
            | Request::Symlink { .. }
            | Request::PosixRename { .. }
            | Request::Hardlink { .. } => Self::PathChange,
            Request::Extended(extended) => match extended {
                Extended::CopyData { from, to, .. } => match (HandleId::from_bytes(from), HandleId::from_bytes(to)) {
                    (Some(from), Some(to)) => Self::Copy(from, to),
                    _ => Self::Nothing,
                },
                Extended::CheckFile { file, .. } | Extended::Md5Hash { file, .. } => match file {
                    FileRef::Handle(handle) => with_handle(handle, &|id| Self::Read(id, 0, u64::MAX)),
                    FileRef::Path(_) => Self::PathLookup,
                },
                Extended::Lsetstat { .. } => Self::PathChange,
                Extended::Limits
                | Extended::ExpandPath { .. }
                | Extended::HomeDirectory { .. }
                | Extended::NamesById { .. } => Self::Nothing,
            },
            Request::Realpath { .. } | Request::Unknown => Self::Nothing,
        }
    }

    /// Returns `true` if a request with this footprint must wait for the in-flight request `running`.
    pub fn waits_for(self, running: Self) -> bool {
        use Footprint::{Change, Copy, Nothing, PathChange, PathLookup, Read, ReadDir, Stat, Write};
        match (self, running) {
            (Nothing, _) | (_, Nothing) => false,
            (Copy(from, to), running) => Read(from, 0, u64::MAX).waits_for(running) || Change(to).waits_for(running),
            (new, Copy(from, to)) => new.waits_for(Read(from, 0, u64::MAX)) || new.waits_for(Change(to)),
            (PathLookup, Write(..) | Change(_) | PathChange) => true,
            (PathLookup, _) => false,
            (PathChange, Read(..) | ReadDir(_)) => false,
            (PathChange, _) => true,
            (Change(_), PathLookup | PathChange) => true,
            (_, PathLookup | PathChange) => false,
            (Read(..), Read(..)) | (Stat(_), Stat(_) | Read(..)) | (Read(..), Stat(_)) => false,
            (Read(a, from, to) | Write(a, from, to), Read(b, start, end) | Write(b, start, end)) => {
                a == b && from < end && start < to
            }
            (
                Read(a, ..) | Write(a, ..) | Stat(a) | ReadDir(a) | Change(a),
                Read(b, ..) | Write(b, ..) | Stat(b) | ReadDir(b) | Change(b),
            ) => a == b,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Footprint::*;
    use super::*;

    #[test]
    fn enforces_handle_limit_and_reuses_slots() {
        let mut handles = HandleTable::default();
        let ids: Vec<HandleId> = (0..MAX_HANDLES).map(|number| handles.insert(number).unwrap()).collect();
        assert!(ids.iter().all(|id| id.to_bytes().iter().all(u8::is_ascii_graphic)));
        assert_eq!(handles.insert(0), Err(0));
        assert_eq!(handles.remove(ids[7]), Some(7));
        assert_eq!(handles.count(), MAX_HANDLES - 1);
        let reused = handles.insert(77).unwrap();
        assert_eq!(handles.get(reused), Some(&77));
        assert_eq!(
            handles.get(ids[7]),
            None,
            "a closed handle must not refer to another file"
        );
        assert_eq!(handles.remove(ids[7]), None);
    }

    #[test]
    fn handle_round_trips_and_rejects_garbage() {
        let mut handles = HandleTable::default();
        let id = handles.insert(()).unwrap();
        assert_eq!(HandleId::from_bytes(&id.to_bytes()), Some(id));
        for bytes in [&b""[..], b"1", b"/etc/pas", b"123456789"] {
            let known = HandleId::from_bytes(bytes).and_then(|id| handles.get(id));
            assert!(known.is_none(), "{bytes:?}");
        }
    }

    #[test]
    fn requests_wait_only_on_conflict() {
        let mut handles = HandleTable::default();
        let a = handles.insert(()).unwrap();
        let b = handles.insert(()).unwrap();
        for (new, running, waits) in [
            (Read(a, 0, 10), Read(a, 5, 15), false),
            (Read(a, 0, 10), Write(a, 5, 15), true),
            (Read(a, 0, 10), Write(a, 10, 15), false),
            (Read(a, 0, 10), Write(b, 5, 15), false),
            (Write(a, 0, 10), Write(a, 9, 15), true),
            (Write(a, 0, 10), Write(a, 10, 15), false),
            (Write(a, 0, u64::MAX), Write(a, 0, u64::MAX), true),
            (Stat(a), Write(a, 0, 1), true),
            (Write(a, 0, 1), Stat(a), true),
            (Stat(a), Write(b, 0, 1), false),
            (Stat(a), Read(a, 0, 1), false),
            (Change(a), Write(a, 0, 1), true),
            (Change(a), Read(a, 0, 1), true),
            (Change(a), Write(b, 0, 1), false),
            (Write(a, 0, 1), Change(a), true),
            (ReadDir(a), ReadDir(a), true),
            (ReadDir(a), ReadDir(b), false),
            (PathLookup, ReadDir(a), false),
            (PathLookup, PathLookup, false),
            (PathLookup, Write(a, 0, 1), true),
            (PathLookup, Change(a), true),
            (PathLookup, PathChange, true),
            (PathChange, PathLookup, true),
            (PathChange, Write(a, 0, 1), true),
            (PathChange, Change(a), true),
            (PathChange, Read(a, 0, 1), false),
            (Change(a), PathChange, true),
            (Write(a, 0, 1), PathChange, false),
            (Nothing, PathChange, false),
            (PathChange, Nothing, false),
            (Copy(a, b), Read(a, 0, 1), false),
            (Copy(a, b), Write(a, 5, 6), true),
            (Copy(a, b), Read(b, 0, 1), true),
            (Read(a, 0, 1), Copy(a, b), false),
            (Write(a, 5, 6), Copy(a, b), true),
            (Stat(b), Copy(a, b), true),
            (Copy(a, b), Copy(b, a), true),
            (Copy(a, b), Copy(a, b), true),
            (PathLookup, Copy(a, b), true),
            (Copy(a, b), PathChange, true),
        ] {
            assert_eq!(new.waits_for(running), waits, "{new:?} while {running:?}");
        }
    }
}
