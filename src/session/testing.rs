//! Sessions for the tests of every room.

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

use super::{Credential, NewSession, Principal};

/// What a session of `alice` begins with, by SFTP and a password. Many may run.
pub fn new() -> NewSession {
    NewSession {
        principal: Principal {
            account: Name::parse("alice").unwrap(),
            credential: Credential::Password { hash_digest: [0; 32] },
        },
        service: Name::parse("sftp").unwrap(),
        protocol: "sftp",
        peer: "127.0.0.1:4000".parse().unwrap(),
        started_at: UnixMillis(0),
        account_max: None,
        service_max: 1000,
    }
}
