use std::io::{Cursor, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::{SignedDuration, Timestamp};
use pgp::composed::MessageBuilder;
use pgp::crypto::aead::{AeadAlgorithm, ChunkSize};
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::types::CompressionAlgorithm;

use super::*;
use crate::Rejection;

const MAX_SIZE: u64 = 2 << 20;

/// GnuPG with an empty home folder and its default settings.
struct Gpg(tempfile::TempDir);

impl Gpg {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Returns the standard output and the status lines.
    #[track_caller]
    fn run_with_status(&self, arguments: &str, input: &[u8]) -> (Vec<u8>, String) {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(input).unwrap();
        let output = Command::new("gpg")
            .args("--batch --yes --status-fd 2 --trust-model always --pinentry-mode loopback".split(' '))
            .args(arguments.split(' '))
            .env("GNUPGHOME", self.0.path())
            .current_dir(&self.0)
            .stdin(file.reopen().unwrap())
            .output()
            .unwrap();
        let status = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "gpg {arguments}: {status}");
        (output.stdout, status)
    }

    #[track_caller]
    fn run(&self, arguments: &str, input: &[u8]) -> Vec<u8> {
        self.run_with_status(arguments, input).0
    }

    #[track_caller]
    fn text(&self, arguments: &str) -> String {
        String::from_utf8(self.run(arguments, b"")).unwrap()
    }

    /// Generates a key without a passphrase, and returns its public part.
    fn generate(&self, name: &str, algorithm: &str) -> Key {
        self.text(&format!("--passphrase= --quick-generate-key {name} {algorithm}"));
        self.export(name)
    }

    fn export(&self, name: &str) -> Key {
        Key::from_public(&self.text(&format!("--armor --export {name}"))).unwrap()
    }

    fn import(&self, key: &Key) {
        self.run("--import", key.armored_public().unwrap().as_bytes());
    }
}

impl Drop for Gpg {
    fn drop(&mut self) {
        let mut command = Command::new("gpgconf");
        command.args(["--kill", "gpg-agent"]).env("GNUPGHOME", self.0.path());
        let _ = command.stderr(Stdio::null()).status();
    }
}

fn generate(name: &str) -> Key {
    Key::generate(name, KeyAlgorithm::Ed25519, None).unwrap()
}

fn random(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    getrandom::fill(&mut bytes).unwrap();
    bytes
}

fn write(content: &[u8], recipients: &[Key], signer: Option<&Key>, armor: bool) -> Result<Vec<u8>, KeyError> {
    let mut message = Vec::new();
    let now = Timestamp::now();
    let options = WriteOptions {
        recipients,
        signer,
        armor,
        now,
    };
    match write_message(content, &mut message, options) {
        Ok(()) => Ok(message),
        Err(TransformError::Key { problem, .. }) => Err(problem),
        Err(error) => panic!("{error}"),
    }
}

fn read_at(message: &[u8], keys: &[Key], signers: &[Key], now: Timestamp) -> Result<Vec<u8>, Rejection> {
    let mut content = Vec::new();
    let options = ReadOptions {
        keys,
        signers,
        max_size: MAX_SIZE,
        allow_weak_signatures: false,
        allow_missing_integrity_check: false,
        now,
    };
    match read_message(Cursor::new(message), &mut content, options) {
        Ok(_) => Ok(content),
        Err(TransformError::Rejected(rejection)) => Err(rejection),
        Err(error) => panic!("{error}"),
    }
}

fn read(message: &[u8], keys: &[Key], signers: &[Key]) -> Result<Vec<u8>, Rejection> {
    read_at(message, keys, signers, Timestamp::now())
}

/// Returns a packet with a five-byte length.
fn packet(tag: u8, body: &[u8]) -> Vec<u8> {
    [
        &[0xc0 | tag, 0xff][..],
        &u32::try_from(body.len()).unwrap().to_be_bytes(),
        body,
    ]
    .concat()
}

#[test]
#[ignore = "needs gnupg"]
fn messages_are_exchanged_with_gnupg() {
    // The default of GnuPG 2.2 is RSA, and that of later versions is `future-default`.
    for (their_algorithm, our_algorithm) in [
        ("default", KeyAlgorithm::Ed25519),
        ("future-default", KeyAlgorithm::Rsa(2048)),
    ] {
        let gpg = Gpg::new();
        let both = [
            gpg.generate("partner", their_algorithm),
            Key::generate("argosy", our_algorithm, Some(Duration::from_hours(24))).unwrap(),
        ];
        let (theirs, ours) = both.split_at(1);
        gpg.import(&ours[0]);
        let listing = gpg.text("--with-colons --list-keys argosy");
        assert!(
            listing.contains(&format!(":{}:", ours[0].expires_at().unwrap())),
            "{listing}"
        );
        let valid_signature = format!("VALIDSIG {}", ours[0].fingerprint());
        for (content, armor) in [(Vec::new(), false), (random(600_000), false), (random(70_000), true)] {
            for recipients in [&both[..], &[]] {
                let message = write(&content, recipients, Some(&ours[0]), armor).unwrap();
                let (output, status) = gpg.run_with_status("--decrypt", &message);
                assert!(output == content && status.contains(&valid_signature), "{status}");
                assert_eq!(status.contains("DECRYPTION_OKAY"), !recipients.is_empty());
                assert_eq!(message.starts_with(b"-----BEGIN PGP MESSAGE"), armor);
            }
            let mut signature = Vec::new();
            write_signature(&content[..], &mut signature, &ours[0], armor, Timestamp::now()).unwrap();
            std::fs::write(gpg.0.path().join("signature"), signature).unwrap();
            assert!(
                gpg.run_with_status("--verify signature -", &content)
                    .1
                    .contains(&valid_signature)
            );

            let armor = if armor { "--armor" } else { "--no-armor" };
            for (arguments, keys, signers) in [
                ("--encrypt -r argosy", ours, &[][..]),
                ("--sign --encrypt -r partner -r argosy", ours, theirs),
                ("--sign --encrypt -R partner -R argosy -z 0", ours, theirs),
                ("--sign --compress-algo bzip2", &[], theirs),
            ] {
                let result = read(&gpg.run(&format!("{armor} {arguments}"), &content), keys, signers);
                assert!(
                    result.as_ref() == Ok(&content),
                    "{armor} {arguments}: {:?}",
                    result.err()
                );
            }
        }
    }
}

#[test]
#[ignore = "needs gnupg"]
fn unacceptable_messages_of_gnupg_are_rejected() {
    let gpg = Gpg::new();
    let ours = [generate("argosy")];
    let theirs = [gpg.generate("partner", "rsa2048")];
    gpg.generate("stranger", "future-default");
    gpg.import(&ours[0]);
    let rejection = |arguments, content: &[u8]| read(&gpg.run(arguments, content), &ours, &theirs).unwrap_err();
    for (arguments, expected) in [
        ("-e -r argosy", Rejection::NotSigned),
        ("-s -u partner", Rejection::NotEncrypted),
        ("--clearsign", Rejection::NotEncrypted),
    ] {
        assert_eq!(rejection(arguments, b"x"), expected, "{arguments}");
    }
    assert!(matches!(
        rejection("-e -r stranger", b"x"),
        Rejection::NoDecryptionKey { .. }
    ));
    assert!(matches!(
        rejection("-se -u stranger -r argosy", b"x"),
        Rejection::UnknownSigner { .. }
    ));
    assert_eq!(
        rejection("-se -u partner -r argosy", &vec![0; 3 << 20]),
        Rejection::TooLarge(MAX_SIZE)
    );

    let message = gpg.run("-s -u partner --default-sig-expire 1d", b"x");
    let now = Timestamp::now();
    assert!(read_at(&message, &[], &theirs, now).is_ok());
    let later = now + SignedDuration::from_hours(25);
    assert_eq!(read_at(&message, &[], &theirs, later), Err(Rejection::ExpiredSignature));
}

#[test]
#[ignore = "needs gnupg"]
fn expiry_renewal_and_revocation_are_honored() {
    let gpg = Gpg::new();
    let past = "--faked-system-time 20200101T000000! --passphrase=";
    gpg.text(&format!(
        "{past} --quick-generate-key partner future-default default 1y"
    ));
    let message = gpg.run(&format!("{past} --sign"), b"x");
    let mut keys = [gpg.export("partner")];
    let fingerprint = keys[0].fingerprint();
    let problems = |keys: &[Key]| {
        let signer_problem = read(&message, &[], keys).err().map(|rejection| match rejection {
            Rejection::UnusableSigner { problem, .. } => problem,
            other => panic!("{other}"),
        });
        (write(b"x", keys, None, false).err(), signer_problem)
    };
    let expired = Some(KeyError::Expired("2020-12-31T00:00:00Z".parse().unwrap()));
    assert_eq!(problems(&keys), (expired.clone(), expired));

    gpg.text(&format!("--quick-set-expire {fingerprint} never"));
    assert!(keys[0].merge(&gpg.export("partner")) && !keys[0].merge(&generate("other")));
    assert_eq!((problems(&keys), keys[0].expires_at()), ((None, None), None));

    gpg.run("--command-fd 0 --edit-key partner", b"key 1\nrevkey\ny\n0\n\ny\nsave\n");
    assert_eq!(problems(&[gpg.export("partner")]), (Some(KeyError::Revoked), None));
    gpg.text(&format!("--passphrase= --quick-add-key {fingerprint} cv25519 encr"));
    let encrypted = write(b"x", &[gpg.export("partner")], None, false).unwrap();
    assert_eq!(gpg.run("--decrypt", &encrypted), b"x");

    let revocation = gpg.0.path().join(format!("openpgp-revocs.d/{fingerprint}.rev"));
    let revocation = std::fs::read_to_string(revocation).unwrap();
    gpg.run("--import", revocation.replace(":-----", "-----").as_bytes());
    keys[0].merge(&gpg.export("partner"));
    assert!(keys[0].is_revoked());
    assert_eq!(problems(&keys), (Some(KeyError::Revoked), Some(KeyError::Revoked)));
}

#[test]
#[ignore = "needs gnupg"]
fn protected_private_keys_are_imported() {
    let gpg = Gpg::new();
    std::fs::write(gpg.0.path().join("gpg-agent.conf"), "s2k-count 65536\n").unwrap();
    gpg.text("--passphrase secret --quick-generate-key old future-default");
    let fingerprint = gpg.export("old").fingerprint();
    gpg.text(&format!(
        "--passphrase secret --quick-add-key {fingerprint} ed25519 sign"
    ));
    // The second form has only a placeholder for the primary key.
    for export in ["--export-secret-keys", "--export-secret-subkeys"] {
        let armored = gpg.text(&format!("--passphrase secret --armor {export} old"));
        for wrong in ["", "wrong"] {
            assert_eq!(
                Key::from_private(&armored, wrong).err(),
                Some(KeyError::WrongPassphrase)
            );
        }
        assert!(matches!(Key::from_public(&armored), Err(KeyError::Invalid)));
        let stored = Key::from_private(&armored, "secret").unwrap().armored_private();
        let keys = [Key::from_private(&stored.unwrap().unwrap(), "").unwrap()];
        assert_eq!(
            (keys[0].user_id(), keys[0].fingerprint()),
            ("old".to_owned(), fingerprint.clone())
        );
        let message = gpg.run("--passphrase secret -se -r old", b"x");
        assert_eq!(read(&message, &keys, &keys).unwrap(), b"x");
        gpg.run("--verify", &write(b"x", &[], Some(&keys[0]), false).unwrap());
    }
    gpg.text("--passphrase= --quick-generate-key weak rsa1024 sign,encr");
    assert_eq!(
        write(b"x", &[gpg.export("weak")], None, false),
        Err(KeyError::Unsupported("RSA with 1024 bits".to_owned()))
    );
    assert_eq!(
        Key::from_public(&gpg.text("--armor --export")).err(),
        Some(KeyError::NotOneKey)
    );
}

#[test]
fn modified_and_truncated_messages_never_yield_other_content() {
    let keys = [generate("argosy")];
    let content = b"pay 100 to account 7";
    let mut compressed =
        MessageBuilder::from_reader("", &content[..]).seipd_v1(&mut system_rng(), SymmetricKeyAlgorithm::AES256);
    compressed.compression(CompressionAlgorithm::ZIP);
    (compressed.encrypt_to_key(&mut system_rng(), &keys[0].public.public_subkeys[0])).unwrap();
    for (message, keys, signers) in [
        (write(content, &keys, None, false).unwrap(), &keys[..], &[][..]),
        (compressed.to_vec(&mut system_rng()).unwrap(), &keys, &[]),
        (write(content, &[], Some(&keys[0]), false).unwrap(), &[], &keys),
    ] {
        assert_eq!(read(&message, keys, signers).unwrap(), content);
        for index in 0..message.len() {
            assert!(read(&message[..index], keys, signers).is_err(), "cut at {index}");
            let mut modified = message.clone();
            modified[index] ^= 4;
            // Some header fields are not authenticated. The last 22 bytes are the MDC or a part of the signature.
            if let Ok(found) = read(&modified, keys, signers) {
                assert!(found == content && index < message.len() - 22, "changed byte {index}");
            }
        }
        assert!(read(&message.repeat(2), keys, signers).is_err());
    }
    let armored = write(content, &keys, None, true).unwrap();
    assert!(read(&armored.repeat(2), &keys, &[]).is_err());
    assert!(read(&armored[..armored.len() - 40], &keys, &[]).is_err());
    assert_eq!(read(&armored, &[], &keys), Err(Rejection::Encrypted));
}

/// Half of these signatures have a high S.
#[test]
#[ignore = "needs gnupg"]
fn every_secp256k1_signature_is_verified() {
    let gpg = Gpg::new();
    for index in 0..8 {
        let name = format!("partner{index}");
        let keys = [gpg.generate(&name, "secp256k1 sign")];
        assert_eq!(
            read(&gpg.run(&format!("-s -u {name}"), b"x"), &[], &keys).unwrap(),
            b"x"
        );
    }
}

#[test]
fn text_signatures_of_versions_4_and_6_are_verified_across_chunks() {
    use pgp::composed::{KeyType, SecretKeyParamsBuilder};
    use pgp::types::KeyVersion;
    let content = "a\r\nb\n\r\r\n\n".repeat(10_000);
    for version in [KeyVersion::V4, KeyVersion::V6] {
        let mut parameters = SecretKeyParamsBuilder::default();
        parameters
            .version(version)
            .key_type(KeyType::Ed25519)
            .can_sign(true)
            .primary_user_id("partner".to_owned());
        let secret = parameters.build().unwrap().generate(&mut system_rng()).unwrap();
        let keys = [Key::from_private(&secret.to_armored_string(ArmorOptions::default()).unwrap(), "").unwrap()];
        let mut builder = MessageBuilder::from_reader("", content.as_bytes());
        builder
            .sign_text()
            .sign(&secret.primary_key, Password::empty(), secret.primary_key.hash_alg());
        assert!(read(&builder.to_vec(&mut system_rng()).unwrap(), &[], &keys).unwrap() == content.as_bytes());
    }
}

#[test]
fn unsigned_content_is_not_accepted_beside_signed_content() {
    let keys = [generate("partner")];
    let signed = write(b"x", &[], Some(&keys[0]), false).unwrap();
    let literal = packet(11, b"b\0\0\0\0\0y");
    for extra in [packet(8, &[&[0], &literal[..]].concat()), literal] {
        for index in [0, 15, 15 + 9, signed.len()] {
            let message = [&signed[..index], &extra, &signed[index..]].concat();
            assert!(read(&message, &[], &keys).is_err(), "inserted at {index}");
        }
    }
    let armored = String::from_utf8(write(b"x", &[], Some(&keys[0]), true).unwrap()).unwrap();
    let cleartext = "-----BEGIN PGP SIGNED MESSAGE-----\n\ny\n".to_owned() + &armored.replace("MESSAGE", "SIGNATURE");
    assert_eq!(read(cleartext.as_bytes(), &[], &keys), Err(Rejection::SeveralMessages));
}

#[test]
fn signature_cannot_be_oversized_or_reused_for_cleartext() {
    use base64::prelude::{BASE64_STANDARD, Engine};
    let keys = [generate("partner")];
    let signed = write(b"x", &[], Some(&keys[0]), false).unwrap();
    let (content, signature) = signed.split_at(15 + 9);
    let oversized = [content, &packet(2, &vec![6; 1 << 20])].concat();
    assert_eq!(
        read(&oversized, &[], &keys),
        Err(super::invalid("its signature is too large"))
    );
    let signature = BASE64_STANDARD.encode(signature);
    let cleartext = format!(
        "-----BEGIN PGP SIGNED MESSAGE-----\n\nx\n-----BEGIN PGP SIGNATURE-----\n\n{signature}\n-----END PGP SIGNATURE-----\n"
    );
    assert!(matches!(
        read(cleartext.as_bytes(), &[], &keys),
        Err(Rejection::WrongSignature { .. })
    ));
}

#[test]
fn version_5_key_is_named() {
    use base64::prelude::{BASE64_STANDARD, Engine};
    let data = BASE64_STANDARD.encode(packet(6, &[5, 0, 0, 0, 0, 22, 0, 0, 0, 0]));
    let armored = format!("-----BEGIN PGP PUBLIC KEY BLOCK-----\n\n{data}\n-----END PGP PUBLIC KEY BLOCK-----");
    let expected = KeyError::Unsupported("version 5 of the key format".to_owned());
    assert_eq!(Key::from_public(&armored).err(), Some(expected));
}

#[test]
fn subkey_of_another_key_is_ignored() {
    let mut key = generate("partner");
    let attacker = generate("attacker");
    key.public.public_subkeys = attacker.public.public_subkeys;
    assert_eq!(write(b"x", &[key], None, false), Err(KeyError::NoSuitableSubkey));
}

#[test]
fn version_2_encryption_is_read() {
    let keys = [generate("argosy")];
    let content = random(100_000);
    let cipher = SymmetricKeyAlgorithm::AES256;
    let mode = AeadAlgorithm::Ocb;
    let mut builder =
        MessageBuilder::from_reader("", &content[..]).seipd_v2(&mut system_rng(), cipher, mode, ChunkSize::C4MiB);
    (builder.encrypt_to_key(&mut system_rng(), &keys[0].public.public_subkeys[0])).unwrap();
    assert!(read(&builder.to_vec(&mut system_rng()).unwrap(), &keys, &[]).unwrap() == content);
}

#[test]
fn packets_that_would_fill_memory_are_rejected() {
    let literal = packet(11, b"b\0\0\0\0\0x");
    let compress = |packets: &[u8]| packet(8, &[&[0], packets].concat());
    let padding = |length| packet(21, &vec![0; length]);
    let signed = write(b"x", &[], Some(&generate("argosy")), false).unwrap();
    let one_pass = &signed[..15];
    let signature = &signed[15 + 9..];
    let sign = |count| [one_pass.repeat(count), literal.clone(), signature.repeat(count)].concat();
    assert_eq!(
        read(&compress(&[sign(8), padding(1000)].concat()), &[], &[]).unwrap(),
        b"x"
    );
    for packets in [
        [literal.clone(), padding(17 << 20)].concat(),
        [padding(1 << 20), literal.clone()].concat(),
        sign(9),
        compress(&literal),
    ] {
        assert!(matches!(
            read(&compress(&packets), &[], &[]),
            Err(Rejection::InvalidMessage { .. })
        ));
    }
}

/// The first byte selects a valid message that the rest damages. With any other first byte, the input is a message.
#[test]
fn fuzz_openpgp() {
    let keys = [generate("fuzz")];
    let now = Timestamp::now;
    let valid = [(&keys[..], false), (&keys, true), (&[], false), (&[], true)].map(|(recipients, armor)| {
        (
            recipients,
            write(b"content", recipients, Some(&keys[0]), armor).unwrap(),
        )
    });
    argosy_fuzz::run("openpgp", |input| {
        match input.first().and_then(|index| valid.get(usize::from(*index))) {
            Some((recipients, message)) => {
                if let Ok(content) = read_at(&argosy_fuzz::edit(message, &input[1..]), recipients, &keys, now()) {
                    assert_eq!(content, b"content");
                }
            }
            None => {
                assert!(read_at(input, &[], &keys, now()).is_err());
                assert!(read_at(input, &keys, &[], now()).is_err());
            }
        }
    });
}

/// The input is the packets of a public key.
#[test]
fn fuzz_openpgp_key() {
    argosy_fuzz::run("openpgp_key", |input| {
        let packets = BASE64_STANDARD.encode(input);
        let armored =
            format!("-----BEGIN PGP PUBLIC KEY BLOCK-----\n\n{packets}\n-----END PGP PUBLIC KEY BLOCK-----\n");
        let Ok(key) = Key::from_public(&armored) else {
            return;
        };

        // A node reads the key as it was stored.
        let stored = Key::from_public(&key.armored_public().unwrap()).unwrap();
        let now = Timestamp::now();
        assert_eq!(stored.fingerprint(), key.fingerprint());
        assert_eq!(stored.user_id(), key.user_id());
        assert_eq!(stored.expires_at(), key.expires_at());
        assert_eq!(stored.is_revoked(), key.is_revoked());
        assert_eq!(stored.check_encryption(now), key.check_encryption(now));

        if key.check_encryption(now).is_ok() {
            write(b"content", &[key], None, false).unwrap();
        }
    });
}

#[test]
fn errors_do_not_show_the_state_of_the_parser() {
    let options = ReadOptions {
        keys: &[],
        signers: &[],
        max_size: MAX_SIZE,
        allow_weak_signatures: false,
        allow_missing_integrity_check: false,
        now: Timestamp::now(),
    };
    let text = "  this is not armor\n";
    assert_eq!(Key::from_public(text).err(), Some(KeyError::Invalid));
    let error = read_message(Cursor::new(text.as_bytes()), &mut Vec::new(), options)
        .err()
        .unwrap();
    assert!(error.to_string().ends_with("nor ASCII armor"), "{error}");
}
