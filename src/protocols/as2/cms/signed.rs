//! Detached signatures (RFC 5652, section 5).

use argosy_model::catalog::As2Settings;
use argosy_model::catalog::tables::as2_messages::MAX_CLOCK_LEAD;
use argosy_model::clock::UnixMillis;
use argosy_model::x509::{Certificate, verify_signature};
use aws_lc_rs::digest;

use super::{
    DATA, PaddingDigests, SIGNED_DATA, content_of_type, issuer_and_serial, metadata, oid, parse_digest, rsa_identifier,
    take_version, unsupported,
};
use crate::ber::{
    Cursor, Element, FIRST, FOURTH, INTEGER, OCTETS, OID, SECOND, SEQUENCE, SET, THIRD, encode, malformed,
};
use crate::blob::Blob;
use crate::digest::Digest;
use crate::keys::{Identity, SignatureScheme};
use crate::{Error, Refusal};

const PKCS1_ARC: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01";
const X9_62_ARC: &[u8] = b"\x2a\x86\x48\xce\x3d";
const CONTENT_TYPE: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x03";
const MESSAGE_DIGEST: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x04";
const SIGNING_TIME: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x05";
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const VERSION_1: &[u8] = &[INTEGER, 1, 1];
const DEFAULT_SALT_BYTES: u16 = 20;
/// Maximum number of signers that are tried.
const MAX_SIGNERS: usize = 4;
/// Maximum number of included certificates that are checked.
const MAX_CERTIFICATES: usize = 8;

/// Returns a detached signature for the content whose digest is `hashed`.
pub fn sign(signer: &Identity, digest: Digest, hashed: &[u8], at: UnixMillis) -> Result<Vec<u8>, Error> {
    let time = at.to_rfc3339();
    let time = String::from_iter(time.chars().filter(char::is_ascii_digit).skip(2).take(12));

    let attribute = |name, value: Vec<u8>| encode(SEQUENCE, &[&oid(name), &encode(SET, &[&value])]);
    let mut attributes = [
        attribute(CONTENT_TYPE, oid(DATA)),
        attribute(SIGNING_TIME, encode(UTC_TIME, &[time.as_bytes(), b"Z"])),
        attribute(MESSAGE_DIGEST, encode(OCTETS, &[hashed])),
    ];
    attributes.sort();
    let attributes = attributes.concat();

    let value = signer.sign(digest, &encode(SET, &[&attributes]));
    let value = value.ok_or_else(|| Error::failed_to("sign"))?;

    let signer_fields = [
        issuer_and_serial(metadata(&signer.certificate)?),
        digest.identifier(),
        encode(FIRST, &[&attributes]),
        rsa_identifier(),
        encode(OCTETS, &[&value]),
    ];

    let fields = [
        encode(SET, &[&digest.identifier()]),
        encode(SEQUENCE, &[&oid(DATA)]),
        encode(FIRST, &[signer.certificate.der()]),
        encode(SET, &[&encode(SEQUENCE, &[VERSION_1, &signer_fields.concat()])]),
    ];
    let signed_data = encode(SEQUENCE, &[VERSION_1, &fields.concat()]);

    Ok(content_of_type(SIGNED_DATA, signed_data.into())
        .read(0, usize::MAX)?
        .into())
}

/// Whose signatures count.
pub struct Trust {
    pub signers: Vec<Certificate>,
    /// All configured certificates of the partner, including its CAs. A signature may include them.
    pub known: Vec<Certificate>,
    pub now: UnixMillis,
    pub allows_weak: bool,
}

impl Trust {
    pub fn of(partner: &As2Settings, now: UnixMillis) -> Self {
        Self {
            signers: partner.verifying_certificates(),
            known: partner.known_certificates(),
            now,
            allows_weak: partner.allow_weak_algorithms,
        }
    }
}

/// A valid signature. The caller compares [`hashed`](Self::hashed) with the content.
pub struct Signature {
    pub signer: Certificate,
    pub digest: Digest,
    /// The digest of the content that was signed.
    pub hashed: Vec<u8>,
    /// Without attributes, the content could be the attributes of another signature.
    pub has_attributes: bool,
    pub signed_at: Option<UnixMillis>,
}

/// A detached signature that has not been verified.
pub struct SignedData<'a> {
    digests: Vec<Element<'a>>,
    certificates: Vec<Element<'a>>,
    signers: Vec<Element<'a>>,
    /// Whether it has content, revocation lists or trailing data, all of which are ignored.
    has_extras: bool,
}

impl<'a> SignedData<'a> {
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Error> {
        let mut input = Cursor(bytes);
        let mut outer = input.take(SEQUENCE)?.children();
        if outer.take(OID)?.contents != SIGNED_DATA {
            return Err(malformed());
        }
        let mut fields = outer.take_last(FIRST)?.children().take_last(SEQUENCE)?.children();
        take_version(&mut fields)?;
        let digests = fields.take(SET)?.children().rest()?;
        let content = fields.take(SEQUENCE)?;
        let certificates = fields.optional(FIRST)?.map_or(Cursor(&[]), Element::children).rest()?;
        let has_revocations = fields.optional(SECOND)?.is_some_and(|lists| !lists.contents.is_empty());
        Ok(Self {
            digests,
            certificates,
            signers: fields.take_last(SET)?.children().rest()?,
            has_extras: content.contents != oid(DATA) || has_revocations || !input.0.trim_ascii().is_empty(),
        })
    }

    /// Returns the first valid signature. `content` is read only for one without attributes.
    pub fn verify(&self, content: &Blob, trust: &Trust) -> Result<Signature, Error> {
        let mut result = Err(malformed());
        for signer in self.signers.iter().take(MAX_SIGNERS) {
            result = result.or_else(|_| Signer::parse(*signer)?.verify(content, trust));
        }
        result
    }

    /// Fails unless every field is signed by someone, or is what `signature` implies.
    pub fn check_all_fields(&self, signature: &Signature, trust: &Trust) -> Result<(), Error> {
        let [signer] = self.signers[..] else {
            return Err(Refusal::UncheckedData.into());
        };

        let signer = Signer::parse(signer)?;
        if self.has_extras || signer.has_unsigned_attributes || self.certificates.len() > MAX_CERTIFICATES {
            return Err(Refusal::UncheckedData.into());
        }

        for digest in &self.digests {
            parse_digest(Cursor(digest.raw))?;
        }

        let included = self.certificates.iter().map(|element| Certificate::parse(element.raw));
        let included: Vec<_> = included.collect::<Result<_, _>>().map_err(|_| Refusal::UncheckedData)?;
        for certificate in included.iter().filter(|certificate| !trust.known.contains(certificate)) {
            let mut issuers = included.iter().chain(&trust.known).filter_map(Certificate::metadata);
            if !issuers.any(|issuer| verify_signature(certificate.der(), &issuer.spki).is_ok()) {
                return Err(Refusal::UncheckedCertificate.into());
            }
        }

        let mut candidates = included.iter().chain([&signature.signer]);
        if !candidates.any(|certificate| signer.is_named_by(certificate)) {
            return Err(Refusal::UncheckedData.into());
        }

        Ok(())
    }
}

/// The fields of one signer (RFC 5652, section 5.3).
struct Signer<'a> {
    id: Element<'a>,
    digest: Digest,
    attributes: Option<Element<'a>>,
    scheme: SignatureScheme,
    value: &'a [u8],
    has_unsigned_attributes: bool,
}

impl<'a> Signer<'a> {
    fn parse(element: Element<'a>) -> Result<Self, Error> {
        let mut fields = Cursor(element.raw).take(SEQUENCE)?.children();
        take_version(&mut fields)?;
        let id = fields.any()?;
        let digest = parse_digest(Cursor(fields.any()?.raw))?;
        let attributes = fields.optional(FIRST)?;
        let scheme = parse_scheme(&mut fields, digest)?;
        let value = fields.take(OCTETS)?.contents;
        let has_unsigned_attributes = fields.optional(SECOND)?.is_some_and(|set| !set.contents.is_empty());
        fields.expect_end()?;
        Ok(Self {
            id,
            digest,
            attributes,
            scheme,
            value,
            has_unsigned_attributes,
        })
    }

    fn is_named_by(&self, certificate: &Certificate) -> bool {
        if self.id.tag == SEQUENCE {
            return certificate
                .metadata()
                .is_some_and(|named| self.id.raw == issuer_and_serial(named));
        }
        let key_identifier = encode(OCTETS, &[self.id.contents]);
        memchr::memmem::find(certificate.der(), &key_identifier).is_some()
    }

    /// Returns the certificate whose key has signed `hashed`.
    fn find_certificate(&self, hashed: &digest::Digest, trust: &Trust) -> Result<Certificate, Refusal> {
        let mut refusal = Refusal::WrongSigner;
        for certificate in &trust.signers {
            if let Some(signer) = certificate.metadata()
                && self.scheme.verify(signer, self.digest, hashed, self.value)
            {
                if (signer.not_before - MAX_CLOCK_LEAD..=signer.not_after).contains(&trust.now) {
                    return Ok(certificate.clone());
                }
                refusal = Refusal::SignerNotValid;
            }
        }
        Err(refusal)
    }

    fn verify(&self, content: &Blob, trust: &Trust) -> Result<Signature, Error> {
        if self.digest.is_weak() && !trust.allows_weak {
            return Err(Refusal::Weak("SHA-1").into());
        }

        let Some(attributes) = self.attributes else {
            let hashed = self.digest.hash(content)?;
            return Ok(Signature {
                signer: self.find_certificate(&hashed, trust)?,
                digest: self.digest,
                hashed: hashed.as_ref().to_vec(),
                has_attributes: false,
                signed_at: None,
            });
        };

        let mut attributes = attributes.children().rest()?;
        let find = |attributes: &[Element<'_>]| {
            let encoded = encode(SET, &Vec::from_iter(attributes.iter().map(|attribute| attribute.raw)));
            self.find_certificate(&digest::digest(self.digest.algorithm, &encoded), trust)
        };
        let signer = match find(&attributes) {
            // Some senders sign the attributes in the order of DER, and then send them in another one.
            Err(Refusal::WrongSigner) => {
                attributes.sort_by_key(|attribute| attribute.raw);
                find(&attributes)?
            }
            found => found?,
        };

        let mut hashed = None;
        let mut signed_at = None;
        for attribute in attributes {
            let mut parts = attribute.children();
            let name = parts.take(OID)?.contents;
            let mut values = parts.take(SET)?.children();
            match name {
                CONTENT_TYPE if values.0 != oid(DATA) => return Err(unsupported("type of the signed content", "data")),
                MESSAGE_DIGEST => hashed = Some(values.take_last(OCTETS)?.contents.to_vec()),
                SIGNING_TIME => signed_at = Some(parse_time(values.any()?).ok_or(Refusal::Malformed("signing time"))?),
                _ => {}
            }
        }

        Ok(Signature {
            signer,
            digest: self.digest,
            hashed: hashed.ok_or_else(malformed)?,
            has_attributes: true,
            signed_at,
        })
    }
}

fn parse_scheme(fields: &mut Cursor<'_>, digest: Digest) -> Result<SignatureScheme, Error> {
    let (algorithm, parameters) = fields.algorithm()?;
    // Senders name either the type of the key, or that together with the digest.
    let scheme = match (algorithm.strip_prefix(PKCS1_ARC), algorithm.strip_prefix(X9_62_ARC)) {
        (Some([10]), _) => return parse_pss(parameters, digest),
        (Some([1 | 5 | 11..=13]), _) => SignatureScheme::Pkcs1,
        (_, Some([2 | 4, 1] | [4, 3, 2..=4])) => SignatureScheme::Ecdsa,
        _ => return Err(unsupported("signature algorithm", "RSA, RSA-PSS or ECDSA")),
    };
    parameters.expect_no_parameters()?;
    Ok(scheme)
}

/// Reads `RSASSA-PSS-params` (RFC 4055, section 3.1).
fn parse_pss(mut parameters: Cursor<'_>, digest: Digest) -> Result<SignatureScheme, Error> {
    let Some(stated) = parameters.optional(SEQUENCE)? else {
        // pyas2lib omits them.
        parameters.expect_no_parameters()?;
        return Ok(SignatureScheme::Pss { salt_bytes: None });
    };
    parameters.expect_end()?;

    let mut fields = stated.children();
    let stated = PaddingDigests::parse(&mut fields)?;
    if stated.digest != digest.id || stated.mask_digest != digest.id {
        return Err(unsupported(
            "mix of digests in RSA-PSS",
            "the same one for the content, the signature and its mask",
        ));
    }

    let mut number = |tag, default| match fields.optional(tag)? {
        Some(stated) => stated.children().take_last(INTEGER)?.to_u16(),
        None => Ok(default),
    };
    let salt_bytes = Some(number(THIRD, DEFAULT_SALT_BYTES)?);
    if number(FOURTH, 1)? != 1 {
        return Err(malformed());
    }
    fields.expect_end()?;

    Ok(SignatureScheme::Pss { salt_bytes })
}

/// Reads a time (RFC 5652, section 11.3), also with a fraction or an offset.
fn parse_time(element: Element<'_>) -> Option<UnixMillis> {
    let century = match (element.tag, element.contents.first()?) {
        (UTC_TIME, ..b'5') => "20",
        (UTC_TIME, _) => "19",
        (GENERALIZED_TIME, _) => "",
        _ => return None,
    };
    let text = format!("{century}{}", str::from_utf8(element.contents).ok()?);
    let (date, time) = text.split_at_checked(8)?;
    let timestamp: jiff::Timestamp = format!("{date}T{time}").parse().ok()?;
    Some(UnixMillis(timestamp.as_millisecond()))
}
