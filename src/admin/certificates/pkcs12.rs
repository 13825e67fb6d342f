//! Reads a private key and its certificate chain from a PKCS#12 file (RFC 7292).
//!
//! Only PBES2 with PBKDF2 (RFC 8018) is supported, which OpenSSL 3, Java 11 and recent Windows versions write.

use argosy_model::x509::limits::CHAIN_MAX;
use argosy_model::x509::{Certificate, Facts, X509ParseError, der, is_signed_by};
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error as KeystoreError;
use pkcs5::der::Decode;
use pkcs5::pbes2;
use zeroize::Zeroizing;

use super::limits::{PKCS12_ITERATIONS_MAX, PKCS12_PARTS_MAX};
use super::{Pair, TlsKeyError, import_private, pem};

const OCTET_STRING: u8 = 0x04;
/// The DER encoding of the PBES2 object identifier.
const PBES2: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
/// The common prefix of the identifiers of the legacy ciphers (RFC 7292, appendix C).
const LEGACY_PBE: &[u8] = b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01";

/// An unusable PKCS#12 file. The message follows a field name and never contains key material.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Pkcs12Error {
    #[error("is not a PKCS#12 file in DER form")]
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
        "needs too many iterations to derive its keys; the limits are 1000000 per key and {PKCS12_ITERATIONS_MAX} in total"
    )]
    TooManyIterations,
    #[error("has more than {PKCS12_PARTS_MAX} parts")]
    TooManyParts,
    #[error("holds {0} private keys; one is needed")]
    KeyCount(usize),
    #[error("holds a private key that {0}")]
    Key(#[from] TlsKeyError),
    #[error("holds a certificate that {0}")]
    Certificate(#[from] X509ParseError),
    #[error("holds no certificate of its private key")]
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
pub fn open(file: &[u8], password: &str) -> Result<(Vec<Certificate>, Pair), Pkcs12Error> {
    // The MAC key is derived from a BMPString (RFC 7292, appendix B.1).
    if password.chars().any(|character| character.len_utf16() > 1) {
        return Err(Pkcs12Error::UnsupportedPassword);
    }
    Cost::default().add(file, password)?;
    let archive = Pkcs12Archive::from_pkcs12(file, password)?;
    if archive.keys.len() + archive.certs.len() + archive.secrets.len() > PKCS12_PARTS_MAX {
        return Err(Pkcs12Error::TooManyParts);
    }
    let [bag] = archive.keys.as_slice() else {
        return Err(Pkcs12Error::KeyCount(archive.keys.len()));
    };
    let pair = import_private(&Zeroizing::new(pem::write("PRIVATE KEY", bag.key.as_der())))?;
    let certificates = archive.certs.iter().map(|bag| Certificate::read(bag.cert.as_der()));
    Ok((chain(certificates.collect::<Result<_, _>>()?, &pair.public)?, pair))
}

/// The key derivations that a file requires.
///
/// `p12-keystore` limits each derivation but not their number, and allows scrypt with 1 GiB of memory. A small hostile
/// file could keep it busy for hours, so the total is checked first.
#[derive(Default)]
struct Cost {
    derivations: usize,
    iterations: u32,
}

impl Cost {
    /// Adds every PBES2 derivation in `bytes`, including those inside encrypted parts.
    ///
    /// DER has only one encoding of an identifier, so a byte search finds every use of it.
    fn add(&mut self, bytes: &[u8], password: &str) -> Result<(), Pkcs12Error> {
        for rest in (0..bytes.len()).map(|at| &bytes[at..]) {
            if rest.starts_with(LEGACY_PBE) {
                return Err(Pkcs12Error::LegacyEncryption);
            }
            let Some(element) = rest.strip_prefix(PBES2).and_then(der::element) else {
                continue;
            };
            let scheme = pbes2::Parameters::from_der(element.whole).map_err(|_| Pkcs12Error::UnsupportedAlgorithm)?;
            let kdf = scheme.kdf.pbkdf2().ok_or(Pkcs12Error::UnsupportedAlgorithm)?;
            self.derivations += 1;
            self.iterations = self.iterations.saturating_add(kdf.iteration_count);
            if self.derivations > PKCS12_PARTS_MAX {
                return Err(Pkcs12Error::TooManyParts);
            }
            if self.iterations > PKCS12_ITERATIONS_MAX {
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

/// The certificate of the key, then each that signed the one before, as far as they are there.
fn chain(mut certificates: Vec<Certificate>, public: &[u8]) -> Result<Vec<Certificate>, Pkcs12Error> {
    let own = take(&mut certificates, |one| one.spki == public);
    let mut chain = vec![own.ok_or(Pkcs12Error::NoLeafCertificate)?];
    while chain.len() < CHAIN_MAX {
        let Some(below) = chain.last() else { break };
        let Some(facts) = below.facts().filter(|below| !below.is_self_issued()) else {
            break;
        };
        let above = take(&mut certificates, |one| {
            one.subject_der == facts.issuer_der && is_signed_by(below.der(), &one.spki).is_ok()
        });
        let Some(above) = above else { break };
        chain.push(above);
    }
    Ok(chain)
}

/// Takes out the certificate that fits. Of several, as after a renewal or where two authorities signed one key, the one
/// that holds longest.
fn take(certificates: &mut Vec<Certificate>, fits: impl Fn(&Facts) -> bool) -> Option<Certificate> {
    let all = certificates.iter().enumerate();
    let fitting = all.filter_map(|(at, one)| Some((at, one.facts().filter(|facts| fits(facts))?.not_after)));
    let (at, _) = fitting.max_by_key(|(_, end)| *end)?;
    Some(certificates.swap_remove(at))
}

#[cfg(test)]
mod tests {
    use argosy_model::x509::testing::{anchor, issued, issuer, issuer_below, signed_anew};
    use pkcs5::der::Encode;

    use super::*;

    #[test]
    fn of_several_certificates_of_an_authority_the_one_that_signed_and_holds_longest_is_in_the_chain() {
        let (old, new) = (issuer("Old"), issuer("New"));
        let (middle, namesake) = (issuer_below(&new, "Middle"), issuer_below(&new, "Middle"));
        let own = issued(&middle, "files.example.org", |_| {}).certificate;
        let expected = vec![own.clone(), anchor(&middle), anchor(&new)];
        let public = own.facts().unwrap().spki.clone();
        let mut all = vec![
            anchor(&namesake),
            signed_anew(&middle, "Middle", &old, 2025),
            anchor(&old),
        ];
        all.extend(expected.iter().rev().cloned());
        for _ in 0..all.len() {
            all.rotate_left(1);
            assert_eq!(chain(all.clone(), &public).unwrap(), expected);
        }
    }

    /// Returns PBES2 parameters and their encoding, preceded by the identifier.
    fn pbes2(iterations: u32) -> (pbes2::Parameters, Vec<u8>) {
        let scheme = pbes2::Parameters::generate_pbkdf2_sha256_aes256cbc(iterations, b"saltsalt", [0; 16]).unwrap();
        let encoded = [PBES2, &scheme.to_der().unwrap(), &[OCTET_STRING, 0]].concat();
        (scheme, encoded)
    }

    #[test]
    fn the_total_cost_of_key_derivations_is_limited() {
        let error = |file: &[u8]| open(file, "secret").err().unwrap();
        let costly = pbes2(1_000_000).1.repeat(5);
        assert!(matches!(error(&costly), Pkcs12Error::TooManyIterations));
        assert!(matches!(
            error(&pbes2(1).1.repeat(PKCS12_PARTS_MAX + 1)),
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
