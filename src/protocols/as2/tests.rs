//! Tests of the formats. The system tests check them against other implementations.

use std::sync::LazyLock;

use argosy_crypto::certificates::issue;
use argosy_model::catalog::{As2Compression, As2Sending, CertificateSubject};
use argosy_model::clock::Clock;
use argosy_model::x509::Certificate;

use super::*;
use crate::blob::{Blob, CHUNK_BYTES};
use crate::message::{Packer, Unpacker};
use crate::mime::{Entity, Headers};
use crate::receive::safe_name;

/// Two certificates with their keys.
static KEYS: LazyLock<[(Certificate, Vec<u8>); 2]> = LazyLock::new(|| {
    ["one.test", "two.test"].map(|name| {
        let (key, names) = (issue::generate("rsa-3072").unwrap(), vec![name.to_owned()]);
        let certificate = key.self_signed(
            &CertificateSubject {
                names,
                ..Default::default()
            },
            9,
            Clock::system().now(),
        );
        (certificate.unwrap(), key.pair().unwrap().private.to_vec())
    })
});

fn identity(index: usize) -> Identity {
    Identity::new(KEYS[index].0.clone(), &KEYS[index].1).unwrap()
}

fn spool(limit: u64) -> Spool {
    Spool {
        folder: std::env::temp_dir().into(),
        limit,
    }
}

fn bytes(blob: &Blob) -> Vec<u8> {
    blob.read(0, usize::MAX).unwrap().to_vec()
}

/// Returns a message from the first identity to the second.
fn pack(content: &[u8], compression: As2Compression, encrypt: bool) -> Entity {
    let (signer, recipient) = (Some(identity(0)), encrypt.then(|| KEYS[1].0.clone()));
    let settings = As2Sending {
        compression,
        ..Default::default()
    };
    let packer = Packer {
        settings,
        signer,
        recipient,
        spool: spool(u64::MAX),
        now: Clock::system().now(),
    };
    packer.pack("Bestellung ä.edi", content.to_vec().into()).unwrap().entity
}

fn unpacker(trusted: &[usize], limit: u64) -> Unpacker {
    let certificates = trusted.iter().map(|index| KEYS[*index].0.clone()).collect();
    let trust = Trust {
        certificates,
        now: Clock::system().now(),
        allows_weak: false,
    };
    Unpacker {
        identities: vec![identity(0), identity(1)],
        trust,
        requires_signature: true,
        requires_encryption: false,
        spool: spool(limit),
    }
}

#[track_caller]
fn failure(unpacker: &Unpacker, message: Entity) -> Failure {
    match unpacker.unpack(message) {
        Err(Error::Refused(failure, _)) => failure,
        other => panic!("{:?}", other.err()),
    }
}

#[test]
fn sizes_around_a_chunk_survive_with_two_certificates_on_each_side() {
    let unpacker = unpacker(&[1, 0], u64::MAX);
    for size in [0, 1, 16]
        .into_iter()
        .chain((CHUNK_BYTES - 420..CHUNK_BYTES + 20).step_by(20))
    {
        let content = Vec::from_iter(b"\r\n--\n\0".iter().copied().cycle().take(size));
        let entity = unpacker
            .unpack(pack(&content, As2Compression::None, true))
            .unwrap()
            .entity;
        assert!(bytes(&entity.body) == content, "{size}");
        assert_eq!(
            entity.headers.parameter("content-disposition", "filename").unwrap(),
            "Bestellung ä.edi"
        );
    }
}

#[test]
fn only_a_valid_certificate_of_the_partner_verifies() {
    let message = pack(b"content", As2Compression::None, false);
    assert_eq!(
        failure(&unpacker(&[1], u64::MAX), message.clone()),
        Failure::Authentication
    );
    let mut later = unpacker(&[0], u64::MAX);
    later.trust.now = later.trust.now + Duration::from_secs(10 * 86_400);
    assert_eq!(failure(&later, message), Failure::Authentication);
}

#[test]
fn altered_message_is_never_accepted_with_other_content() {
    let unpacker = unpacker(&[0], 1 << 20);
    for (compression, encrypt) in [
        (As2Compression::None, true),
        (As2Compression::None, false),
        (As2Compression::AfterSigning, false),
    ] {
        let message = pack(b"content", compression, encrypt);
        let body = bytes(&message.body);
        for index in (0..body.len()).step_by(7) {
            let mut altered = body.clone();
            altered[index] ^= 1 << (index % 8);
            for altered in [altered, body[..index].to_vec()] {
                let is_whole = altered.len() == body.len();
                match unpacker.unpack(Entity::new(message.headers.clone(), altered.into())) {
                    Ok(opened) => assert_eq!(bytes(&opened.entity.body), b"content"),
                    // Past the recipient's name, the sender must not learn what has gone wrong.
                    Err(Error::Refused(failure, _)) => assert!(
                        failure == Failure::Decryption || !encrypt || !is_whole || index < 600,
                        "{index}"
                    ),
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
}

#[test]
fn decompression_and_nesting_are_bounded() {
    let bomb = pack(&vec![0; 2 << 20], As2Compression::BeforeSigning, false);
    assert!(bomb.body.len() < 20_000);
    assert_eq!(failure(&unpacker(&[0], 1 << 20), bomb), Failure::Unexpected);

    let headers = Headers::new(&[("Content-Type", "application/pkcs7-mime")]);
    let once = pack(b"content", As2Compression::AfterSigning, false);
    let twice = Entity::new(headers.clone(), cms::compress(&once.raw, &spool(u64::MAX)).unwrap());
    assert_eq!(failure(&unpacker(&[0], u64::MAX), twice), Failure::Unexpected);
    failure(
        &unpacker(&[0], u64::MAX),
        Entity::new(headers, [0x30, 0x80].repeat(100_000).into()),
    );
    assert!(ber::copy_string(&[0x24, 0x80].repeat(100_000).into(), &mut |_| Ok(())).is_err());
}

#[test]
fn names_of_files_are_harmless() {
    for (stated, safe) in [
        ("../../etc/passwd", "passwd"),
        ("C:\\edi\\order.edi", "order.edi"),
        ("..", ""),
        (".hidden. ", "hidden"),
        ("a\r\nb:c\u{202e}", "a__b_c_"),
    ] {
        assert_eq!(safe_name(stated), safe);
    }
    assert_eq!(safe_name(&"€".repeat(100)).len(), 198);
}

#[test]
fn recorded_message_cannot_be_used_to_probe_decryption() {
    let unpacker = unpacker(&[0], u64::MAX);
    let encrypted = |plain: Vec<u8>| {
        let cipher = algorithms::Cipher::of(Default::default());
        let body = cms::encrypt(&plain.into(), &KEYS[1].0, cipher, &spool(u64::MAX)).unwrap();
        Entity::new(Headers::new(&[("Content-Type", "application/pkcs7-mime")]), body)
    };
    // A garbled block after the content, and among the headers.
    for compression in [As2Compression::None, As2Compression::AfterSigning] {
        let plain = bytes(&pack(b"content", compression, false).raw);
        unpacker.unpack(encrypted(plain.clone())).unwrap();
        for altered in [
            [&plain[..], &[0x9c; 16]].concat(),
            [b"X: \x9c\x01\r\n", &plain[..]].concat(),
        ] {
            assert_eq!(failure(&unpacker, encrypted(altered)), Failure::Decryption);
        }
    }

    // A recipient with invalid padding before the real one.
    let message = pack(b"content", As2Compression::None, true);
    let body = bytes(&message.body);
    let mut fields = ber::Cursor(&body);
    let kind = fields.enter(ber::SEQUENCE).unwrap().any().unwrap();
    let parts = fields
        .enter(ber::FIRST)
        .unwrap()
        .any()
        .unwrap()
        .children()
        .rest()
        .unwrap();
    let (real, mut probe) = (parts[1].contents, parts[1].contents.to_vec());
    probe[real.len() - 1] ^= 1;
    let with = |recipients: &[&[u8]]| {
        let enveloped = ber::encode(
            ber::SEQUENCE,
            &[parts[0].raw, &ber::encode(ber::SET, recipients), parts[2].raw],
        );
        Entity::new(
            message.headers.clone(),
            ber::encode(ber::SEQUENCE, &[kind.raw, &ber::encode(ber::FIRST, &[&enveloped])]).into(),
        )
    };
    unpacker.unpack(with(&[real, &probe])).unwrap();
    assert_eq!(failure(&unpacker, with(&[&probe, real])), Failure::Decryption);
}

/// The first byte selects a valid message that the rest damages. With any other first byte, the input is a message.
#[test]
fn fuzz_as2() {
    let valid = [
        pack(b"content", As2Compression::None, false),
        pack(b"content", As2Compression::None, true),
        pack(b"content", As2Compression::BeforeSigning, false),
        pack(b"content", As2Compression::AfterSigning, false),
    ];
    let (strict, mut lenient) = (unpacker(&[0], 1 << 20), unpacker(&[0], 1 << 20));
    (lenient.requires_signature, lenient.trust.allows_weak) = (false, true);
    argosy_fuzz::run("as2", |input| {
        let original = input.first().and_then(|index| valid.get(usize::from(*index)));
        let raw = original.map_or(input.to_vec(), |valid| {
            argosy_fuzz::edit(&bytes(&valid.raw), &input[1..])
        });
        let Ok(entity) = Entity::parse(raw.into()) else { return };
        let unpacker = if original.is_some() { &strict } else { &lenient };
        let message = match unpacker.unpack(entity.clone()) {
            Ok(message) => message,
            Err(error) => return assert!(matches!(error, Error::Refused(..)), "{error}"),
        };
        if message.is_receipt() {
            let _ = receipt::Receipt::parse(&entity, &message, &unpacker.spool).map(|receipt| receipt.is_positive());
        } else if original.is_some() {
            assert_eq!(bytes(&message.entity.body), b"content");
        }
        let _ = message.entity.decoded(&unpacker.spool);
        let name = message.entity.headers.parameter("content-disposition", "filename");
        let name = safe_name(&name.unwrap_or_default());
        assert!(!name.starts_with('.') && !name.contains(['/', '\\']) && !name.contains(char::is_control));
    });
}
