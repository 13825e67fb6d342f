//! The keys and enrollment tokens of gateways.
//!
//! A token holds a private key whose public half the cluster knows. The gateway signs its own new key with it and then
//! discards it. The cluster accepts one such signature.

use argosy_util::crypto::{RandomError, random, sha256};
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

const TOKEN_PREFIX: &str = "argosy_gateway_";
const CHECKSUM_BYTES: usize = 4;
const PROOF_CONTEXT: &[u8] = b"argosy gateway enrollment 1\0";

/// An Ed25519 public key.
pub type PublicKey = [u8; 32];

/// An Ed25519 private key (RFC 8032, section 5.1.5).
pub struct PrivateKey {
    seed: Zeroizing<Vec<u8>>,
    pair: Ed25519KeyPair,
}

impl PrivateKey {
    /// Generates a key.
    pub fn generate() -> Result<Self, RandomError> {
        Self::from_bytes(&*Zeroizing::new(random::<32>()?)).ok_or(RandomError)
    }

    /// Restores a key from the result of [`as_bytes`](Self::as_bytes).
    pub fn from_bytes(seed: &[u8]) -> Option<Self> {
        Some(Self {
            pair: Ed25519KeyPair::from_seed_unchecked(seed).ok()?,
            seed: Zeroizing::new(seed.to_vec()),
        })
    }

    /// Returns the 32 secret bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.seed
    }

    /// Returns the public half.
    pub fn public(&self) -> PublicKey {
        self.pair.public_key().as_ref().try_into().unwrap_or_default()
    }

    /// Returns the key in PKCS #8 form.
    pub fn to_pkcs8(&self) -> Option<Vec<u8>> {
        Some(self.pair.to_pkcs8v1().ok()?.as_ref().to_vec())
    }
}

/// A one-time token with which a gateway is enrolled.
pub struct Token {
    /// Signs the gateway's key.
    pub key: PrivateKey,
    /// The key that the nodes will present.
    pub node_key: PublicKey,
}

impl Token {
    /// Returns the text that an administrator copies.
    pub fn encode(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new([self.key.as_bytes(), &self.node_key].concat());
        let checksum = sha256(&bytes);
        bytes.extend(&checksum[..CHECKSUM_BYTES]);
        let mut text = Zeroizing::new(TOKEN_PREFIX.to_owned());
        URL_SAFE_NO_PAD.encode_string(&bytes, &mut text);
        text
    }

    /// Parses the result of [`encode`](Self::encode). Returns `None` if it is incomplete or mistyped.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(text.trim().strip_prefix(TOKEN_PREFIX)?).ok()?);
        let (keys, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (seed, node_key) = keys.split_last_chunk()?;
        if !sha256(keys).starts_with(checksum) {
            return None;
        }
        Some(Self {
            key: PrivateKey::from_bytes(seed)?,
            node_key: *node_key,
        })
    }

    /// Returns the proof that the holder of `gateway_key` had this token.
    pub fn prove(&self, gateway_key: &PublicKey) -> Vec<u8> {
        let message = [PROOF_CONTEXT, gateway_key].concat();
        self.key.pair.sign(&message).as_ref().to_vec()
    }
}

/// Checks the result of [`Token::prove`] against the public half of the token's key.
pub fn is_valid_proof(token_key: &PublicKey, gateway_key: &PublicKey, proof: &[u8]) -> bool {
    let message = [PROOF_CONTEXT, gateway_key].concat();
    UnparsedPublicKey::new(&ED25519, token_key)
        .verify(&message, proof)
        .is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_detects_typos_and_proves_one_key() {
        let key = PrivateKey::generate().unwrap();
        let token_key = key.public();
        let node_key = [7; 32];
        let text = Token { key, node_key }.encode();
        for damaged in [
            &text[..text.len() - 4],
            &text[1..],
            &text.replacen("BwcH", "BwcI", 1).replacen("HBwc", "IBwc", 1),
        ] {
            assert!(Token::parse(damaged).is_none(), "{damaged}");
        }
        let token = Token::parse(&format!("{}\r\n", *text)).unwrap();
        assert_eq!(token.node_key, node_key);
        let proof = token.prove(&[1; 32]);
        assert!(is_valid_proof(&token_key, &[1; 32], &proof));
        assert!(!is_valid_proof(&token_key, &[2; 32], &proof));
    }
}
