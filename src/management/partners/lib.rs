//! A partner as a whole: the objects that it needs, its health, its sheet, and what disabling or deleting it does.
//!
//! These are functions of a view and of facts that the caller has gathered. They do no I/O; `admin` serves them.

pub mod alerts;
pub mod blueprint;
pub mod deletion;
pub mod disabled;
pub mod files;
pub mod folders;
pub mod health;
pub mod our_side;
pub mod scope;
pub mod sheet;
pub mod status;
