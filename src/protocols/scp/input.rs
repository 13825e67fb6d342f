//! What the peer sends, taken out as lines, single bytes and the bytes of files.
//!
//! What a line means is left to `wire`.

use bytes::{Buf, Bytes};

use super::limits::LINE_BYTES_MAX;
use super::wire::{self, ERROR, Malformed};
use super::{Channel, Stop};

/// The peer's bytes, in the order of their arrival.
pub(super) struct Input<'a, C> {
    channel: &'a C,
    rest: Bytes,
    /// What the peer takes for the end of an answer, wherever in a line it stands; `None`: nothing.
    pub(super) mark: Option<&'static [u8]>,
}

/// What the side that takes files says to a record or to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    /// All is well.
    Ok,
    /// It refuses this one.
    Refused,
    /// It gives up.
    Fatal,
}

impl<'a, C: Channel> Input<'a, C> {
    pub(super) fn new(channel: &'a C) -> Self {
        Self {
            channel,
            rest: Bytes::new(),
            mark: None,
        }
    }

    /// Where the bytes come from.
    pub(super) fn channel(&self) -> &'a C {
        self.channel
    }

    /// Whether the peer stays when a program has ended, and so says itself where a copy to here is over.
    pub(super) fn goes_on(&self) -> bool {
        self.mark.is_some()
    }

    /// Whether the peer would take a record with this name for the end of an answer.
    pub(super) fn is_marked(&self, name: &[u8]) -> bool {
        let mark = self.mark;
        mark.is_some_and(|mark| name.windows(mark.len()).any(|part| part == mark))
    }

    /// Lines for people, changed where a name in them would be taken for the end of the answer.
    pub(super) fn unmarked(&self, mut lines: Vec<u8>) -> Vec<u8> {
        let Some(mark) = self.mark else { return lines };
        let mut from = 0;
        while let Some(at) = lines[from..].windows(mark.len()).position(|part| part == mark) {
            lines[from + at] = b'?';
            from += at + 1;
        }
        lines
    }

    /// Waits until there is something; `false`: the peer sends no more.
    async fn fill(&mut self) -> bool {
        while self.rest.is_empty() {
            // What was taken to its end is not held while nothing comes: who is silent is idle.
            self.rest = Bytes::new();
            match self.channel.receive().await {
                Some(received) => self.rest = received,
                None => return false,
            }
        }
        true
    }

    /// The next byte; `None`: the peer sends no more.
    async fn byte(&mut self) -> Option<u8> {
        self.fill().await.then(|| self.rest.get_u8())
    }

    /// At most `max` bytes, at least one; `None`: the peer sends no more.
    pub(super) async fn some(&mut self, max: u64) -> Option<Bytes> {
        if !self.fill().await {
            return None;
        }
        let length = usize::try_from(max).map_or(self.rest.len(), |max| max.min(self.rest.len()));
        Some(self.rest.split_to(length))
    }

    /// The next record without its end; `None`: the peer sends no more.
    pub(super) async fn line(&mut self) -> Result<Option<Vec<u8>>, Stop> {
        self.line_within(LINE_BYTES_MAX, Malformed::TooLong).await
    }

    /// The next line without its end; `None`: the peer sends no more. One of `max` bytes or more is `too_long`. A line
    /// without an end is no line, and who leaves within one is gone.
    pub(super) async fn line_within(&mut self, max: usize, too_long: impl ToString) -> Result<Option<Vec<u8>>, Stop> {
        let mut line = Vec::new();
        while self.fill().await {
            let end = self.rest.iter().position(|byte| *byte == b'\n');
            let length = end.unwrap_or(self.rest.len());
            if line.len() + length >= max {
                return Err(Stop::Broken(too_long.to_string()));
            }
            line.extend_from_slice(&self.rest[..length]);
            self.rest.advance(length + usize::from(end.is_some()));
            if end.is_some() {
                return Ok(Some(line));
            }
        }
        if line.is_empty() { Ok(None) } else { Err(Stop::Gone) }
    }

    /// The next answer.
    pub(super) async fn answer(&mut self) -> Result<Answer, Stop> {
        let answer = match self.byte().await.ok_or(Stop::Gone)? {
            wire::OK => return Ok(Answer::Ok),
            ERROR => Answer::Refused,
            _ => Answer::Fatal,
        };
        // The text is for people at the other end.
        self.line().await?;
        Ok(answer)
    }

    /// What the side that sends a file says of it once all of its bytes are here. Everything built on libssh2, curl too, and
    /// phpseclib say only that no more comes, which a connection that breaks does not.
    pub(super) async fn verdict(&mut self) -> Result<Answer, Stop> {
        if self.fill().await {
            self.answer().await
        } else {
            Ok(Answer::Ok)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use parking_lot::Mutex;
    use proptest::prelude::*;

    use super::*;
    use crate::scp::Gone;

    /// A peer that has sent all that it will.
    struct Sent(Mutex<VecDeque<Bytes>>);

    impl Sent {
        fn new<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Self {
            Self(Mutex::new(pieces.into_iter().map(Bytes::copy_from_slice).collect()))
        }
    }

    impl Channel for Sent {
        type Held = ();

        async fn receive(&self) -> Option<Bytes> {
            self.0.lock().pop_front()
        }

        async fn send(&self, _bytes: Bytes) -> Result<(), Gone> {
            Err(Gone)
        }

        async fn complain(&self, _text: Bytes) -> Result<(), Gone> {
            Err(Gone)
        }

        fn hold(&self, _bytes: usize) {}

        fn is_crowded(&self) -> bool {
            false
        }
    }

    fn block<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap()
            .block_on(future)
    }

    #[test]
    fn lines_bytes_and_answers_come_in_their_order() {
        block(async {
            let channel = Sent::new([&b"C06"[..], b"44 3 a\nab", b"c\0\x01no", b" room\n\x02\nE\n"]);
            let mut input = Input::new(&channel);
            assert_eq!(input.line().await.ok().unwrap().unwrap(), b"C0644 3 a");
            assert_eq!(input.some(3).await.unwrap(), &b"ab"[..]);
            assert_eq!(input.some(1).await.unwrap(), &b"c"[..]);
            for expected in [Answer::Ok, Answer::Refused, Answer::Fatal] {
                assert_eq!(input.answer().await.ok().unwrap(), expected);
            }
            assert_eq!(input.line().await.ok().unwrap().unwrap(), b"E");
            assert!(input.line().await.ok().unwrap().is_none());
            assert!(input.some(1).await.is_none());
            assert!(matches!(input.answer().await, Err(Stop::Gone)));
        });
    }

    #[test]
    fn a_line_has_a_bound_and_an_end() {
        block(async {
            let longest = [vec![b'n'; LINE_BYTES_MAX - 1], b"\n".to_vec()].concat();
            let channel = Sent::new([&longest[..]]);
            let line = Input::new(&channel).line().await.ok().unwrap();
            assert_eq!(line.unwrap().len(), LINE_BYTES_MAX - 1);
            for piece in [1, 1_000, LINE_BYTES_MAX] {
                let endless = vec![b'n'; LINE_BYTES_MAX];
                let channel = Sent::new(endless.chunks(piece));
                assert!(matches!(Input::new(&channel).line().await, Err(Stop::Broken(_))));
            }
            let channel = Sent::new([&b"C0644 1 a"[..]]);
            assert!(matches!(Input::new(&channel).line().await, Err(Stop::Gone)));
        });
    }

    #[test]
    fn no_name_ends_an_answer() {
        let channel = Sent::new([]);
        let mut input = Input::new(&channel);
        let lines = b"an end\n-the end- the end".to_vec();
        assert!(!input.is_marked(&lines));
        assert_eq!(input.unmarked(lines.clone()), lines);
        input.mark = Some(b"the end");
        assert!(input.is_marked(&lines) && !input.is_marked(b"an end") && !input.is_marked(b""));
        assert_eq!(input.unmarked(lines), b"an end\n-?he end- ?he end");
        assert_eq!(input.unmarked(Vec::new()), b"");
    }

    #[test]
    fn nothing_is_held_for_a_peer_that_is_silent() {
        block(async {
            let piece: Arc<[u8]> = Arc::from(&b"E\n"[..]);
            let channel = Sent(Mutex::new(VecDeque::from([Bytes::from_owner(piece.clone())])));
            let mut input = Input::new(&channel);
            assert_eq!(input.line().await.ok().unwrap().unwrap(), b"E");
            assert!(input.line().await.ok().unwrap().is_none());
            assert_eq!(Arc::strong_count(&piece), 1);
        });
    }

    proptest! {
        #[test]
        fn lines_are_the_same_however_they_are_cut(
            lines in prop::collection::vec("[a-z]{0,20}", 0..10),
            cut in 1_usize..50,
        ) {
            let sent: String = lines.iter().map(|line| format!("{line}\n")).collect();
            let channel = Sent::new(sent.as_bytes().chunks(cut));
            let found: Vec<_> = block(async {
                let mut input = Input::new(&channel);
                let mut found = Vec::new();
                while let Some(line) = input.line().await.ok().flatten() {
                    found.push(String::from_utf8(line).unwrap());
                }
                found
            });
            prop_assert_eq!(found, lines);
        }
    }
}
