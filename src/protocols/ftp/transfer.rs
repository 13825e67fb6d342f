//! Copies data between files and data connections in large chunks, with read-ahead and write-behind.
//!
//! `state` decides whether a transfer may start, and `connection` decides whether a received upload is published.

use std::future::{Future, ready};
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_util::crypto::random;
use argosy_util::task::spawn;
use argosy_vfs::{BufferPool, Chunk, OpenFile, OpenOptions, VfsError};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesOrdered, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until, timeout};

use super::data::stream::{DataStream, TransferProgress};
use super::data::{self, DataEndpoint, DataTls, Direction, PendingConnection};
use super::limits::{
    DATA_CLOSE_TIMEOUT, EARLY_WRITE_BYTES, EARLY_WRITE_DELAY, MAX_UNIQUE_NAME_ATTEMPTS, MAX_WRITE_BEHIND_BYTES,
    MIN_COPIED_TAIL_BYTES, READ_AHEAD_CHUNKS, SENDFILE_BYTES, SENDFILE_WAIT_BYTES, TRANSFER_CHUNK_BYTES,
};
use super::listing::{ListFormat, ListingReader};
use super::resume::start_of_overlap;
use super::state::{Transfer, TransferKind};
use super::status;
use super::verbs::CommandContext;
use super::wire::Reply;
use super::wire::command::ListOptions;

/// The path and size of the interrupted upload that a connection has just failed to resume.
pub(super) type RefusedResume = Arc<parking_lot::Mutex<Option<(VirtualPath, u64)>>>;

/// Parameters and resources of one transfer.
pub(super) struct TransferContext {
    pub(super) context: CommandContext,
    pub(super) transfer: Transfer,
    /// `None` if the data connection is unencrypted.
    pub(super) data_tls: Option<DataTls>,
    pub(super) progress: Arc<TransferProgress>,
    pub(super) buffers: Arc<BufferPool>,
    /// Limits the TLS data connections that stay open after a download.
    pub(super) linger_slots: Arc<Semaphore>,
    pub(super) refused_resume: RefusedResume,
    /// If set, an upload whose TLS stream ends without close_notify is treated like an unencrypted upload.
    pub(super) allow_missing_close_notify: bool,
    /// Sends the preliminary 150 reply to the control connection.
    pub(super) reply_tx: mpsc::Sender<Reply>,
}

/// Result of a transfer.
pub(super) enum TransferOutcome {
    /// The transfer has finished or failed, with this final reply.
    Reply(Reply),
    /// An upload has been received completely but is not published yet.
    Received(ReceivedUpload),
}

/// A completely received upload that is waiting to be published.
pub(super) struct ReceivedUpload {
    pub(super) file: OpenFile,
    /// The client sent a TLS close_notify, which confirms that the upload is complete.
    pub(super) got_close_notify: bool,
    /// The size is the one that ALLO announced.
    pub(super) has_announced_size: bool,
    /// The time from the first byte to the end of the data.
    pub(super) duration: Duration,
    /// The reply to send after publishing.
    pub(super) reply: Reply,
}

/// Cause of a failed transfer.
enum TransferError {
    /// A file operation failed.
    Vfs(VfsError),
    /// The data connection failed.
    Connection(std::io::Error),
}

impl From<VfsError> for TransferError {
    fn from(error: VfsError) -> Self {
        Self::Vfs(error)
    }
}

/// Runs a transfer until its last byte has been sent or received.
pub(super) async fn run(task: TransferContext, endpoint: DataEndpoint) -> TransferOutcome {
    task.context.wait_for_aborted_transfer().await;
    let outcome = match task.transfer.kind.clone() {
        TransferKind::Retrieve(path) => retrieve(task, endpoint, &path).await.map(TransferOutcome::Reply),
        TransferKind::List { path, format, options } => list(task, endpoint, &path, format, options)
            .await
            .map(TransferOutcome::Reply),
        TransferKind::Store { path, append } => store(task, endpoint, path, append).await,
        TransferKind::StoreUnique { folder, requested } => store_unique(task, endpoint, &folder, requested).await,
    };
    outcome.unwrap_or_else(TransferOutcome::Reply)
}

impl TransferContext {
    fn vfs_error_reply(&self, error: &VfsError) -> Reply {
        transfer_error_reply(error, &self.context.session)
    }

    fn error_reply(&self, error: &TransferError) -> Reply {
        match error {
            TransferError::Vfs(error) => self.vfs_error_reply(error),
            TransferError::Connection(error) => Reply::new(426, format!("Data connection failed: {}.", error.kind())),
        }
    }

    async fn send_opening_reply(&self, suffix: &str) {
        let mode = if self.transfer.ascii { "ASCII" } else { "BINARY" };
        let reply = Reply::new(150, format!("Opening {mode} mode data connection{suffix}."));
        let _ = self.reply_tx.send(reply).await;
    }
}

/// Returns the reply for a VFS error during a transfer. A closed session yields 426, because the control connection
/// sends the single 421 reply.
fn transfer_error_reply(error: &VfsError, session: &Session) -> Reply {
    match error {
        VfsError::Revoked(_) => Reply::new(426, "Session closed; transfer aborted."),
        error => status::log_and_reply(error, session),
    }
}

async fn prepare_stream(
    task: &TransferContext,
    connection: PendingConnection,
    direction: Direction,
) -> Result<DataStream, Reply> {
    data::prepare(connection, task.data_tls.as_ref(), direction, task.progress.clone()).await
}

async fn retrieve(task: TransferContext, endpoint: DataEndpoint, path: &VirtualPath) -> Result<Reply, Reply> {
    let options = OpenOptions {
        read: true,
        ..OpenOptions::default()
    };
    let context = &task.context;
    let opened = context.vfs.open(&context.session, path, &options).await;
    let file = opened.map_err(|error| task.vfs_error_reply(&error))?;

    let size = file
        .attributes()
        .await
        .map_err(|error| task.vfs_error_reply(&error))?
        .size;
    let offset = task.transfer.offset;
    if offset > size {
        return Err(Reply::new(
            554,
            format!("Restart offset {offset} is beyond the end of the file ({size} bytes)."),
        ));
    }

    let connection = data::connect(endpoint).await?;
    task.send_opening_reply(&format!(" ({} bytes)", size - offset)).await;
    let mut stream = prepare_stream(&task, connection, Direction::Download).await?;

    let sent = async {
        let position = send_without_copying(&task, &file, &mut stream, size).await?;
        Ok(position - offset + send_file(&file, &mut stream, position, task.transfer.ascii).await?)
    }
    .await;
    let sent = match sent {
        // Return without close_notify, so that a TLS client also detects the truncation.
        Ok(sent) if sent < size - offset => {
            let text = format!("File was truncated during the download; only {sent} bytes sent.");
            return Err(Reply::new(451, text));
        }
        Ok(sent) => close(&mut stream)
            .await
            .map(|()| sent)
            .map_err(TransferError::Connection),
        Err(error) => Err(error),
    };

    match sent {
        Ok(sent) => {
            let pending_download = file.pending_download();
            file.commit().await.map_err(|error| task.vfs_error_reply(&error))?;
            linger(stream, &task.linger_slots, pending_download).await;
            Ok(Reply::new(226, format!("Transfer complete: {sent} bytes sent.")))
        }
        Err(error) => Err(task.error_reply(&error)),
    }
}

async fn list(
    task: TransferContext,
    endpoint: DataEndpoint,
    path: &VirtualPath,
    format: ListFormat,
    options: ListOptions,
) -> Result<Reply, Reply> {
    let opened = ListingReader::open(&task.context, path, &format, options).await;
    let mut lines = opened.map_err(|error| match (&error, &format) {
        // RFC 3659, section 7.2.1.
        (VfsError::NotFolder, ListFormat::Facts(_)) => Reply::new(501, "Not a directory; use MLST for a file."),
        _ => task.vfs_error_reply(&error),
    })?;

    let connection = data::connect(endpoint).await?;
    task.send_opening_reply("").await;
    let mut stream = prepare_stream(&task, connection, Direction::Download).await?;

    let listed = async {
        loop {
            let batch = lines.next_batch().await?;
            if batch.is_empty() {
                return close(&mut stream).await.map_err(TransferError::Connection);
            }
            stream.write_all(&batch).await.map_err(TransferError::Connection)?;
        }
    };
    let listed = listed.await;

    match listed {
        Ok(()) => {
            linger(stream, &task.linger_slots, None).await;
            Ok(Reply::new(226, "Directory listing sent."))
        }
        Err(error) => Err(task.error_reply(&error)),
    }
}

/// Returns the open options for STOR and APPE. A new or truncated file is staged; a resumed or appended one is written
/// in place.
fn upload_options(append: bool, offset: u64) -> OpenOptions {
    OpenOptions {
        write: true,
        append,
        create: offset == 0,
        truncate: !append && offset == 0,
        ..OpenOptions::default()
    }
}

async fn store(
    task: TransferContext,
    endpoint: DataEndpoint,
    path: VirtualPath,
    append: bool,
) -> Result<TransferOutcome, Reply> {
    let connection = data::connect(endpoint).await?;

    let options = upload_options(append, task.transfer.offset);
    let context = &task.context;
    let overlap_start = start_of_overlap(context, &path, append, task.transfer.offset).await?;
    let opened = context.vfs.open(&context.session, &path, &options).await;
    let file = opened.map_err(|error| task.vfs_error_reply(&error))?;

    let offset = task.transfer.offset;
    if let Some(start) = overlap_start {
        file.repeat_from(start).map_err(|error| task.vfs_error_reply(&error))?;
    } else if offset > 0 {
        let size = file.stored_size().await.map_err(|error| task.vfs_error_reply(&error))?;
        if offset > size {
            return Err(Reply::new(
                554,
                format!("Restart offset {offset} is beyond the end of the file ({size} bytes)."),
            ));
        }

        let resumed = file.resume_at(offset).await;
        if let Err(VfsError::Interrupted(size)) = &resumed {
            *task.refused_resume.lock() = Some((path.clone(), *size));
        }
        resumed.map_err(|error| task.vfs_error_reply(&error))?;
    }

    task.send_opening_reply("").await;
    let refused = task.refused_resume.lock().take();
    let starts_again = options.truncate;
    let outcome = receive(task, file, connection, b"").await?;

    // When lftp 4.9.2 starts again, it can send a part of the file as if it were all.
    if let (Some((earlier, size)), TransferOutcome::Received(upload)) = (refused, &outcome)
        && starts_again
        && earlier == path
        && !upload.has_announced_size
        && upload.file.bytes_transferred().1 < size
    {
        return Err(shorter_than_partial_upload());
    }

    Ok(outcome)
}

fn shorter_than_partial_upload() -> Reply {
    Reply::new(
        550,
        "The file is shorter than its interrupted upload, and was not stored; send it again.",
    )
}

/// Stores a file under the `requested` path if that is unused, and otherwise with a random suffix. `folder` is the
/// working folder.
async fn store_unique(
    task: TransferContext,
    endpoint: DataEndpoint,
    folder: &VirtualPath,
    requested: Option<VirtualPath>,
) -> Result<TransferOutcome, Reply> {
    let connection = data::connect(endpoint).await?;
    let options = OpenOptions {
        write: true,
        create: true,
        truncate: true,
        exclusive: true,
        ..OpenOptions::default()
    };

    for attempt in 0..MAX_UNIQUE_NAME_ATTEMPTS {
        let path = match &requested {
            Some(path) if attempt == 0 => Some(path.clone()),
            Some(path) => with_random_suffix(path),
            None => folder.join(b"upload").ok().as_ref().and_then(with_random_suffix),
        };
        let path = path.ok_or_else(|| Reply::new(553, "Cannot derive a unique file name from this name."))?;

        let context = &task.context;
        match context.vfs.open(&context.session, &path, &options).await {
            Err(VfsError::Exists | VfsError::IsFolder) => {}
            Err(error) => return Err(task.vfs_error_reply(&error)),
            Ok(file) => {
                // The reply format required by RFC 1123, section 4.1.2.9.
                let name_suffix = [b" FILE: ", path.relative_to(folder).unwrap_or(path.as_bytes())].concat();
                let _ = task.reply_tx.send(Reply::new(150, &name_suffix[1..])).await;
                return receive(task, file, connection, &name_suffix).await;
            }
        }
    }

    Err(Reply::new(450, "Failed to find a unique file name; try again."))
}

fn with_random_suffix(path: &VirtualPath) -> Option<VirtualPath> {
    let random = random::<8>().ok()?;
    let name = format!(".{:016x}", u64::from_le_bytes(random));
    let name = [path.file_name().unwrap_or(b"upload"), name.as_bytes()].concat();
    path.parent().unwrap_or_else(VirtualPath::root).join(&name).ok()
}

/// Receives a complete upload without publishing it.
async fn receive(
    task: TransferContext,
    file: OpenFile,
    connection: PendingConnection,
    name_suffix: &[u8],
) -> Result<TransferOutcome, Reply> {
    let mut stream = prepare_stream(&task, connection, Direction::Upload).await?;

    let offset = task.transfer.offset;
    let mut upload = Upload::new(&file, task.buffers.clone(), offset, task.transfer.ascii);

    let received = upload.receive_all(&mut stream, task.allow_missing_close_notify).await;
    let duration = upload.first_byte_at.map(|at| at.elapsed()).unwrap_or_default();
    drop(upload);

    let UploadSummary {
        bytes: received,
        got_close_notify,
    } = received.map_err(|error| make_permanent(task.error_reply(&error)))?;

    // In ASCII mode, the client may have added a CR to each line, so the announced size is only a minimum.
    let is_plausible = |announced| {
        if task.transfer.ascii {
            announced <= offset + received
        } else {
            announced == received || announced == offset + received
        }
    };

    // ALLO may reserve more than is sent, so close_notify overrides it. But a client that resumes can be wrong about the end.
    if let Some(announced) = task.transfer.announced_size
        && (!got_close_notify || offset > 0)
        && !is_plausible(announced)
    {
        let text = format!("Received {received} bytes, but ALLO announced {announced}; file not stored.");
        return Err(Reply::new(426, text));
    }

    if stream.tls().is_some() {
        // The client waits for our close_notify. Failing to deliver it does not affect the file.
        let _ = close(&mut stream).await;
    }

    let stored = format!("Transfer complete: {received} bytes stored.");
    Ok(TransferOutcome::Received(ReceivedUpload {
        file,
        got_close_notify,
        has_announced_size: task.transfer.announced_size.is_some_and(is_plausible) && !task.transfer.ascii,
        duration,
        reply: Reply::new(226, [stored.as_bytes(), name_suffix].concat()),
    }))
}

/// Flushes and shuts down the data connection.
///
/// TLS shutdown errors are ignored: a client that knows the size may close before reading our close_notify. That resets
/// the connection, but all data was sent before it.
async fn close(stream: &mut DataStream) -> std::io::Result<()> {
    stream.flush().await?;
    let closed = timeout(DATA_CLOSE_TIMEOUT, stream.shutdown()).await.unwrap_or(Ok(()));
    if stream.tls().is_some() { Ok(()) } else { closed }
}

/// Keeps a TLS data connection open in the background until the client closes it.
///
/// If the server closed first, the client's close_notify would trigger a TCP reset, which can discard data that the
/// client has not read yet. Waits for a free slot if too many connections are lingering.
///
/// How the client closes the connection is also the only evidence for a `receipt`.
async fn linger(
    mut stream: DataStream,
    linger_slots: &Arc<Semaphore>,
    pending_download: Option<argosy_vfs::PendingDownload>,
) {
    if stream.tls().is_none() && pending_download.is_none() {
        return;
    }

    let permit = linger_slots.clone().acquire_owned().await;
    spawn(async move {
        let _permit = permit;
        if let Some(pending_download) = pending_download {
            if stream.wait_for_orderly_close().await {
                pending_download.confirm();
            }
            return;
        }

        let mut discarded = [0; 64];
        let wait_for_eof = async {
            while tokio::io::AsyncReadExt::read(&mut stream, &mut discarded)
                .await
                .is_ok_and(|read| read > 0)
            {}
        };
        let _ = timeout(DATA_CLOSE_TIMEOUT, wait_for_eof).await;
    });
}

/// Publishes an upload and returns the final reply.
pub(super) async fn publish(received: ReceivedUpload, session: &Session) -> Reply {
    match received.file.commit().await {
        Ok(()) => received.reply,
        Err(error) => make_permanent(transfer_error_reply(&error, session)),
    }
}

/// Makes the failure of an upload whose data has been sent permanent. After a transient reply, lftp sends a part of the
/// file as if it were all.
fn make_permanent(mut reply: Reply) -> Reply {
    reply.code = match reply.code {
        450 | 451 => 550,
        452 => 552,
        code => code,
    };
    reply
}

/// Converts LF to CRLF (RFC 959, section 3.1.1.1), leaving existing CRLF pairs unchanged. `last` carries the previous
/// byte across chunks.
fn lf_to_crlf(bytes: &[u8], last: &mut u8) -> Bytes {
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

/// Converts CRLF to LF in place and returns the new length. `pending_cr` is set while a trailing CR is withheld because
/// an LF may follow.
fn crlf_to_lf(bytes: &mut [u8], length: usize, pending_cr: &mut bool) -> usize {
    let mut write_index = 0;
    for read_index in 0..length {
        let byte = bytes[read_index];
        if std::mem::take(pending_cr) && byte != b'\n' {
            // This cannot overtake the read position, because the CR was skipped earlier.
            bytes[write_index] = b'\r';
            write_index += 1;
        }
        if byte == b'\r' {
            *pending_cr = true;
        } else {
            bytes[write_index] = byte;
            write_index += 1;
        }
    }
    write_index
}

/// Sends most of a large file of `size` bytes with sendfile(2), if nothing has to change its bytes. Returns the offset at
/// which [`send_file`] must continue.
async fn send_without_copying(
    task: &TransferContext,
    file: &OpenFile,
    stream: &mut DataStream,
    size: u64,
) -> Result<u64, TransferError> {
    let mut offset = task.transfer.offset;

    let is_eligible = size - offset > MIN_COPIED_TAIL_BYTES && !task.transfer.ascii && stream.tls().is_none();
    let socket = if is_eligible {
        (*stream.transport_mut()).as_ref().direct()
    } else {
        None
    };

    // The storage's thread may outlive a cancelled transfer, so it needs a descriptor of its own.
    let Some(socket) = socket.and_then(|socket| socket.as_fd().try_clone_to_owned().ok().map(Arc::new)) else {
        return Ok(offset);
    };

    // The socket refers to the file's pages, so a change to the file would alter what has not left yet. The end is therefore
    // copied, and pushes those pages out before the download counts as complete.
    let has_more = |offset: u64| {
        let buffer = rustix::net::sockopt::socket_send_buffer_size(&*socket).unwrap_or_default() as u64;
        size.saturating_sub(offset) > MIN_COPIED_TAIL_BYTES.max(2 * buffer) + SENDFILE_BYTES as u64
    };

    while has_more(offset)
        && let Some(sent) = file.send_to(&socket, offset, SENDFILE_BYTES).await
    {
        task.progress.record(Some(sent));
        offset += sent as u64;

        if sent < SENDFILE_BYTES {
            let chunk = file.read_chunk(offset, SENDFILE_WAIT_BYTES).await?;
            stream
                .write_all(chunk.as_ref())
                .await
                .map_err(TransferError::Connection)?;
            offset += chunk.len() as u64;
            if chunk.len() < SENDFILE_WAIT_BYTES {
                break;
            }
        }
    }

    Ok(offset)
}

/// Sends the file from `offset` to its end and returns the number of file bytes sent.
async fn send_file(file: &OpenFile, stream: &mut DataStream, offset: u64, ascii: bool) -> Result<u64, TransferError> {
    let mut reads = FuturesOrdered::new();
    let mut next_offset = offset;
    let mut sent = 0;
    let mut read_ahead = 1;
    let mut last = 0;

    loop {
        while reads.len() < read_ahead {
            reads.push_back(file.read_chunk(next_offset, TRANSFER_CHUNK_BYTES));
            next_offset += TRANSFER_CHUNK_BYTES as u64;
        }

        let read = match reads.next().now_or_never() {
            Some(read) => read,
            None => {
                read_ahead = READ_AHEAD_CHUNKS;
                reads.next().await
            }
        };
        let Some(chunk) = read.transpose()? else {
            return Ok(sent);
        };

        let bytes = chunk.as_ref();
        if ascii {
            let lines = lf_to_crlf(bytes, &mut last);
            stream.write_all(&lines).await.map_err(TransferError::Connection)?;
        } else {
            stream.write_all(bytes).await.map_err(TransferError::Connection)?;
        }

        sent += bytes.len() as u64;
        if bytes.len() < TRANSFER_CHUNK_BYTES {
            return Ok(sent);
        }
    }
}

type PendingWrite<'a> = Pin<Box<dyn Future<Output = Result<(), VfsError>> + Send + 'a>>;

/// An upload in progress.
struct Upload<'a> {
    file: &'a OpenFile,
    buffers: Arc<BufferPool>,
    /// File offset of the next write.
    offset: u64,
    received: u64,
    first_byte_at: Option<Instant>,
    writes: FuturesOrdered<PendingWrite<'a>>,
    ascii: bool,
    /// In ASCII mode, a trailing CR has been withheld because an LF may follow.
    pending_cr: bool,
}

/// Summary of an upload whose data connection has reached EOF.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct UploadSummary {
    /// Number of bytes received.
    bytes: u64,
    /// The client sent a TLS close_notify. Without it, EOF cannot be distinguished from an interrupted upload.
    got_close_notify: bool,
}

/// State of the data connection after filling a chunk.
enum FillStatus {
    /// More data may follow.
    More,
    /// The stream ended cleanly.
    Eof,
}

/// Converts CRLF to LF in `buffer[1..=length]` and returns the result. `buffer[0]` is reserved for a CR withheld from
/// the previous chunk.
fn convert_ascii_chunk<'a>(buffer: &'a mut [u8], length: usize, pending_cr: &mut bool) -> &'a [u8] {
    if *pending_cr && length > 0 && buffer[1] != b'\n' {
        *pending_cr = false;
        buffer[0] = b'\r';
        let converted_len = crlf_to_lf(&mut buffer[1..], length, pending_cr);
        return &buffer[..=converted_len];
    }
    let length = crlf_to_lf(&mut buffer[1..], length, pending_cr);
    &buffer[1..=length]
}

impl<'a> Upload<'a> {
    fn new(file: &'a OpenFile, buffers: Arc<BufferPool>, offset: u64, ascii: bool) -> Self {
        Self {
            file,
            buffers,
            offset,
            received: 0,
            first_byte_at: None,
            writes: FuturesOrdered::new(),
            ascii,
            pending_cr: false,
        }
    }

    /// Receives and writes the whole upload. Data received before a connection failure is also written, so that the
    /// client can resume.
    async fn receive_all(
        &mut self,
        stream: &mut DataStream,
        allow_missing_close_notify: bool,
    ) -> Result<UploadSummary, TransferError> {
        loop {
            let mut chunk = self.buffers.take(TRANSFER_CHUNK_BYTES);
            let mut filled = 0;
            let status = self.fill(stream, &mut chunk, &mut filled).await;

            self.received += filled as u64;
            self.write_chunk(chunk, filled).await?;

            match status {
                Ok(FillStatus::More) => {}
                Ok(FillStatus::Eof) => return self.finish(stream.tls().is_some()).await,
                Err(TransferError::Connection(error))
                    if allow_missing_close_notify && error.kind() == io::ErrorKind::UnexpectedEof =>
                {
                    return self.finish(false).await;
                }
                Err(error) => {
                    self.flush_writes().await?;
                    return Err(error);
                }
            }
        }
    }

    /// Reads until the chunk is full, the stream ends, or an early write is due while no more input is ready.
    async fn fill(
        &mut self,
        stream: &mut DataStream,
        chunk: &mut Chunk,
        filled: &mut usize,
    ) -> Result<FillStatus, TransferError> {
        let mut first_byte_at = None;
        while *filled < TRANSFER_CHUNK_BYTES {
            let write_early = *filled >= EARLY_WRITE_BYTES && self.writes.is_empty();
            let deadline = first_byte_at.map(|start: Instant| start + EARLY_WRITE_DELAY);
            tokio::select! {
                biased;
                read = stream.read(&mut chunk.as_mut_slice()[*filled..]) => match read.map_err(TransferError::Connection)? {
                    0 => return Ok(FillStatus::Eof),
                    read => {
                        *filled += read;
                        self.first_byte_at.get_or_insert(*first_byte_at.get_or_insert_with(Instant::now));
                    }
                },
                () = ready(()), if write_early => return Ok(FillStatus::More),
                Some(written) = self.writes.next(), if !self.writes.is_empty() => written?,
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return Ok(FillStatus::More),
            }
        }

        Ok(FillStatus::More)
    }

    /// Starts writing the chunk. Waits while too many writes are in flight.
    async fn write_chunk(&mut self, mut chunk: Chunk, filled: usize) -> Result<(), TransferError> {
        if filled == 0 {
            return Ok(());
        }
        let bytes = if self.ascii {
            let mut buffer = vec![0];
            buffer.extend_from_slice(&chunk.as_mut_slice()[..filled]);
            Bytes::copy_from_slice(convert_ascii_chunk(&mut buffer, filled, &mut self.pending_cr))
        } else {
            chunk.truncate(filled);
            Bytes::from(chunk)
        };
        self.queue_write(bytes).await
    }

    async fn queue_write(&mut self, bytes: Bytes) -> Result<(), TransferError> {
        if bytes.is_empty() {
            return Ok(());
        }

        let offset = self.offset;
        self.offset += bytes.len() as u64;
        self.writes.push_back(Box::pin(self.file.write_at(offset, bytes)));

        // A write does not start until it is polled.
        while let Some(Some(written)) = self.writes.next().now_or_never() {
            written?;
        }

        while self.writes.len() * TRANSFER_CHUNK_BYTES > MAX_WRITE_BEHIND_BYTES {
            if let Some(written) = self.writes.next().await {
                written?;
            }
        }

        Ok(())
    }

    async fn finish(&mut self, got_close_notify: bool) -> Result<UploadSummary, TransferError> {
        if std::mem::take(&mut self.pending_cr) {
            self.queue_write(Bytes::from_static(b"\r")).await?;
        }
        self.flush_writes().await?;
        Ok(UploadSummary {
            bytes: self.received,
            got_close_notify,
        })
    }

    async fn flush_writes(&mut self) -> Result<(), VfsError> {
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

    /// Converts `chunks` as an ASCII upload does, with one spare byte before each chunk.
    fn convert_upload(chunks: &[&[u8]]) -> Vec<u8> {
        let mut pending_cr = false;
        let mut output = Vec::new();
        for chunk in chunks {
            let mut buffer = vec![0];
            buffer.extend_from_slice(chunk);
            output.extend(convert_ascii_chunk(&mut buffer, chunk.len(), &mut pending_cr));
        }
        if pending_cr {
            output.push(b'\r');
        }
        output
    }

    #[test]
    fn converts_crlf_across_chunk_boundaries() {
        for (chunks, expected) in [
            (&[&b"a\r\nb\r\n"[..]][..], &b"a\nb\n"[..]),
            (&[b"a\r", b"\nb"], b"a\nb"),
            (&[b"a\r", b"b"], b"a\rb"),
            (&[b"a\r", b"\r", b"\n"], b"a\r\n"),
            (&[b"a\r"], b"a\r"),
            (&[b"\n\n"], b"\n\n"),
            (&[b"\r", b"x", b"\r\n"], b"\rx\n"),
        ] {
            assert_eq!(convert_upload(chunks), expected, "{chunks:?}");
        }
    }

    proptest! {
        #[test]
        fn unix_text_survives_ascii_round_trip(text in "[a-z\n ]{0,300}", chunk_size in 1usize..50) {
            let mut last = 0;
            let sent: Vec<u8> = text
                .as_bytes()
                .chunks(chunk_size)
                .flat_map(|chunk| lf_to_crlf(chunk, &mut last).to_vec())
                .collect();
            let chunks: Vec<&[u8]> = sent.chunks(chunk_size + 1).collect();
            prop_assert_eq!(convert_upload(&chunks), text.as_bytes());
        }
    }
}
