//! Tests of the command-line interface and `argosy demo`.

mod command_line;
mod demo;
mod history;
mod ordinary_user;
mod profiles;
