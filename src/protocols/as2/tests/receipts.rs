//! What each receipt of a partner means for the message that we have sent.

use argosy_model::catalog::As2Receipt::{Signed, Unsigned};
use argosy_model::catalog::tables::as2_messages::{As2Verdict, Outbound};

use super::*;
use crate::cms::Trust;
use crate::receipt::{Channel, Receipt, Unwrapper, from_evidence};

fn report(disposition: &str, mic: &str) -> Vec<u8> {
    let fields = format!(
        "Original-Message-ID: <id>\r\nDisposition: automatic; {disposition}\r\nReceived-Content-MIC: {mic}\r\n"
    );
    let part = format!("Content-Type: message/disposition-notification\r\n\r\n{fields}");
    format!("Content-Type: multipart/report; boundary=inner\r\n\r\n--inner\r\n{part}\r\n--inner--\r\n").into()
}

#[test]
fn receipt_delivers_refuses_or_leaves_in_doubt() {
    let positive = report("processed", "right, sha256");
    let negative = report("processed/error: x", "");
    let entity = Entity::parse(positive.clone().into()).unwrap();
    let with_sha1 = crate::pack::sign(
        &entity,
        &identity("partner"),
        &Digest::of(As2Digest::Sha1).into(),
        now(),
    );
    let with_sha1 = bytes(&with_sha1.unwrap().0.raw);
    let refused = || Ok(As2Verdict::Refused("processed/error: x ()".to_owned()));
    let altered = Refusal::ReceiptSignature(Box::new(Refusal::ContentChanged));
    let cases = [
        (signed(&positive), Signed, Ok(As2Verdict::Delivered)),
        (
            signed(&report("Processed/Warning: x", "right")),
            Signed,
            Ok(As2Verdict::Delivered),
        ),
        (report("processed", ""), Unsigned, Ok(As2Verdict::Delivered)),
        (with_sha1.clone(), Unsigned, Ok(As2Verdict::Delivered)),
        (signed(&negative), Signed, refused()),
        (negative.clone(), Signed, refused()),
        (
            signed(&report("processed/warning: duplicate-document", "")),
            Signed,
            Err(Refusal::ReceiptDigest),
        ),
        (
            container(encode_base64(&positive).into()),
            Signed,
            Err(Refusal::UnreadableReceipt),
        ),
        (with_sha1, Signed, Err(Refusal::Weak("SHA-1"))),
        (positive.clone(), Signed, Err(Refusal::UnsignedReceipt)),
        (replace(&signed(&negative), b"/error: x", b""), Signed, Err(altered)),
        (signed(&report("processed", "")), Signed, Err(Refusal::ReceiptDigest)),
        (
            report("processed", "wrong, sha256"),
            Unsigned,
            Err(Refusal::ReceiptDigest),
        ),
        (report("dispatched", ""), Unsigned, Err(Refusal::UnreadableReceipt)),
        (
            replace(&positive, b"--inner--", b""),
            Unsigned,
            Err(Refusal::UnreadableReceipt),
        ),
    ];
    let message = Outbound {
        mics: vec!["right".to_owned()],
        is_signed: true,
        asked_for_signature: true,
        ..Outbound::default()
    };
    let mut partner = partner("partner");
    for (index, (receipt, wanted, expected)) in cases.into_iter().enumerate() {
        partner.send.receipt = wanted;
        let receipt = Receipt::read(
            &Entity::parse(receipt.into()).unwrap(),
            &Trust::of(&partner, now()),
            &spool(),
        )
        .unwrap();
        assert_eq!(receipt.message_id.as_deref(), Some("id"), "case {index}");
        assert_eq!(
            receipt.verdict("id", &message, &partner.send, Channel::Response),
            expected,
            "case {index}"
        );
        receipt
            .verdict("other", &message, &partner.send, Channel::Response)
            .unwrap_err();
    }
}

#[test]
fn receipt_is_read_within_encryption_and_compression() {
    let unwrapper = Unwrapper {
        identities: vec![identity("ours")],
        trust: Trust::of(&partner("partner"), now()),
        spool: spool(),
    };
    let read = |bytes: Vec<u8>| {
        let entity = Entity::parse(bytes.into()).unwrap();
        unwrapper.read(&entity, &|_| Ok(())).unwrap()
    };

    let positive = report("processed", "right");
    let cases = [
        (encrypted(&signed(&positive)), true),
        (encrypted(&compressed(&signed(&positive))), true),
        (encrypted(&signed(&compressed(&positive))), true),
        (compressed(&signed(&positive)), true),
        (signed(&compressed(&positive)), true),
        (encrypted(&positive), false),
    ];
    for (index, (wrapped, is_signed)) in cases.into_iter().enumerate() {
        let receipt = read(wrapped).unwrap();
        assert_eq!(receipt.message_id.as_deref(), Some("id"), "case {index}");

        // The evidence can be checked without our key.
        let evidence = from_evidence(&receipt.evidence).unwrap();
        let kept = Receipt::read(&evidence, &unwrapper.trust, &spool()).unwrap();
        assert_eq!(kept.signature.is_ok(), is_signed, "case {index}");
    }

    assert!(read(encrypted(&signed(&fixture("content")))).is_none());
}
