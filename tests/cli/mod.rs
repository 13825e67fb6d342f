//! Tests of the command-line interface, `argosy demo` and the tutorial.

mod apply;
mod command_line;
mod demo;
mod follow;
mod history;
mod ordinary_user;
pub(super) mod profiles;
pub mod tutorial;
mod windows;
