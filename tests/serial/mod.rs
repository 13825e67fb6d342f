//! Tests that hold `serial`, for they measure time or memory, or load the machine.
//!
//! They stand together because tests run in the order of their names: the others make room once, and not for each.
//! One is in `folders`: it comes later, when the nodes have worked for a while.

mod faults;
mod memory;
mod quorum;
mod slow_http;
mod slow_sftp;
mod time;
