//! Bounds of an SSH connection.

use std::time::Duration;

/// Channels open at one time in one connection.
pub const CHANNELS_MAX: usize = 10;
/// Channels of one connection that have ended by our own word, after which it ends with the next program if nothing
/// else is in use there: russh 0.67 keeps some 4 KiB of each until then. A client that runs a program for each file
/// connects anew by itself; one that is refused a channel takes it for the file's fault.
pub const CHANNELS_ENDED_MANY: usize = 2_000;
/// The same after which a further one is refused.
pub const CHANNELS_ENDED_MAX: usize = 10_000;
/// Refusals of further channels that russh has not said yet, after which the connection ends: it keeps some 4 KiB of
/// each while new keys are agreed on.
pub const REFUSALS_UNSAID_MAX: usize = 1_000;
/// From the exit status of such a last program to the end: OpenSSH loses what comes together with a connection's end.
pub const LAST_WORDS: Duration = Duration::from_millis(200);
/// Bytes of the largest SSH packet that we take (russh's own maximum).
pub const PACKET_BYTES: u32 = 65_535;
/// The least window of a client that sends whole packets only. russh fills a window up once less than half is left.
pub const WINDOW_WHOLE: u32 = 2 * (PACKET_BYTES + 1);
/// Messages to russh's loop that wait; each is at most one packet. All that wait are written together: with few of them
/// a download goes out in small writes, and waits for the loop between them.
pub const MESSAGES_MAX: usize = 16;
/// Bytes handed to russh that have not reached the socket.
pub const UNSENT_BYTES_MAX: u64 = 1024 * 1024;
/// The longest wait for the socket before a further reply is handed over all the same (its queue is bounded too).
pub const UNSENT_WAIT: Duration = Duration::from_secs(1);
/// Bytes that OpenSSH's client may have been sent and not passed on, beyond those on the line, before a reply waits: it
/// tells of every 128 KiB, and must not run dry meanwhile.
pub const BACKLOG_BYTES_MIN: u64 = 384 * 1024;
/// The rate by which those on the line are reckoned. From a round trip of 1.6 ms on they fill that client's window.
pub const BACKLOG_BYTES_PER_SECOND: u64 = 1024 * 1024 * 1024;
/// How long a reply waits for that at most, once in a channel.
pub const BACKLOG_WAIT: Duration = Duration::from_millis(100);
/// Bytes of a packet that only an upload fills; from then on no reply waits so.
pub const UPLOAD_PACKET_BYTES_MIN: usize = 16 * 1024;
/// The pause in which more of a fast upload comes together. The timer makes up to twice as much of it; the 2 MiB of
/// OpenSSH's window keep a client busy for longer.
pub const BATCH_PAUSE: Duration = Duration::from_millis(1);
/// Bytes that can be read at once after a pause if it has paid: more than the 256 KiB that some clients have under way
/// at most, who would only wait for us.
pub const BATCH_BYTES: usize = 288 * 1024;
/// Bytes after which a pause is tried again where the last one has not paid.
pub const BATCH_TRIED_BYTES: usize = 16 * 1024 * 1024;
/// How long a peer may take nothing of what it asked for.
pub const STALL_MAX: Duration = Duration::from_secs(600);
/// From the decision to end a connection to its cut.
pub const GOODBYE: Duration = Duration::from_millis(200);
/// From the cut to giving up on the task that served it.
pub const CUT_WAIT: Duration = Duration::from_secs(1);
/// Bytes asked for at least when the socket is read: a small packet then comes whole, with one call, and of a large one
/// little is copied once more.
pub const READ_BYTES_MIN: usize = 4 * 1024;
/// Bytes read beyond a large packet with the same call: the length of the next one, or a small one whole.
pub const BEYOND_BYTES: usize = 128;
/// The pause between reads of a strained connection.
pub const SLOW_READ: Duration = Duration::from_millis(2);
/// Answers of a keyboard-interactive step that are looked at; more are never asked for.
pub const ANSWERS_MAX: usize = 3;
/// How often a new password is asked for, within the tries of one connection.
pub const CHANGE_ROUNDS_MAX: u32 = 3;
/// Orders from the handler to the connection.
pub const ORDERS_MAX: usize = 8;
/// Keepalives without an answer.
pub const KEEPALIVES_MAX: usize = 3;
/// Bytes of a text to the peer's terminal.
pub const TEXT_BYTES_MAX: usize = 512;
/// A session in which nothing has moved for this long has nothing under way, and ends as soon as its service closes.
pub const DRAIN_QUIET: Duration = Duration::from_secs(2);
/// Bytes under one set of keys, at most (RFC 4253, 9; russh asserts it).
pub const REKEY_BYTES_MAX: u64 = 1 << 30;
/// Bytes that are gathered of what a program's channel received, before the next piece is begun.
pub const PIECE_BYTES: usize = 256 * 1024;
/// The same where they begin with so few.
pub const PIECE_BYTES_SMALL: usize = 4 * 1024;
