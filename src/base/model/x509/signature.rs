//! Verifies signatures on certificates and CRLs, using the algorithms that rustls supports.

use argosy_util::error::explained;
use der::asn1::{BitStringRef, SequenceRef};
use der::{Decode, Reader, SliceReader};
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::SignatureVerificationAlgorithm;

/// An unacceptable signature on a certificate or CRL. The message follows a field name.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SignatureError {
    #[error("is truncated or malformed")]
    Malformed,
    #[error("has a weak or unknown signature algorithm")]
    #[hint("use SHA-256 or better with RSA, ECDSA or Ed25519")]
    WeakAlgorithm,
    #[error("is not signed by that key")]
    WrongKey,
}

/// The outer structure of a certificate or CRL: the signed data, the signature algorithm and the signature.
struct SignedData<'a> {
    message: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> SignedData<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut fields = sequence_fields(bytes).ok()?;
        Some(Self {
            message: fields.tlv_bytes().ok()?,
            algorithm: fields.decode::<&SequenceRef>().ok()?.as_bytes(),
            signature: fields.decode::<BitStringRef<'_>>().ok()?.as_bytes()?,
        })
    }

    /// Returns the verifiers for the signature algorithm. There are none if it is weak or unknown.
    fn verifiers(&self) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        let known = aws_lc_rs::default_provider().signature_verification_algorithms.all;
        known
            .iter()
            .copied()
            .filter(|verifier| verifier.signature_alg_id().as_ref() == self.algorithm)
    }
}

/// Checks that `signed`, a certificate or CRL in DER, uses a signature algorithm that clients accept. Does not verify
/// the signature.
///
/// # Errors
/// Fails if `signed` is malformed, or if the algorithm is weak or unknown.
pub fn check_signature_algorithm(signed: &[u8]) -> Result<(), SignatureError> {
    let signed = SignedData::parse(signed).ok_or(SignatureError::Malformed)?;
    signed
        .verifiers()
        .next()
        .map(|_| ())
        .ok_or(SignatureError::WeakAlgorithm)
}

/// Verifies that `signed`, a certificate or CRL in DER, is signed by the key `spki`, a SubjectPublicKeyInfo in DER.
///
/// # Errors
/// Fails if either input is malformed, the algorithm is weak or unknown, or the signature does not match.
pub fn verify_signature(signed: &[u8], spki: &[u8]) -> Result<(), SignatureError> {
    check_signature_algorithm(signed)?;
    let signed = SignedData::parse(signed).ok_or(SignatureError::Malformed)?;
    let (key_algorithm, key) = public_key(spki).ok_or(SignatureError::Malformed)?;
    let is_valid = signed
        .verifiers()
        .filter(|verifier| verifier.public_key_alg_id().as_ref() == key_algorithm)
        .any(|verifier| verifier.verify_signature(key, signed.message, signed.signature).is_ok());
    is_valid.then_some(()).ok_or(SignatureError::WrongKey)
}

/// Splits a SubjectPublicKeyInfo into the contents of its AlgorithmIdentifier and the public key.
pub(super) fn public_key(spki: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = sequence_fields(spki).ok()?;
    let algorithm: &SequenceRef = fields.decode().ok()?;
    let key: BitStringRef<'_> = fields.decode().ok()?;
    Some((algorithm.as_bytes(), key.as_bytes()?))
}

/// Returns a reader of the fields of the SEQUENCE with which `bytes` starts.
pub(super) fn sequence_fields(bytes: &[u8]) -> der::Result<SliceReader<'_>> {
    let (sequence, _) = <&SequenceRef>::from_der_partial(bytes)?;
    SliceReader::new(sequence.as_bytes())
}
