//! The AS2 settings of a partner (RFC 4130).

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::fields::parse_pem;
use crate::catalog::labels::Label;
use crate::catalog::limits::MAX_TENANT_AS2_MESSAGE_BYTES;
use crate::catalog::{Account, Certificate, ClientTls, FieldError, HttpUrl, Object, Partner, Ref, Secret, View};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::VirtualPath;
use crate::units::{ByteSize, TimeSpan};
use crate::x509::bundle::is_issuer;
use crate::x509::{self, KeyKind};

/// What events and `--to` put before the name of a partner, in place of a storage.
const STORAGE_PREFIX: &str = "as2:";
/// Maximum number of certificates in one field, including those of CAs.
const MAX_CERTIFICATES: usize = 8;

/// How files are exchanged with a partner as signed and encrypted AS2 messages.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["local_name", "partner_name"]))]
pub struct As2Settings {
    /// Our AS2 name, as the partner knows it. Case matters.
    #[schemars(length(min = 1, max = 128), extend("x-label" = "Our AS2 name"))]
    pub local_name: String,
    /// The partner's AS2 name. Case matters.
    #[schemars(length(min = 1, max = 128), extend("x-label" = "The partner’s AS2 name"))]
    pub partner_name: String,
    /// Our certificate, with an RSA key. During a rollover there are two: the first signs, and both decrypt.
    #[schemars(length(max = 2), extend("uniqueItems" = true, "x-label" = "Our certificates"))]
    pub certificates: Vec<Ref<Certificate>>,
    /// Our certificate for signing, if it is another than the first of `certificates`.
    pub signing_certificate: Option<Ref<Certificate>>,
    /// The partner's certificate, or two during a rollover, as PEM, DER or PKCS #7. Both verify signatures; their CAs do not.
    #[schemars(length(max = 32_768), extend("x-verbatim" = true, "x-file" = true, "x-certificates" = true, "x-flag" = "partner-certificate-file"))]
    pub partner_certificates: Option<String>,
    /// The partner's certificates for encryption, if they are others.
    #[schemars(length(max = 32_768), extend("x-verbatim" = true, "x-file" = true, "x-certificates" = true, "x-flag" = "partner-encryption-certificate-file"))]
    pub partner_encryption_certificates: Option<String>,
    /// When to start encrypting to the newer of the partner's two certificates. Without it, the older one is used until it expires or is removed.
    pub switch_certificate_at: Option<UnixMillis>,
    /// Allow SHA-1, 3DES, RSA keys of 1024 bits and signatures without a time. No other partner may then have the same certificate of ours.
    pub allow_weak_algorithms: bool,
    /// Allow messages and receipts without TLS, in both directions. They can then be recorded, withheld and replayed on the way.
    #[schemars(extend("x-label" = "Allow plain HTTP"))]
    pub allow_plain_http: bool,
    /// The partner's AS2 URL. Without it, nothing can be sent.
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub url: Option<HttpUrl>,
    /// The user name for HTTP authentication at the partner.
    #[schemars(length(min = 1, max = 256))]
    pub username: Option<String>,
    /// The password for HTTP authentication at the partner.
    pub password: Option<Secret>,
    /// The CAs that verify the partner's HTTPS server, and a client certificate.
    #[schemars(title = "AS2 over HTTPS")]
    pub tls: ClientTls,
    /// Gateways through which the partner is reached, in order of preference.
    #[schemars(length(max = 8), extend("uniqueItems" = true, "x-names" = "gateway"))]
    pub gateways: Vec<Name>,
    /// Let the partner of a tenant have a private or loopback address. Other partners always can.
    pub allow_private_network: bool,
    /// How long the partner's server may make no progress, including the time until a synchronous receipt.
    #[default(TimeSpan::mins(5))]
    #[schemars(extend("x-min" = "1s", "x-max" = "1h"))]
    pub timeout: TimeSpan,
    /// What is required of the partner's messages, and where their files go.
    #[schemars(title = "AS2 receiving")]
    pub receive: As2Receiving,
    /// How messages are sent.
    #[schemars(title = "AS2 sending")]
    pub send: As2Sending,
}

/// The handling of a partner's messages.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct As2Receiving {
    /// The account as which its files are uploaded, with that account's quota and restrictions. Without one, only receipts are accepted.
    pub account: Option<Ref<Account>>,
    /// The folder for its files, as the account sees it.
    pub folder: VirtualPath,
    /// Refuse messages that are not signed. Without this or `require_login`, anyone who knows both names can send files. Without it, no other partner may have the same certificate of ours.
    #[default(true)]
    pub require_signature: bool,
    /// Refuse messages that are not encrypted.
    #[default(true)]
    pub require_encryption: bool,
    /// Also require HTTP authentication as the account.
    pub require_login: bool,
    /// The maximum size of a message, also after decompression.
    #[default(ByteSize(4 << 30))]
    #[schemars(extend("x-min" = "1KiB"))]
    pub max_size: ByteSize,
    /// The URLs at or below which the partner may ask for asynchronous receipts, besides the host and port of `url`. With a password or a client certificate, only exactly these URLs and `url` are allowed.
    #[schemars(length(max = 8), inner(length(max = 2048), regex(pattern = "^https?://")), extend("x-flag" = "allowed-receipt-url"))]
    pub receipt_urls: Vec<String>,
}

/// The form of the messages to a partner.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct As2Sending {
    /// Sign messages.
    #[default(true)]
    pub sign: bool,
    /// Encrypt messages.
    #[default(true)]
    pub encrypt: bool,
    /// Whether and when messages are compressed (RFC 5402).
    pub compression: As2Compression,
    /// The digest of signatures and receipts.
    pub digest: As2Digest,
    /// Write the digest's name as `sha-256` instead of `sha256`.
    pub hyphenate_digest: bool,
    /// The cipher. GCM is safer than CBC, but many partners cannot read it.
    pub cipher: As2Cipher,
    /// The media type of the files, such as `application/edi-x12`.
    #[default("application/octet-stream".to_owned())]
    #[schemars(length(min = 3, max = 128))]
    pub content_type: String,
    /// The receipt to ask for.
    pub receipt: As2Receipt,
    /// Require the digest in a receipt to be that of the message. Without this, a receipt does not prove what has arrived.
    #[default(true)]
    pub verify_digest: bool,
    /// Our own AS2 URL. If it is set, the partner sends the receipt there later, instead of in its response.
    #[schemars(length(max = 2048))]
    pub receipt_url: Option<HttpUrl>,
    /// How long to wait for an asynchronous receipt before the message is sent again.
    #[default(TimeSpan::mins(10))]
    #[schemars(extend("x-min" = "1s", "x-max" = "1d"))]
    pub receipt_timeout: TimeSpan,
    /// How often a message without any receipt is sent again, with the same ID, before its file is in doubt.
    #[default(2)]
    #[schemars(range(max = 20))]
    pub max_resends: u32,
}

/// The compression of a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum As2Compression {
    /// No compression.
    #[default]
    None,
    /// The compressed file is signed.
    BeforeSigning,
    /// The signed file is compressed.
    AfterSigning,
}

/// A digest algorithm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum As2Digest {
    /// SHA-1, which needs `allow_weak_algorithms`.
    Sha1,
    /// SHA-256.
    #[default]
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
}

/// A cipher.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum As2Cipher {
    /// Triple DES, which needs `allow_weak_algorithms`.
    #[serde(rename = "3des")]
    TripleDes,
    /// AES-128 in CBC mode.
    #[serde(rename = "aes-128")]
    Aes128,
    /// AES-192 in CBC mode.
    #[serde(rename = "aes-192")]
    Aes192,
    /// AES-256 in CBC mode.
    #[default]
    #[serde(rename = "aes-256")]
    Aes256,
    /// AES-128 in GCM (RFC 5084).
    #[serde(rename = "aes-128-gcm")]
    Aes128Gcm,
    /// AES-192 in GCM (RFC 5084).
    #[serde(rename = "aes-192-gcm")]
    Aes192Gcm,
    /// AES-256 in GCM (RFC 5084).
    #[serde(rename = "aes-256-gcm")]
    Aes256Gcm,
}

/// The kind of receipt (message disposition notification, MDN).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum As2Receipt {
    /// A signed receipt, which proves the delivery.
    #[default]
    Signed,
    /// A receipt without a signature.
    Unsigned,
    /// No receipt. A file counts as delivered when the partner's server has accepted the request.
    None,
}

impl As2Settings {
    /// Returns what stands for the storage in the events of transfers to the partner `name`.
    pub fn storage_name(name: &Name) -> Name {
        Name::parse(&format!("{STORAGE_PREFIX}{name}")).unwrap_or_else(|_| name.clone())
    }

    /// Returns the certificates that verify the partner's signatures.
    pub fn verifying_certificates(&self) -> Vec<x509::Certificate> {
        without_authorities(&self.known_certificates())
    }

    /// Returns all of `partner_certificates`, including those of CAs.
    pub fn known_certificates(&self) -> Vec<x509::Certificate> {
        parse_pem("", self.partner_certificates.as_deref()).unwrap_or_default()
    }

    /// Returns the certificates to which messages can be encrypted, the older one first.
    pub fn encrypting_certificates(&self) -> Vec<x509::Certificate> {
        let text = self
            .partner_encryption_certificates
            .as_ref()
            .or(self.partner_certificates.as_ref());
        let mut certificates = without_authorities(&parse_pem("", text.map(String::as_str)).unwrap_or_default());
        certificates.retain(|certificate| matches!(key_kind(certificate), KeyKind::Rsa(_)));
        certificates.sort_by_key(valid_from);
        certificates
    }

    /// Returns the certificate to which a message is encrypted at `now`, if one is valid.
    pub fn recipient(&self, now: UnixMillis) -> Option<x509::Certificate> {
        let mut valid = self.encrypting_certificates().into_iter().filter(|certificate| {
            certificate
                .metadata()
                .is_some_and(|metadata| (metadata.not_before..=metadata.not_after).contains(&now))
        });
        if self.switch_certificate_at.is_some_and(|time| time <= now) {
            valid.next_back()
        } else {
            valid.next()
        }
    }

    /// Returns whether its settings would endanger other partners that use the same key of ours.
    ///
    /// Without a signature, it could have their recorded messages decrypted into its folder. With SHA-1, it could have us
    /// sign one half of a collision.
    pub fn needs_own_key(&self) -> bool {
        self.allow_weak_algorithms || self.receive.account.is_some() && !self.receive.require_signature
    }

    fn validate_certificates(&self, field: &str, text: Option<&str>) -> Result<(), FieldError> {
        let all = parse_pem(field, text)?;
        let too_many = || {
            FieldError::new(
                field,
                "must have one or two certificates of the partner, and at most their CAs",
            )
        };

        if all.len() > MAX_CERTIFICATES {
            return Err(too_many());
        }

        let own = without_authorities(&all);
        if own.len() > 2 || own.is_empty() != all.is_empty() {
            return Err(too_many());
        }

        if let [first, second] = &own[..]
            && (may_be_authority(first, second, &all) || may_be_authority(second, first, &all))
        {
            let reason = Message::hinted(
                "has a certificate that may be that of a CA",
                "remove it, or add all CAs of the other one",
            );
            return Err(FieldError::new(field, reason));
        }

        for certificate in &own {
            let reason = match key_kind(certificate) {
                KeyKind::Rsa(2048..=8192) | KeyKind::P256 | KeyKind::P384 => continue,
                KeyKind::Rsa(1024..2048) if self.allow_weak_algorithms => continue,
                KeyKind::Rsa(1024..2048) => {
                    "has an RSA key of less than 2048 bits, which needs `allow_weak_algorithms`"
                }
                _ => "must have an RSA key of 2048 to 8192 bits, or an ECDSA key on P-256 or P-384",
            };
            return Err(FieldError::new(field, reason));
        }

        Ok(())
    }

    /// Returns our certificate with which messages and receipts are signed.
    pub fn signer(&self) -> Option<&Ref<Certificate>> {
        self.signing_certificate.as_ref().or(self.certificates.first())
    }

    /// Requires TLS of every URL. Requests go only to the scheme, host and port of one of them.
    fn validate_urls(&self) -> Result<(), FieldError> {
        if self.allow_plain_http {
            return Ok(());
        }

        let is_plain = |url: &HttpUrl| !url.is_https();
        let mut receipt_urls = self
            .receive
            .receipt_urls
            .iter()
            .filter_map(|url| url.parse::<HttpUrl>().ok());
        let field = if self.url.as_ref().is_some_and(is_plain) {
            "url"
        } else if self.send.receipt_url.as_ref().is_some_and(is_plain) {
            "send.receipt_url"
        } else if receipt_urls.any(|url| is_plain(&url)) {
            "receive.receipt_urls"
        } else {
            return Ok(());
        };

        let reason = Message::hinted(
            "must start with https://",
            "if the partner cannot use HTTPS, set `as2.allow_plain_http`",
        );
        Err(FieldError::new(field, reason))
    }

    fn validate_needs(&self) -> Result<(), FieldError> {
        let send = self.url.is_some().then_some(&self.send);
        let receive = self.receive.account.is_some().then_some(&self.receive);
        let sends = |test: fn(&As2Sending) -> bool| send.is_some_and(test);
        let verifies = sends(|send| send.receipt == As2Receipt::Signed)
            || receive.is_some_and(|receive| receive.require_signature);
        let is_weak = self.send.digest == As2Digest::Sha1 || self.send.cipher == As2Cipher::TripleDes;
        let is_media_type = |text: &str| {
            text.contains('/') && is_printable(text) && !text.to_ascii_lowercase().starts_with("multipart/")
        };

        let (field, reason) = if self.certificates.is_empty()
            && receive.is_some_and(|receive| receive.require_encryption)
            || self.signer().is_none() && sends(|send| send.sign)
        {
            (
                "certificates",
                Message::hinted(
                    "is needed to sign and decrypt",
                    "create one with `argosy certificate create NAME --self-signed --name HOST \
                     --algorithm rsa-3072 --auto-renew false`",
                ),
            )
        } else if verifies && self.partner_certificates.is_none() {
            (
                "partner_certificates",
                Message::hinted("is needed to verify signatures", "ask the partner for its certificate"),
            )
        } else if sends(|send| send.encrypt) && self.encrypting_certificates().is_empty() {
            (
                "partner_certificates",
                Message::new("needs a certificate with an RSA key, to encrypt to"),
            )
        } else if self.switch_certificate_at.is_some() && self.encrypting_certificates().len() < 2 {
            // It would otherwise apply to the next rollover.
            (
                "switch_certificate_at",
                Message::hinted(
                    "needs two certificates of the partner",
                    "set it to none when you remove the old one",
                ),
            )
        } else if let [_, newer] = &self.encrypting_certificates()[..]
            && self.switch_certificate_at.is_some()
            && self.switch_certificate_at < valid_from(newer)
        {
            (
                "switch_certificate_at",
                Message::hinted(
                    "is before the newer certificate is valid",
                    "give the date of this rollover, or none",
                ),
            )
        } else if is_weak && !self.allow_weak_algorithms {
            (
                "allow_weak_algorithms",
                Message::new("must be true to send with SHA-1 or 3DES"),
            )
        } else if self.send.receipt_url.is_some() && self.send.receipt == As2Receipt::None {
            ("send.receipt_url", Message::new("has no effect with `receipt: none`"))
        } else if !is_media_type(&self.send.content_type) {
            (
                "send.content_type",
                Message::new("must be a media type such as `application/edi-x12`"),
            )
        } else if self.username.is_some() != self.password.is_some() {
            ("username", Message::new("and `password` must be given together"))
        } else {
            return Ok(());
        };

        Err(FieldError::new(field, reason))
    }
}

fn valid_from(certificate: &x509::Certificate) -> Option<UnixMillis> {
    certificate.metadata().map(|metadata| metadata.not_before)
}

/// Returns the distinct certificates that have issued none of the others.
fn without_authorities(all: &[x509::Certificate]) -> Vec<x509::Certificate> {
    let mut own = Vec::new();
    for certificate in all {
        if !own.contains(certificate) && !all.iter().any(|other| is_issuer(certificate, other)) {
            own.push(certificate.clone());
        }
    }
    own
}

/// Returns whether `candidate` could be a CA rather than the predecessor or successor of `leaf`, although it has issued none
/// of `all`. Its basic constraints alone do not tell, because OpenSSL marks every self-signed certificate as a CA.
fn may_be_authority(candidate: &x509::Certificate, leaf: &x509::Certificate, all: &[x509::Certificate]) -> bool {
    let lacks_issuer = |certificate: &x509::Certificate| {
        let is_root = certificate
            .metadata()
            .is_some_and(x509::CertificateMetadata::is_self_issued);
        certificate != candidate && !is_root && !all.iter().any(|issuer| is_issuer(issuer, certificate))
    };
    match candidate.metadata().zip(leaf.metadata()) {
        Some((candidate, leaf)) if candidate.subject == leaf.subject => false,
        Some((candidate, _)) if candidate.is_for_issuing || !candidate.is_self_issued() => candidate.is_ca,
        Some((candidate, _)) => (candidate.is_ca || candidate.is_version_1) && all.iter().any(lacks_issuer),
        None => false,
    }
}

fn key_kind(certificate: &x509::Certificate) -> KeyKind {
    certificate
        .metadata()
        .map_or(KeyKind::Other, |metadata| KeyKind::from_spki(&metadata.spki))
}

fn is_printable(text: &str) -> bool {
    text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}

impl As2Settings {
    /// Checks the rules that the schema cannot express, for a partner of `tenant`.
    pub fn validate(&self, tenant: Option<&Name>) -> Result<(), FieldError> {
        for (field, name) in [("local_name", &self.local_name), ("partner_name", &self.partner_name)] {
            if !is_printable(name) || name.trim() != name {
                return Err(FieldError::new(
                    field,
                    "must be printable ASCII, without a space at either end",
                ));
            }
        }
        for (field, text) in [
            ("partner_certificates", &self.partner_certificates),
            ("partner_encryption_certificates", &self.partner_encryption_certificates),
        ] {
            self.validate_certificates(field, text.as_deref())?;
        }
        if tenant.is_some() && self.receive.max_size.0 > MAX_TENANT_AS2_MESSAGE_BYTES {
            let reason = format!("must be at most {} GiB in a tenant", MAX_TENANT_AS2_MESSAGE_BYTES >> 30);
            return Err(FieldError::new("receive.max_size", Message::new(reason)));
        }
        self.tls.validate().map_err(|error| error.within("tls"))?;
        self.validate_urls()?;
        self.validate_needs()
    }
}

impl View {
    /// Returns the AS2 settings of the partner `name`, if it exists and has them.
    pub fn as2_settings(&self, name: &Name) -> Option<&As2Settings> {
        self.partners.get(name)?.spec.as2.as_ref()
    }

    /// Iterates over the partners that have AS2 settings, including disabled ones.
    pub fn partners_with_as2(&self) -> impl Iterator<Item = (&Object<Partner>, &As2Settings)> {
        let partners = self.partners.labelled(Label::As2);
        partners.filter_map(|partner| Some((&**partner, partner.spec.as2.as_ref()?)))
    }

    /// Returns the partner that has the AS2 name `from` and knows us as `to`, even if it is disabled.
    pub fn as2_sender(&self, from: &str, to: &str) -> Option<&Object<Partner>> {
        let mut partners = self.partners.labelled(Label::As2Name(from.into()));
        let partner = partners.find(|partner| partner.spec.as2.as_ref().is_some_and(|as2| as2.local_name == to))?;
        Some(partner)
    }
}
