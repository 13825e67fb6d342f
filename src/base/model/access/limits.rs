//! Limits on the cost of an authorization decision. Limits on inheritance are in [`crate::catalog::limits`].

/// Maximum number of patterns examined for one folder move. If there are more, the move is denied.
pub const MAX_MOVE_PATTERNS: usize = 64;
/// Number of levels below a moved folder at which permissions are compared. Each pattern without `**` matches at one
/// depth.
pub const MOVE_CHECK_DEPTH: usize = 3;
