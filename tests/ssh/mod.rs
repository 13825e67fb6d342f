//! SSH, SFTP and SCP.

mod bad_packets;
mod clients;
mod extensions;
mod handshake;
mod libraries;
pub(super) mod other_clients;
pub(super) mod scp;
mod scp_records;
mod settings;
