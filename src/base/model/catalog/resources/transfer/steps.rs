//! The steps of a transfer, which check or transform a file before its delivery.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{AllowList, FieldError, PgpKey, Ref, Scanner, Script, Secret};
use crate::units::ByteSize;

/// A check or transformation. Each step receives the files that the previous one produced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Step {
    /// Scan the file for viruses.
    Scan(ScanStep),
    /// Encrypt the file with OpenPGP, and optionally sign it. Appends `.pgp` or `.asc` to the name.
    PgpEncrypt(PgpEncryptStep),
    /// Sign the file with OpenPGP. Appends `.pgp` or `.asc` to the name, or adds a detached signature.
    PgpSign(PgpSignStep),
    /// Decrypt an OpenPGP message, and optionally require a signature. Removes `.pgp`, `.gpg` or `.asc` from the name.
    PgpDecrypt(PgpDecryptStep),
    /// Verify a signed OpenPGP message and extract its content. Removes `.pgp`, `.gpg` or `.asc` from the name.
    PgpVerify(PgpVerifyStep),
    /// Put the file into a ZIP archive. Appends `.zip` to the name.
    Zip(ZipStep),
    /// Replace a ZIP archive by the files in it.
    Unzip(UnzipStep),
    /// Convert the character set, the line endings or the fixed-length records of a text file.
    Convert(ConvertStep),
    /// Run a script that can read the file, and can reject it or replace its content.
    Script(ScriptStep),
}

impl Step {
    /// Returns whether the content of a file decides how large the output is.
    pub fn can_expand(&self) -> bool {
        match self {
            Self::PgpDecrypt(_) | Self::PgpVerify(_) | Self::Unzip(_) | Self::Convert(_) => true,
            Self::Script(step) => step.replace,
            Self::Scan(_) | Self::PgpEncrypt(_) | Self::PgpSign(_) | Self::Zip(_) => false,
        }
    }

    /// Returns the value of `type`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Scan(_) => "scan",
            Self::PgpEncrypt(_) => "pgp-encrypt",
            Self::PgpSign(_) => "pgp-sign",
            Self::PgpDecrypt(_) => "pgp-decrypt",
            Self::PgpVerify(_) => "pgp-verify",
            Self::Zip(_) => "zip",
            Self::Unzip(_) => "unzip",
            Self::Convert(_) => "convert",
            Self::Script(_) => "script",
        }
    }

    /// Returns the keys whose private part the step needs.
    pub fn private_keys(&self) -> &[Ref<PgpKey>] {
        match self {
            Self::PgpEncrypt(step) => step.sign_with.as_slice(),
            Self::PgpSign(step) => std::slice::from_ref(&step.key),
            Self::PgpDecrypt(step) => &step.keys,
            _ => &[],
        }
    }
}

/// Scans a file for viruses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanStep {
    /// The scanner. Its `on_failure` decides whether a file that could not be scanned is delivered.
    #[schemars(extend("x-label" = "Virus scanner"))]
    pub scanner: Ref<Scanner>,
}

/// Encrypts a file with OpenPGP.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["recipients"]))]
pub struct PgpEncryptStep {
    /// The keys that can decrypt the file.
    #[schemars(length(min = 1, max = 16), extend("uniqueItems" = true))]
    pub recipients: Vec<Ref<PgpKey>>,
    /// Also sign the file with this private key, in the same message.
    pub sign_with: Option<Ref<PgpKey>>,
    /// Write ASCII armor instead of binary data.
    #[schemars(extend("x-label" = "ASCII armor"))]
    pub armor: bool,
}

/// Signs a file with OpenPGP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PgpSignStep {
    /// The private key that signs.
    pub key: Ref<PgpKey>,
    /// Deliver the file unchanged, and its signature as a second file whose name ends in `.sig` or `.asc`.
    #[serde(default)]
    pub detached: bool,
    /// Write ASCII armor instead of binary data.
    #[serde(default)]
    #[schemars(extend("x-label" = "ASCII armor"))]
    pub armor: bool,
}

/// Decrypts an OpenPGP message.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["keys"]))]
pub struct PgpDecryptStep {
    /// The private keys to try. List the old and the new key while a partner changes over.
    #[schemars(length(min = 1, max = 16), extend("uniqueItems" = true))]
    pub keys: Vec<Ref<PgpKey>>,
    /// Require a valid signature by one of these keys. `any` accepts every message, signed or not. A new step must say which.
    #[schemars(length(min = 1, max = 16), extend("uniqueItems" = true, "x-explicit" = true))]
    pub signers: AllowList<Ref<PgpKey>>,
    /// Maximum size of the content after decompression.
    #[default(ByteSize(10 << 30))]
    #[schemars(extend("x-min" = "1KiB", "x-max" = "1TiB"))]
    pub max_size: ByteSize,
    /// Also accept signatures that use SHA-1 or RIPEMD-160, or an RSA or DSA key with 1024 to 2047 bits.
    pub allow_weak_signatures: bool,
    /// Also accept messages without an integrity check (MDC), from old software. Only `signers` then detects a modification.
    pub allow_missing_integrity_check: bool,
}

/// Verifies a signed OpenPGP message that is not encrypted.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["signers"]))]
pub struct PgpVerifyStep {
    /// Require a valid signature by one of these keys.
    #[schemars(length(min = 1, max = 16), extend("uniqueItems" = true))]
    pub signers: Vec<Ref<PgpKey>>,
    /// Maximum size of the content after decompression.
    #[default(ByteSize(10 << 30))]
    #[schemars(extend("x-min" = "1KiB", "x-max" = "1TiB"))]
    pub max_size: ByteSize,
    /// Also accept signatures that use SHA-1 or RIPEMD-160, or an RSA or DSA key with 1024 to 2047 bits.
    pub allow_weak_signatures: bool,
}

/// Puts a file into a ZIP archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ZipStep {
    /// Encrypt the content with AES-256, which needs a password. The file's name stays readable.
    pub encrypt: bool,
    /// The password of an encrypted archive.
    #[schemars(extend("minLength" = 1))]
    pub password: Option<Secret>,
}

/// Checks that the fields `encrypt` and `password`, whose paths start with `prefix`, are set together.
///
/// Copies of a spec, such as exports, lack its secrets. The switch prevents them from sending unencrypted archives.
pub(super) fn validate_zip_password(prefix: &str, encrypt: bool, password: Option<&Secret>) -> Result<(), FieldError> {
    let reason = match password {
        None if encrypt => Message::hinted(
            "is missing, but the archive is to be encrypted",
            "enter the password; a stored one is not kept if its step or destination changes",
        ),
        Some(_) if !encrypt => Message::hinted(
            "is set, but the archive is not to be encrypted",
            format!("set `{prefix}encrypt`, or remove the password"),
        ),
        _ => return Ok(()),
    };
    Err(FieldError::new(format!("{prefix}password"), reason))
}

/// Checks the passwords of the `zip` steps among `steps`.
pub(super) fn validate_zip_steps(steps: &[Step]) -> Result<(), FieldError> {
    for (index, step) in steps.iter().enumerate() {
        if let Step::Zip(step) = step {
            let result = validate_zip_password("", step.encrypt, step.password.as_ref());
            result.map_err(|error| error.within(format!("steps[{index}]")))?;
        }
    }
    Ok(())
}

/// Extracts a ZIP archive. An archive that has more than 1,000 entries or exceeds a limit is rejected as a whole.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UnzipStep {
    /// Maximum size of all extracted files together.
    #[default(ByteSize(1 << 30))]
    #[schemars(extend("x-min" = "1KiB", "x-max" = "1TiB"))]
    pub max_size: ByteSize,
    /// Maximum ratio of the extracted size to the size of the archive. The first 1MiB is always allowed.
    #[default(100)]
    #[schemars(range(min = 1, max = 10_000))]
    pub max_ratio: u32,
    /// The password of archives that are encrypted with AES or ZipCrypto. Unencrypted archives are still accepted.
    #[schemars(extend("minLength" = 1))]
    pub password: Option<Secret>,
    /// The encoding of names that the archive does not mark as Unicode. By default, they must be valid UTF-8.
    pub name_encoding: Option<ZipNameEncoding>,
}

/// The encoding of the names in a ZIP archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ZipNameEncoding {
    /// Windows in the US.
    #[serde(rename = "ibm437")]
    Ibm437,
    /// Windows in Western Europe and Latin America.
    #[serde(rename = "ibm850")]
    Ibm850,
    /// Windows in Central Europe.
    #[serde(rename = "ibm852")]
    Ibm852,
    /// Turkish Windows.
    #[serde(rename = "ibm857")]
    Ibm857,
    /// Cyrillic Windows.
    #[serde(rename = "ibm866")]
    Ibm866,
    /// Japanese Windows (code page 932).
    #[serde(rename = "shift-jis")]
    ShiftJis,
    /// Windows in Simplified Chinese (code page 936).
    #[serde(rename = "gbk")]
    Gbk,
    /// Korean Windows (code page 949).
    #[serde(rename = "euc-kr")]
    EucKr,
    /// Windows in Traditional Chinese (code page 950).
    #[serde(rename = "big5")]
    Big5,
    /// Thai Windows.
    #[serde(rename = "windows-874")]
    Windows874,
    /// Some Central European programs.
    #[serde(rename = "windows-1250")]
    Windows1250,
    /// Some Cyrillic programs.
    #[serde(rename = "windows-1251")]
    Windows1251,
    /// Some Western European programs, and Unix with Latin-1.
    #[serde(rename = "windows-1252")]
    Windows1252,
}

/// Converts a text file. A file with a character that is invalid in `from` or missing in `to` is rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConvertStep {
    /// The character set of the file. By default, that of its byte order mark, or else UTF-8 if `to` is set.
    pub from: Option<Charset>,
    /// The character set to convert to. If only `from` is set, UTF-8. Without both, the character set is kept.
    pub to: Option<Charset>,
    /// What each line ends with afterwards. By default, line endings are converted like other characters.
    pub line_ending: Option<LineEnding>,
    /// Read records of this many bytes. Each becomes a line without trailing blanks, which by default ends with LF.
    #[schemars(range(min = 1, max = 65_535))]
    pub from_record_length: Option<u32>,
    /// Pad each line with blanks to a record of this many bytes. Nothing separates records unless `line_ending` is set.
    #[schemars(range(min = 1, max = 65_535))]
    pub to_record_length: Option<u32>,
}

impl ConvertStep {
    fn validate(&self) -> Result<(), FieldError> {
        if *self == Self::default() {
            let reason = "is required unless `from`, `line_ending` or a record length is set";
            return Err(FieldError::new("to", Message::new(reason)));
        }
        let lacks_nel = matches!(self.to, None | Some(Charset::Ascii | Charset::Windows1252));
        if self.line_ending == Some(LineEnding::Nel) && lacks_nel {
            let reason = "can be `nel` only if `to` is a character set that has NEL, such as `ibm1047`";
            return Err(FieldError::new("line_ending", Message::new(reason)));
        }
        validate_records("from_record_length", self.from_record_length, self.from)?;
        validate_records("to_record_length", self.to_record_length, self.to)
    }
}

fn validate_records(field: &'static str, length: Option<u32>, charset: Option<Charset>) -> Result<(), FieldError> {
    let Some(length) = length else { return Ok(()) };
    let reason = match charset {
        Some(Charset::Utf16) => Message::hinted(
            "cannot be combined with `utf-16`, because records have no byte order mark",
            "use `utf-16le` or `utf-16be`",
        ),
        Some(Charset::Utf16Le | Charset::Utf16Be) if length % 2 == 1 => {
            Message::new("must be even for UTF-16, because it counts bytes")
        }
        _ => return Ok(()),
    };
    Err(FieldError::new(field, reason))
}

/// Rejects the `convert` steps among `steps` whose fields contradict each other.
pub(super) fn validate_conversions(steps: &[Step]) -> Result<(), FieldError> {
    for (index, step) in steps.iter().enumerate() {
        if let Step::Convert(step) = step {
            let field = format!("steps[{index}]");
            step.validate().map_err(|error| error.within(&field))?;
        }
    }
    Ok(())
}

/// A character set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Charset {
    /// UTF-8.
    #[serde(rename = "utf-8")]
    Utf8,
    /// UTF-16 with a byte order mark. Read in either byte order, and written little-endian, as on Windows.
    #[serde(rename = "utf-16")]
    Utf16,
    /// UTF-16, little-endian.
    #[serde(rename = "utf-16le")]
    Utf16Le,
    /// UTF-16, big-endian.
    #[serde(rename = "utf-16be")]
    Utf16Be,
    /// ASCII.
    #[serde(rename = "us-ascii")]
    Ascii,
    /// Latin-1.
    #[serde(rename = "iso-8859-1")]
    Latin1,
    /// Latin-9.
    #[serde(rename = "iso-8859-15")]
    Latin9,
    /// Western European Windows.
    #[serde(rename = "windows-1252")]
    Windows1252,
    /// EBCDIC for the US and Canada.
    #[serde(rename = "ibm037")]
    Ibm037,
    /// EBCDIC for Germany and Austria.
    #[serde(rename = "ibm273")]
    Ibm273,
    /// EBCDIC for the UK.
    #[serde(rename = "ibm285")]
    Ibm285,
    /// EBCDIC for France.
    #[serde(rename = "ibm297")]
    Ibm297,
    /// International EBCDIC.
    #[serde(rename = "ibm500")]
    Ibm500,
    /// The EBCDIC of z/OS UNIX.
    #[serde(rename = "ibm1047")]
    Ibm1047,
    /// `ibm037` with the euro sign.
    #[serde(rename = "ibm1140")]
    Ibm1140,
    /// `ibm273` with the euro sign.
    #[serde(rename = "ibm1141")]
    Ibm1141,
    /// `ibm500` with the euro sign.
    #[serde(rename = "ibm1148")]
    Ibm1148,
}

/// The end of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LineEnding {
    /// LF, as on Unix.
    Lf,
    /// CR and LF, as on Windows.
    Crlf,
    /// NEL, which is 0x15 in EBCDIC, as on z/OS.
    Nel,
}

/// Runs a script for a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScriptStep {
    /// The script, which can read the file at ARGOSY_FILE. Exit code 65 rejects the file; other failures are retried.
    pub script: Ref<Script>,
    /// Replace the content by the script's standard output.
    #[serde(default)]
    pub replace: bool,
}
