//! The limits of requests that clients need to know.

use argosy_model::units::TimeSpan;

/// Maximum number of objects per page.
pub const MAX_PAGE_SIZE: usize = 5_000;
/// Maximum length of a name pattern or filter value, in bytes.
pub const MAX_FILTER_BYTES: usize = 256;
/// Maximum number of folders that one request creates for an account.
pub const MAX_CREATED_FOLDERS: usize = 10;
/// Maximum size of the body of a sign-in or of a change to one's own credentials, in bytes.
pub const MAX_SIGN_IN_BODY_BYTES: usize = 16 * 1024;
/// Time for using a one-time link to the console.
pub const LINK_LIFETIME: TimeSpan = TimeSpan::mins(30);
