//! File transformations for transfers: OpenPGP, ZIP and text conversion.
//!
//! Every function blocks, and uses a bounded amount of memory whatever its input. Output is written before the input
//! has been verified, so after an error the caller must discard it.

pub mod archive;
pub mod openpgp;
#[cfg(test)]
mod real_inputs;
pub mod text;

use std::io::{self, Read, Write};

use argosy_util::error::explained;

/// The size of the chunks in which data is copied.
const CHUNK_BYTES: usize = 64 * 1024;

/// Why a file could not be transformed.
#[explained]
#[derive(Debug, thiserror::Error)]
pub enum TransformError {
    /// The file is not acceptable, and will not be on another attempt.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// A key cannot be used for any file.
    #[error("pgp-key \"{name}\" {problem}")]
    Key {
        /// The name of the key.
        name: String,
        /// What is wrong with it.
        problem: openpgp::KeyError,
    },
    /// The output could not be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// What is wrong with a file.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Rejection {
    #[error("the content is larger than the step's `max_size` of {0} bytes")]
    TooLarge(u64),
    #[error("the file is not a valid OpenPGP message, or was damaged or modified: {reason}")]
    InvalidMessage { reason: String },
    #[error("the message is not encrypted")]
    #[hint("use the step `pgp-verify` for messages that are only signed")]
    NotEncrypted,
    #[error("the message is encrypted")]
    #[hint("use the step `pgp-decrypt` with `signers`")]
    Encrypted,
    #[error("none of the step's `keys` decrypts the message, which is encrypted to the key IDs [{key_ids}]")]
    NoDecryptionKey { key_ids: String },
    #[error("the message is not signed")]
    NotSigned,
    #[error("the message uses {feature}, which is not supported")]
    #[hint("ask the sender to {request}")]
    UnsupportedMessage { feature: String, request: &'static str },
    #[error("the file is text in UTF-16 or EBCDIC, which is not supported for OpenPGP")]
    #[hint("add a `convert` step before this one")]
    ArmorNotAscii,
    #[error("the file has several OpenPGP messages, which is not supported")]
    #[hint("ask the sender for one message in each file")]
    SeveralMessages,
    #[error("the message has no integrity check (MDC)")]
    #[hint("ask the sender to turn it on, or set `allow_missing_integrity_check` in the step")]
    NoIntegrityCheck,
    #[error("the message is signed by the key IDs [{key_ids}], and by none of the step's `signers`")]
    #[hint("if the sender has a new key or subkey, import it with `argosy pgp-key set`")]
    UnknownSigner { key_ids: String },
    #[error("the signature by pgp-key \"{name}\" is not valid for this content")]
    WrongSignature { name: String },
    #[error("the signature uses {0}, which is weak and not supported by default")]
    #[hint("ask the sender for SHA-256 and a key of at least 2048 bits, or set `allow_weak_signatures` in the step")]
    WeakSignature(String),
    #[error("the signature has expired")]
    ExpiredSignature,
    #[error("the message is signed by pgp-key \"{name}\", which {problem}")]
    UnusableSigner { name: String, problem: openpgp::KeyError },
    #[error("the file is not a valid ZIP archive: {reason}")]
    InvalidArchive { reason: String },
    #[error("the file has the format {0}, which is not supported by this step")]
    #[hint("ask the sender for a ZIP archive")]
    NotZip(&'static str),
    #[error("the file is a part of a split archive, which is not supported")]
    #[hint("ask the sender for an archive in one file")]
    SplitArchive,
    #[error("the archive's compression method {number} ({name}) is not supported")]
    #[hint("ask the sender to use Deflate")]
    ArchiveMethod { number: u16, name: &'static str },
    #[error("the archive has PKWARE's Strong Encryption, which is not supported")]
    #[hint("ask the sender for WinZip AES")]
    StrongArchiveEncryption,
    #[error("the archive is encrypted")]
    #[hint("set the step's `password`")]
    NoArchivePassword,
    #[error("the step's `password` does not decrypt the archive")]
    #[hint("if it is the sender's password and is ASCII, the archive is damaged")]
    WrongArchivePassword,
    #[error("the name of the archive's entry \"{entry}\" has an unknown encoding")]
    #[hint("set the step's `name_encoding` to the sender's, such as `ibm850` or `shift-jis`")]
    NameEncoding { entry: String },
    #[error("the archive has more than {0} entries")]
    TooManyEntries(u32),
    #[error("the archive expands by more than the step's `max_ratio` of {0}")]
    #[hint("if the file is genuine, raise `max_ratio` in the step, and above 500 also in the transfer")]
    RatioTooHigh(u32),
    #[error("the archive's entry {entry:?} has an absolute or unsafe name")]
    UnsafeName { entry: String },
    #[error("the archive's entry {entry:?} is a link or a special file")]
    NotRegularFile { entry: String },
    #[error("the archive has several entries with the same name")]
    DuplicateName,
    #[error(transparent)]
    Text(text::TextError),
}

/// Shortens text that can contain parts of a hostile file, and removes its control characters.
fn quote(text: impl ToString) -> String {
    argosy_util::text::excerpt(&text.to_string(), 200)
}

/// Copies `input` to `output`. `check` receives the length of each chunk before it is written, and `invalid` describes
/// an error of `input`.
fn copy_checked(
    input: &mut dyn Read,
    output: &mut dyn Write,
    invalid: fn(io::Error) -> Rejection,
    mut check: impl FnMut(u64) -> Result<(), Rejection>,
) -> Result<(), TransformError> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let length = input.read(&mut chunk).map_err(invalid)?;
        if length == 0 {
            return Ok(());
        }
        check(length as u64)?;
        output.write_all(&chunk[..length])?;
    }
}
