//! Messages and keys that GnuPG 1.4 and 2 write.

use std::fs::{self, File};
use std::path::Path;

use jiff::Timestamp;

use super::Expected::{self, Output, Reason, SameAs};
use super::{Case, shell};
use crate::TransformError;
use crate::openpgp::{Key, KeyError, ReadOptions, WriteOptions, read_message, write_message};

/// Each key is named after the algorithm of its primary key.
pub(super) const SETUP: &str = r#"
printf '%s\n' batch yes 'trust-model always' 'pinentry-mode loopback' 'default-key rsa2048' > "$GNUPGHOME/gpg.conf"
key() {
    name=$1
    gpg --passphrase= --quick-generate-key $name $name $2
    fingerprint=$(gpg --with-colons -k $name | awk -F: '$1 == "fpr" && !seen++ { print $10 }')
    for subkey in "${@:3}"; do gpg --passphrase= --quick-add-key $fingerprint $subkey; done
    gpg -a --export $name > $name.asc
}
key rsa2048 sign,encr 'elg1024 encr'
echo "$fingerprint!" > ours
key dsa1024 sign 'elg1024 encr'
key dsa2048 sign
key nistp384 sign 'nistp384 encr'
key nistp521 sign
key secp256k1 cert 'secp256k1/ecdsa sign' 'secp256k1 encr'
key ed25519 cert 'brainpoolP256r1/ecdsa sign' 'brainpoolP384r1 encr'
key brainpoolP384r1 sign
key brainpoolP512r1 sign
key nistp256 cert 'brainpoolP512r1/ecdsa sign'
gpg -a --export-secret-keys rsa2048 > secret.asc

mkdir -m 700 old
echo 'exec gpg1 --homedir old --batch --trust-model always "$@"' > gpg1
echo "exec awk '{ printf \"%-80s\\n\", \$0 }'" > pad
chmod +x gpg1 pad
./gpg1 --import secret.asc

printf 'pay 100\n\n- to account 7\n' > plain
gpg -se -r $(cat ours) -o message.gpg plain
gpg -sea -r $(cat ours) -o message.asc plain
./gpg1 -se -r $(cat ours) --disable-mdc --cipher-algo CAST5 --digest-algo SHA256 -o unprotected.gpg plain
"#;

const SEVERAL: Expected = Reason(
    "the file has several OpenPGP messages, which is not supported; ask the sender for one message in each file",
);

pub(super) fn cases() -> Vec<Case> {
    [framing(), signatures(), encryption(), keys()]
        .into_iter()
        .flatten()
        .collect()
}

fn framing() -> Vec<Case> {
    vec![
        Case {
            name: "armor in 80-byte records",
            command: "./pad < message.asc > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "armor with a byte order mark, CRLF and Ctrl-Z",
            command: r"(printf '\xef\xbb\xbf'; ./pad < message.asc | sed 's/$/\r/'; printf '\x1a') > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "armor inside a mail",
            command: "(echo 'Über ----- uns'; cat message.asc; echo Regards) > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "armor without a checksum or an empty line",
            command: "sed '/^=....$/d; /^$/d' message.asc > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "armor with a wrong checksum",
            command: "sed 's/^=....$/=AAAA/' message.asc > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "armor with odd headers and doubled line breaks",
            command: r"sed '1a Version:\nComment:\xe9 http://x' message.asc | sed G > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "truncated armor",
            command: "head -n 5 message.asc > input",
            transform: decrypt,
            expected: Reason(
                "the file is not a valid OpenPGP message, or was damaged or modified: its armor has no END line",
            ),
        },
        Case {
            name: "armor in EBCDIC",
            command: "iconv -t IBM037 message.asc > input",
            transform: decrypt,
            expected: Reason(
                "the file is text in UTF-16 or EBCDIC, which is not supported for OpenPGP; add a `convert` step before this one",
            ),
        },
        Case {
            name: "encrypted message filled up to a block",
            command: "dd if=message.gpg bs=4096 conv=sync > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "signed message with a line break after it",
            command: r"(gpg -s -z 0 < plain; printf '  \r\n') > input",
            transform: verify,
            expected: SameAs("plain"),
        },
        Case {
            name: "two encrypted messages",
            command: "cat message.gpg message.gpg > input",
            transform: decrypt,
            expected: SEVERAL,
        },
        Case {
            name: "two signed messages with zip",
            command: "for _ in 1 2; do gpg -s --compress-algo zip < plain; done > input",
            transform: verify,
            expected: SEVERAL,
        },
        Case {
            name: "two signed messages with zlib",
            command: "for _ in 1 2; do gpg -s --compress-algo zlib < plain; done > input",
            transform: verify,
            expected: SEVERAL,
        },
        Case {
            name: "two signed messages with bzip2",
            command: "for _ in 1 2; do gpg -s --compress-algo bzip2 < plain; done > input",
            transform: verify,
            expected: SEVERAL,
        },
        Case {
            name: "two blocks of armor that share a line",
            command: "(head -c -1 message.asc; cat message.asc) > input",
            transform: decrypt,
            expected: SEVERAL,
        },
        Case {
            name: "binary message after armor",
            command: "cat message.asc message.gpg > input",
            transform: decrypt,
            expected: Reason(
                "the file is not a valid OpenPGP message, or was damaged or modified: it has data that is neither binary OpenPGP nor ASCII armor",
            ),
        },
        Case {
            name: "armor after a binary message",
            command: "cat message.gpg message.asc > input",
            transform: decrypt,
            expected: Reason(
                "the file is not a valid OpenPGP message, or was damaged or modified: more data follows the message",
            ),
        },
    ]
}

fn signatures() -> Vec<Case> {
    vec![
        Case {
            name: "cleartext of two signers in 80-byte records",
            command: "gpg --clearsign -u nistp521 -u rsa2048 < plain | ./pad > input",
            transform: verify,
            expected: SameAs("plain"),
        },
        Case {
            name: "modified cleartext",
            command: "gpg --clearsign < plain | sed s/100/900/ > input",
            transform: verify,
            expected: Reason("the signature by pgp-key \"partner\" is not valid for this content"),
        },
        Case {
            name: "detached signature",
            command: "gpg -ab < plain > input",
            transform: verify,
            expected: Reason(
                "the message uses a detached signature, which is not supported; ask the sender to sign with `gpg --sign`",
            ),
        },
        Case {
            name: "text mode",
            command: r"printf 'a \nb\n' | gpg -s --textmode > input",
            transform: verify,
            expected: Output(b"a \r\nb\r\n"),
        },
        Case {
            name: "version 3 signature of GnuPG 1.4",
            command: "./gpg1 -s --force-v3-sigs --digest-algo SHA256 < plain > input",
            transform: verify,
            expected: SameAs("plain"),
        },
        Case {
            name: "several signers and hidden recipients",
            command: "gpg -se -u nistp384 -u rsa2048 -R dsa1024 -r ed25519 -R $(cat ours) < plain > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "signature with dsa2048",
            command: "gpg -s -u dsa2048 < plain > input",
            transform: |folder| verify_by(folder, "dsa2048"),
            expected: SameAs("plain"),
        },
        Case {
            name: "signature with nistp384",
            command: "gpg -s -u nistp384 < plain > input",
            transform: |folder| verify_by(folder, "nistp384"),
            expected: SameAs("plain"),
        },
        Case {
            name: "signature with nistp521",
            command: "gpg -s -u nistp521 < plain > input",
            transform: |folder| verify_by(folder, "nistp521"),
            expected: SameAs("plain"),
        },
        Case {
            name: "signature of a secp256k1 subkey",
            command: "gpg -s -u secp256k1 < plain > input",
            transform: |folder| verify_by(folder, "secp256k1"),
            expected: SameAs("plain"),
        },
        Case {
            name: "signature of a Brainpool P-256 subkey",
            command: "gpg -s -u ed25519 < plain > input",
            transform: |folder| verify_by(folder, "ed25519"),
            expected: SameAs("plain"),
        },
        Case {
            name: "signature with Brainpool P-384",
            command: "gpg -s -u brainpoolP384r1 < plain > input",
            transform: |folder| verify_by(folder, "brainpoolP384r1"),
            expected: SameAs("plain"),
        },
        Case {
            name: "modified cleartext with Brainpool P-384",
            command: "gpg --clearsign -u brainpoolP384r1 < plain | sed s/100/900/ > input",
            transform: |folder| verify_by(folder, "brainpoolP384r1"),
            expected: Reason("the signature by pgp-key \"partner\" is not valid for this content"),
        },
        Case {
            name: "signature of a Brainpool P-512 subkey",
            command: "gpg -s -u nistp256 < plain > input",
            transform: |folder| verify_by(folder, "nistp256"),
            expected: Reason(
                "the message is signed by pgp-key \"partner\", which uses ECDSA with the curve brainpoolP512r1, which is not supported; ask its owner for a version 4 key that uses Curve25519, or RSA with 2048 to 4096 bits",
            ),
        },
        Case {
            name: "compression after a signature",
            command: "(gpg -b < plain; gpg --store < plain) > input",
            transform: verify,
            expected: SameAs("plain"),
        },
        Case {
            name: "compression inside a one-pass signature",
            command: "gpg -s -z 0 -o signed plain; (head -c 15 signed; gpg --store < plain; gpg -b < plain) > input",
            transform: verify,
            expected: SameAs("plain"),
        },
        Case {
            name: "compression inside and around a signature",
            command: "(gpg -b < plain; gpg --store < plain) | gpg --no-literal -e -r $(cat ours) > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "SHA-1",
            command: "gpg -s --digest-algo SHA1 < plain > input",
            transform: verify,
            expected: Reason(
                "the signature uses SHA1, which is weak and not supported by default; ask the sender for SHA-256 and a key of at least 2048 bits, or set `allow_weak_signatures` in the step",
            ),
        },
        Case {
            name: "short DSA key",
            command: "gpg -s -u dsa1024 < plain > input",
            transform: |folder| verify_by(folder, "dsa1024"),
            expected: Reason(
                "the signature uses DSA with 1024 bits, which is weak and not supported by default; ask the sender for SHA-256 and a key of at least 2048 bits, or set `allow_weak_signatures` in the step",
            ),
        },
        Case {
            name: "short DSA key and SHA-1, allowed",
            command: "gpg -s -u dsa1024 --digest-algo SHA1 < plain > input",
            transform: |folder| read(folder, &[], "dsa1024", |options| options.allow_weak_signatures = true),
            expected: SameAs("plain"),
        },
        Case {
            name: "MD5",
            command: "./gpg1 -s --digest-algo MD5 < plain > input",
            transform: |folder| read(folder, &[], "rsa2048", |options| options.allow_weak_signatures = true),
            expected: Reason(
                "the message uses a signature with MD5, which is not supported; ask the sender to sign with SHA-256",
            ),
        },
    ]
}

fn encryption() -> Vec<Case> {
    vec![
        Case {
            name: "no integrity check",
            command: "cat unprotected.gpg > input",
            transform: decrypt,
            expected: Reason(
                "the message has no integrity check (MDC); ask the sender to turn it on, or set `allow_missing_integrity_check` in the step",
            ),
        },
        Case {
            name: "no integrity check, allowed",
            command: "cat unprotected.gpg > input",
            transform: |folder| {
                let keys = [private(folder, "secret.asc")?];
                read(folder, &keys, "rsa2048", |options| {
                    options.allow_missing_integrity_check = true
                })
            },
            expected: SameAs("plain"),
        },
        Case {
            name: "passphrase only",
            command: "gpg -c --passphrase x --s2k-count 65536 < plain > input",
            transform: decrypt,
            expected: Reason(
                "the message uses encryption with a passphrase, which is not supported; ask the sender to encrypt to your public key",
            ),
        },
        Case {
            name: "passphrase and key",
            command: "gpg -sec -r $(cat ours) --passphrase x --s2k-count 65536 < plain > input",
            transform: decrypt,
            expected: SameAs("plain"),
        },
    ]
}

fn keys() -> Vec<Case> {
    vec![
        Case {
            name: "key in 80-byte records",
            command: r"(echo Our key:; ./pad < nistp384.asc) | sed 's/$/\r/' > input",
            transform: encrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "key with trust packets",
            command: "gpg -a --export-options backup --export nistp384 > input",
            transform: encrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "RSA key with a newer Elgamal subkey",
            command: "cat rsa2048.asc > input",
            transform: encrypt,
            expected: SameAs("plain"),
        },
        Case {
            name: "message to an Elgamal subkey",
            command: "gpg -se -r rsa2048 < plain > input",
            transform: decrypt,
            expected: Reason(
                "the message uses Elgamal, which is not supported; ask the sender to encrypt to an RSA or Curve25519 key",
            ),
        },
        Case {
            name: "Elgamal key",
            command: "cat dsa1024.asc > input",
            transform: encrypt,
            expected: Reason(
                "pgp-key \"partner\" uses Elgamal, which is not supported; ask its owner for a version 4 key that uses Curve25519, or RSA with 2048 to 4096 bits",
            ),
        },
        Case {
            name: "private Elgamal key",
            command: "gpg -a --export-secret-keys dsa1024 > input",
            transform: |folder| read(folder, &[private(folder, "input")?], "rsa2048", |_| ()),
            expected: Reason(
                "pgp-key \"partner\" uses Elgamal, which is not supported; ask its owner for a version 4 key that uses Curve25519, or RSA with 2048 to 4096 bits",
            ),
        },
        Case {
            name: "Brainpool P-512 key",
            command: "cat brainpoolP512r1.asc > input",
            transform: encrypt,
            expected: Reason(
                "pgp-key \"partner\" uses ECDSA with the curve brainpoolP512r1, which is not supported; ask its owner for a version 4 key that uses Curve25519, or RSA with 2048 to 4096 bits",
            ),
        },
        Case {
            name: "private Brainpool P-512 key",
            command: "gpg -a --export-secret-keys brainpoolP512r1 > input",
            transform: import_private,
            expected: Reason(
                "pgp-key \"partner\" uses ECDSA with the curve brainpoolP512r1, which is not supported; ask its owner for a version 4 key that uses Curve25519, or RSA with 2048 to 4096 bits",
            ),
        },
        Case {
            name: "private Brainpool P-384 key that signs",
            command: "gpg -a --export-secret-keys brainpoolP384r1 > input",
            transform: sign,
            expected: SameAs("plain"),
        },
        Case {
            name: "private key with Brainpool subkeys",
            command: "gpg -a --export-secret-keys ed25519 > input",
            transform: import_private,
            expected: Output(b"ed25519"),
        },
        Case {
            name: "Brainpool subkey for encryption",
            command: "cat ed25519.asc > input",
            transform: encrypt,
            expected: Reason(
                "pgp-key \"partner\" uses ECDH with the curve brainpoolP384r1, which is not supported; ask its owner for a version 4 key that uses Curve25519, or RSA with 2048 to 4096 bits",
            ),
        },
        Case {
            name: "secp256k1 subkey for encryption",
            command: "cat secp256k1.asc > input",
            transform: encrypt,
            expected: Reason(
                "pgp-key \"partner\" uses ECDH with the curve secp256k1, which is not supported; ask its owner for a version 4 key that uses Curve25519, or RSA with 2048 to 4096 bits",
            ),
        },
        Case {
            name: "key that only signs",
            command: "cat nistp521.asc > input",
            transform: encrypt,
            expected: Reason(
                "pgp-key \"partner\" has no supported subkey for encryption; ask its owner to add one that uses Curve25519, or RSA with 2048 to 4096 bits",
            ),
        },
        Case {
            name: "public and private key in one file",
            command: "cat rsa2048.asc secret.asc | ./pad > input",
            transform: import_private,
            expected: Output(b"rsa2048"),
        },
    ]
}

fn named(key: Result<Key, KeyError>) -> Result<Key, TransformError> {
    let name = "partner".to_owned();
    match key {
        Ok(mut key) => {
            key.name = name;
            Ok(key)
        }
        Err(problem) => Err(TransformError::Key { name, problem }),
    }
}

/// Imports a key, and reads it back from the form in which it is stored.
fn public(folder: &Path, file: &str) -> Result<Key, TransformError> {
    let imported = named(Key::from_public(&fs::read_to_string(folder.join(file))?))?;
    named(Key::from_public(&imported.armored_public().unwrap()))
}

fn private(folder: &Path, file: &str) -> Result<Key, TransformError> {
    let imported = named(Key::from_private(&fs::read_to_string(folder.join(file))?, ""))?;
    named(Key::from_private(&imported.armored_private().unwrap().unwrap(), ""))
}

fn import_private(folder: &Path) -> Result<Vec<u8>, TransformError> {
    Ok(private(folder, "input")?.user_id().into_bytes())
}

fn read(
    folder: &Path,
    keys: &[Key],
    signer: &str,
    adjust: fn(&mut ReadOptions<'_>),
) -> Result<Vec<u8>, TransformError> {
    let signers = [public(folder, &format!("{signer}.asc"))?];
    let mut options = ReadOptions {
        keys,
        signers: &signers,
        max_size: 1 << 20,
        allow_weak_signatures: false,
        allow_missing_integrity_check: false,
        now: Timestamp::now(),
    };
    adjust(&mut options);
    let mut content = Vec::new();
    read_message(File::open(folder.join("input"))?, &mut content, options)?;
    Ok(content)
}

fn decrypt(folder: &Path) -> Result<Vec<u8>, TransformError> {
    read(folder, &[private(folder, "secret.asc")?], "rsa2048", |_| ())
}

fn verify(folder: &Path) -> Result<Vec<u8>, TransformError> {
    verify_by(folder, "rsa2048")
}

fn verify_by(folder: &Path, signer: &str) -> Result<Vec<u8>, TransformError> {
    read(folder, &[], signer, |_| ())
}

/// Encrypts to the key in `input`, and returns what GnuPG decrypts.
fn encrypt(folder: &Path) -> Result<Vec<u8>, TransformError> {
    let options = WriteOptions {
        recipients: &[public(folder, "input")?],
        signer: None,
        armor: false,
        now: Timestamp::now(),
    };
    write(folder, options)
}

/// Signs with the key in `input`, and returns what GnuPG verifies.
fn sign(folder: &Path) -> Result<Vec<u8>, TransformError> {
    let options = WriteOptions {
        recipients: &[],
        signer: Some(&private(folder, "input")?),
        armor: false,
        now: Timestamp::now(),
    };
    write(folder, options)
}

/// Writes `plain` as a message, and returns what GnuPG reads from it.
fn write(folder: &Path, options: WriteOptions<'_>) -> Result<Vec<u8>, TransformError> {
    write_message(
        File::open(folder.join("plain"))?,
        File::create(folder.join("output"))?,
        options,
    )?;
    Ok(shell(folder, "gpg -d output"))
}
