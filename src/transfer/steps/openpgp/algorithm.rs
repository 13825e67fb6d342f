//! Names public-key algorithms, and tells which of them are supported. The `pgp` crate parses more than those.

use pgp::crypto::ecc_curve::{ECCCurve, ecc_curve_from_oid};
use pgp::crypto::hash::HashAlgorithm;
use pgp::crypto::public_key::PublicKeyAlgorithm;
use pgp::ser::Serialize;
use pgp::types::{PublicParams, VerifyingKey};

use super::KeyError;

/// Minimum size of an RSA or DSA key.
const MIN_BITS: usize = 2048;

/// Returns the name of a public-key algorithm (RFC 9580, section 9.1).
pub(super) fn algorithm_name(algorithm: PublicKeyAlgorithm) -> String {
    let name = match algorithm {
        PublicKeyAlgorithm::RSA | PublicKeyAlgorithm::RSAEncrypt | PublicKeyAlgorithm::RSASign => "RSA",
        PublicKeyAlgorithm::Elgamal | PublicKeyAlgorithm::ElgamalEncrypt => "Elgamal",
        PublicKeyAlgorithm::DSA => "DSA",
        PublicKeyAlgorithm::ECDH => "ECDH",
        PublicKeyAlgorithm::ECDSA => "ECDSA",
        PublicKeyAlgorithm::EdDSALegacy => "EdDSALegacy",
        PublicKeyAlgorithm::X25519 => "X25519",
        PublicKeyAlgorithm::X448 => "X448",
        PublicKeyAlgorithm::Ed25519 => "Ed25519",
        PublicKeyAlgorithm::Ed448 => "Ed448",
        other => return format!("algorithm {}", u8::from(other)),
    };
    name.to_owned()
}

/// Returns the algorithm of a key with its curve or size.
pub(super) fn describe(key: &dyn VerifyingKey) -> String {
    let name = algorithm_name(key.algorithm());
    match (curve(key), modulus_bits(key)) {
        (Some(ECCCurve::Unknown(oid)), _) => format!("{name} with the curve {oid}"),
        (Some(curve), _) => format!("{name} with the curve {}", curve.name()),
        (None, Some(bits)) => format!("{name} with {bits} bits"),
        (None, None) if matches!(key.public_params(), PublicParams::Unknown { .. }) => {
            format!("{name} with unusual parameters")
        }
        (None, None) => name,
    }
}

fn curve(key: &dyn VerifyingKey) -> Option<ECCCurve> {
    match key.public_params() {
        PublicParams::ECDSA(parameters) => Some(parameters.curve()),
        PublicParams::ECDH(parameters) => Some(parameters.curve_params.curve()),
        PublicParams::EdDSALegacy(parameters) => Some(parameters.curve()),
        PublicParams::Unknown { data } if key.algorithm() == PublicKeyAlgorithm::ECDH => {
            let (length, rest) = data.split_first()?;
            ecc_curve_from_oid(rest.get(..usize::from(*length))?)
        }
        _ => None,
    }
}

/// Returns the size of an RSA or DSA key. It is rounded up to whole bytes, because some programs fall short by a bit.
pub(super) fn modulus_bits(key: &dyn VerifyingKey) -> Option<usize> {
    if !matches!(key.public_params(), PublicParams::RSA(_) | PublicParams::DSA(_)) {
        return None;
    }
    // The parameters start with the length of the modulus.
    let bytes = key.public_params().to_bytes().ok()?;
    Some(usize::from(u16::from_be_bytes(*bytes.first_chunk()?)).next_multiple_of(8))
}

/// Fails if the algorithm of a key is not supported.
pub(super) fn check_support(key: &dyn VerifyingKey) -> Result<(), KeyError> {
    use ECCCurve::{Curve25519Legacy, Ed25519Legacy, P256, P384, P521};
    let is_supported = match key.public_params() {
        PublicParams::ECDSA(parameters) => parameters.is_supported(),
        PublicParams::ECDH(parameters) => {
            matches!(parameters.curve_params.curve(), Curve25519Legacy | P256 | P384 | P521)
        }
        PublicParams::EdDSALegacy(parameters) => parameters.curve() == Ed25519Legacy,
        PublicParams::Elgamal(_) | PublicParams::Unknown { .. } => false,
        _ => true,
    };
    if is_supported {
        Ok(())
    } else {
        Err(KeyError::Unsupported(describe(key)))
    }
}

/// Fails if a key is too short to encrypt or sign with.
pub(super) fn check_strength(key: &dyn VerifyingKey) -> Result<(), KeyError> {
    match modulus_bits(key) {
        Some(bits) if bits < MIN_BITS => Err(KeyError::Unsupported(describe(key))),
        _ => Ok(()),
    }
}

/// Returns the name of the combination if the library cannot verify signatures of `key` that use `hash`.
pub(super) fn unsupported_hash(key: &dyn VerifyingKey, hash: HashAlgorithm) -> Option<String> {
    let min_bytes = match key.public_params() {
        PublicParams::EdDSALegacy(_) | PublicParams::Ed25519(_) => 32,
        PublicParams::Ed448(_) => 64,
        // RFC 9580, section 5.2.3.2. No hash is as long as the field of P-521.
        PublicParams::ECDSA(parameters) => parameters.field_size().unwrap_or(0).min(64),
        _ => 0,
    };
    match hash.digest_size() {
        Some(size) if size >= min_bytes => None,
        _ => Some(format!("the hash algorithm {hash} for {}", describe(key))),
    }
}
