//! Flow control that limits the memory used for request data and file reads, per connection and per node.
//!
//! russh automatically refills a channel's window once half of it is used. A connection that has buffered too much is
//! therefore throttled: it is granted a tiny window (see [`FlowControl::window`]) and its socket is read slowly
//! ([`ReadMode::Throttled`]). Requests then arrive slowly, but the client's window adjustments still get through, which
//! prevents a deadlock. At the hard limit, reading stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;

use argosy_vfs::BufferPool;
use futures_util::task::AtomicWaker;

/// Window size of a new channel and of a connection that is not throttled, in bytes.
pub const FULL_WINDOW: u32 = 8 * 1024 * 1024;
/// Window size of a throttled connection, in bytes. It is just large enough to trigger a new window adjustment after
/// throttling ends.
pub const THROTTLED_WINDOW: u32 = 64;
/// Buffered bytes at which a connection is throttled.
pub const HIGH_WATERMARK: u64 = 4 * 1024 * 1024;
/// Buffered bytes at which throttling ends.
pub const LOW_WATERMARK: u64 = 2 * 1024 * 1024;
/// Buffered bytes at which reading from the socket stops.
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
    buffered: AtomicU64,
    read_bytes: AtomicU64,
    /// Reusable buffers for incoming packets.
    buffers: Arc<BufferPool>,
}

/// The rate at which a connection's socket may be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// Read at full speed.
    Unlimited,
    /// Read a small amount at a time.
    Throttled,
    /// Do not read.
    Paused,
}

/// Flow control state of one connection.
#[derive(Debug)]
pub struct FlowControl {
    buffered: AtomicU64,
    throttled: AtomicBool,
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

impl FlowControl {
    /// Creates the state for a new connection.
    pub fn new(node: Arc<NodeFlowControl>) -> Arc<Self> {
        Arc::new(Self {
            buffered: AtomicU64::new(0),
            throttled: AtomicBool::new(false),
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
        let node_buffered = self.node.buffered.fetch_add(bytes, Ordering::AcqRel) + bytes;
        let high = if node_buffered >= NODE_HIGH_WATERMARK {
            OVERLOADED_HIGH_WATERMARK
        } else {
            HIGH_WATERMARK
        };
        if buffered >= high {
            self.throttled.store(true, Ordering::Release);
        }
        BufferGuard {
            flow: self.clone(),
            bytes,
        }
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
            FULL_WINDOW
        }
    }

    /// Returns the current read mode. If reading is restricted, `waker` is woken when the restriction eases.
    pub fn read_mode(&self, waker: &Waker) -> ReadMode {
        if !self.throttled.load(Ordering::Acquire) {
            return ReadMode::Unlimited;
        }
        self.read_waker.register(waker);
        if !self.throttled.load(Ordering::Acquire) {
            ReadMode::Unlimited
        } else if self.buffered.load(Ordering::Acquire) >= MAX_BUFFERED_BYTES {
            ReadMode::Paused
        } else {
            ReadMode::Throttled
        }
    }

    fn release(&self, bytes: u64) {
        let before = self.buffered.fetch_sub(bytes, Ordering::AcqRel);
        self.node.buffered.fetch_sub(bytes, Ordering::AcqRel);
        let remaining = before - bytes;
        let overloaded = self.node.buffered.load(Ordering::Acquire) >= NODE_HIGH_WATERMARK;
        let low = if overloaded {
            OVERLOADED_HIGH_WATERMARK / 2
        } else {
            LOW_WATERMARK
        };
        let unthrottled = remaining <= low && self.throttled.swap(false, Ordering::AcqRel);
        if unthrottled || (before >= MAX_BUFFERED_BYTES && remaining < MAX_BUFFERED_BYTES) {
            self.read_waker.wake();
        }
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
