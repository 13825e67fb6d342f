//! The server's messages of OpenSSH's extension for updating host keys (its file `PROTOCOL`, section 2.5).

use std::sync::Arc;

use ssh_encoding::Encode;
use ssh_key::{Algorithm, HashAlg, PrivateKey};

use crate::keys::PrivateKeyWithHashAlg;
use crate::server::Session;
use crate::{Error, msg};

const ANNOUNCEMENT: &str = "hostkeys-00@openssh.com";
pub(crate) const PROOF_REQUEST: &str = "hostkeys-prove-00@openssh.com";

/// What binds the proof of a host key to one connection.
pub struct Challenge {
    session_id: Vec<u8>,
    rsa_hash: Option<HashAlg>,
}

impl Challenge {
    /// Returns the encoded signature that proves the possession of `key`.
    pub fn sign(&self, key: &PrivateKey) -> Result<Vec<u8>, Error> {
        let mut message = Vec::new();
        PROOF_REQUEST.encode(&mut message)?;
        self.session_id.encode(&mut message)?;
        key.public_key().to_bytes()?.encode(&mut message)?;
        let signer = PrivateKeyWithHashAlg::new(Arc::new(key.clone()), self.rsa_hash);
        Ok(crate::helpers::sign_with_hash_alg(&signer, &message)?)
    }
}

impl Session {
    /// Sends the encoded public keys of the server. The client forgets those that are not listed.
    pub fn announce_host_keys(&mut self, keys: &[Vec<u8>]) -> Result<(), Error> {
        let mut header = vec![msg::GLOBAL_REQUEST];
        ANNOUNCEMENT.encode(&mut header)?;
        // No reply is wanted.
        header.push(0);
        self.send_strings(header, keys)
    }

    pub(crate) fn host_key_challenge(&self) -> Result<Challenge, Error> {
        let state = self.common.encrypted.as_ref().ok_or(Error::Inconsistent)?;
        let rsa_hash = match state.host_key_algorithm {
            Algorithm::Rsa { hash } => hash,
            _ => Some(HashAlg::Sha512),
        };
        Ok(Challenge {
            session_id: state.session_id.to_vec(),
            rsa_hash,
        })
    }

    pub(crate) fn send_host_key_proofs(&mut self, proofs: &[Vec<u8>]) -> Result<(), Error> {
        self.common.wants_reply = false;
        self.send_strings(vec![msg::REQUEST_SUCCESS], proofs)
    }

    fn send_strings(&mut self, mut packet: Vec<u8>, strings: &[Vec<u8>]) -> Result<(), Error> {
        for string in strings {
            string.encode(&mut packet)?;
        }
        let state = self.common.encrypted.as_mut().ok_or(Error::Inconsistent)?;
        push_packet!(state.write, state.write.extend_from_slice(&packet));
        Ok(())
    }
}
