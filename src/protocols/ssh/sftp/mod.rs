//! SFTP version 3 server for one SSH channel.
//!
//! A worker reads packets, runs requests concurrently and sends the replies. The worker may wait for the client, but
//! the SSH layer never waits for the worker, so the two cannot deadlock.

mod extensions;
pub mod flow;
mod in_flight;
pub mod inbox;
pub mod limits;
mod listing;
mod operations;
pub mod state;
pub mod status;
pub mod wire;

use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::sync::Arc;

use argosy_model::clock::Clock;
use argosy_session::Session;
use argosy_vfs::Vfs;
use bytes::{Bytes, BytesMut};
use flow::{BufferGuard, FlowControl};
use futures_util::FutureExt;
use in_flight::InFlightRequests;
use inbox::{Inbox, InboxItem, QueuedPacket};
use operations::{OpenHandle, RequestHandles, RequestOutcome, SftpContext};
use state::{Footprint, HandleId, HandleTable};
use tokio::sync::watch;
use wire::{Extended, FileRef, Packet, Reply, Request, Status};

/// A violation of SFTP version negotiation.
#[derive(Debug, thiserror::Error)]
enum SftpInitError {
    #[error("unsupported SFTP version {0}; this server implements version 3")]
    UnsupportedVersion(u32),
    #[error("the client sent a request before INIT")]
    RequestBeforeInit,
}

/// The client closed the channel or the connection was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DisconnectedError;

/// The destination of encoded replies.
pub trait ReplySink: Send + 'static {
    /// Sends bytes to the client. Waits while the client is not reading.
    fn send(&self, chunk: Bytes) -> impl Future<Output = Result<(), DisconnectedError>> + Send;
}

/// The reason why an SFTP channel ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SftpExit {
    /// The client sent EOF, and all replies were sent.
    Eof,
    /// The client violated the protocol. The message says how.
    ProtocolError(String),
    /// The client closed the channel or the connection was lost.
    Disconnected,
}

/// Everything needed to serve one SFTP channel.
pub struct SftpChannel<O> {
    /// The virtual file system.
    pub vfs: Vfs,
    /// The client's session.
    pub session: Arc<Session>,
    /// The clock used to format dates in listings.
    pub clock: Clock,
    /// Packets received from the client.
    pub inbox: Arc<Inbox>,
    /// The connection's flow control state.
    pub flow: Arc<FlowControl>,
    /// The destination of replies.
    pub sink: O,
    /// The client's maximum SSH packet size in bytes, used to combine replies into full packets.
    pub max_packet_bytes: usize,
    /// Whether the client sends the link path first in SYMLINK, as the draft specifies. OpenSSH and most other clients
    /// send the target first.
    pub link_first: bool,
    /// Set if uploads that are still open when the client logs out are published. The value becomes `true` if the
    /// client ends the connection with a disconnect message; otherwise the sender is dropped.
    pub publish_on_logout: Option<watch::Receiver<bool>>,
}

/// Returns `true` if the client with this SSH identification string sends the SYMLINK arguments in the draft's order.
/// These clients do so unless the server identifies as OpenSSH.
pub fn sends_link_first(version: &[u8]) -> bool {
    let names: [&[u8]; 2] = [b"AsyncSSH", b"WinSCP"];
    names
        .iter()
        .any(|name| version.windows(name.len()).any(|window| window == *name))
}

/// A request that has completed.
struct CompletedRequest {
    opens_handle: bool,
    outcome: RequestOutcome,
    _buffer_guard: BufferGuard,
}

/// A parsed request that has not started yet.
struct PendingRequest {
    seq: u64,
    id: u32,
    request: Request,
    buffer_guard: BufferGuard,
}

struct Worker<O> {
    channel: SftpChannel<O>,
    context: SftpContext,
    handles: HandleTable<OpenHandle>,
    in_flight: InFlightRequests<CompletedRequest>,
    pending: Option<PendingRequest>,
    pending_opens: usize,
    /// Total length of the READs that are in flight or whose reply has not been released yet.
    reading_bytes: u64,
    read_lengths: HashMap<u64, u64>,
    /// Sequence number of the last packet read. Each packet gets exactly one reply.
    last_received: u64,
    /// Sequence number of the last packet whose reply was released for sending.
    last_replied: u64,
    /// Replies that wait for the reply to an earlier packet. Some clients lose replies that arrive out of order.
    reorder_buffer: BTreeMap<u64, Reply>,
    initialised: bool,
    /// Replies that are ready to send. `reply_bytes` is their total length.
    replies: Vec<Reply>,
    reply_bytes: usize,
}

/// Serves the channel until the client ends it or the inbox is disconnected, and then completes the uploads that can be
/// completed. All other uploads are interrupted.
pub async fn serve<O: ReplySink>(channel: SftpChannel<O>) -> SftpExit {
    let context = SftpContext {
        vfs: channel.vfs.clone(),
        session: channel.session.clone(),
        clock: channel.clock.clone(),
        link_first: channel.link_first,
        latest_listing: Arc::default(),
        refused_upload: Arc::default(),
    };

    let inbox = channel.inbox.clone();
    let mut worker = Worker {
        channel,
        context,
        handles: HandleTable::default(),
        in_flight: InFlightRequests::new(),
        pending: None,
        pending_opens: 0,
        reading_bytes: 0,
        read_lengths: HashMap::new(),
        last_received: 0,
        last_replied: 0,
        reorder_buffer: BTreeMap::new(),
        initialised: false,
        replies: Vec::new(),
        reply_bytes: 0,
    };

    let exit = tokio::select! {
        biased;
        () = inbox.disconnected() => SftpExit::Disconnected,
        exit = worker.run() => exit,
    };

    let _ = tokio::time::timeout(limits::COMPLETION_TIMEOUT, worker.complete_uploads(&exit)).await;
    exit
}

/// Why the worker stopped starting requests.
enum PauseReason {
    /// The inbox is empty.
    Empty,
    /// A request or a reply is waiting for an in-flight request.
    Busy,
    /// So many immediate replies have accumulated that they must be sent first.
    Full,
    /// The channel ends once all in-flight requests have been replied to.
    Closing(SftpExit),
}

impl<O: ReplySink> Worker<O> {
    async fn run(&mut self) -> SftpExit {
        loop {
            let pause = self.start_requests();
            if self.send_replies().await.is_err() {
                return SftpExit::Disconnected;
            }

            match pause {
                PauseReason::Closing(exit) if self.in_flight.count() == 0 => return exit,
                PauseReason::Empty => {
                    tokio::select! {
                        Some(completed) = self.in_flight.next() => self.finish(completed),
                        () = self.channel.inbox.changed() => {}
                    }
                }
                PauseReason::Full => {}
                PauseReason::Busy | PauseReason::Closing(_) => {
                    if let Some(completed) = self.in_flight.next().await {
                        self.finish(completed);
                    }
                }
            }

            // Batch the replies that are ready, but only up to a limit, because a buffer that is sent promptly can be
            // reused promptly.
            while self.reply_bytes < limits::REPLY_BATCH_BYTES
                && let Some(Some(completed)) = self.in_flight.next().now_or_never()
            {
                self.finish(completed);
            }
        }
    }

    /// Completes uploads after the client has left: those whose CLOSE it sent without waiting for the reply and, if the
    /// service publishes them, those that it left open when it logged out.
    async fn complete_uploads(&mut self, exit: &SftpExit) {
        let inbox = self.channel.inbox.clone();
        match exit {
            SftpExit::Eof => {}
            // A reply can fail before the client's last packets have been queued.
            SftpExit::Disconnected => inbox.disconnected().await,
            SftpExit::ProtocolError(_) => return,
        }

        let mut publish = false;
        if let Some(sent_disconnect) = &mut self.channel.publish_on_logout {
            if !inbox.ended_cleanly() && *exit != SftpExit::Eof && sent_disconnect.wait_for(|sent| *sent).await.is_ok()
            {
                inbox.mark_eof();
            }
            publish = inbox.ended_cleanly();
        }

        let is_close = |pending: &PendingRequest| matches!(pending.request, Request::Close { .. });
        let close_received =
            self.in_flight.contains_change() || self.pending.as_ref().is_some_and(is_close) || inbox.contains_close();
        if publish || close_received {
            self.run_without_replies().await;
        }

        if publish {
            for open in self.handles.take_all() {
                operations::publish_unclosed(&self.context, open).await;
            }
        }
    }

    /// Runs all requests that have been received, and discards their replies.
    async fn run_without_replies(&mut self) {
        loop {
            let pause = self.start_requests();
            self.replies.clear();
            self.reply_bytes = 0;
            match self.in_flight.next().await {
                Some(completed) => self.finish(completed),
                None if matches!(pause, PauseReason::Full) => {}
                None => return,
            }
        }
    }

    /// Starts as many requests as possible, in the order received.
    fn start_requests(&mut self) -> PauseReason {
        let initial_reply_bytes = self.reply_bytes;
        loop {
            // Packets with an immediate reply never count as in flight, so only the limits on queued replies bound
            // them.
            if self.reorder_buffer.len() >= limits::MAX_REORDERED_REPLIES {
                return PauseReason::Busy;
            }
            if self.reply_bytes >= initial_reply_bytes + limits::REPLY_BATCH_BYTES {
                return PauseReason::Full;
            }

            let pending = match self.pending.take() {
                Some(pending) => pending,
                None => match self.channel.inbox.pop() {
                    InboxItem::Packet(queued) => match self.accept_packet(queued) {
                        Ok(Some(pending)) => pending,
                        Ok(None) => continue,
                        // This packet gets no reply, so replies to later packets would wait for it forever. Discard
                        // those packets.
                        Err(error) => {
                            self.channel.inbox.close(Some(error.to_string()));
                            continue;
                        }
                    },
                    InboxItem::Empty => return PauseReason::Empty,
                    InboxItem::Eof => return PauseReason::Closing(SftpExit::Eof),
                    InboxItem::ProtocolError(reason) => return PauseReason::Closing(SftpExit::ProtocolError(reason)),
                },
            };

            let handles = &self.handles;
            let footprint = Footprint::from_request(&pending.request, |id| {
                matches!(handles.get(id), Some(OpenHandle::File { appends: true, .. }))
            });
            if !self.can_start(&pending.request, footprint) {
                self.pending = Some(pending);
                return PauseReason::Busy;
            }

            self.start(pending, footprint);
        }
    }

    /// Parses a packet. Returns `None` if it was replied to immediately, and an error if the channel cannot continue.
    fn accept_packet(&mut self, queued: QueuedPacket) -> Result<Option<PendingRequest>, SftpInitError> {
        self.last_received += 1;
        let seq = self.last_received;
        match wire::parse(queued.packet) {
            Packet::Init { version } if version >= 3 => {
                self.initialised = true;
                self.queue_reply(seq, wire::version());
                Ok(None)
            }
            Packet::Init { version } => Err(SftpInitError::UnsupportedVersion(version)),
            _ if !self.initialised => Err(SftpInitError::RequestBeforeInit),
            Packet::Malformed { id } => {
                self.queue_reply(seq, wire::status(id, Status::BadMessage, "malformed request"));
                Ok(None)
            }
            Packet::Request { id, request } => Ok(Some(PendingRequest {
                seq,
                id,
                request,
                buffer_guard: queued.buffer_guard,
            })),
        }
    }

    fn can_start(&self, request: &Request, footprint: Footprint) -> bool {
        if self.in_flight.count() >= limits::MAX_IN_FLIGHT {
            return false;
        }
        if let Request::Read { length, .. } = request {
            let allowed = if self.channel.flow.reads_are_limited() {
                0
            } else {
                limits::MAX_READ_AHEAD_BYTES
            };
            let bytes = u64::from(*length.min(&limits::MAX_TRANSFER_BYTES));
            if self.reading_bytes > 0 && self.reading_bytes + bytes > allowed {
                return false;
            }
        }
        !self.in_flight.blocks(footprint)
    }

    fn start(&mut self, pending: PendingRequest, footprint: Footprint) {
        let PendingRequest {
            seq,
            id,
            request,
            buffer_guard,
        } = pending;

        let opens_handle = matches!(request, Request::Open { .. } | Request::Opendir { .. });
        if opens_handle && self.handles.count() + self.pending_opens >= limits::MAX_HANDLES {
            self.queue_reply(seq, operations::too_many_handles(id));
            return;
        }
        self.pending_opens += usize::from(opens_handle);

        let handles = self.resolve_handles(&request);
        let mut read_guard = None;
        if let Request::Read { length, .. } = &request {
            let bytes = u64::from(*length.min(&limits::MAX_TRANSFER_BYTES));
            self.reading_bytes += bytes;
            self.read_lengths.insert(seq, bytes);
            read_guard = Some(self.channel.flow.track_read(bytes));
        }

        let future = operations::execute(self.context.clone(), id, request, handles, read_guard);
        let completed = future.map(move |outcome| CompletedRequest {
            opens_handle,
            outcome,
            _buffer_guard: buffer_guard,
        });
        self.in_flight.add(seq, footprint, completed);
    }

    /// Looks up the request's handles. CLOSE removes its handle immediately so that no later request can use it.
    fn resolve_handles(&mut self, request: &Request) -> RequestHandles {
        if let Request::Close { handle } = request {
            let open = HandleId::from_bytes(handle).and_then(|id| self.handles.remove(id));
            return RequestHandles {
                primary: open,
                destination: None,
            };
        }

        let get = |handle: &Bytes| self.handles.get(HandleId::from_bytes(handle)?).cloned();
        let handle = match request {
            Request::Read { handle, .. }
            | Request::Write { handle, .. }
            | Request::Fstat { handle }
            | Request::Fsetstat { handle, .. }
            | Request::Fsync { handle }
            | Request::Fstatvfs { handle }
            | Request::Readdir { handle }
            | Request::Extended(
                Extended::CopyData { from: handle, .. }
                | Extended::CheckFile {
                    file: FileRef::Handle(handle),
                    ..
                }
                | Extended::Md5Hash {
                    file: FileRef::Handle(handle),
                    ..
                },
            ) => handle,
            _ => return RequestHandles::default(),
        };

        let to = match request {
            Request::Extended(Extended::CopyData { to, .. }) => get(to),
            _ => None,
        };

        RequestHandles {
            primary: get(handle),
            destination: to,
        }
    }

    fn finish(&mut self, (seq, completed): (u64, CompletedRequest)) {
        self.pending_opens -= usize::from(completed.opens_handle);
        let reply = match completed.outcome {
            RequestOutcome::Reply(reply) => reply,
            RequestOutcome::Opened(id, open) => match self.handles.insert(open) {
                Ok(handle) => wire::handle(id, &handle.to_bytes()),
                Err(_) => operations::too_many_handles(id),
            },
        };
        self.queue_reply(seq, reply);
    }

    /// Queues a reply, and releases queued replies in request order.
    fn queue_reply(&mut self, seq: u64, reply: Reply) {
        self.reorder_buffer.insert(seq, reply);
        while let Some(reply) = self.reorder_buffer.remove(&(self.last_replied + 1)) {
            self.last_replied += 1;
            if let Some(bytes) = self.read_lengths.remove(&self.last_replied) {
                self.reading_bytes -= bytes;
            }
            self.reply_bytes += reply.len();
            self.replies.push(reply);
        }
    }

    /// Sends the released replies. Short ones are combined, and long ones are sent from their own buffer without
    /// copying.
    async fn send_replies(&mut self) -> Result<(), DisconnectedError> {
        let mut batch = BytesMut::new();
        self.reply_bytes = 0;
        let SftpChannel {
            sink, max_packet_bytes, ..
        } = &self.channel;

        let mut replies = self.replies.drain(..).peekable();
        while let Some(reply) = replies.next() {
            let is_only_reply = batch.is_empty() && replies.peek().is_none();
            match reply {
                Reply::Control(bytes) if batch.is_empty() => batch = bytes,
                Reply::Control(bytes) => batch.extend_from_slice(&bytes),
                // Sent separately, each of these would end in a nearly empty SSH packet.
                Reply::Data(data) if data.len() < 2 * max_packet_bytes && !is_only_reply => {
                    batch.extend_from_slice(&data);
                }
                Reply::Data(data) => {
                    if !batch.is_empty() {
                        sink.send(std::mem::take(&mut batch).freeze()).await?;
                    }
                    sink.send(data).await?;
                }
            }

            if batch.len() >= limits::REPLY_BATCH_BYTES {
                sink.send(std::mem::take(&mut batch).freeze()).await?;
            }
        }

        if !batch.is_empty() {
            sink.send(batch.freeze()).await?;
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests;
