//! Transfers: from a file to a data connection and back, in large pieces, several under way at a time.
//!
//! Whether one may begin is left to `state`, what is published to `connection`; files, to `vfs`.

use std::future::{Future, ready};
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_vfs::{Buffers, Chunk, OpenFile, OpenOptions, VfsError};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesOrdered, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until, timeout};

use super::data::stream::{DataStream, Gauge};
use super::data::{self, Direction, Met, Opening, Privacy};
use super::limits::{
    DATA_CLOSE_MAX, READS_AHEAD, TRANSFER_BYTES, UNIQUE_TRIES, WRITE_EARLY_AFTER, WRITE_EARLY_BYTES,
    WRITES_BEHIND_BYTES_MAX,
};
use super::listing::{Form, Lines};
use super::state::{Transfer, TransferKind};
use super::status;
use super::verbs::Context;
use super::wire::Reply;

/// All that a transfer needs.
pub(super) struct Work {
    pub(super) context: Context,
    pub(super) transfer: Transfer,
    /// `None`: the data connection is clear.
    pub(super) privacy: Option<Privacy>,
    pub(super) gauge: Arc<Gauge>,
    pub(super) buffers: Arc<Buffers>,
    /// Places for private data connections after a download.
    pub(super) lingering: Arc<Semaphore>,
    /// An upload whose TLS ends without close_notify is judged like one in clear.
    pub(super) lenient: bool,
    /// For the reply that says that it begins.
    pub(super) say: mpsc::Sender<Reply>,
}

/// How a transfer came out.
pub(super) enum Ended {
    /// With this reply.
    Reply(Reply),
    /// All bytes of an upload have come; it is not published yet.
    Received(Received),
}

/// A whole upload that waits to be published.
pub(super) struct Received {
    pub(super) file: OpenFile,
    /// The client said by TLS that this was all: nothing else needs to be asked.
    pub(super) is_sure: bool,
    /// The reply once it is published.
    pub(super) reply: Reply,
}

/// Why a transfer stopped.
enum Stop {
    /// The storage.
    Vfs(VfsError),
    /// The data connection.
    Connection(std::io::Error),
}

impl From<VfsError> for Stop {
    fn from(error: VfsError) -> Self {
        Self::Vfs(error)
    }
}

/// Does a transfer from its beginning to its last byte.
pub(super) async fn run(work: Work, opening: Opening) -> Ended {
    let ended = match work.transfer.kind.clone() {
        TransferKind::Retrieve(path) => retrieve(work, opening, &path).await.map(Ended::Reply),
        TransferKind::List { path, form } => list(work, opening, &path, form).await.map(Ended::Reply),
        TransferKind::Store { path, append } => store(work, opening, path, append).await,
        TransferKind::StoreUnique { path } => store_unique(work, opening, path).await,
    };
    ended.unwrap_or_else(Ended::Reply)
}

impl Work {
    fn refusal(&self, error: &VfsError) -> Reply {
        refusal(error, &self.context.session)
    }

    fn stopped(&self, stop: &Stop) -> Reply {
        match stop {
            Stop::Vfs(error) => self.refusal(error),
            Stop::Connection(error) => Reply::new(426, format!("The data connection broke: {}.", error.kind())),
        }
    }

    async fn begin(&self, what: &str) {
        let mode = if self.transfer.ascii { "ASCII" } else { "BINARY" };
        let reply = Reply::new(150, format!("Opening {mode} mode data connection{what}."));
        let _ = self.say.send(reply).await;
    }
}

/// That the session has ended is said once, by the connection: here it is a transfer that was ended.
fn refusal(error: &VfsError, session: &Session) -> Reply {
    match error {
        VfsError::Revoked(_) => Reply::new(426, "The session has ended, and this transfer with it."),
        error => status::refusal(error, session),
    }
}

async fn prepared(work: &Work, met: Met, direction: Direction) -> Result<DataStream, Reply> {
    data::prepare(met, work.privacy.as_ref(), direction, work.gauge.clone()).await
}

async fn retrieve(work: Work, opening: Opening, path: &VirtualPath) -> Result<Reply, Reply> {
    let options = OpenOptions {
        read: true,
        ..OpenOptions::default()
    };
    let context = &work.context;
    let opened = context.vfs.open(&context.session, path, &options).await;
    let file = opened.map_err(|error| work.refusal(&error))?;
    let size = file.attributes().await.map_err(|error| work.refusal(&error))?.size;
    let offset = work.transfer.offset;
    if offset > size {
        return Err(Reply::new(
            554,
            format!("The file has {size} bytes; it cannot begin at {offset}."),
        ));
    }
    let met = data::connect(opening).await?;
    work.begin(&format!(" ({} bytes)", size - offset)).await;
    let mut stream = prepared(&work, met, Direction::Down).await?;
    let sent = send(&file, &mut stream, offset, work.transfer.ascii).await;
    let sent = match sent {
        // Its end is not said in TLS either.
        Ok(sent) if sent < size - offset => {
            let text = format!("The file became shorter meanwhile: only {sent} bytes were sent.");
            return Err(Reply::new(451, text));
        }
        Ok(sent) => close(&mut stream).await.map(|()| sent).map_err(Stop::Connection),
        Err(stop) => Err(stop),
    };
    match sent {
        Ok(sent) => {
            file.commit().await.map_err(|error| work.refusal(&error))?;
            linger(stream, &work.lingering).await;
            Ok(Reply::new(226, format!("{sent} bytes were sent.")))
        }
        Err(stop) => Err(work.stopped(&stop)),
    }
}

async fn list(work: Work, opening: Opening, path: &VirtualPath, form: Form) -> Result<Reply, Reply> {
    let opened = Lines::open(&work.context, path, &form).await;
    let mut lines = opened.map_err(|error| match (&error, &form) {
        // RFC 3659, 7.2.1.
        (VfsError::NotFolder, Form::Facts(_)) => Reply::new(501, "That is no folder; MLST tells of a file."),
        _ => work.refusal(&error),
    })?;
    let met = data::connect(opening).await?;
    work.begin("").await;
    let mut stream = prepared(&work, met, Direction::Down).await?;
    let listed = async {
        loop {
            let batch = lines.next().await?;
            if batch.is_empty() {
                return close(&mut stream).await.map_err(Stop::Connection);
            }
            stream.write_all(&batch).await.map_err(Stop::Connection)?;
        }
    };
    let listed = listed.await;
    match listed {
        Ok(()) => {
            linger(stream, &work.lingering).await;
            Ok(Reply::new(226, "The listing was sent."))
        }
        Err(stop) => Err(work.stopped(&stop)),
    }
}

/// How STOR and APPE open a file: a new or emptied one is staged, one that goes on is written in place.
fn storing(append: bool, offset: u64) -> OpenOptions {
    OpenOptions {
        write: true,
        append,
        create: offset == 0,
        truncate: !append && offset == 0,
        ..OpenOptions::default()
    }
}

async fn store(work: Work, opening: Opening, path: VirtualPath, append: bool) -> Result<Ended, Reply> {
    let met = data::connect(opening).await?;
    let options = storing(append, work.transfer.offset);
    let context = &work.context;
    let opened = context.vfs.open(&context.session, &path, &options).await;
    let file = opened.map_err(|error| work.refusal(&error))?;
    let offset = work.transfer.offset;
    if offset > 0 {
        let size = file.attributes().await.map_err(|error| work.refusal(&error))?.size;
        if offset > size {
            return Err(Reply::new(
                554,
                format!("The file has {size} bytes; it cannot go on at {offset}."),
            ));
        }
        let cut = file.resume_at(offset).await;
        cut.map_err(|error| work.refusal(&error))?;
    }
    work.begin("").await;
    receive(work, file, met, b"").await
}

async fn store_unique(work: Work, opening: Opening, path: VirtualPath) -> Result<Ended, Reply> {
    let met = data::connect(opening).await?;
    let options = OpenOptions {
        write: true,
        create: true,
        truncate: true,
        exclusive: true,
        ..OpenOptions::default()
    };
    for _ in 0..UNIQUE_TRIES {
        let path = unique(&path).ok_or_else(|| Reply::new(553, "No unique name can be made of this."))?;
        let context = &work.context;
        match context.vfs.open(&context.session, &path, &options).await {
            Err(VfsError::Exists) => {}
            Err(error) => return Err(work.refusal(&error)),
            Ok(file) => {
                // The form that RFC 1123, 4.1.2.9 asks for.
                let named = [b" FILE: ", path.file_name().unwrap_or_default()].concat();
                let _ = work.say.send(Reply::new(150, &named[1..])).await;
                return receive(work, file, met, &named).await;
            }
        }
    }
    Err(Reply::new(450, "No unique name was found; try again."))
}

fn unique(path: &VirtualPath) -> Option<VirtualPath> {
    let mut random = [0; 8];
    aws_lc_rs::rand::fill(&mut random).ok()?;
    let name = format!(".{:016x}", u64::from_le_bytes(random));
    let name = [path.file_name().unwrap_or(b"upload"), name.as_bytes()].concat();
    path.parent().unwrap_or_else(VirtualPath::root).join(&name).ok()
}

/// Takes all bytes of an upload in. Nothing is published here.
async fn receive(work: Work, file: OpenFile, met: Met, named: &[u8]) -> Result<Ended, Reply> {
    let mut stream = prepared(&work, met, Direction::Up).await?;
    let offset = work.transfer.offset;
    let mut upload = Upload::new(&file, work.buffers.clone(), offset, work.transfer.ascii);
    let received = upload.take(&mut stream, work.lenient).await;
    drop(upload);
    let Taken {
        bytes: received,
        is_sure,
    } = received.map_err(|stop| work.stopped(&stop))?;
    if let Some(announced) = work.transfer.announced.filter(|_| !is_sure)
        && announced != received
        && announced != offset + received
    {
        let text = format!("{announced} bytes were announced and {received} came: nothing was published.");
        return Err(Reply::new(426, text));
    }
    if stream.tls().is_some() {
        // The client waits for our own close_notify; whether it takes it changes nothing for the file.
        let _ = close(&mut stream).await;
    }
    let stored = format!("{received} bytes are stored.");
    Ok(Ended::Received(Received {
        file,
        is_sure,
        reply: Reply::new(226, [stored.as_bytes(), named].concat()),
    }))
}

/// Says that this was all. A client that knows the size may close before it reads our close_notify, which then meets a
/// reset: it has everything all the same, for all was sent before.
async fn close(stream: &mut DataStream) -> std::io::Result<()> {
    stream.flush().await?;
    let closed = timeout(DATA_CLOSE_MAX, stream.shutdown()).await.unwrap_or(Ok(()));
    if stream.tls().is_some() { Ok(()) } else { closed }
}

/// Keeps a private connection until the client has ended it too: closed before, its own close_notify would meet a
/// reset, which can take away what it has not read yet. Where many are kept for it, waits until it has ended one.
async fn linger(mut stream: DataStream, lingering: &Arc<Semaphore>) {
    if stream.tls().is_none() {
        return;
    }
    let place = lingering.clone().acquire_owned().await;
    tokio::spawn(async move {
        let _place = place;
        let mut rest = [0; 64];
        let ended = async {
            while tokio::io::AsyncReadExt::read(&mut stream, &mut rest)
                .await
                .is_ok_and(|read| read > 0)
            {}
        };
        let _ = timeout(DATA_CLOSE_MAX, ended).await;
    });
}

/// Publishes an upload.
pub(super) async fn publish(received: Received, session: &Session) -> Reply {
    match received.file.commit().await {
        Ok(()) => received.reply,
        Err(error) => refusal(&error, session),
    }
}

/// Line feeds of the file as the network has them (RFC 959, 3.1.1.1); those that have their carriage return keep it.
fn to_network(bytes: &[u8], last: &mut u8) -> Bytes {
    let mut lines = Vec::with_capacity(bytes.len() + bytes.len() / 16 + 16);
    for byte in bytes {
        if *byte == b'\n' && *last != b'\r' {
            lines.push(b'\r');
        }
        lines.push(*byte);
        *last = *byte;
    }
    lines.into()
}

/// Ends of lines of the network as the file has them, in place; `held`: a carriage return that came last and may
/// belong to a line feed. Gives the new length.
fn from_network(bytes: &mut [u8], length: usize, held: &mut bool) -> usize {
    let mut to = 0;
    for at in 0..length {
        let byte = bytes[at];
        if std::mem::take(held) && byte != b'\n' {
            // There is room: the carriage return itself was left out before.
            bytes[to] = b'\r';
            to += 1;
        }
        if byte == b'\r' {
            *held = true;
        } else {
            bytes[to] = byte;
            to += 1;
        }
    }
    to
}

/// Sends all from `offset` to the end; how many bytes of the file that were.
async fn send(file: &OpenFile, stream: &mut DataStream, offset: u64, ascii: bool) -> Result<u64, Stop> {
    let mut reads = FuturesOrdered::new();
    let (mut next, mut sent, mut ahead) = (offset, 0, 1);
    let mut last = 0;
    loop {
        while reads.len() < ahead {
            reads.push_back(file.read_chunk(next, TRANSFER_BYTES));
            next += TRANSFER_BYTES as u64;
        }
        let read = match reads.next().now_or_never() {
            Some(read) => read,
            None => {
                ahead = READS_AHEAD;
                reads.next().await
            }
        };
        let Some(chunk) = read.transpose()? else {
            return Ok(sent);
        };
        let bytes = chunk.as_ref();
        if ascii {
            let lines = to_network(bytes, &mut last);
            stream.write_all(&lines).await.map_err(Stop::Connection)?;
        } else {
            stream.write_all(bytes).await.map_err(Stop::Connection)?;
        }
        sent += bytes.len() as u64;
        if bytes.len() < TRANSFER_BYTES {
            return Ok(sent);
        }
    }
}

type Write<'a> = Pin<Box<dyn Future<Output = Result<(), VfsError>> + Send + 'a>>;

/// An upload that runs.
struct Upload<'a> {
    file: &'a OpenFile,
    buffers: Arc<Buffers>,
    /// Where the next piece goes.
    at: u64,
    received: u64,
    writes: FuturesOrdered<Write<'a>>,
    ascii: bool,
    /// A carriage return that may belong to a line feed.
    held: bool,
}

/// A whole upload, as far as its data connection tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Taken {
    /// How many bytes came.
    bytes: u64,
    /// The client has said by TLS that this was all. Without that word an end may as well be a break.
    is_sure: bool,
}

/// What a reading of the data connection came to.
enum Piece {
    /// More follows.
    More,
    /// It ended as it should.
    End,
}

/// `length` bytes after the first one of `room`, converted; the first one is room for what was held.
fn converted<'a>(room: &'a mut [u8], length: usize, held: &mut bool) -> &'a [u8] {
    if *held && length > 0 && room[1] != b'\n' {
        *held = false;
        room[0] = b'\r';
        let more = from_network(&mut room[1..], length, held);
        return &room[..=more];
    }
    let length = from_network(&mut room[1..], length, held);
    &room[1..=length]
}

impl<'a> Upload<'a> {
    fn new(file: &'a OpenFile, buffers: Arc<Buffers>, offset: u64, ascii: bool) -> Self {
        Self {
            file,
            buffers,
            at: offset,
            received: 0,
            writes: FuturesOrdered::new(),
            ascii,
            held: false,
        }
    }

    /// Takes everything in and writes it. What came before a break is written too: who resumes finds it.
    async fn take(&mut self, stream: &mut DataStream, lenient: bool) -> Result<Taken, Stop> {
        loop {
            let mut chunk = self.buffers.take(TRANSFER_BYTES);
            let mut filled = 0;
            let piece = self.fill(stream, &mut chunk, &mut filled).await;
            self.received += filled as u64;
            self.write(chunk, filled).await?;
            match piece {
                Ok(Piece::More) => {}
                Ok(Piece::End) => return self.end(stream.tls().is_some()).await,
                Err(Stop::Connection(error)) if lenient && error.kind() == io::ErrorKind::UnexpectedEof => {
                    return self.end(false).await;
                }
                Err(stop) => {
                    self.finish().await?;
                    return Err(stop);
                }
            }
        }
    }

    /// Reads until the chunk is full, or is worth a write while nothing more is there.
    async fn fill(&mut self, stream: &mut DataStream, chunk: &mut Chunk, filled: &mut usize) -> Result<Piece, Stop> {
        let mut first_at = None;
        while *filled < TRANSFER_BYTES {
            let worth = *filled >= WRITE_EARLY_BYTES && self.writes.is_empty();
            let due = first_at.map(|at: Instant| at + WRITE_EARLY_AFTER);
            tokio::select! {
                biased;
                read = stream.read(&mut chunk.room()[*filled..]) => match read.map_err(Stop::Connection)? {
                    0 => return Ok(Piece::End),
                    read => {
                        *filled += read;
                        first_at.get_or_insert_with(Instant::now);
                    }
                },
                () = ready(()), if worth => return Ok(Piece::More),
                Some(written) = self.writes.next(), if !self.writes.is_empty() => written?,
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => return Ok(Piece::More),
            }
        }
        Ok(Piece::More)
    }

    /// Begins to write the piece; waits while too much is under way.
    async fn write(&mut self, mut chunk: Chunk, filled: usize) -> Result<(), VfsError> {
        if filled == 0 {
            return Ok(());
        }
        let bytes = if self.ascii {
            let mut room = vec![0];
            room.extend_from_slice(&chunk.room()[..filled]);
            Bytes::copy_from_slice(converted(&mut room, filled, &mut self.held))
        } else {
            chunk.truncate(filled);
            Bytes::from(chunk)
        };
        self.put(bytes).await
    }

    async fn put(&mut self, bytes: Bytes) -> Result<(), VfsError> {
        if bytes.is_empty() {
            return Ok(());
        }
        let at = self.at;
        self.at += bytes.len() as u64;
        self.writes.push_back(Box::pin(self.file.write_at(at, bytes)));
        // A write begins when it is polled.
        while let Some(Some(written)) = self.writes.next().now_or_never() {
            written?;
        }
        while self.writes.len() * TRANSFER_BYTES > WRITES_BEHIND_BYTES_MAX {
            if let Some(written) = self.writes.next().await {
                written?;
            }
        }
        Ok(())
    }

    async fn end(&mut self, is_sure: bool) -> Result<Taken, Stop> {
        if std::mem::take(&mut self.held) {
            self.put(Bytes::from_static(b"\r")).await?;
        }
        self.finish().await?;
        Ok(Taken {
            bytes: self.received,
            is_sure,
        })
    }

    async fn finish(&mut self) -> Result<(), VfsError> {
        while let Some(written) = self.writes.next().await {
            written?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// As an upload does it, one byte of room before each piece.
    fn received(pieces: &[&[u8]]) -> Vec<u8> {
        let (mut held, mut all) = (false, Vec::new());
        for piece in pieces {
            let mut room = vec![0];
            room.extend_from_slice(piece);
            all.extend(converted(&mut room, piece.len(), &mut held));
        }
        if held {
            all.push(b'\r');
        }
        all
    }

    #[test]
    fn ends_of_lines_are_converted_over_the_border_of_two_pieces() {
        for (pieces, expected) in [
            (&[&b"a\r\nb\r\n"[..]][..], &b"a\nb\n"[..]),
            (&[b"a\r", b"\nb"], b"a\nb"),
            (&[b"a\r", b"b"], b"a\rb"),
            (&[b"a\r", b"\r", b"\n"], b"a\r\n"),
            (&[b"a\r"], b"a\r"),
            (&[b"\n\n"], b"\n\n"),
            (&[b"\r", b"x", b"\r\n"], b"\rx\n"),
        ] {
            assert_eq!(received(pieces), expected, "{pieces:?}");
        }
    }

    proptest! {
        #[test]
        fn what_has_unix_ends_of_lines_comes_back_as_it_went(text in "[a-z\n ]{0,300}", at in 1usize..50) {
            let mut last = 0;
            let sent: Vec<u8> = text
                .as_bytes()
                .chunks(at)
                .flat_map(|piece| to_network(piece, &mut last).to_vec())
                .collect();
            let pieces: Vec<&[u8]> = sent.chunks(at + 1).collect();
            prop_assert_eq!(received(&pieces), text.as_bytes());
        }
    }
}
