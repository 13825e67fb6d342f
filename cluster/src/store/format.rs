//! The snapshot file format.
//!
//! Snapshots are written and read as streams, so at most one block is in memory in addition to the rows.
//!
//! ```text
//! "ARGOSNAP"  8 bytes
//! version     u32 big endian, currently 1
//! blocks      each: length u32, CRC-32C u32, payload; the first holds the header, the others hold rows
//! end         length 0 (u32), then SHA-256 of all preceding bytes
//! ```
//!
//! See `snapshots` for file naming and fsync.

use std::io::{self, Read, Write};
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;

use crate::envelope::newer_format_error;
use crate::envelope::wire::{Framed, StateHeaderV1};
use crate::limits::{MAX_SNAPSHOT_BLOCK_BYTES, SNAPSHOT_BLOCK_BYTES};
use crate::raft::{OnDiskPredicate, Rows, StateSnapshot, in_memory_value, row_hash};

const MAGIC: &[u8; 8] = b"ARGOSNAP";
const FORMAT_VERSION: u32 = 1;

/// Writes `state` to `out` in the snapshot format.
pub fn write(out: &mut impl Write, state: &StateSnapshot) -> io::Result<()> {
    let mut out = HashingWriter {
        inner: out,
        context: Context::new(&SHA256),
    };

    out.write_all(MAGIC)?;
    out.write_all(&FORMAT_VERSION.to_be_bytes())?;
    write_block(&mut out, &state.head.encode())?;

    let mut pending = Vec::with_capacity(SNAPSHOT_BLOCK_BYTES);
    state.for_each_row(|key, value| {
        put_length_prefixed(&mut pending, key)?;
        put_length_prefixed(&mut pending, value)?;
        if pending.len() >= SNAPSHOT_BLOCK_BYTES {
            write_block(&mut out, &pending)?;
            pending.clear();
        }
        Ok(())
    })?;
    if !pending.is_empty() {
        write_block(&mut out, &pending)?;
    }

    out.write_all(&0_u32.to_be_bytes())?;
    let HashingWriter { inner, context } = out;
    inner.write_all(context.finish().as_ref())
}

/// Reads an entire snapshot and verifies all checksums and the state hash.
///
/// Calls `on_row` with the key and full value of each row. The returned rows contain stubs for values that are stored
/// on disk only.
pub fn read(
    input: impl Read,
    on_disk: OnDiskPredicate,
    mut on_row: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
) -> io::Result<(StateHeaderV1, Rows)> {
    let mut rows = Rows::new();
    let mut hash = 0_u128;
    let mut count = 0;
    let head = parse(input, |key, value| {
        hash = hash.wrapping_add(row_hash(key, value));
        count += 1;
        rows.insert(Arc::from(key), in_memory_value(on_disk, key, value));
        on_row(key, value)
    })?;
    if head.rows != count || count != rows.len() as u64 || head.state_hash != hash.to_be_bytes() {
        return Err(corrupt("the rows do not match the recorded state hash"));
    }
    Ok((head, rows))
}

/// Verifies the checksums of a snapshot without retaining its rows, and returns its header.
///
/// Fails with [`io::ErrorKind::Unsupported`] if the snapshot requires a newer release.
pub fn verify(input: impl Read) -> io::Result<StateHeaderV1> {
    parse(input, |_, _| Ok(()))
}

fn parse(input: impl Read, on_row: impl FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<StateHeaderV1> {
    let mut input = HashingReader {
        inner: io::BufReader::with_capacity(SNAPSHOT_BLOCK_BYTES, input),
        context: Context::new(&SHA256),
    };

    let mut magic = [0; 8];
    input.read_exact(&mut magic)?;
    if &magic != MAGIC {
        return Err(corrupt("invalid magic number"));
    }

    let version = input.read_u32()?;
    if version != FORMAT_VERSION {
        // Distinguish a newer format from a corrupt version field. If only that field is damaged, the rest verifies
        // under the current version.
        input.context = Context::new(&SHA256);
        input.context.update(MAGIC);
        input.context.update(&FORMAT_VERSION.to_be_bytes());
        return Err(
            if version < FORMAT_VERSION || parse_blocks(input, |_, _| Ok(())).is_ok() {
                corrupt("invalid format version")
            } else {
                unsupported(&format!(
                    "format version {version} was written by a newer release (this build supports version \
                     {FORMAT_VERSION}); install that release on this node"
                ))
            },
        );
    }

    parse_blocks(input, on_row)
}

/// Parses everything after the version field.
fn parse_blocks<R: Read>(
    mut input: HashingReader<R>,
    mut on_row: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
) -> io::Result<StateHeaderV1> {
    let head = input
        .read_block()?
        .ok_or_else(|| corrupt("the state header is missing"))?;
    if let Some(error) = newer_format_error("state header", &head) {
        return Err(unsupported(&error.to_string()));
    }
    let head = StateHeaderV1::decode(&Bytes::from(head)).map_err(|error| corrupt(&error.to_string()))?;

    while let Some(block) = input.read_block()? {
        let mut rest = block.as_slice();
        while !rest.is_empty() {
            let key = take_length_prefixed(&mut rest)?;
            let value = take_length_prefixed(&mut rest)?;
            on_row(key, value)?;
        }
    }

    let HashingReader { mut inner, context } = input;
    let mut checksum = [0; 32];
    inner.read_exact(&mut checksum)?;
    if checksum != context.finish().as_ref() {
        return Err(corrupt("checksum mismatch"));
    }

    Ok(head)
}

fn put_length_prefixed(out: &mut Vec<u8>, part: &[u8]) -> io::Result<()> {
    let length = u32::try_from(part.len()).map_err(|_| corrupt("a row exceeds 4 GiB"))?;
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(part);
    Ok(())
}

fn take_length_prefixed<'a>(rest: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let (length, tail) = rest.split_first_chunk().ok_or_else(|| corrupt("truncated row"))?;
    let length = u32::from_be_bytes(*length) as usize;
    let (part, tail) = tail.split_at_checked(length).ok_or_else(|| corrupt("truncated row"))?;
    *rest = tail;
    Ok(part)
}

fn write_block(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    if bytes.len() > MAX_SNAPSHOT_BLOCK_BYTES {
        return Err(corrupt("a row is too large"));
    }
    out.write_all(&(bytes.len() as u32).to_be_bytes())?;
    out.write_all(&crc32c::crc32c(bytes).to_be_bytes())?;
    out.write_all(bytes)
}

fn corrupt(reason: &str) -> io::Error {
    unusable(io::ErrorKind::InvalidData, reason)
}

/// Returns the error for a snapshot from a newer release. Its kind, [`io::ErrorKind::Unsupported`], distinguishes it
/// from corruption, because another copy would not help.
fn unsupported(reason: &str) -> io::Error {
    unusable(io::ErrorKind::Unsupported, reason)
}

fn unusable(kind: io::ErrorKind, reason: &str) -> io::Error {
    io::Error::new(kind, format!("unusable snapshot: {reason}"))
}

struct HashingWriter<'a, W> {
    inner: &'a mut W,
    context: Context,
}

impl<W: Write> Write for HashingWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.context.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

struct HashingReader<R> {
    inner: R,
    context: Context,
}

impl<R: Read> HashingReader<R> {
    fn read_u32(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.read_exact(&mut bytes)?;
        Ok(u32::from_be_bytes(bytes))
    }

    /// Reads the next block and verifies its checksum. Returns `None` at the end marker.
    fn read_block(&mut self) -> io::Result<Option<Vec<u8>>> {
        let length = self.read_u32()? as usize;
        if length == 0 {
            return Ok(None);
        }
        if length > MAX_SNAPSHOT_BLOCK_BYTES {
            return Err(corrupt("a block is too large"));
        }
        let checksum = self.read_u32()?;
        let mut bytes = vec![0; length];
        self.read_exact(&mut bytes)?;
        if crc32c::crc32c(&bytes) != checksum {
            return Err(corrupt("block checksum mismatch"));
        }
        Ok(Some(bytes))
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.context.update(&buffer[..read]);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::MemoryValues;

    fn on_disk(key: &[u8]) -> bool {
        key[3].is_multiple_of(3)
    }

    fn sample() -> StateSnapshot {
        let mut rows = Rows::new();
        let mut values = Rows::new();
        for n in 0_u32..5_000 {
            let key = n.to_be_bytes();
            let value = vec![7; n as usize % 300];
            rows.insert(Arc::from(key.as_slice()), in_memory_value(on_disk, &key, &value));
            values.insert(Arc::from(key.as_slice()), value.into());
        }
        let head = StateHeaderV1 {
            rows: rows.len() as u64,
            state_hash: crate::raft::hash_of(&rows, on_disk).to_be_bytes(),
            ..StateHeaderV1::default()
        };
        StateSnapshot {
            head,
            rows,
            values: Arc::new(MemoryValues(values)),
            on_disk,
        }
    }

    #[test]
    fn round_trips() {
        let state = sample();
        let mut bytes = Vec::new();
        write(&mut bytes, &state).unwrap();
        let mut values = Rows::new();
        let on_row = |key: &[u8], value: &[u8]| {
            values.insert(Arc::from(key), Arc::from(value));
            Ok(())
        };
        let (head, rows) = read(bytes.as_slice(), on_disk, on_row).unwrap();
        assert_eq!((head, rows), (state.head, state.rows));
        assert_eq!(values.len(), 5_000);
        assert!(values.iter().all(|(_, value)| value.iter().all(|byte| *byte == 7)));
    }

    #[test]
    fn write_fails_if_on_disk_value_is_missing_or_changed() {
        for value in [None, Some(Arc::from(b"another".as_slice()))] {
            let mut state = sample();
            let key: Arc<[u8]> = Arc::from(3_u32.to_be_bytes().as_slice());
            state.values = Arc::new(MemoryValues(
                value.map_or_else(Rows::new, |value| Rows::unit(key, value)),
            ));
            assert!(write(&mut Vec::new(), &state).is_err());
        }
    }

    #[test]
    fn detects_flipped_bits() {
        let state = sample();
        let mut bytes = Vec::new();
        write(&mut bytes, &state).unwrap();
        for offset in (0..bytes.len()).step_by(997) {
            bytes[offset] ^= 0x10;
            assert!(
                read(bytes.as_slice(), on_disk, |_, _| Ok(())).is_err(),
                "undetected bit flip at offset {offset}"
            );
            bytes[offset] ^= 0x10;
        }
    }

    #[test]
    fn rejects_truncated_snapshot() {
        let state = sample();
        let mut bytes = Vec::new();
        write(&mut bytes, &state).unwrap();
        for len in [0, 7, 11, 40, bytes.len() / 2, bytes.len() - 1] {
            assert!(
                read(&bytes[..len], on_disk, |_, _| Ok(())).is_err(),
                "accepted a snapshot truncated to {len} bytes"
            );
        }
    }
}
