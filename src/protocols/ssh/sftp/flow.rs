//! Flow control that limits the memory used for request data and file reads, per connection and per node.
//!
//! russh automatically refills a channel's window once half of it is used. A connection that has buffered too much is
//! therefore throttled: it is granted a tiny window (see [`FlowControl::window`]) and its socket is read slowly
//! ([`ReadMode::Throttled`]). Requests then arrive slowly, but the client's window adjustments still get through, which
//! prevents a deadlock. At the hard limit, reading stops.
//!
//! Buffered data counts towards the node's `object_store_memory`. A window cannot be revoked, so when that memory is low,
//! a throttled connection is hardly read at all ([`ReadMode::Deferred`]), and TCP holds the client back.
//!
//! A connection's window can grow beyond its initial size. Its watermarks and its hard limit then grow too, so all
//! connections of a node share one budget for growth.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;

use argosy_vfs::{BufferPool, MemoryBudget};
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// Window size of a new channel, and of a connection that has neither grown its window nor is throttled, in bytes.
pub const INITIAL_WINDOW: u32 = 8 * 1024 * 1024;
/// Maximum window size, in bytes. Half of it covers the 16 MiB that OpenSSH's `sftp` has in flight.
pub const MAX_WINDOW: u32 = 32 * 1024 * 1024;
/// Maximum total growth of the windows of all connections, in bytes. They may buffer twice as much in addition.
pub const NODE_MAX_WINDOW_GROWTH: u64 = 256 * 1024 * 1024;
/// Window size of a throttled connection, in bytes. It is just large enough to trigger a new window adjustment after
/// throttling ends.
pub const THROTTLED_WINDOW: u32 = 64;
/// Buffered bytes at which a connection is throttled. Half of the window's growth is added.
pub const HIGH_WATERMARK: u64 = 4 * 1024 * 1024;
/// Buffered bytes at which throttling ends. A quarter of the window's growth is added.
pub const LOW_WATERMARK: u64 = 2 * 1024 * 1024;
/// Buffered bytes at which reading from the socket stops. Twice the window's growth is added, because a client may send
/// another one and a half windows after the high watermark is reached.
pub const MAX_BUFFERED_BYTES: u64 = 24 * 1024 * 1024;
/// Bytes buffered by all connections at which the node is overloaded and [`OVERLOADED_HIGH_WATERMARK`] applies.
pub const NODE_HIGH_WATERMARK: u64 = 512 * 1024 * 1024;
/// Buffered bytes at which a connection is throttled while the node is overloaded.
pub const OVERLOADED_HIGH_WATERMARK: u64 = 512 * 1024;
/// Bytes of in-flight file reads across all connections at which each channel is limited to one read at a time.
pub const NODE_READ_HIGH_WATERMARK: u64 = 256 * 1024 * 1024;

/// Memory use of all SSH connections on a node.
#[derive(Debug, Default)]
pub struct NodeFlowControl {
    memory: MemoryBudget,
    read_bytes: AtomicU64,
    /// The total growth of all windows. A connection's share changes only while this lock is held.
    window_growth: Mutex<u64>,
    /// Reusable buffers for incoming packets.
    buffers: Arc<BufferPool>,
}

impl NodeFlowControl {
    /// Creates the state of a node whose buffered data counts towards `memory`.
    pub fn new(memory: MemoryBudget) -> Self {
        Self {
            memory,
            ..Self::default()
        }
    }

    fn is_overloaded(&self) -> bool {
        self.memory.received() >= NODE_HIGH_WATERMARK || self.memory.is_low()
    }

    /// Returns the total growth of all windows, in bytes.
    #[cfg(test)]
    pub fn window_growth(&self) -> u64 {
        *self.window_growth.lock()
    }
}

/// The rate at which a connection's socket may be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// Read at full speed.
    Unlimited,
    /// Read a small amount at a time.
    Throttled,
    /// Read just enough to notice that the client is alive.
    Deferred,
    /// Do not read.
    Paused,
}

/// Flow control state of one connection.
#[derive(Debug)]
pub struct FlowControl {
    buffered: AtomicU64,
    throttled: AtomicBool,
    /// The number of replies that wait for the client.
    blocked_replies: AtomicU64,
    /// The number of bytes by which the window exceeds [`INITIAL_WINDOW`].
    growth: AtomicU64,
    node: Arc<NodeFlowControl>,
    read_waker: AtomicWaker,
}

/// Counts bytes as buffered by a connection until it is dropped.
#[derive(Debug)]
pub struct BufferGuard {
    flow: Arc<FlowControl>,
    bytes: u64,
}

/// Counts bytes as an in-flight file read until it is dropped.
#[derive(Debug)]
pub struct ReadGuard {
    node: Arc<NodeFlowControl>,
    bytes: u64,
}

/// Counts a reply as blocked until it is dropped.
#[derive(Debug)]
pub struct BlockedReply<'a>(&'a FlowControl);

impl Drop for BlockedReply<'_> {
    fn drop(&mut self) {
        self.0.blocked_replies.fetch_sub(1, Ordering::AcqRel);
    }
}

impl FlowControl {
    /// Creates the state for a new connection.
    pub fn new(node: Arc<NodeFlowControl>) -> Arc<Self> {
        Arc::new(Self {
            buffered: AtomicU64::new(0),
            throttled: AtomicBool::new(false),
            blocked_replies: AtomicU64::new(0),
            growth: AtomicU64::new(0),
            node,
            read_waker: AtomicWaker::new(),
        })
    }

    /// Returns the buffer pool for large packets.
    pub fn buffers(&self) -> &Arc<BufferPool> {
        &self.node.buffers
    }

    /// Counts `bytes` received from the client as buffered, and throttles the connection at the high watermark.
    pub fn track_buffered(self: &Arc<Self>, bytes: u64) -> BufferGuard {
        let buffered = self.buffered.fetch_add(bytes, Ordering::AcqRel) + bytes;
        self.node.memory.add_received(bytes);
        let high = if self.node.is_overloaded() {
            OVERLOADED_HIGH_WATERMARK
        } else {
            HIGH_WATERMARK + self.growth() / 2
        };
        if buffered >= high {
            self.throttled.store(true, Ordering::Release);
        }
        BufferGuard {
            flow: self.clone(),
            bytes,
        }
    }

    /// Keeps the socket being read, because a reply may need a window adjustment or a key exchange that follows the data.
    pub fn track_blocked_reply(&self) -> BlockedReply<'_> {
        self.blocked_replies.fetch_add(1, Ordering::AcqRel);
        self.read_waker.wake();
        BlockedReply(self)
    }

    /// Counts `bytes` as being read from a file for the client.
    pub fn track_read(&self, bytes: u64) -> ReadGuard {
        self.node.read_bytes.fetch_add(bytes, Ordering::AcqRel);
        ReadGuard {
            node: self.node.clone(),
            bytes,
        }
    }

    /// Returns `true` if so many reads are in flight on the node that each channel is limited to one at a time.
    pub fn reads_are_limited(&self) -> bool {
        self.node.read_bytes.load(Ordering::Acquire) >= NODE_READ_HIGH_WATERMARK
    }

    /// Returns `true` if a client request is queued or in flight.
    pub fn is_busy(&self) -> bool {
        self.buffered.load(Ordering::Acquire) > 0
    }

    /// Returns the window size to grant next.
    pub fn window(&self) -> u32 {
        if self.throttled.load(Ordering::Acquire) {
            THROTTLED_WINDOW
        } else {
            INITIAL_WINDOW + self.growth() as u32
        }
    }

    /// Grows the window towards `bytes`, as far as [`MAX_WINDOW`] and the node's budget allow. Does nothing while the
    /// connection is throttled or the node is overloaded, because the window is then not what limits the client.
    pub fn grow_window(&self, bytes: u64) {
        if self.throttled.load(Ordering::Acquire) || self.node.is_overloaded() {
            return;
        }
        let mut total = self.node.window_growth.lock();
        let wanted = growth_for(bytes).saturating_sub(self.growth());
        let granted = wanted.min(NODE_MAX_WINDOW_GROWTH - *total);
        *total += granted;
        self.growth.fetch_add(granted, Ordering::AcqRel);
    }

    /// Shrinks the window to `bytes`, but not below [`INITIAL_WINDOW`], and returns the difference to the node's
    /// budget. Does nothing while the connection buffers more than it could without growth.
    ///
    /// What the client has already been granted cannot be revoked, but the lower hard limit applies to it.
    pub fn shrink_window(&self, bytes: u64) {
        if self.buffered.load(Ordering::Acquire) >= HIGH_WATERMARK {
            return;
        }
        let mut total = self.node.window_growth.lock();
        let returned = self.growth().saturating_sub(growth_for(bytes));
        *total -= returned;
        self.growth.fetch_sub(returned, Ordering::AcqRel);
    }

    fn growth(&self) -> u64 {
        self.growth.load(Ordering::Acquire)
    }

    fn max_buffered(&self) -> u64 {
        MAX_BUFFERED_BYTES + 2 * self.growth()
    }

    /// Returns the current read mode. If reading is restricted, `waker` is woken when the restriction eases.
    pub fn read_mode(&self, waker: &Waker) -> ReadMode {
        if !self.throttled.load(Ordering::Acquire) {
            return ReadMode::Unlimited;
        }
        self.read_waker.register(waker);
        if !self.throttled.load(Ordering::Acquire) {
            ReadMode::Unlimited
        } else if self.buffered.load(Ordering::Acquire) >= self.max_buffered() {
            ReadMode::Paused
        } else if self.node.is_overloaded() && self.blocked_replies.load(Ordering::Acquire) == 0 {
            ReadMode::Deferred
        } else {
            ReadMode::Throttled
        }
    }

    fn release(&self, bytes: u64) {
        let before = self.buffered.fetch_sub(bytes, Ordering::AcqRel);
        self.node.memory.remove_received(bytes);
        let remaining = before - bytes;
        let low = if self.node.is_overloaded() {
            OVERLOADED_HIGH_WATERMARK / 2
        } else {
            LOW_WATERMARK + self.growth() / 4
        };
        let unthrottled = remaining <= low && self.throttled.swap(false, Ordering::AcqRel);
        let max = self.max_buffered();
        if unthrottled || (before >= max && remaining < max) {
            self.read_waker.wake();
        }
    }
}

/// Returns the growth of a window of `bytes`, limited to the permitted sizes.
fn growth_for(bytes: u64) -> u64 {
    bytes.min(MAX_WINDOW.into()).saturating_sub(INITIAL_WINDOW.into())
}

impl Drop for FlowControl {
    fn drop(&mut self) {
        self.shrink_window(0);
    }
}

impl Drop for BufferGuard {
    fn drop(&mut self) {
        self.flow.release(self.bytes);
    }
}

impl Drop for ReadGuard {
    fn drop(&mut self) {
        self.node.read_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_memory_defers_reading_unless_a_reply_is_blocked() {
        let memory = MemoryBudget::new(8 * OVERLOADED_HIGH_WATERMARK);
        let node = Arc::new(NodeFlowControl::new(memory.clone()));
        let [busy, idle] = [(); 2].map(|()| FlowControl::new(node.clone()));
        let modes = || [&busy, &idle].map(|flow| flow.read_mode(Waker::noop()));
        let buffers = [
            busy.track_buffered(2 * OVERLOADED_HIGH_WATERMARK),
            idle.track_buffered(1),
        ];
        assert_eq!(memory.used(), 2 * OVERLOADED_HIGH_WATERMARK + 1);
        let blocked = busy.track_blocked_reply();
        assert_eq!(modes(), [ReadMode::Throttled, ReadMode::Unlimited]);
        drop(blocked);
        assert_eq!(modes(), [ReadMode::Deferred, ReadMode::Unlimited]);
        drop(buffers);
        assert_eq!((modes(), memory.used()), ([ReadMode::Unlimited; 2], 0));
    }

    #[test]
    fn windows_share_node_budget() {
        let node = Arc::new(NodeFlowControl::default());
        let mut flows: Vec<_> = (0..20).map(|_| FlowControl::new(node.clone())).collect();
        flows.iter().for_each(|flow| flow.grow_window(u64::MAX));
        let growth = flows.iter().map(|flow| u64::from(flow.window() - INITIAL_WINDOW));
        assert_eq!(growth.sum::<u64>(), NODE_MAX_WINDOW_GROWTH);
        let last = flows.pop().unwrap();
        assert_eq!((flows[0].window(), last.window()), (MAX_WINDOW, INITIAL_WINDOW));
        flows[0].shrink_window(0);
        last.grow_window(u64::MAX);
        assert_eq!((flows[0].window(), last.window()), (INITIAL_WINDOW, MAX_WINDOW));
        drop((flows, last));
        assert_eq!(node.window_growth(), 0);
    }

    #[test]
    fn grown_window_can_be_buffered_and_stays_in_budget_meanwhile() {
        let node = Arc::new(NodeFlowControl::default());
        let flow = FlowControl::new(node.clone());
        let throttling = flow.track_buffered(HIGH_WATERMARK);
        flow.grow_window(u64::MAX);
        assert_eq!(node.window_growth(), 0, "a throttled connection must not grow");
        drop(throttling);
        flow.grow_window(u64::MAX);
        let window = u64::from(MAX_WINDOW);
        let mut buffers = Vec::new();
        for (bytes, expected) in [
            (window / 2 - 1, ReadMode::Unlimited),
            (window * 3 / 2, ReadMode::Throttled),
            (window / 2, ReadMode::Paused),
        ] {
            buffers.push(flow.track_buffered(bytes));
            flow.shrink_window(0);
            assert_eq!(flow.read_mode(Waker::noop()), expected);
            assert_eq!(node.window_growth(), window - u64::from(INITIAL_WINDOW));
        }
    }
}
