//! Black-box tests that connect a client to an FTP service on a free port.

mod bad_input;
mod certificates;
mod client;
mod data_setup;
mod early_handshake;
mod fixture;
mod fuzz;
mod real_clients;
mod tls;
mod transfers;
mod verbs;
