//! The admin API as types, shared by the server, the command line and the console.
//!
//! Each operation is declared once, with its method, path, role, request and response. The server derives routing,
//! authorization, validation and the OpenAPI document from that, and clients derive their requests.

#[macro_use]
pub mod operation;
pub mod limits;
mod operations;
pub mod options;
pub mod problem;

pub use operation::Operation;
pub use operations::*;
pub use problem::{Problem, ProblemCode};
