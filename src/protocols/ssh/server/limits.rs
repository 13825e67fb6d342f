//! Limits and timeouts of an SSH connection.

use std::time::Duration;

/// Maximum number of open channels per connection.
pub const MAX_CHANNELS: usize = 10;
/// Number of server-closed channels after which a connection is closed when its next program exits, unless something
/// else on it is in use.
///
/// russh 0.67 retains about 4 KiB for each such channel until the connection ends. A client that runs one program per
/// file reconnects automatically, whereas it would treat a rejected channel as a failure of that file.
pub const CLOSED_CHANNELS_SOFT_LIMIT: usize = 2_000;
/// Number of server-closed channels after which new channels are rejected.
pub const MAX_CLOSED_CHANNELS: usize = 10_000;
/// Maximum number of channel rejections that russh has not sent yet. Exceeding it closes the connection. russh retains
/// about 4 KiB for each during a key exchange.
pub const MAX_PENDING_REJECTIONS: usize = 1_000;
/// Delay between the last program's exit status and the disconnect. OpenSSH loses messages that arrive together with a
/// disconnect.
pub const EXIT_STATUS_DELAY: Duration = Duration::from_millis(200);
/// Maximum size of an incoming SSH packet (russh's own maximum).
pub const MAX_PACKET_BYTES: u32 = 65_535;
/// Minimum window for a client that sends only full packets. russh replenishes a window once less than half of it
/// remains.
pub const FULL_PACKET_WINDOW: u32 = 2 * (MAX_PACKET_BYTES + 1);
/// Ratio of the window to the data that arrives in one round trip. russh refills a window when half of it is used, so
/// only that half is certain to be in flight. The other factor of two leaves room for the rate to rise.
pub const WINDOW_GAIN: u64 = 4;
/// Longest round-trip time for which the window is sized. A client can inflate the measured time.
pub const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
/// Interval at which a window that has grown is reduced to the size that was needed.
pub const WINDOW_SHRINK_INTERVAL: Duration = Duration::from_secs(5);
/// Capacity of the message queue to russh's event loop. Each message is at most one packet.
///
/// All queued messages are written together. With a short queue, a download would go out in small writes and wait for
/// the loop between them.
pub const MAX_QUEUED_MESSAGES: usize = 16;
/// Maximum number of bytes passed to russh that have not reached the socket.
pub const MAX_UNSENT_BYTES: u64 = 1024 * 1024;
/// Maximum wait for the socket to drain before the next reply is passed to russh anyway. russh's queue is bounded too.
pub const UNSENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Backlog allowed for an OpenSSH client, in addition to the bytes in flight, before a reply must wait. The client
/// adjusts its window every 128 KiB and must not run out of data in between.
pub const MIN_BACKLOG_BYTES: u64 = 384 * 1024;
/// Assumed transfer rate for estimating the bytes in flight. At a round-trip time of 1.6 ms or more, the limit reaches
/// the size of OpenSSH's window.
pub const BACKLOG_BYTES_PER_SECOND: u64 = 1024 * 1024 * 1024;
/// Maximum wait for the backlog to shrink. After one timeout, the channel never waits again.
pub const BACKLOG_TIMEOUT: Duration = Duration::from_millis(100);
/// Size from which an incoming packet is assumed to be part of an upload. Such a packet disables the backlog limit.
pub const MIN_UPLOAD_PACKET_BYTES: usize = 16 * 1024;
/// Pause in reading that lets the packets of a fast upload accumulate. The timer may stretch it to twice as long, but
/// OpenSSH's 2 MiB window keeps a client busy for longer than that.
pub const BATCH_PAUSE: Duration = Duration::from_millis(1);
/// Number of bytes that must be readable after a pause for it to count as effective. This exceeds the 256 KiB that some
/// clients have in flight at most, because a pause would only stall them.
pub const MIN_BATCH_BYTES: usize = 288 * 1024;
/// Number of bytes to read after an ineffective pause before trying another.
pub const BATCH_RETRY_BYTES: usize = 16 * 1024 * 1024;
/// Maximum time that a peer may go without reading data that it requested.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// Time allowed for an orderly disconnect before the socket is aborted.
pub const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum wait for russh's task to finish after the socket is aborted.
pub const ABORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum size of a socket read. A small packet arrives in a single call, and little of a large one is copied twice.
pub const MIN_READ_BYTES: usize = 4 * 1024;
/// Number of bytes read past a large packet in the same call, enough for the next packet's length or a complete small
/// packet.
pub const OVERFLOW_BYTES: usize = 128;
/// Pause between reads while flow control throttles a connection.
pub const SLOW_READ_INTERVAL: Duration = Duration::from_millis(2);
/// The same while the node is low on memory.
pub const DEFERRED_READ_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of keyboard-interactive responses read from one message. The server never sends more prompts than
/// this.
pub const MAX_PROMPT_RESPONSES: usize = 3;
/// Maximum number of prompts for a new password during a login.
pub const MAX_NEW_PASSWORD_PROMPTS: u32 = 3;
/// Capacity of the notification queue from the handler to the connection task.
pub const MAX_QUEUED_NOTIFICATIONS: usize = 8;
/// Maximum length of an error message sent to the peer's terminal.
pub const MAX_ERROR_TEXT_BYTES: usize = 512;
/// Period of inactivity after which a session is assumed to have nothing in flight. Such a session is closed as soon as
/// its service drains.
pub const DRAIN_QUIET_PERIOD: Duration = Duration::from_secs(2);
/// Maximum number of bytes between key exchanges, which keeps the number of packets per key safe for every supported
/// cipher. russh asserts this limit.
const MAX_REKEY_BYTES: usize = 1 << 30;
/// The amount of data and the time after which the server starts a key exchange (RFC 4253, section 9).
pub const REKEY: russh::Limits = russh::Limits {
    rekey_write_limit: MAX_REKEY_BYTES,
    rekey_read_limit: MAX_REKEY_BYTES,
    rekey_time_limit: Duration::from_secs(3600),
};
/// Size of the buffers that collect a program's input.
pub const INPUT_BUFFER_BYTES: usize = 256 * 1024;
/// Size of an input buffer whose first data is shorter than this.
pub const SMALL_INPUT_BUFFER_BYTES: usize = 4 * 1024;

/// Number of keys that a client can offer without a signature, in addition to its login attempts.
pub const MAX_KEY_OFFERS: usize = 64;
