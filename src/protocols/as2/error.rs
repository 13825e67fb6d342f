//! Why a message or a receipt is not accepted.

use std::io;

use argosy_model::clock::UnixMillis;
use argosy_model::health::Unavailability;
use argosy_util::error::{Explain, Message, explained};
use argosy_vfs::VfsError;

/// A failure to handle a message or a receipt.
#[explained]
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It is not acceptable, and would not be next time.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A later attempt may work.
    #[error("{0}")]
    #[hint(transparent)]
    Unavailable(Message),
    /// No request can be sent to the partner's server.
    #[error("{0}")]
    #[hint(transparent)]
    Server(Unavailability),
    /// Another request has changed the state of the message.
    #[error("the message is being handled by another request")]
    Conflict,
}

impl Error {
    /// Returns the error for a step of our own that has failed.
    pub fn failed_to(action: &str) -> Self {
        Self::Unavailable(Message::new(format!("failed to {action}")))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.downcast::<Refusal>() {
            Ok(refusal) => Self::Refused(refusal),
            Err(error) => Self::Unavailable(Message::new(format!("failed to spool the message: {error}"))),
        }
    }
}

/// What is wrong with a message or a receipt. No text quotes decrypted content.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The cause depends on decrypted content, so the sender must not learn it.
    #[error(transparent)]
    Concealed(Box<Refusal>),

    #[error("the {0} is malformed")]
    Malformed(&'static str),
    #[error("the {what} is not supported")]
    #[hint("use {supported}")]
    Unsupported {
        what: &'static str,
        supported: &'static str,
    },
    #[error("{0} is not accepted unless `allow_weak_algorithms` is set")]
    Weak(&'static str),
    #[error("the message is larger than {}", argosy_util::text::format_size(*.0))]
    TooLarge(u64),
    #[error("the message has too many layers, or has them in the wrong order")]
    Nested,
    #[error("a message must have from 1 to {} files", crate::mime::MAX_PARTS)]
    FileCount,
    #[error("the compressed content is damaged")]
    DamagedCompression,
    #[error("the content expands to more than {0} times its size, and must be sent without compression")]
    RatioTooHigh(u32),

    #[error("the message must be encrypted")]
    NotEncrypted,
    #[error("the message was not encrypted to our certificate")]
    WrongRecipient,
    #[error("the encrypted content is damaged")]
    DamagedCiphertext,
    #[error("the message is an altered or redirected copy of an earlier one, or reuses its key")]
    #[hint("the sender must encrypt it again")]
    ReusedEnvelope,
    #[error("the message has unexpected data outside its signed content")]
    #[hint(
        "the headers must be ASCII or UTF-8, and a signature with extra fields must be in base64, unless AES-GCM is \
         used"
    )]
    UncheckedData,
    #[error("the binary signature includes a certificate that cannot be checked")]
    #[hint(
        "add the partner's CA certificates to \
         `partner_certificates`"
    )]
    UncheckedCertificate,

    #[error("the message must be signed")]
    NotSigned,
    #[error("the signature was not made with the partner's certificate")]
    #[hint("check `partner_certificates`")]
    WrongSigner,
    #[error("the certificate of the signature has expired or is not valid yet")]
    #[hint("update `partner_certificates`")]
    SignerNotValid,
    #[error("the content is not what was signed")]
    ContentChanged,
    #[error("the content is binary, but was signed with other line endings")]
    LineEndingsChanged,
    #[error("the signature has no signed attributes")]
    #[hint("the sender must include the signing time")]
    NoSignedAttributes,
    #[error("the message was signed at {}, too long ago to rule out a replay", .0.to_rfc3339())]
    #[hint("sign it again")]
    TooOld(UnixMillis),
    #[error("the message was signed at {}, which is in the future", .0.to_rfc3339())]
    #[hint("check the sender's clock")]
    InFuture(UnixMillis),

    #[error("the message has no valid Message-ID")]
    NoMessageId,
    #[error("an earlier message had the same Message-ID and other content")]
    #[hint("use a new ID")]
    ReusedId,
    #[error("the same signed or encrypted content has already been received under another Message-ID or AS2 name")]
    Replayed,
    #[error("receipts may not be sent to {url}")]
    #[hint("the receiver of the message must allow that URL (`receive.receipt_urls`, --as2-allowed-receipt-url)")]
    ReceiptUrl { url: String },
    #[error(transparent)]
    Storage(VfsError),

    #[error("the receipt is for an unknown message")]
    UnknownMessage,
    #[error("the receipt cannot be read")]
    #[hint("only `send.receipt: none` would do without it")]
    UnreadableReceipt,
    #[error("the receipt is not signed")]
    #[hint("`send.receipt: unsigned` would accept it")]
    UnsignedReceipt,
    #[error("the receipt's signature is invalid ({0})")]
    #[hint("`send.receipt: unsigned` would accept it")]
    ReceiptSignature(Box<Refusal>),
    #[error("the receipt states no digest, or another than that of the message")]
    #[hint("`send.verify_digest: false` would accept it")]
    ReceiptDigest,
    #[error("the receipt concerns only a repetition: {reason}")]
    RepetitionRefused { reason: String },
}

impl Explain for Box<Refusal> {
    fn explain(&self) -> Message {
        Refusal::explain(self)
    }
}

impl Refusal {
    pub fn concealed(self) -> Self {
        Self::Concealed(Box::new(self))
    }

    /// Returns the modifier of a negative receipt (RFC 4130, section 7.5.3).
    pub fn modifier(&self) -> &'static str {
        match self {
            Self::Concealed(_) => "decryption-failed",
            Self::WrongSigner | Self::SignerNotValid => "authentication-failed",
            Self::DamagedCompression | Self::RatioTooHigh(_) => "decompression-failed",
            Self::Weak(_) | Self::NotEncrypted | Self::NotSigned | Self::NoSignedAttributes => {
                "insufficient-message-security"
            }
            Self::ContentChanged | Self::LineEndingsChanged => "integrity-check-failed",
            Self::Replayed => "duplicate-document",
            _ => "unexpected-processing-error",
        }
    }

    /// Returns the text for the sender.
    pub fn text_for_sender(&self) -> String {
        match self {
            Self::Concealed(_) => "The message was refused: it could not be decrypted and verified; encrypt it to our \
                                   certificate, and sign it with the one that we have of you."
                .to_owned(),
            reason => format!("The message was refused: {reason}."),
        }
    }
}
