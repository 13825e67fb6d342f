//! Limits of the power-cut tests. A virtual machine without hardware acceleration is 10 to 30 times slower than the
//! host, so these values do not reflect the product's performance.

use std::time::Duration;

/// Size of the virtual disk in bytes, enough for all uploads of one seed.
pub const DISK_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// Memory of a virtual machine in MiB. The initramfs, with a debug build of about 200 MB, is in it twice while it is
/// unpacked, and can use only half of it.
pub const MEMORY_MIB: u32 = 1536;
/// Maximum size of an NBD request in bytes. QEMU never sends more.
pub const MAX_REQUEST_BYTES: u32 = 32 * 1024 * 1024;
/// Maximum size of an NBD negotiation option in bytes.
pub const MAX_OPTION_BYTES: u32 = 8 * 1024;
/// Maximum number of options that an NBD client may send.
pub const MAX_OPTIONS: u32 = 64;
/// Maximum time to wait for a flush that the power cut should interrupt.
pub const FLUSH_WAIT_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum time for QEMU to connect to its disk.
pub const DISK_CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time from power-on until the node is ready.
pub const BOOT_TIMEOUT: Duration = Duration::from_secs(240);
/// Timeout of one admin API request during setup or after a power cut.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of attempts to read back files or node histories.
pub const MAX_VERIFY_ATTEMPTS: usize = 8;
/// Maximum number of attempts to read a register. It is high because each attempt uses a timeout meant for machines
/// that are not emulated.
pub const MAX_READ_ATTEMPTS: usize = 40;
/// Number of files read back per SFTP session.
pub const DOWNLOADS_PER_LOGIN: usize = 25;
/// Minimum duration of the load before a power cut, in milliseconds.
pub const MIN_LOAD_MS: u64 = 6_000;
/// Maximum random addition to the load duration, in milliseconds.
pub const LOAD_JITTER_MS: u64 = 20_000;
/// Maximum delay from power-on to a power cut during startup, in milliseconds.
pub const MAX_STARTUP_CUT_DELAY_MS: u64 = 14_000;
/// Minimum age of a write before the `ack-before-flush` bug persists it.
pub const FORGETFUL_FLUSH_LAG: Duration = Duration::from_millis(1_500);
/// Number of uploads per SFTP session.
pub const UPLOADS_PER_LOGIN: usize = 6;
/// Maximum size of a small upload in bytes.
pub const MAX_SMALL_UPLOAD_BYTES: u64 = 96 * 1024;
