//! Follows the frame headers of an HTTP/2 connection (RFC 9113, section 4.1), because hyper does not tell whether a
//! response was sent to its end.

use std::collections::BTreeSet;

const PREFACE_BYTES: usize = 24;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;

/// Maximum number of unfinished responses. With that many, the connection is never idle again.
const MAX_OPEN: usize = 1024;

/// One direction of a connection.
#[derive(Default)]
struct Frames {
    header: [u8; 9],
    filled: usize,
    /// The bytes before the next header.
    skip: usize,
}

impl Frames {
    /// Consumes `bytes` up to the end of the next header, and returns its type, flags and stream.
    fn next(&mut self, bytes: &mut &[u8]) -> Option<(u8, u8, u32)> {
        self.skip -= bytes.split_off(..self.skip.min(bytes.len()))?.len();
        while self.filled < self.header.len() {
            self.header[self.filled] = *bytes.split_off_first()?;
            self.filled += 1;
        }
        let [high, middle, low, kind, flags, stream @ ..] = self.header;
        self.filled = 0;
        self.skip = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some((kind, flags, u32::from_be_bytes(stream)))
    }
}

/// The responses of a connection.
#[derive(Default)]
pub(super) struct Streams {
    incoming: Frames,
    outgoing: Frames,
    open: BTreeSet<u32>,
    /// The number of streams that either side has reset.
    pub resets: u64,
    /// Whether the client has started to close the connection.
    pub is_going_away: bool,
}

impl Streams {
    pub fn new() -> Self {
        let mut streams = Self::default();
        streams.incoming.skip = PREFACE_BYTES;
        streams
    }

    /// Returns whether every response has been written to its end, or was reset.
    pub fn is_idle(&self) -> bool {
        self.open.is_empty() && self.outgoing.skip == 0
    }

    fn close(&mut self, stream: u32, is_reset: bool) {
        self.resets += u64::from(is_reset);
        if self.open.len() < MAX_OPEN {
            self.open.remove(&stream);
        }
    }

    pub fn note_read(&mut self, mut bytes: &[u8]) {
        while let Some((kind, _, stream)) = self.incoming.next(&mut bytes) {
            self.is_going_away |= kind == GOAWAY;
            if kind == RST_STREAM {
                self.close(stream, true);
            }
        }
    }

    pub fn note_written(&mut self, mut bytes: &[u8]) {
        while let Some((kind, flags, stream)) = self.outgoing.next(&mut bytes) {
            match kind {
                RST_STREAM => self.close(stream, true),
                DATA | HEADERS if flags & END_STREAM != 0 => self.close(stream, false),
                HEADERS if self.open.len() < MAX_OPEN => {
                    self.open.insert(stream);
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_followed_however_the_bytes_are_split() {
        let frame = |kind, flags, stream| [0, 0, 4, kind, flags, 0, 0, 0, stream, 3, 3, 3, 3];
        for size in 1..40 {
            let mut streams = Streams::new();
            let written = [
                frame(HEADERS, 0, 1),
                frame(HEADERS, 0, 3),
                frame(DATA, 0, 1),
                frame(DATA, END_STREAM, 3),
            ];
            written
                .concat()
                .chunks(size)
                .for_each(|bytes| streams.note_written(bytes));
            assert_eq!((streams.is_idle(), streams.resets), (false, 0));
            let read = [&[3; PREFACE_BYTES][..], &frame(RST_STREAM, 0, 1)];
            read.concat().chunks(size).for_each(|bytes| streams.note_read(bytes));
            assert_eq!((streams.is_idle(), streams.resets), (true, 1));
        }
    }
}
