//! Reads passwords, tokens and key files. Secrets are never passed as command-line arguments.

use std::io::{BufRead, Read};
use std::path::Path;

use argosy_util::error::Message;
use argosy_util::text::decode_text;
use clap::Args;
use zeroize::Zeroizing;

use crate::error::CliError;
use crate::limits::{MAX_FILE_BYTES, MAX_SECRET_BYTES};
use crate::resource::{Fields, ToPatch};

/// Flags that select the source of a password.
#[derive(Debug, Default, Args)]
pub struct PasswordArgs {
    /// Prompt for a password
    #[arg(long, conflicts_with = "password_stdin")]
    password: bool,
    /// Read the password from the first line of standard input
    #[arg(long)]
    pub password_stdin: bool,
    /// Do not revoke what was created with the old password, such as keys and tokens
    #[arg(long)]
    pub keep_credentials: bool,
}

impl ToPatch for PasswordArgs {
    const REPLACES: &'static [&'static str] = &["password"];

    fn to_patch(self, label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        if self.password || self.password_stdin {
            let password = read_new_password(self.password_stdin, label)?;
            fields.insert("password".to_owned(), password.as_str().into());
        }
        if self.keep_credentials {
            fields.insert("keep_credentials".to_owned(), true.into());
        }
        Ok(fields)
    }
}

/// Reads a new password from the first line of standard input, or prompts for it twice.
pub fn read_new_password(stdin: bool, label: &str) -> Result<Zeroizing<String>, CliError> {
    if stdin {
        return read_secret_line(std::io::stdin().lock(), "standard input");
    }
    let first = read_hidden(format!("New password for {label}: "))?;
    let second = read_hidden("Confirm password: ".to_owned())?;
    if *first != *second {
        return Err(CliError::usage("the passwords do not match; nothing was changed"));
    }
    Ok(first)
}

/// Reads an existing password from the first line of standard input, or prompts for it once. It may be empty.
pub fn read_existing_password(stdin: bool, label: &str) -> Result<Zeroizing<String>, CliError> {
    if stdin {
        return read_line(std::io::stdin().lock(), "standard input");
    }
    read_hidden(format!("Password for {label}: "))
}

fn read_hidden(prompt: String) -> Result<Zeroizing<String>, CliError> {
    rpassword::prompt_password(prompt).map(Zeroizing::new).map_err(|error| {
        CliError::usage("cannot prompt for a password without a terminal")
            .with_hint("pass it on standard input instead (see --help)")
            .with_source(error)
    })
}

/// Reads a non-empty secret from the first line of `source`, without the line break.
fn read_secret_line(source: impl BufRead, source_name: &str) -> Result<Zeroizing<String>, CliError> {
    let line = read_line(source, source_name)?;
    if line.is_empty() {
        return Err(unreadable_secret(source_name, "the first line is empty"));
    }
    Ok(line)
}

fn unreadable_secret(source_name: &str, reason: &str) -> CliError {
    CliError::usage(format!("failed to read a secret from {source_name}: {reason}"))
}

fn read_line(source: impl BufRead, source_name: &str) -> Result<Zeroizing<String>, CliError> {
    let mut source = source.take(MAX_SECRET_BYTES);
    let mut bytes = Zeroizing::new(Vec::new());
    let failed = |error| unreadable_secret(source_name, "the input cannot be read").with_source(error);
    source.read_until(b'\n', &mut bytes).map_err(failed)?;
    // In UTF-16, a line feed has two bytes, and other characters can contain one of them.
    while bytes.starts_with(&[0xff, 0xfe]) && !(bytes.len() % 2 == 0 && bytes.ends_with(b"\n\0")) {
        if source.by_ref().take(1).read_to_end(&mut bytes).map_err(failed)? == 0 {
            break;
        }
    }
    let text = decode_text(&bytes).map(Zeroizing::new);
    let text = text.ok_or_else(|| unreadable_secret(source_name, "the input is not valid UTF-8"))?;
    Ok(Zeroizing::new(
        text.strip_suffix(['\n', '\r']).unwrap_or(&text).to_owned(),
    ))
}

/// Reads a token from the first line of a file.
pub fn read_token_file(path: &Path) -> Result<Zeroizing<String>, CliError> {
    let text = Zeroizing::new(read_text(path)?);
    read_secret_line(text.as_bytes(), &path.display().to_string())
}

/// Reads a token from the first line of standard input.
pub fn read_token_stdin() -> Result<Zeroizing<String>, CliError> {
    read_secret_line(std::io::stdin().lock(), "standard input")
}

/// Prompts for an API token. Returns `None` if standard input is not a terminal.
pub fn prompt_token(label: &str) -> Result<Option<Zeroizing<String>>, CliError> {
    use std::io::IsTerminal;
    if !std::io::stdin().is_terminal() {
        return Ok(None);
    }
    let token = rpassword::prompt_password(format!("API token for {label}: ")).map(Zeroizing::new);
    let token = token.map_err(|error| CliError::usage("failed to prompt for the token").with_source(error))?;
    let token = Zeroizing::new(token.trim().to_owned());
    if token.is_empty() {
        return Err(
            CliError::usage("no token was entered").with_hint("create one with `argosy administrator token create`")
        );
    }
    Ok(Some(token))
}

/// Reads the join token from `file` or from standard input.
pub fn read_join_token(stdin: bool, file: Option<&Path>) -> Result<Zeroizing<String>, CliError> {
    match file {
        Some(file) => read_token_file(file),
        None if stdin => read_token_stdin(),
        None => Err(CliError::usage("a join token is required").with_hint(
            "run `argosy node join-token create` on an existing node and pass the token with --token-stdin or \
                 --token-file FILE",
        )),
    }
}

/// Reads a text file, or standard input if `path` is `-`.
pub fn read_text(path: &Path) -> Result<String, CliError> {
    read_text_limited(path, MAX_FILE_BYTES)
}

/// Like [`read_text`], but fails if the input exceeds `max_bytes`.
pub fn read_text_limited(path: &Path, max_bytes: u64) -> Result<String, CliError> {
    let bytes = Zeroizing::new(read_bytes_limited(path, max_bytes)?);
    decode_text(&bytes).ok_or_else(|| {
        CliError::failed(format!("cannot read {}: it is not UTF-8 text", path.display()))
            .with_hint("save it as plain text in UTF-8, or convert it with iconv")
    })
}

/// Reads a binary file, or standard input if `path` is `-`.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, CliError> {
    read_bytes_limited(path, MAX_FILE_BYTES)
}

fn read_bytes_limited(path: &Path, max_bytes: u64) -> Result<Vec<u8>, CliError> {
    let failed = |error: std::io::Error| CliError::failed(format!("cannot read {}", path.display())).with_source(error);
    let mut bytes = Vec::new();
    if path == Path::new("-") {
        std::io::stdin().lock().take(max_bytes + 1).read_to_end(&mut bytes)
    } else {
        let file = std::fs::File::open(path).map_err(failed)?;
        file.take(max_bytes + 1).read_to_end(&mut bytes)
    }
    .map_err(failed)?;
    if bytes.len() as u64 > max_bytes {
        let path = path.display();
        return Err(CliError::failed(format!(
            "{path} exceeds the limit of {max_bytes} bytes"
        )));
    }
    Ok(bytes)
}

/// Reads a PEM file. DER content is converted to PEM with the given `label`.
pub fn read_pem(path: &Path, label: &str) -> Result<String, CliError> {
    let bytes = Zeroizing::new(read_bytes(path)?);
    // Comments and the text around a block can be in any character set.
    let text = decode_text(&bytes).or_else(|| Some(String::from_utf8_lossy(&bytes).into_owned()));
    let text = text.filter(|text| text.contains("-----BEGIN"));
    Ok(text.unwrap_or_else(|| argosy_crypto::certificates::pem::encode(label, &bytes)))
}

/// Reads a file of certificates in PEM, DER or PKCS #7 format, and returns them as PEM. Text with anything else is
/// returned as it is, for the receiver to use or refuse.
pub fn read_certificates(path: &Path) -> Result<String, CliError> {
    use argosy_crypto::certificates::pem;
    use argosy_model::x509::bundle;
    let bytes = Zeroizing::new(read_bytes(path)?);
    let text = decode_text(&bytes);
    let found = text
        .as_deref()
        .map_or_else(|| bundle::from_file(&bytes), bundle::from_text);
    match found {
        Some(found) if !found.is_empty() && !text.as_deref().is_some_and(pem::has_private_key) => {
            Ok(found.iter().map(|der| pem::encode("CERTIFICATE", der)).collect())
        }
        _ => text.ok_or_else(|| CliError::failed(format!("{} is not in PEM, DER or PKCS #7 format", path.display()))),
    }
}

/// Reads a file of SSH public keys, and returns the text of each key. A private key is never sent to the server.
pub fn read_public_keys(path: &Path) -> Result<Vec<String>, CliError> {
    let keys = argosy_crypto::keys::split_public_keys(&Zeroizing::new(read_text(path)?));
    let keys = keys
        .map_err(|error| CliError::explained(Message::caused(format_args!("cannot use {}", path.display()), &error)))?;
    if keys.is_empty() {
        return Err(CliError::failed(format!("{} contains no public key", path.display())));
    }
    Ok(keys)
}

/// Reads a secret from a file. A one-line secret loses its line break; a longer one, such as a PEM key, is unchanged.
pub fn read_secret_file(path: &Path) -> Result<String, CliError> {
    let text = Zeroizing::new(read_text_limited(path, MAX_SECRET_BYTES)?);
    let line = text.trim_end_matches(['\r', '\n']);
    Ok(if line.contains('\n') { text.as_str() } else { line }.to_owned())
}

/// Reads the passphrase of `subject` from `file`, which is the value of `flag`, or prompts for it: twice if it `is_new`.
pub fn read_passphrase(
    file: Option<&Path>,
    flag: &str,
    subject: &str,
    is_new: bool,
) -> Result<Zeroizing<String>, CliError> {
    match file {
        Some(file) => read_secret_file(file).map(Zeroizing::new),
        None if !crate::confirm::is_interactive() => {
            Err(CliError::usage(format!("{subject}'s passphrase is required"))
                .with_hint(format!("pass it with {flag}")))
        }
        None if is_new => read_new_password(false, subject),
        None => read_existing_password(false, subject),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_secret_from_first_line() {
        let read = |text: &str| {
            read_secret_line(text.as_bytes(), "test")
                .map(|secret| secret.to_string())
                .ok()
        };
        assert_eq!(read("s3cret\n"), Some("s3cret".to_owned()));
        assert_eq!(read(" s3 cret \r\nmore"), Some(" s3 cret ".to_owned()));
        assert_eq!(read("\n"), None);
        assert_eq!(read(""), None);
        assert_eq!(read("\u{feff}s3cret\r\n"), Some("s3cret".to_owned()));
        let utf16 = Vec::from_iter("\u{feff}\u{10a}a\r\ncode\r\n".encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(*read_secret_line(&utf16[..], "test").unwrap(), "\u{10a}a");
    }
}
