//! Tests of the formats and of their verification. `fixtures/generate` says how OpenSSL has made the fixtures.

mod attacks;
mod certificates;
mod forms;
mod receipts;
mod structures;

use std::time::Duration;

use argosy_model::catalog::{As2Cipher, As2Digest, As2Settings};
use argosy_model::clock::UnixMillis;
use argosy_model::x509::{Certificate, bundle};

use crate::ber::{self, Cursor};
use crate::blob::{Blob, Spool};
use crate::digest::Digest;
use crate::keys::Identity;
use crate::mime::{Entity, Headers, encode_base64};
use crate::verify::{Payload, Verifier};
use crate::{Error, Refusal, cms};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The file in the fixture `content`.
const FILE: &[u8] = b"line 1\r\nline 2";

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// Returns the certificates with these names as PEM.
fn pem(names: &str) -> String {
    let files = names.split(' ').flat_map(|name| fixture(&format!("{name}.pem")));
    String::from_utf8(files.collect()).unwrap()
}

fn certificate(name: &str) -> Certificate {
    Certificate::parse(&bundle::from_text(&pem(name)).unwrap()[0]).unwrap()
}

fn identity(name: &str) -> Identity {
    Identity::new(certificate(name), &fixture(&format!("{name}.key"))).unwrap()
}

fn now() -> UnixMillis {
    certificate("next").metadata().unwrap().not_before
}

fn spool() -> Spool {
    Spool {
        folder: std::env::temp_dir().into(),
        limit: 1 << 20,
    }
}

fn bytes(blob: &Blob) -> Vec<u8> {
    blob.read(0, usize::MAX).unwrap().to_vec()
}

fn replace(bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let start = memchr::memmem::find(bytes, old).unwrap();
    [&bytes[..start], new, &bytes[start + old.len()..]].concat()
}

/// Returns a partner with these certificates, who must sign.
fn partner(certificates: &str) -> As2Settings {
    let mut partner = As2Settings {
        partner_certificates: Some(pem(certificates)),
        ..As2Settings::default()
    };
    partner.receive.require_encryption = false;
    partner
}

fn verifier(partner: &As2Settings) -> Verifier {
    Verifier::new(partner, vec![identity("partner"), identity("ours")], now(), spool())
}

fn verify(verifier: &Verifier, message: &[u8]) -> Result<Payload, Refusal> {
    match Entity::parse(message.to_vec().into()).and_then(|entity| verifier.verify(&entity, &[], &|_| Ok(()))) {
        Err(Error::Refused(refusal)) => Err(refusal),
        result => Ok(result.unwrap()),
    }
}

fn contents(payload: &Payload) -> Vec<Vec<u8>> {
    payload.files.iter().map(|file| bytes(&file.content)).collect()
}

/// Returns `content` with a signature, which is binary or base64.
fn with_signature(content: &[u8], signature: &[u8]) -> Vec<u8> {
    let start = b"Content-Type: multipart/signed; boundary=outer\r\n\r\n--outer\r\n";
    let middle = b"\r\n--outer\r\nContent-Type: application/pkcs7-signature\r\n\r\n";
    [start, content, middle, signature, b"\r\n--outer--\r\n"].concat()
}

fn signed_by_openssl(name: &str) -> Vec<u8> {
    with_signature(&fixture("content"), &fixture(&format!("{name}.p7s")))
}

fn signed_at(content: &[u8], time: UnixMillis) -> Vec<u8> {
    let digest = Digest::of(As2Digest::Sha256);
    let hashed = digest.hash(&content.to_vec().into()).unwrap();
    let signature = cms::sign(&identity("partner"), digest, hashed.as_ref(), time).unwrap();
    with_signature(content, encode_base64(&signature).as_bytes())
}

fn signed(content: &[u8]) -> Vec<u8> {
    signed_at(content, now())
}

fn container(body: Blob) -> Vec<u8> {
    bytes(&Entity::new(Headers::new(&[("Content-Type", "application/pkcs7-mime")]), body).raw)
}

fn encrypted_with(cipher: As2Cipher, content: &[u8]) -> Vec<u8> {
    let content = content.to_vec().into();
    container(
        cms::encrypt(&content, &certificate("ours"), cms::Cipher::of(cipher), &spool())
            .unwrap()
            .1,
    )
}

fn encrypted(content: &[u8]) -> Vec<u8> {
    encrypted_with(As2Cipher::Aes256, content)
}

fn compressed(content: &[u8]) -> Vec<u8> {
    container(cms::compress(&content.to_vec().into(), &spool()).unwrap())
}

/// Gives the outer `levels` of a structure indefinite lengths, as Bouncy Castle does.
fn indefinite(der: &[u8], levels: usize) -> Vec<u8> {
    let element = Cursor(der).any().unwrap();
    if levels == 0 || ![ber::SEQUENCE, ber::FIRST].contains(&element.tag) {
        return der.to_vec();
    }
    let children = element.children().rest().unwrap();
    let contents = children.iter().flat_map(|child| indefinite(child.raw, levels - 1));
    [element.tag, 0x80].into_iter().chain(contents).chain([0, 0]).collect()
}

/// Returns a message with a binary signature of indefinite length.
fn signed_in_ber() -> Vec<u8> {
    with_signature(&fixture("content"), &indefinite(&fixture("chain.p7s"), 4))
}
