//! What an attacker on the wire can make of recorded messages.

use argosy_model::catalog::View;
use argosy_model::catalog::tables::as2_messages::{As2Op, As2State, Inbound};
use argosy_model::ids::Name;
use argosy_model::ingress::Ingress;

use super::*;
use crate::receive::attempts::Attempts;
use crate::receive::history::History;

#[test]
fn each_unacceptable_message_has_its_reason() {
    let content = fixture("content");
    let binary = signed(b"Content-Transfer-Encoding: binary\r\n\r\none\r\ntwo");
    let garbled = [0x9c; 16];
    let unchecked = || Refusal::UncheckedData.concealed();
    let bomb = cms::compress(&vec![0; 2 << 20].into(), &spool()).unwrap();
    let old = now() - 8 * DAY;
    let early = now() + 2 * DAY;
    let cases = [
        (content.clone(), Refusal::NotSigned),
        (encrypted(&content), Refusal::NotSigned.concealed()),
        (signed_by_openssl("no-attributes"), Refusal::NoSignedAttributes),
        (signed_by_openssl("intermediate"), Refusal::WrongSigner),
        (signed_by_openssl("ecdsa"), Refusal::WrongSigner),
        (signed_by_openssl("sha1"), Refusal::Weak("SHA-1")),
        (container(fixture("3des.p7m").into()), Refusal::Weak("3DES")),
        (signed_at(&content, old), Refusal::TooOld(old)),
        (signed_at(&content, early), Refusal::InFuture(early)),
        (replace(&binary, b"one", b"two"), Refusal::ContentChanged),
        (replace(&binary, b"one\r", b"one"), Refusal::LineEndingsChanged),
        (
            signed(b"Content-Type: text/plain\r\nno empty line"),
            Refusal::Malformed("MIME header"),
        ),
        (
            signed(b"Content-Type: multipart/related; boundary=a\r\n\r\n--a--"),
            Refusal::FileCount,
        ),
        (encrypted(&[&signed(&content), &garbled[..]].concat()), unchecked()),
        (encrypted(&[signed(&content), vec![b' '; 40_000]].concat()), unchecked()),
        (
            encrypted(&[b"X: ", &garbled[..], b"\r\n", &signed(&content)].concat()),
            unchecked(),
        ),
        (
            encrypted(&[b"X: ", &garbled[..], b"\r\n", &compressed(&signed(&content))].concat()),
            unchecked(),
        ),
        (
            encrypted(&with_signature(
                &content,
                &[&fixture("pkcs1.p7s"), &garbled[..]].concat(),
            )),
            unchecked(),
        ),
        (
            encrypted(&[&compressed(&signed(&content)), &garbled[..]].concat()),
            Refusal::DamagedCompression.concealed(),
        ),
        (signed(&container(bomb)), Refusal::TooLarge(spool().limit)),
        (compressed(&compressed(&signed(&content))), Refusal::Nested),
        (signed(&encrypted(&content)), Refusal::Nested),
        (
            container([0x30, 0x80].repeat(100_000).into()),
            Refusal::Malformed("CMS structure"),
        ),
    ];
    let partner = partner("partner intermediate root");
    let verifier = verifier(&partner);
    for (index, (message, refusal)) in cases.into_iter().enumerate() {
        assert_eq!(verify(&verifier, &message).err(), Some(refusal), "case {index}");
    }
    let mixed = verify(&verifier, &signed_by_openssl("pss-mixed"));
    assert!(matches!(mixed, Err(Refusal::Unsupported { .. })));
    assert!(ber::copy_string(&[0x24, 0x80].repeat(100_000).into(), &mut |_| Ok(())).is_err());

    let later = now() + 40 * DAY;
    let expired = Verifier::new(&partner, Vec::new(), later, spool());
    assert_eq!(
        verify(&expired, &signed_at(&content, later)).err(),
        Some(Refusal::SignerNotValid)
    );
}

#[test]
fn decompression_has_a_bounded_ratio() {
    let large_spool = Spool {
        limit: 1 << 30,
        ..spool()
    };
    let verifier = Verifier::new(&partner("partner"), Vec::new(), now(), large_spool);
    let zeros = |size: usize| {
        [
            b"Content-Type: application/octet-stream\r\n\r\n".to_vec(),
            vec![0; size],
        ]
        .concat()
    };

    for (message, expected) in [
        (signed(&compressed(&zeros(2 << 20))), None),
        (signed(&compressed(&zeros(17 << 20))), Some(Refusal::RatioTooHigh(500))),
        (compressed(&zeros(17 << 20)), Some(Refusal::RatioTooHigh(200))),
    ] {
        assert_eq!(verify(&verifier, &message).err(), expected);
    }
}

#[test]
fn no_block_of_a_decrypted_message_can_be_garbled() {
    let verifier = verifier(&partner("partner"));
    for plain in [signed_in_ber(), fixture("signed.eml"), compressed(&signed_in_ber())] {
        verify(&verifier, &encrypted(&plain)).unwrap();
        for start in (0..plain.len() - 8).step_by(8) {
            let mut garbled = plain.clone();
            garbled[start..start + 8].iter_mut().for_each(|byte| *byte ^= 0x9c);
            let result = verify(&verifier, &encrypted(&garbled));
            assert!(matches!(result, Err(Refusal::Concealed(_))), "at {start}");
        }
    }
}

#[test]
fn altered_tag_or_repeated_block_is_refused() {
    let verifier = verifier(&partner("partner"));
    let mut with_gcm = encrypted_with(As2Cipher::Aes256Gcm, &signed(FILE));
    *with_gcm.last_mut().unwrap() ^= 1;
    let mut with_cbc = encrypted(&signed_in_ber());
    let end = with_cbc.len();
    with_cbc.copy_within(end - 1600..end - 1584, end - 160);
    for message in [with_gcm, with_cbc] {
        assert_eq!(
            verify(&verifier, &message).err(),
            Some(Refusal::DamagedCiphertext.concealed())
        );
    }
}

#[test]
fn withheld_message_is_decrypted_in_only_a_few_forms() {
    let verifier = verifier(&partner("partner"));
    let attempts = Attempts::default();
    let message = encrypted(&signed(FILE));
    let is_decrypted = |guess: u8| {
        let mut altered = message.clone();
        altered[message.len() - 200] ^= guess;
        let result = verifier.verify(&Entity::parse(altered.into()).unwrap(), &[], &|envelope| {
            attempts.admit(envelope)
        });
        !matches!(result, Err(Error::Refused(refusal)) if refusal == Refusal::ReusedEnvelope.concealed())
    };
    assert_eq!(
        [1, 1, 2, 0, 3, 0].map(is_decrypted),
        [true, true, true, true, false, true]
    );
}

#[test]
fn only_one_wrapped_key_is_tried() {
    let body = bytes(&Entity::parse(encrypted(&signed(FILE)).into()).unwrap().body);
    let mut fields = Cursor(&body);
    let kind = fields.enter(ber::SEQUENCE).unwrap().any().unwrap();
    let parts = fields
        .enter(ber::FIRST)
        .unwrap()
        .any()
        .unwrap()
        .children()
        .rest()
        .unwrap();
    let real = parts[1].contents;
    let mut probe = real.to_vec();
    probe[real.len() - 1] ^= 1;
    let refusal_with = |recipients: &[&[u8]]| {
        let enveloped = ber::encode(
            ber::SEQUENCE,
            &[parts[0].raw, &ber::encode(ber::SET, recipients), parts[2].raw],
        );
        let body = ber::encode(ber::SEQUENCE, &[kind.raw, &ber::encode(ber::FIRST, &[&enveloped])]);
        verify(&verifier(&partner("partner")), &container(body.into())).err()
    };
    assert_eq!(refusal_with(&[real, &probe]), None);
    assert!(matches!(refusal_with(&[&probe, real]), Some(Refusal::Concealed(_))));
}

/// Remembers `message` under a partner and an ID, and returns whether it is new.
fn receive(view: &mut View, name: &str, id: &str, message: &[u8]) -> Result<bool, Refusal> {
    let partner = crate::As2Partner::insert(view, name, partner("partner"));
    let key = (partner.name.clone(), id.to_owned());
    let payload = verify(&verifier(&partner.spec), message).unwrap();
    let mut history = History::of(view, &key, &payload)?;
    let inbound = Inbound {
        received_at: now(),
        peer: [192, 0, 2, 1].into(),
        ingress: Ingress::Gateway,
        account: partner.name.clone(),
        fingerprint: payload.fingerprint(),
        files: Vec::new(),
        is_stored: true,
        repetitions: 0,
        receipt_url_hash: None,
        owed: None,
    };
    history.new_bindings.push(As2Op {
        key,
        expected: history.known.as_ref().map(|known| known.version),
        state: Some(As2State::Inbound(inbound)),
    });
    for operation in &history.new_bindings {
        view.operational
            .as2_messages
            .apply(operation, 1, now(), &mut Vec::new())
            .unwrap();
    }
    Ok(history.known.is_none())
}

#[test]
fn signature_and_wrapped_key_are_bound_to_their_first_message() {
    let plain = signed(FILE);
    let first = encrypted(&plain);
    let signed_again = signed_at(FILE, now() - DAY);
    // The IV precedes the ciphertext and its header. This changes the case of the first letter.
    let mut other_iv = first.clone();
    other_iv[first.len() - (plain.len() + 1).next_multiple_of(16) - 4 - 16] ^= 0x20;
    let reused = || Err(Refusal::ReusedEnvelope.concealed());
    let view = &mut View::default();
    let steps = [
        ("acme", "1", &first, Ok(true)),
        ("acme", "1", &first, Ok(false)),
        ("acme", "1", &other_iv, reused()),
        ("acme", "2", &other_iv, reused()),
        ("acme", "2", &first, Err(Refusal::Replayed)),
        ("acme", "2", &encrypted(&plain), Err(Refusal::Replayed)),
        ("acme", "1", &signed(b"other"), Err(Refusal::ReusedId)),
        ("acme", "1", &signed_again, Ok(false)),
        ("acme", "2", &signed_again, Err(Refusal::Replayed)),
        ("other", "1", &first, reused()),
        ("other", "1", &plain, Err(Refusal::Replayed)),
    ];
    for (index, (name, id, message, expected)) in steps.into_iter().enumerate() {
        assert_eq!(receive(view, name, id, message), expected, "step {index}");
    }

    let acme = Name::parse("acme").unwrap();
    let messages = &mut view.operational.as2_messages;
    assert!(!messages.has_sent_from(&acme, Ingress::Direct, [192, 0, 2, 1].into()));
    assert!(messages.has_sent_from(&acme, Ingress::Gateway, [192, 0, 2, 1].into()));
    messages.remove_partner(&acme, now(), &mut Vec::new());
    assert!(!messages.has_sent_from(&acme, Ingress::Gateway, [192, 0, 2, 1].into()));
    assert_eq!(receive(view, "acme", "1", &first), Err(Refusal::TooOld(now())));
    assert_eq!(receive(view, "acme", "3", &signed_at(FILE, now() + DAY)), Ok(true));
}
