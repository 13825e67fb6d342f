//! Wire format of the control connection: line framing, command parsing and reply encoding.

pub mod address;
pub mod command;
pub mod reply;
pub mod time;

use bytes::{Buf, BytesMut};
pub use command::{Command, ParseError};
pub use reply::Reply;

use super::limits::{MAX_LINE_BYTES, MAX_LINE_DISCARD_BYTES};

/// A line received on the control connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Line {
    /// The line's content, without the terminator and Telnet commands.
    Valid(Vec<u8>),
    /// The line exceeded [`MAX_LINE_BYTES`] and was discarded.
    TooLong,
    /// The line contained a NUL byte.
    ContainsNul,
}

/// A line had no terminator within the discard limit, so no further input can be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnterminatedLineError;

/// Splits input into lines, buffering at most [`MAX_LINE_BYTES`] of an incomplete line.
#[derive(Debug, Default)]
pub struct LineFramer {
    buffer: BytesMut,
    /// Length of the buffer prefix that is known to contain no line feed.
    searched: usize,
    /// Number of bytes discarded from the current overlong line.
    discarded: usize,
}

impl LineFramer {
    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Discards buffered input. Called when TLS starts, because an attacker may have injected plaintext.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the next complete line, if there is one.
    ///
    /// # Errors
    /// Fails if a line has no terminator within [`MAX_LINE_DISCARD_BYTES`].
    pub fn next_line(&mut self) -> Result<Option<Line>, UnterminatedLineError> {
        let end = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n');
        let Some(end) = end.map(|end| end + self.searched) else {
            self.searched = self.buffer.len();
            if self.searched >= MAX_LINE_BYTES {
                self.discarded += self.searched;
                self.buffer.clear();
                self.searched = 0;
            }
            if self.discarded > MAX_LINE_DISCARD_BYTES {
                return Err(UnterminatedLineError);
            }
            return Ok(None);
        };
        self.searched = 0;
        let line = self.buffer.split_to(end + 1);
        if self.buffer.is_empty() {
            // Free the buffer, so that an idle connection holds no memory.
            self.buffer = BytesMut::new();
        }
        let too_long = std::mem::take(&mut self.discarded) > 0 || line.len() > MAX_LINE_BYTES;
        Ok(Some(if too_long { Line::TooLong } else { decode_line(&line) }))
    }
}

fn decode_line(line: &[u8]) -> Line {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    let line = strip_telnet_commands(line.strip_suffix(b"\r").unwrap_or(line));
    if line.contains(&0) {
        Line::ContainsNul
    } else {
        Line::Valid(line)
    }
}

/// The Telnet escape byte, "Interpret As Command" (RFC 854). Clients send `IAC IP IAC DM` before ABOR. A doubled IAC is
/// a literal byte 255.
const IAC: u8 = 255;

/// Removes Telnet commands from a line (RFC 959, section 4.1.3).
fn strip_telnet_commands(mut line: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(line.len());
    while line.has_remaining() {
        let byte = line.get_u8();
        if byte != IAC {
            plain.push(byte);
            continue;
        }
        match line.first() {
            Some(&IAC) => {
                plain.push(IAC);
                line.advance(1);
            }
            // WILL, WONT, DO and DONT are followed by an option byte.
            Some(251..=254) => line.advance(line.len().min(2)),
            Some(_) => line.advance(1),
            None => {}
        }
    }
    plain
}

#[cfg(test)]
mod tests;
