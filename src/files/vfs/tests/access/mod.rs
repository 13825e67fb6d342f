//! Tests of who may do what.

mod external;
mod permissions;
pub(super) mod restricted;
