//! Session fixtures for the tests of other crates.

use argosy_model::clock::UnixMillis;
use argosy_model::identity::ExternalIdentity;
use argosy_model::ids::Name;

use super::{Credential, NewSession, Principal};

/// Returns the parameters of an SFTP password session of `alice`, with limits high enough for many sessions.
pub fn new() -> NewSession {
    NewSession {
        tenant: None,
        principal: Principal::local(
            Name::parse("alice").unwrap(),
            Credential::Password { hash_digest: [0; 32] },
        ),
        service: Name::parse("sftp").unwrap(),
        protocol: "sftp",
        peer: "127.0.0.1:4000".parse().unwrap(),
        gateway: None,
        started_at: UnixMillis(0),
        max_account_sessions: None,
        max_service_sessions: 1000,
    }
}

/// Returns the principal of a user of an identity provider who logged in with a password.
pub fn external(provider: &str, username: &str) -> Principal {
    let [provider, username] = [provider, username].map(|name| Name::parse(name).unwrap());
    let identity = ExternalIdentity::new(provider, username, UnixMillis(0));
    Principal::external(identity, Credential::Password { hash_digest: [0; 32] })
}
