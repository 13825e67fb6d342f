//! Limits on what an import reads.

/// Maximum number of key files that an import reads for one account.
pub const MAX_IMPORTED_KEY_FILES: usize = 1_000;
/// Maximum nesting of `Include` in an imported `sshd_config`.
pub const MAX_INCLUDE_DEPTH: usize = 16;
/// Maximum number of files and directories whose modes an import checks for one account.
pub const MAX_SCANNED_ENTRIES: usize = 1_000_000;
/// Maximum depth of the directories whose modes an import checks.
pub const MAX_SCANNED_DEPTH: usize = 100;
/// Maximum number of columns of a CSV file.
pub const MAX_CSV_COLUMNS: usize = 100;
