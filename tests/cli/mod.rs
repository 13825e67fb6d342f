//! The command line and the demo.

mod command_line;
mod demo;
mod history;
mod profiles;
