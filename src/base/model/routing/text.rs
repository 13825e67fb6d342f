//! Decodes a file piece by piece.

use std::io::{self, Read};

use encoding_rs::{Decoder, UTF_8};

use super::xml;

/// Number of bytes that are read at once.
const CHUNK_BYTES: u64 = 64 * 1024;

/// The text of a file, of which only a small part is in memory. It ends early if the file cannot be read.
pub(super) struct Text<'a> {
    content: &'a mut dyn Read,
    /// Chosen by the first chunk.
    decoder: Option<Decoder>,
    buffer: String,
    /// Where the rest of the text begins in `buffer`.
    start: usize,
    has_ended: bool,
    error: Option<io::Error>,
}

impl<'a> Text<'a> {
    pub(super) fn new(content: &'a mut dyn Read) -> Self {
        Self {
            content,
            decoder: None,
            buffer: String::new(),
            start: 0,
            has_ended: false,
            error: None,
        }
    }

    /// Returns why the text has ended early, if it has.
    pub(super) fn into_error(self) -> Option<io::Error> {
        self.error
    }

    fn decode_chunk(&mut self) {
        let mut chunk = Vec::new();
        self.error = (&mut *self.content).take(CHUNK_BYTES).read_to_end(&mut chunk).err();
        self.has_ended = (chunk.len() as u64) < CHUNK_BYTES || self.error.is_some();

        let used = self.buffer.floor_char_boundary(self.start);
        self.buffer.drain(..used);
        self.start -= used;

        // A byte order mark overrides the declaration.
        let new_decoder = || xml::declared_encoding(&chunk).unwrap_or(UTF_8).new_decoder();
        let decoder = self.decoder.get_or_insert_with(new_decoder);
        self.buffer
            .reserve(decoder.max_utf8_buffer_length(chunk.len()).unwrap_or_default());
        let _ = decoder.decode_to_string(&chunk, &mut self.buffer, self.has_ended);
    }

    /// Returns at least `length` bytes of the rest, or all of it.
    pub(super) fn bytes(&mut self, length: usize) -> &[u8] {
        while self.buffer.len() - self.start < length && !self.has_ended {
            self.decode_chunk();
        }
        &self.buffer.as_bytes()[self.start..]
    }

    /// Returns the characters that begin in the next `length` bytes. Only at the end of the text are these fewer bytes.
    pub(super) fn peek(&mut self, length: usize) -> &str {
        self.bytes(length);
        let rest = self.buffer.get(self.start..).unwrap_or_default();
        &rest[..rest.ceil_char_boundary(length)]
    }

    /// Drops `length` of the bytes that were last returned.
    pub(super) fn consume(&mut self, length: usize) {
        self.start += length;
    }

    pub(super) fn skip_while(&mut self, is_skipped: impl Fn(char) -> bool) {
        loop {
            let next = self.peek(1024);
            let length = next.len() - next.trim_start_matches(&is_skipped).len();
            if length == 0 {
                return;
            }
            self.consume(length);
        }
    }

    /// Drops everything before `end`. Returns `false` if the text ends first.
    pub(super) fn skip_to(&mut self, end: &[u8]) -> bool {
        loop {
            let rest = self.bytes(end.len());
            if rest.len() < end.len() {
                self.start = self.buffer.len();
                return false;
            }

            let found = memchr::memmem::find(rest, end);
            let length = found.unwrap_or(rest.len() + 1 - end.len());
            self.consume(length);
            if found.is_some() {
                return true;
            }
        }
    }
}
