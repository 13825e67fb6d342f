//! Reads a private key and its certificate chain from a PKCS#12 file (RFC 7292).
//!
//! Supports PBES2 with PBKDF2 (RFC 8018), and the legacy schemes with 3DES and 40-bit RC2 that Windows and `openssl
//! pkcs12 -legacy` write.

use argosy_model::x509::{Certificate, X509ParseError};
use argosy_util::error::explained;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use der::asn1::AnyRef;
use der::{Decode, Tag, Tagged};
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error as KeystoreError;
use pkcs5::pbes2;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::pbe_params::Pkcs12PbeParams;
use sha1::Sha1;
use zeroize::Zeroizing;

use super::limits::{MAX_PKCS12_ITERATIONS, MAX_PKCS12_PARTS};
use super::{TlsKeyError, TlsKeyPair, chain, import_private_key, pem};

/// The DER encoding of the PBES2 object identifier.
const PBES2: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
/// The DER encodings of the identifiers of the supported legacy schemes (RFC 7292, appendix C).
const LEGACY_3DES: &[u8] = b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x03";
const LEGACY_RC2: &[u8] = b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x06";

/// An unusable PKCS#12 file. The message follows a field name and never contains key material.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Pkcs12Error {
    #[error("is not a PKCS#12 file in DER format")]
    Malformed(#[source] KeystoreError),
    #[error("cannot be opened: the password is wrong, or the file is damaged")]
    WrongPassword,
    #[error("has a password with an emoji or another character above U+FFFF")]
    #[hint("export it again with another password")]
    UnsupportedPassword,
    #[error("uses an unsupported encryption or MAC algorithm")]
    #[hint("export it again with AES or 3DES")]
    UnsupportedAlgorithm,
    #[error("is protected by a certificate instead of a password, which is not supported")]
    PublicKeyMode,
    #[error(
        "needs too many iterations to derive its keys; the limits are 1000000 per key and {MAX_PKCS12_ITERATIONS} \
         in total"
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
            KeystoreError::MacError(_) | KeystoreError::Pkcs5Error(_) | KeystoreError::UnpadError => {
                Self::WrongPassword
            }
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
    let mut certificates = certificates.collect::<Result<Vec<_>, _>>()?;
    let chain = chain::take_path(&mut certificates, &pair.public).ok_or(Pkcs12Error::NoLeafCertificate)?;
    Ok((chain, pair))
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
    /// Adds every derivation in `bytes`, including those inside encrypted parts.
    ///
    /// DER has only one encoding of an identifier, so a byte search finds every use of it.
    fn add(&mut self, bytes: &[u8], password: &str) -> Result<(), Pkcs12Error> {
        for rest in (0..bytes.len()).map(|index| &bytes[index..]) {
            let parameters_of = |id: &[u8]| rest.strip_prefix(id);
            if let Some(parameters) = parameters_of(PBES2) {
                let (scheme, following) =
                    pbes2::Parameters::from_der_partial(parameters).map_err(|_| Pkcs12Error::UnsupportedAlgorithm)?;
                self.count(
                    scheme
                        .kdf
                        .pbkdf2()
                        .ok_or(Pkcs12Error::UnsupportedAlgorithm)?
                        .iteration_count,
                )?;
                if let Some(encrypted) = encrypted_bags(following) {
                    let bags = scheme.decrypt(password, encrypted);
                    self.add(&Zeroizing::new(bags.map_err(|_| Pkcs12Error::WrongPassword)?), password)?;
                }
            } else if let Some(parameters) = parameters_of(LEGACY_3DES) {
                self.add_legacy::<des::TdesEde3>(parameters, 24, password)?;
            } else if let Some(parameters) = parameters_of(LEGACY_RC2) {
                self.add_legacy::<rc2::Rc2>(parameters, 5, password)?;
            }
        }

        Ok(())
    }

    /// Adds a use of the legacy scheme with the cipher `C`, and the derivations in the part that it encrypts.
    fn add_legacy<C: BlockCipherDecrypt + KeyInit>(
        &mut self,
        parameters: &[u8],
        key_bytes: usize,
        password: &str,
    ) -> Result<(), Pkcs12Error> {
        let (scheme, following) =
            Pkcs12PbeParams::from_der_partial(parameters).map_err(|_| Pkcs12Error::UnsupportedAlgorithm)?;
        self.count(scheme.iterations.unsigned_abs())?;

        let Some(encrypted) = encrypted_bags(following) else {
            return Ok(());
        };

        let decrypt = |password: &[u8]| {
            let derive = |purpose, bytes| {
                derive_key::<Sha1>(password, scheme.salt.as_bytes(), purpose, scheme.iterations, bytes).ok()
            };
            let key = Zeroizing::new(derive(Pkcs12KeyType::EncryptionKey, key_bytes)?);
            let cipher = cbc::Decryptor::<C>::new_from_slices(&key, &derive(Pkcs12KeyType::Iv, 8)?).ok()?;
            cipher.decrypt_padded_vec::<Pkcs7>(encrypted).ok().map(Zeroizing::new)
        };

        let terminated = Zeroizing::new(
            password
                .encode_utf16()
                .chain([0])
                .flat_map(u16::to_be_bytes)
                .collect::<Vec<_>>(),
        );

        // An empty password is also tried without its terminator.
        let decrypted = [
            decrypt(&terminated),
            password.is_empty().then(|| decrypt(&[])).flatten(),
        ];

        if decrypted.iter().all(Option::is_none) {
            return Err(Pkcs12Error::WrongPassword);
        }
        decrypted.iter().flatten().try_for_each(|bags| self.add(bags, password))
    }

    fn count(&mut self, iterations: u32) -> Result<(), Pkcs12Error> {
        self.derivations += 1;
        self.iterations = self.iterations.saturating_add(iterations);
        if self.derivations > MAX_PKCS12_PARTS {
            return Err(Pkcs12Error::TooManyParts);
        }
        if self.iterations > MAX_PKCS12_ITERATIONS {
            return Err(Pkcs12Error::TooManyIterations);
        }
        Ok(())
    }
}

/// Returns the contents of the element that follows the parameters of a scheme, unless it is an OCTET STRING, which is an
/// encrypted key. Anything else is a list of bags, which may be encrypted again.
fn encrypted_bags(following: &[u8]) -> Option<&[u8]> {
    let (next, _) = AnyRef::from_der_partial(following).ok()?;
    (next.tag() != Tag::OctetString).then_some(next.value())
}

#[cfg(test)]
mod tests {
    use argosy_model::x509::testing::{anchor, cross_sign, intermediate_issuer, issue, issuer};
    use cbc::cipher::BlockModeEncrypt;
    use der::Encode;

    use super::*;

    #[test]
    fn chain_uses_signing_issuer_that_expires_last() {
        let old = issuer("Old");
        let new = issuer("New");
        let intermediate = intermediate_issuer(&new, "Middle");
        let same_name = intermediate_issuer(&new, "Middle");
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
            assert_eq!(chain::take_path(&mut all.clone(), &public).unwrap(), expected);
        }
    }

    /// Returns PBES2 parameters and their encoding, preceded by the identifier.
    fn pbes2(iterations: u32) -> (pbes2::Parameters, Vec<u8>) {
        let scheme = pbes2::Parameters::generate_pbkdf2_sha256_aes256cbc(iterations, b"saltsalt", [0; 16]).unwrap();
        let empty_octet_string = b"\x04\x00";
        let encoded = [PBES2, &scheme.to_der().unwrap(), empty_octet_string].concat();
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

        // The same, in a part with legacy encryption and one iteration.
        let derive = |purpose, bytes| derive_key::<Sha1>(b"\0s\0e\0c\0r\0e\0t\0\0", b"s", purpose, 1, bytes).unwrap();
        let key = derive(Pkcs12KeyType::EncryptionKey, 24);
        let iv = derive(Pkcs12KeyType::Iv, 8);
        let cipher = cbc::Encryptor::<des::TdesEde3>::new_from_slices(&key, &iv).unwrap();
        let encrypted = cipher.encrypt_padded_vec::<Pkcs7>(&costly);
        let length = u16::try_from(encrypted.len()).unwrap().to_be_bytes();
        let nested = [
            LEGACY_3DES,
            b"\x30\x06\x04\x01s\x02\x01\x01\x80\x82",
            &length,
            &encrypted,
        ]
        .concat();
        assert!(matches!(error(&nested), Pkcs12Error::TooManyIterations));
        let million_iterations = [LEGACY_RC2, b"\x30\x08\x04\x01s\x02\x03\x0f\x42\x40\x04\x00"].concat();
        assert!(matches!(
            error(&million_iterations.repeat(5)),
            Pkcs12Error::TooManyIterations
        ));

        let scrypt = pbes2::Parameters::generate_scrypt_aes256cbc(Default::default(), b"saltsalt", [0; 16]).unwrap();
        let scrypt = [PBES2, &scrypt.to_der().unwrap()].concat();
        assert!(matches!(error(&scrypt), Pkcs12Error::UnsupportedAlgorithm));
    }
}
