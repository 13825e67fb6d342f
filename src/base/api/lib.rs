//! The admin API as types, shared by the server, the command line and the console.
//!
//! Each operation is declared once, with its method, path, role, request and response. The server derives routing,
//! authorization, validation and the OpenAPI document from that, and clients derive their requests.

#[macro_use]
pub mod operation;
pub mod csv_import;
pub mod kinds;
pub mod limits;
mod open;
mod operations;
pub mod options;
pub mod problem;
pub mod review;
#[cfg(test)]
mod tests;
pub mod yaml;

pub use open::Open;
pub use operation::Operation;
pub use operations::*;
pub use problem::{Problem, ProblemCode};

/// The page of the console that redeems a one-time link.
pub const CONSOLE_LINK_PATH: &str = "/console/sign-in/link";

/// Returns the URL of a one-time link. The secret is in the fragment, which no proxy or link scanner sends in a request.
pub fn console_link_url(authority: &str, link: &str) -> String {
    format!("https://{authority}{CONSOLE_LINK_PATH}#{link}")
}
