//! The text formats of SSH public keys: OpenSSH lines with their options, RFC 4716 and PEM (RFC 7468).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use der::Decode;
use der::asn1::{IntRef, ObjectIdentifier};
use russh::keys::PublicKey;
use spki::SubjectPublicKeyInfoRef;

use super::SshKeyError;

/// The `authorized_keys` options that concern only features that Argosy never offers. `no-touch-required` describes
/// what it always does.
const HARMLESS_OPTIONS: [&str; 16] = [
    "agent-forwarding",
    "environment",
    "no-agent-forwarding",
    "no-port-forwarding",
    "no-pty",
    "no-touch-required",
    "no-user-rc",
    "no-x11-forwarding",
    "permitlisten",
    "permitopen",
    "port-forwarding",
    "pty",
    "restrict",
    "tunnel",
    "user-rc",
    "x11-forwarding",
];

/// The identifiers of key algorithms and curves (RFC 3279, RFC 5480 and RFC 8410).
const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const DSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10040.4.1");
const ECDSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");
const CURVES: [(ObjectIdentifier, &str); 3] = [
    (ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7"), "nistp256"),
    (ObjectIdentifier::new_unwrap("1.3.132.0.34"), "nistp384"),
    (ObjectIdentifier::new_unwrap("1.3.132.0.35"), "nistp521"),
];
/// The first byte of an uncompressed point (SEC 1, section 2.3.3), the only form that SSH clients send.
const UNCOMPRESSED_POINT: u8 = 0x04;

/// Splits a file into its keys, each of which is a line or a block from BEGIN to END. Skips byte order marks, blank
/// lines and comment lines, joins a key that was wrapped, and splits a list of keys.
///
/// # Errors
/// Fails if the text contains a private key or a control character.
pub fn split_public_keys(text: &str) -> Result<Vec<String>, SshKeyError> {
    if text.contains("PRIVATE KEY") || text.contains("PuTTY-User-Key-File") {
        return Err(SshKeyError::PrivateKey);
    }

    let mut entries = Vec::<String>::new();
    let mut in_block = false;
    for line in text.split(['\r', '\n']) {
        let line = line
            .trim_start_matches(['\u{feff}', '>', ' '])
            .trim()
            .replace(['\t', '\u{a0}'], " ");
        if line.contains(char::is_control) {
            return Err(SshKeyError::ControlCharacter);
        }

        match entries.last_mut() {
            _ if line.is_empty() => {}
            Some(block) if in_block => {
                in_block = marker(&line, "END ").is_none();
                block.extend(["\n", &*line]);
            }
            _ if line.starts_with('#') => {}
            Some(key) if let Some(separator) = continues(key, &line) => key.extend([separator, &*line]),
            _ => {
                in_block = marker(&line, "BEGIN ").is_some();
                entries.push(line);
            }
        }
    }

    let mut keys = Vec::new();
    for entry in &entries {
        keys.extend(split_list(entry)?.into_iter().map(str::to_owned));
    }
    Ok(keys)
}

fn starts_key(text: &str) -> bool {
    ["ssh-", "ecdsa-sha2-", "sk-"]
        .iter()
        .any(|prefix| text.starts_with(prefix))
}

/// Returns what joins `line` to `key`, if a mail program has broken them apart.
fn continues(key: &str, line: &str) -> Option<&'static str> {
    let (word, rest) = split_word(line);
    let is_base64 = word
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
    if !starts_key(key) || next_key(line).is_some() {
        return None;
    }

    match (split_word(key).1, decode_line(key, &[])) {
        ("", _) if is_base64 => Some(" "),
        (data, Err(_)) if is_base64 && !data.contains(' ') => Some(""),
        (_, Ok((_, comment))) if comment.is_empty() && rest.is_empty() && word.contains('@') => Some(" "),
        _ => None,
    }
}

/// Returns where in `text` the first algorithm starts that the data of a key follows.
fn next_key(text: &str) -> Option<usize> {
    let (before, _) = text.split_once(" AAAA")?;
    let start = before.rfind([' ', ',', ';']).map_or(0, |separator| separator + 1);
    starts_key(&before[start..]).then_some(start)
}

/// Splits a line that has keys with commas or semicolons between them.
fn split_list(mut line: &str) -> Result<Vec<&str>, SshKeyError> {
    let mut keys = Vec::new();

    while marker(line, "BEGIN ").is_none()
        && let Some(end) = line.find(" AAAA").map(|data| data + 1)
        && let Some(start) = next_key(&line[end..])
    {
        let (key, rest) = line.split_at(end + start);
        // Without a separator, what looks like a comment may be an option that restricts the next key.
        let key = key.trim_end().strip_suffix([',', ';']).ok_or(SshKeyError::SharedLine)?;
        keys.push(key.trim_end());
        line = rest;
    }

    keys.push(line);
    Ok(keys)
}

/// Returns the label of the first or last line of a block, which starts with `keyword` after its dashes.
fn marker<'a>(line: &'a str, keyword: &str) -> Option<&'a str> {
    line.strip_prefix("----")?
        .trim_matches(['-', ' '])
        .strip_prefix(keyword)
}

/// Decodes an entry from [`split_public_keys`] into its key and comment. `extra_options` are harmless for this key too.
pub(super) fn decode(entry: &str, extra_options: &[&str]) -> Result<(PublicKey, String), SshKeyError> {
    let mut lines = entry.lines();
    let Some(label) = lines.next().and_then(|first| marker(first, "BEGIN ")) else {
        return decode_line(entry, extra_options);
    };
    if lines.next_back().and_then(|last| marker(last, "END ")) != Some(label) {
        return Err(SshKeyError::MalformedBlock);
    }

    let mut body = String::new();
    let mut comment = String::new();
    // A backslash continues a header on the next line (RFC 4716, section 3.3).
    for line in lines.collect::<Vec<_>>().join("\n").replace("\\\n", "").lines() {
        match line.split_once(':') {
            Some((tag, value)) if tag.eq_ignore_ascii_case("comment") => {
                let value = value.trim();
                let unquoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
                comment = unquoted.unwrap_or(value).to_owned();
            }
            Some(_) => {}
            None => body.push_str(line),
        }
    }

    let bytes = STANDARD.decode(body).map_err(|_| SshKeyError::MalformedBlock)?;
    let blob = match label {
        "SSH2 PUBLIC KEY" => bytes,
        "RSA PUBLIC KEY" => from_pkcs1(&bytes).ok_or(SshKeyError::MalformedBlock)?,
        "PUBLIC KEY" => from_spki(&bytes).ok_or(SshKeyError::UnsupportedPem)?,
        _ => return Err(SshKeyError::UnknownFormat),
    };

    Ok((PublicKey::from_bytes(&blob).map_err(SshKeyError::Decode)?, comment))
}

/// Decodes `[options] algorithm base64 [comment]`, as described in sshd(8).
fn decode_line(line: &str, extra_options: &[&str]) -> Result<(PublicKey, String), SshKeyError> {
    let (options, line) = if starts_key(line) {
        (Vec::new(), line)
    } else {
        split_options(line)
    };
    if !starts_key(line) {
        return Err(SshKeyError::UnknownFormat);
    }

    for option in options {
        let name = option.split('=').next().unwrap_or_default().to_ascii_lowercase();
        if !HARMLESS_OPTIONS
            .iter()
            .chain(extra_options)
            .any(|harmless| *harmless == name)
        {
            return Err(unsupported_option(&name));
        }
    }

    let (algorithm, rest) = split_word(line);
    let (data, comment) = split_word(rest);
    let key = PublicKey::from_openssh(&format!("{algorithm} {data}")).map_err(SshKeyError::Decode)?;
    Ok((key, comment.to_owned()))
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// Returns the options at the start of `line`, and the text after them. Quoted values may contain commas, spaces and
/// escaped quotes.
pub fn split_options(line: &str) -> (Vec<&str>, &str) {
    let mut options = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    for (index, character) in line.char_indices() {
        if character == '"' && !line[..index].ends_with('\\') {
            is_quoted = !is_quoted;
        } else if matches!(character, ',' | ' ') && !is_quoted {
            options.push(&line[start..index]);
            start = index + 1;
            if character == ' ' {
                return (options, line[start..].trim_start());
            }
        }
    }
    (options, "")
}

fn unsupported_option(name: &str) -> SshKeyError {
    let advice = match name {
        "from" => "remove it, and restrict the account with `allowed_networks` instead",
        "command" => "remove it, and limit the account with grants instead (it never has a shell)",
        "expiry-time" => "remove it, and give the key an expiry time instead",
        "cert-authority" | "principals" => {
            "create an authority with the key alone, and set `principals` on the accounts instead"
        }
        _ => "remove it if the key may be used without it",
    };
    // Longer than any option, but too short for a token that was pasted before the key.
    const MAX_OPTION_CHARS: usize = 24;
    let option = name.escape_debug().take(MAX_OPTION_CHARS).collect();
    SshKeyError::UnsupportedOption { option, advice }
}

/// Converts a SubjectPublicKeyInfo (RFC 5280, section 4.1) to the SSH encoding.
fn from_spki(bytes: &[u8]) -> Option<Vec<u8>> {
    let (spki, _) = SubjectPublicKeyInfoRef::from_der_partial(bytes).ok()?;
    let key = spki.subject_public_key.as_bytes()?;
    match spki.algorithm.oid {
        RSA => from_pkcs1(key),
        ED25519 => ssh_strings(&[b"ssh-ed25519", key]),
        ECDSA if key.first() == Some(&UNCOMPRESSED_POINT) => {
            let curve = spki.algorithm.parameters_oid().ok()?;
            let (_, curve) = CURVES.into_iter().find(|(known, _)| *known == curve)?;
            ssh_strings(&[format!("ecdsa-sha2-{curve}").as_bytes(), curve.as_bytes(), key])
        }
        DSA => {
            let parameters: Vec<IntRef<'_>> = spki.algorithm.parameters?.decode_as().ok()?;
            let [p, q, g] = parameters.try_into().ok()?;
            let y = IntRef::from_der(key).ok()?;
            ssh_strings(&[b"ssh-dss", p.as_bytes(), q.as_bytes(), g.as_bytes(), y.as_bytes()])
        }
        _ => None,
    }
}

/// Converts an RSAPublicKey (RFC 8017, appendix A.1.1) to the SSH encoding, whose `mpint` has the bytes of an INTEGER.
fn from_pkcs1(bytes: &[u8]) -> Option<Vec<u8>> {
    let (integers, _) = Vec::<IntRef<'_>>::from_der_partial(bytes).ok()?;
    let [modulus, exponent] = integers.try_into().ok()?;
    ssh_strings(&[b"ssh-rsa", exponent.as_bytes(), modulus.as_bytes()])
}

/// Concatenates `fields`, each preceded by its length (RFC 4251, section 5).
fn ssh_strings(fields: &[&[u8]]) -> Option<Vec<u8>> {
    let mut blob = Vec::new();
    for field in fields {
        blob.extend(u32::try_from(field.len()).ok()?.to_be_bytes());
        blob.extend_from_slice(field);
    }
    Some(blob)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{parse_public_key, parse_user_key};

    const DATA: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";

    fn rfc4716(headers: &str) -> String {
        let (first, second) = DATA.split_at(30);
        format!("---- BEGIN SSH2 PUBLIC KEY ----\n{headers}{first}\n{second}\n---- END SSH2 PUBLIC KEY ----\n")
    }

    #[test]
    fn accepts_layouts_and_harmless_options() {
        let key = format!("ssh-ed25519 {DATA}");
        let continued = rfc4716("Subject: x\ncomment: \"a: long \\\r\nname\"\nx-other: y\\\nz\n");
        let spki_header = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
        let spki_with_newline = STANDARD.encode([spki_header, &STANDARD.decode(DATA).unwrap()[19..], b"\n"].concat());
        let pem = format!("-----BEGIN PUBLIC KEY-----\n{spki_with_newline}\n-----END PUBLIC KEY-----");
        for (text, comment) in [
            (pem, ""),
            (format!("\u{feff}{key} laptop\r\n"), "laptop"),
            (format!("# old key\n\nssh-ed25519\t{DATA}  two words"), "two words"),
            (format!("restrict,No-X11-Forwarding {key}"), ""),
            (format!(r#"environment="A=\" ,from=x",no-pty {key} c"#), "c"),
            (format!("\u{feff}{}", rfc4716("")), ""),
            (continued.replace('\n', "\r"), "a: long name"),
            (continued, "a: long name"),
        ] {
            assert_eq!(
                parse_user_key(&text, false),
                Ok((key.clone(), comment.to_owned())),
                "{text}"
            );
        }
        assert!(parse_public_key(&format!("cert-authority {key}")).is_ok());
    }

    #[test]
    fn rejects_options_that_restrict_access() {
        for (options, name) in [
            (r#"from="10.0.0.0/8,192.0.2.7""#, "from"),
            (r#"no-pty,COMMAND="internal-sftp -R""#, "command"),
            (r#"environment="A=\"",expiry-time="20300101""#, "expiry-time"),
            ("cert-authority", "cert-authority"),
            (r#"principals="a""#, "principals"),
            ("verify-required", "verify-required"),
            ("added-later", "added-later"),
        ] {
            let parsed = parse_user_key(&format!("{options} ssh-ed25519 {DATA}"), false);
            assert_eq!(parsed, Err(unsupported_option(name)), "{options}");
        }
    }

    #[test]
    fn rejects_damaged_and_private_keys() {
        let pem = |label: &str| format!("-----BEGIN {label}-----\nMAA=\n-----END {label}-----");
        for (text, expected) in [
            (
                format!("environment=\"A ssh-ed25519 {DATA}"),
                SshKeyError::UnknownFormat,
            ),
            (rfc4716("").replace("---- END", ""), SshKeyError::MalformedBlock),
            (rfc4716("!\n"), SshKeyError::MalformedBlock),
            (rfc4716("").repeat(2), SshKeyError::NotOneKey(2)),
            (pem("RSA PUBLIC KEY"), SshKeyError::MalformedBlock),
            (pem("PUBLIC KEY"), SshKeyError::UnsupportedPem),
            (pem("CERTIFICATE"), SshKeyError::UnknownFormat),
            ("PuTTY-User-Key-File-3: ssh-ed25519".to_owned(), SshKeyError::PrivateKey),
        ] {
            assert_eq!(parse_user_key(&text, false), Err(expected), "{text}");
        }
    }
}
