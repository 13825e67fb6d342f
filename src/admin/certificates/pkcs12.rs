//! Reads a private key and its certificate chain from a PKCS#12 file (RFC 7292).
//!
//! Only PBES2 with PBKDF2 (RFC 8018) is supported, which OpenSSL 3, Java 11 and recent Windows versions write.

use argosy_model::x509::limits::MAX_CHAIN_LENGTH;
use argosy_model::x509::{Certificate, CertificateMetadata, X509ParseError, der, verify_signature};
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error as KeystoreError;
use pkcs5::der::Decode;
use pkcs5::pbes2;
use zeroize::Zeroizing;

use super::limits::{MAX_PKCS12_ITERATIONS, MAX_PKCS12_PARTS};
use super::{TlsKeyError, TlsKeyPair, import_private_key, pem};

const OCTET_STRING: u8 = 0x04;
/// The DER encoding of the PBES2 object identifier.
const PBES2: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
/// The common prefix of the identifiers of the legacy ciphers (RFC 7292, appendix C).
const LEGACY_PBE: &[u8] = b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01";

/// An unusable PKCS#12 file. The message follows a field name and never contains key material.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Pkcs12Error {
    #[error("is not a PKCS#12 file in DER format")]
    Malformed(#[source] KeystoreError),
    #[error("cannot be opened: the password is wrong, or the file is damaged")]
    WrongPassword,
    #[error("has a password with an emoji or another character above U+FFFF; export it again with another password")]
    UnsupportedPassword,
    #[error(
        "uses legacy PKCS#12 encryption (3DES or RC2), which is not supported; convert it with `openssl pkcs12 \
         -legacy -in OLD.p12 -nodes -out PLAIN.pem && openssl pkcs12 -export -in PLAIN.pem -out NEW.p12 && rm \
         PLAIN.pem`, or have Windows export it as AES256-SHA256"
    )]
    LegacyEncryption,
    #[error("uses an unsupported encryption or MAC algorithm; use AES with PBKDF2, and an HMAC with SHA-2")]
    UnsupportedAlgorithm,
    #[error("is protected by a certificate instead of a password, which is not supported")]
    PublicKeyMode,
    #[error(
        "needs too many iterations to derive its keys; the limits are 1000000 per key and {MAX_PKCS12_ITERATIONS} in total"
    )]
    TooManyIterations,
    #[error("has more than {MAX_PKCS12_PARTS} parts")]
    TooManyParts,
    #[error("contains {0} private keys; exactly one is required")]
    KeyCount(usize),
    #[error("contains a private key that {0}")]
    Key(#[from] TlsKeyError),
    #[error("contains a certificate that {0}")]
    Certificate(#[from] X509ParseError),
    #[error("contains no certificate for its private key")]
    NoLeafCertificate,
}

impl From<KeystoreError> for Pkcs12Error {
    fn from(error: KeystoreError) -> Self {
        match error {
            KeystoreError::MacError(_) | KeystoreError::Pkcs5Error(_) => Self::WrongPassword,
            KeystoreError::UnsupportedEncryptionScheme | KeystoreError::UnsupportedMacAlgorithm => {
                Self::UnsupportedAlgorithm
            }
            KeystoreError::UnsupportedContentType => Self::PublicKeyMode,
            KeystoreError::InvalidParameters => Self::TooManyIterations,
            error => Self::Malformed(error),
        }
    }
}

/// Returns the certificate chain, leaf first, and the key pair.
pub fn open(file: &[u8], password: &str) -> Result<(Vec<Certificate>, TlsKeyPair), Pkcs12Error> {
    // The MAC key is derived from a BMPString (RFC 7292, appendix B.1).
    if password.chars().any(|character| character.len_utf16() > 1) {
        return Err(Pkcs12Error::UnsupportedPassword);
    }
    DerivationCost::default().add(file, password)?;
    let archive = Pkcs12Archive::from_pkcs12(file, password)?;
    if archive.keys.len() + archive.certs.len() + archive.secrets.len() > MAX_PKCS12_PARTS {
        return Err(Pkcs12Error::TooManyParts);
    }
    let [bag] = archive.keys.as_slice() else {
        return Err(Pkcs12Error::KeyCount(archive.keys.len()));
    };
    let pair = import_private_key(&Zeroizing::new(pem::encode("PRIVATE KEY", bag.key.as_der())))?;
    let certificates = archive.certs.iter().map(|bag| Certificate::parse(bag.cert.as_der()));
    Ok((
        build_chain(certificates.collect::<Result<_, _>>()?, &pair.public)?,
        pair,
    ))
}

/// The key derivations that a file requires.
///
/// `p12-keystore` limits each derivation but not their number, and allows scrypt with 1 GiB of memory. A small hostile
/// file could keep it busy for hours, so the total is checked first.
#[derive(Default)]
struct DerivationCost {
    derivations: usize,
    iterations: u32,
}

impl DerivationCost {
    /// Adds every PBES2 derivation in `bytes`, including those inside encrypted parts.
    ///
    /// DER has only one encoding of an identifier, so a byte search finds every use of it.
    fn add(&mut self, bytes: &[u8], password: &str) -> Result<(), Pkcs12Error> {
        for rest in (0..bytes.len()).map(|index| &bytes[index..]) {
            if rest.starts_with(LEGACY_PBE) {
                return Err(Pkcs12Error::LegacyEncryption);
            }
            let Some(element) = rest.strip_prefix(PBES2).and_then(der::element) else {
                continue;
            };
            let scheme = pbes2::Parameters::from_der(element.raw).map_err(|_| Pkcs12Error::UnsupportedAlgorithm)?;
            let kdf = scheme.kdf.pbkdf2().ok_or(Pkcs12Error::UnsupportedAlgorithm)?;
            self.derivations += 1;
            self.iterations = self.iterations.saturating_add(kdf.iteration_count);
            if self.derivations > MAX_PKCS12_PARTS {
                return Err(Pkcs12Error::TooManyParts);
            }
            if self.iterations > MAX_PKCS12_ITERATIONS {
                return Err(Pkcs12Error::TooManyIterations);
            }
            // An OCTET STRING is an encrypted key. Anything else is a list of bags, which may be encrypted again.
            if let Some(encrypted) = der::element(element.rest).filter(|next| next.tag != OCTET_STRING) {
                let bags = scheme.decrypt(password, encrypted.contents);
                self.add(&Zeroizing::new(bags.map_err(|_| Pkcs12Error::WrongPassword)?), password)?;
            }
        }
        Ok(())
    }
}

/// Builds the chain from the certificate for the key `public` through its issuers, as far as they are present.
fn build_chain(mut certificates: Vec<Certificate>, public: &[u8]) -> Result<Vec<Certificate>, Pkcs12Error> {
    let leaf = take_matching(&mut certificates, |candidate| candidate.spki == public);
    let mut chain = vec![leaf.ok_or(Pkcs12Error::NoLeafCertificate)?];
    while chain.len() < MAX_CHAIN_LENGTH {
        let Some(child) = chain.last() else { break };
        let Some(metadata) = child.metadata().filter(|child| !child.is_self_issued()) else {
            break;
        };
        let parent = take_matching(&mut certificates, |candidate| {
            candidate.subject_der == metadata.issuer_der && verify_signature(child.der(), &candidate.spki).is_ok()
        });
        let Some(parent) = parent else { break };
        chain.push(parent);
    }
    Ok(chain)
}

/// Removes and returns the certificate that matches. If several do, as after a renewal or cross-signing, picks the one
/// that expires last.
fn take_matching(
    certificates: &mut Vec<Certificate>,
    predicate: impl Fn(&CertificateMetadata) -> bool,
) -> Option<Certificate> {
    let all = certificates.iter().enumerate();
    let matching = all.filter_map(|(index, candidate)| {
        Some((
            index,
            candidate.metadata().filter(|metadata| predicate(metadata))?.not_after,
        ))
    });
    let (index, _) = matching.max_by_key(|(_, not_after)| *not_after)?;
    Some(certificates.swap_remove(index))
}

#[cfg(test)]
mod tests {
    use argosy_model::x509::testing::{anchor, cross_sign, intermediate_issuer, issue, issuer};
    use pkcs5::der::Encode;

    use super::*;

    #[test]
    fn chain_uses_signing_issuer_that_expires_last() {
        let (old, new) = (issuer("Old"), issuer("New"));
        let (intermediate, same_name) = (intermediate_issuer(&new, "Middle"), intermediate_issuer(&new, "Middle"));
        let leaf = issue(&intermediate, "files.example.org", |_| {}).certificate;
        let expected = vec![leaf.clone(), anchor(&intermediate), anchor(&new)];
        let public = leaf.metadata().unwrap().spki.clone();
        let mut all = vec![
            anchor(&same_name),
            cross_sign(&intermediate, "Middle", &old, 2025),
            anchor(&old),
        ];
        all.extend(expected.iter().rev().cloned());
        for _ in 0..all.len() {
            all.rotate_left(1);
            assert_eq!(build_chain(all.clone(), &public).unwrap(), expected);
        }
    }

    /// Returns PBES2 parameters and their encoding, preceded by the identifier.
    fn pbes2(iterations: u32) -> (pbes2::Parameters, Vec<u8>) {
        let scheme = pbes2::Parameters::generate_pbkdf2_sha256_aes256cbc(iterations, b"saltsalt", [0; 16]).unwrap();
        let encoded = [PBES2, &scheme.to_der().unwrap(), &[OCTET_STRING, 0]].concat();
        (scheme, encoded)
    }

    #[test]
    fn limits_total_key_derivation_cost() {
        let error = |file: &[u8]| open(file, "secret").err().unwrap();
        let costly = pbes2(1_000_000).1.repeat(5);
        assert!(matches!(error(&costly), Pkcs12Error::TooManyIterations));
        assert!(matches!(
            error(&pbes2(1).1.repeat(MAX_PKCS12_PARTS + 1)),
            Pkcs12Error::TooManyParts
        ));

        // The same derivations, hidden in an encrypted part.
        let (outer, mut nested) = pbes2(1);
        let encrypted = outer.encrypt("secret", &costly).unwrap();
        nested.truncate(nested.len() - 2);
        nested.extend([0x80, 0x82]);
        nested.extend(u16::try_from(encrypted.len()).unwrap().to_be_bytes());
        nested.extend(encrypted);
        assert!(matches!(error(&nested), Pkcs12Error::TooManyIterations));

        let scrypt = pbes2::Parameters::generate_scrypt_aes256cbc(Default::default(), b"saltsalt", [0; 16]).unwrap();
        let scrypt = [PBES2, &scrypt.to_der().unwrap()].concat();
        assert!(matches!(error(&scrypt), Pkcs12Error::UnsupportedAlgorithm));
    }
}
