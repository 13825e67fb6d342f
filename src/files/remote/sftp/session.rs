//! An SFTP session: a task that sends requests and matches the replies to them.
//!
//! The task always reads the channel, even while it waits to send, because russh stops once a channel's queue is full.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argosy_util::error::Message;
use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use russh::client::Msg;
use russh::{ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use tokio::sync::{Notify, mpsc, oneshot};

use super::login::{SshConnection, closed, ssh_error};
use super::wire::{Expected, Fields, MAX_PACKET_BYTES, Reply, Request, kind, violation};
use crate::client::RemoteError;

/// Maximum number of requests that wait to be sent, and of those that wait for a reply.
const MAX_REQUESTS: usize = 4096;
/// Requests are sent together until they have this size.
const BATCH_BYTES: usize = 32 * 1024;

type Queued = (Request, oneshot::Sender<Reply>);
type Unanswered = Mutex<HashMap<u32, (Expected, oneshot::Sender<Reply>)>>;

/// The callers' side of a session. Dropping it closes the connection.
pub struct Session {
    queue: mpsc::Sender<Queued>,
    state: Arc<State>,
    timeout: Duration,
}

#[derive(Default)]
struct State {
    /// Why the session has ended.
    failure: OnceLock<RemoteError>,
    stop: Notify,
    replies: AtomicU64,
}

/// A request that has been queued. If it is dropped, the reply is discarded.
pub struct Pending(oneshot::Receiver<Reply>);

impl Session {
    /// Starts the subsystem, and returns the session and the names of the server's extensions.
    pub async fn start(ssh: SshConnection, timeout: Duration) -> Result<(Self, Vec<Bytes>), RemoteError> {
        let (channel, sender) = ssh.handle.channel_open_session().await.map_err(ssh_error)?.split();
        let mut packets = Packets {
            channel,
            unread: Bytes::new(),
        };
        let init = async {
            sender.request_subsystem(true, "sftp").await.map_err(ssh_error)?;
            let packet = Bytes::from_static(&[0, 0, 0, 5, kind::INIT, 0, 0, 0, 3]);
            sender.data_bytes(packet).await.map_err(ssh_error)
        };
        let ((), (kind, version, mut fields)) = tokio::try_join!(init, packets.next())?;
        if (kind, version) != (kind::VERSION, 3) {
            return Err(violation("the server does not speak SFTP version 3"));
        }
        let mut extensions = Vec::new();
        while let (Ok(name), Ok(_version)) = (fields.string(), fields.string()) {
            extensions.push(name);
        }

        let (queue, mut queued) = mpsc::channel(MAX_REQUESTS);
        let state = Arc::<State>::default();
        let session = Self {
            queue,
            state: state.clone(),
            timeout,
        };
        tokio::spawn(async move {
            let unanswered = Unanswered::default();
            let error = tokio::select! {
                biased;
                Err(error) = send_requests(&mut queued, &sender, &unanswered) => error,
                () = state.stop.notified() => closed(),
                Err(error) = receive_replies(&mut packets, &unanswered, &state) => error,
            };
            let _ = state.failure.set(error);
            drop((queued, unanswered, packets));
            ssh.close().await;
        });
        Ok((session, extensions))
    }

    /// Returns whether the session has not ended.
    pub fn is_open(&self) -> bool {
        self.state.failure.get().is_none()
    }

    /// Ends the session because of `error`, and returns the first such error.
    pub fn fail(&self, error: RemoteError) -> RemoteError {
        let error = self.state.failure.get_or_init(|| error).clone();
        self.state.stop.notify_one();
        error
    }

    /// Queues a request.
    pub fn send(&self, request: Request) -> Pending {
        let (reply, pending) = oneshot::channel();
        if self.is_open() && self.queue.try_send((request, reply)).is_err() {
            self.fail(closed());
        }
        Pending(pending)
    }

    /// Waits for a reply. It is cancel safe.
    ///
    /// Ends the session after a whole timeout without any reply, so a slow link with many earlier requests is no error.
    pub async fn wait(&self, pending: &mut Pending) -> Reply {
        loop {
            let replies = self.state.replies.load(Ordering::Relaxed);
            match tokio::time::timeout(self.timeout, &mut pending.0).await {
                Ok(reply) => return reply.unwrap_or_else(|_| Err(self.fail(closed()))),
                Err(_) if self.state.replies.load(Ordering::Relaxed) != replies => {}
                Err(_) => {
                    let message = format!("timed out after {:?} waiting for an SFTP reply", self.timeout);
                    return Err(self.fail(RemoteError::Unreachable(Message::new(message))));
                }
            }
        }
    }

    /// Runs `work`. Cancelling it ends the session, because the outcome is unknown.
    pub async fn fail_if_cancelled<T>(&self, work: impl Future<Output = T>) -> T {
        let cancelled = FailOnDrop(self);
        let result = work.await;
        std::mem::forget(cancelled);
        result
    }

    /// Sends a request and waits for its result. Cancelling it ends the session.
    pub async fn call(&self, request: Request) -> Result<Fields, RemoteError> {
        let reply = self.fail_if_cancelled(self.wait(&mut self.send(request))).await;
        reply?.ok_or_else(|| RemoteError::Failed("end of file".to_owned()))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.state.stop.notify_one();
    }
}

struct FailOnDrop<'a>(&'a Session);

impl Drop for FailOnDrop<'_> {
    fn drop(&mut self) {
        self.0.fail(closed());
    }
}

/// A request gets its ID only when it is about to be sent, so a server cannot acknowledge data without receiving it.
async fn send_requests(
    queued: &mut mpsc::Receiver<Queued>,
    channel: &ChannelWriteHalf<Msg>,
    unanswered: &Unanswered,
) -> Result<Infallible, RemoteError> {
    let mut id = 0_u32;
    let mut batch = BytesMut::new();
    loop {
        let (request, reply) = queued.recv().await.ok_or_else(closed)?;
        id = id.wrapping_add(1);
        request.encode(id, &mut batch);
        unanswered.lock().insert(id, (request.expected, reply));
        if unanswered.lock().len() > MAX_REQUESTS {
            return Err(violation("too many requests are unanswered"));
        }
        if queued.is_empty() || batch.len() >= BATCH_BYTES {
            let packets = std::mem::take(&mut batch).freeze();
            channel.data_bytes(packets).await.map_err(ssh_error)?;
        }
    }
}

async fn receive_replies(
    packets: &mut Packets,
    unanswered: &Unanswered,
    state: &State,
) -> Result<Infallible, RemoteError> {
    loop {
        let (kind, id, fields) = packets.next().await?;
        // An invalid reply leaves its request here, so that the caller wakes only after the failure is recorded.
        let mut unanswered = unanswered.lock();
        let request = unanswered.get(&id);
        let (expected, _) = request.ok_or_else(|| violation(format!("a reply to the unknown request {id}")))?;
        let reply = expected.check(kind, fields)?;
        state.replies.fetch_add(1, Ordering::Relaxed);
        if let Some((_, caller)) = unanswered.remove(&id) {
            let _ = caller.send(reply);
        }
    }
}

/// Splits the data of a channel into packets.
struct Packets {
    channel: ChannelReadHalf,
    unread: Bytes,
}

impl Packets {
    /// Returns the type, the ID and the fields of the next packet.
    async fn next(&mut self) -> Result<(u8, u32, Fields), RemoteError> {
        let length = self.take(4).await?.get_u32() as usize;
        if !(5..=MAX_PACKET_BYTES).contains(&length) {
            return Err(violation(format!(
                "an SFTP packet of {length} bytes; check that the login shell on the server prints nothing"
            )));
        }
        let mut packet = self.take(length).await?;
        Ok((packet.get_u8(), packet.get_u32(), Fields(packet)))
    }

    async fn take(&mut self, length: usize) -> Result<Bytes, RemoteError> {
        let mut bytes = BytesMut::with_capacity(length);
        loop {
            let available = self.unread.len().min(length - bytes.len());
            bytes.extend_from_slice(&self.unread[..available]);
            self.unread.advance(available);
            if bytes.len() == length {
                return Ok(bytes.freeze());
            }
            match self.channel.wait().await {
                Some(ChannelMsg::Data { data }) => self.unread = data,
                Some(ChannelMsg::Failure) => return Err(RemoteError::Failed("SFTP is not enabled".to_owned())),
                None | Some(ChannelMsg::Eof | ChannelMsg::Close) => return Err(closed()),
                Some(_) => {}
            }
        }
    }
}
