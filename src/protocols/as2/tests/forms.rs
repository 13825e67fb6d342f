//! Every form of message that is accepted, and damage to each.

use argosy_model::catalog::{As2Compression, As2Sending};

use super::*;
use crate::blob::CHUNK_BYTES;
use crate::cms::Trust;
use crate::pack::Packer;
use crate::receipt::{Receipt, is_receipt};
use crate::verify::safe_name;

/// A valid message and its files.
struct Form {
    name: &'static str,
    message: Vec<u8>,
    files: Vec<Vec<u8>>,
}

/// Returns a partner who accepts every form.
fn tolerant_partner() -> As2Settings {
    As2Settings {
        allow_weak_algorithms: true,
        ..partner("partner small ecdsa")
    }
}

fn forms() -> Vec<Form> {
    let content = fixture("content");
    let encoded =
        |encoding: &str, text: &str| signed(format!("Content-Transfer-Encoding: {encoding}\r\n\r\n{text}").as_bytes());
    let mut forms = Vec::new();
    let mut add = |name, message, files: &[&[u8]]| {
        let files = files.iter().map(|file| file.to_vec()).collect();
        forms.push(Form { name, message, files });
    };
    for name in ["pkcs1", "chain", "key-id", "pss", "sha1", "small", "ecdsa"] {
        add(name, signed_by_openssl(name), &[FILE]);
        add(name, encrypted(&signed_by_openssl(name)), &[FILE]);
    }
    for name in ["gcm", "gcm-streamed", "oaep", "oaep-mixed", "3des"] {
        add(name, container(fixture(&format!("{name}.p7m")).into()), &[FILE]);
    }
    for (name, message) in [
        ("preamble", fixture("signed.eml")),
        ("indefinite lengths", encrypted(&signed_in_ber())),
        (
            "encrypted in base64",
            container(encode_base64(&fixture("oaep.p7m")).into()),
        ),
        ("compressed first", signed(&compressed(&content))),
        ("compressed last", compressed(&signed(&content))),
        (
            "compressed first and encrypted",
            encrypted(&signed(&compressed(&content))),
        ),
        (
            "compressed last and encrypted",
            encrypted(&compressed(&signed(&content))),
        ),
        ("base64", encoded("base64", &encode_base64(FILE))),
        (
            "quoted-printable",
            encoded("quoted-printable", "line=201\r\nli=\r\nne 2"),
        ),
        ("binary", encoded("binary", "line 1\r\nline 2")),
        (
            "text sent with LF",
            replace(&signed(&content), b"1\r\nline", b"1\nline"),
        ),
        ("empty headers", signed(b"\r\nline 1\r\nline 2")),
    ] {
        add(name, message, &[FILE]);
    }
    for bare in [
        &b"UNB+UNOA:2+SENDER:14+RECEIVER:14+260101:1200'"[..],
        b"Order: 1\r\n\r\nItem: 2",
        b"\n\0\xff\n",
    ] {
        add("no headers", encrypted(&signed(bare)), &[bare]);
    }
    let start = b"Content-Type: multipart/related; boundary=inner\r\n\r\n--inner\r\n";
    let related = [
        start,
        &content[..],
        b"\r\n--inner\r\nContent-Type: image/png\r\n\r\n\0\r\n\r\n--inner--",
    ]
    .concat();
    add("attachments", signed(&related), &[FILE, b"\0\r\n"]);
    add(
        "unencoded separators",
        encoded("quoted-printable", "ISA\x1d0 =\r\n\x0c"),
        &[b"ISA\x1d0 \x0c"],
    );
    let invoice = fixture("chain.p7b");
    add("file in CMS", signed(&container(invoice.clone().into())), &[&invoice]);
    forms
}

/// Checks that `altered` is refused, or yields what `form` does.
fn check_altered(verifier: &Verifier, form: &Form, altered: &[u8]) {
    if let Ok(payload) = verify(verifier, altered) {
        let original = verify(verifier, &form.message).unwrap();
        assert_eq!(contents(&payload), form.files, "{}", form.name);
        assert_eq!(payload.fingerprint(), original.fingerprint(), "{}", form.name);
        assert_eq!(payload.mic, original.mic, "{}", form.name);
    }
}

#[test]
fn every_form_yields_its_files_and_no_damage_changes_them() {
    let verifier = verifier(&tolerant_partner());
    for form in forms() {
        let files = verify(&verifier, &form.message).map(|payload| contents(&payload));
        assert_eq!(files.as_ref(), Ok(&form.files), "{}", form.name);
        for (index, byte) in form.message.iter().enumerate() {
            let mut altered = form.message.clone();
            if *byte == b'\r' {
                altered.remove(index);
            } else if index % 97 == 0 {
                altered[index] ^= 1 << (index % 8);
            } else {
                continue;
            }
            check_altered(&verifier, &form, &altered);
        }
    }
}

#[test]
fn own_messages_with_sizes_around_a_chunk_survive() {
    let verifier = verifier(&partner("next partner"));
    for cipher in [As2Cipher::Aes256, As2Cipher::Aes192Gcm] {
        let packer = Packer {
            settings: As2Sending {
                cipher,
                compression: As2Compression::None,
                ..As2Sending::default()
            },
            signer: Some(identity("partner")),
            recipient: Some(certificate("ours")),
            spool: spool(),
            now: now(),
        };
        for size in [0, 1, 16]
            .into_iter()
            .chain((CHUNK_BYTES - 420..CHUNK_BYTES + 20).step_by(20))
        {
            let content = b"\r\n--\n\0".repeat(size)[..size].to_vec();
            let packed = packer.pack("id", "Bestellung ä.edi", content.clone().into()).unwrap();
            let payload = verifier.verify(&packed.entity, &[], &|_| Ok(())).unwrap();
            assert!(contents(&payload) == [content], "{size}");
            assert_eq!(payload.files[0].name.as_deref(), Some("Bestellung ä.edi"));
            assert_eq!(payload.mic, format!("{}, sha256", packed.mics[0]));
        }
    }
}

#[test]
fn names_of_files_are_harmless() {
    for (stated, safe) in [
        ("../../etc/passwd", Some("passwd")),
        ("C:\\edi\\order.edi", Some("order.edi")),
        ("..", None),
        (".hidden. ", Some("hidden")),
        ("a\r\nb:c\u{202e}", Some("a__b_c_")),
    ] {
        assert_eq!(safe_name(stated).as_deref(), safe);
    }
    assert_eq!(safe_name(&"€".repeat(100)).unwrap().len(), 198);
}

/// The first byte selects a form that the rest damages. With any other first byte, the input is a message or a receipt.
#[test]
fn fuzz_as2() {
    let forms = forms();
    let mut partner = tolerant_partner();
    let strict = verifier(&partner);
    partner.receive.require_signature = false;
    let lenient = verifier(&partner);
    let trust = Trust::of(&partner, now());
    argosy_fuzz::run("as2", |input| {
        if let Some(form) = input.first().and_then(|index| forms.get(usize::from(*index))) {
            return check_altered(&strict, form, &argosy_fuzz::edit(&form.message, &input[1..]));
        }
        if let Some(entity) = Entity::parse(input.to_vec().into()).ok().filter(is_receipt) {
            Receipt::read(&entity, &trust, &spool()).unwrap();
        }
        let files = verify(&lenient, input).into_iter().flat_map(|payload| payload.files);
        for name in files.filter_map(|file| file.name) {
            assert!(!name.starts_with('.') && !name.contains(['/', '\\']) && !name.contains(char::is_control));
        }
    });
}
