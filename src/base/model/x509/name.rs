//! Text forms of X.509 names: distinguished names as in RFC 4514, and subject alternative names as `KIND:VALUE`.

use argosy_util::error::Explain;
use der::asn1::AnyRef;
use der::{Decode, Tagged};
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Name;

/// An invalid subject or alternative name. The message follows a field name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum X509NameError {
    #[error("is not a subject such as `CN=alice,O=Example,C=DE`")]
    NotSubject,
    #[error("has an attribute with an empty type or value")]
    IncompletePart,
    #[error("must be `KIND:VALUE`, where KIND is one of {}", KINDS.join(", "))]
    UnknownKind,
    #[error("has a value that is empty or contains a control character")]
    InvalidValue,
    #[error("is not a valid IP address")]
    InvalidIpAddress,
}

impl Explain for X509NameError {}

/// OIDs and short names of attribute types: those in RFC 4514, section 3, and others that are common in certificates.
const ATTRIBUTE_NAMES: [(&str, &str); 12] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.6", "C"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("2.5.4.5", "serialNumber"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("2.5.4.4", "SN"),
];

/// The supported kinds of subject alternative name.
pub const KINDS: [&str; 5] = ["dns", "email", "uri", "ip", "upn"];

/// The OID of a Microsoft user principal name (UPN).
const UPN_OID: &str = "1.3.6.1.4.1.311.20.2.3";

/// Formats a distinguished name, most specific part first: `CN=alice,OU=Sales,O=Example,C=DE`.
pub fn format_dn(name: &X509Name<'_>) -> String {
    let rdns = name.iter_rdn().map(|rdn| {
        let attributes = rdn.iter().map(|attribute| {
            let id = attribute.attr_type().to_id_string();
            let short_name = ATTRIBUTE_NAMES
                .iter()
                .find(|(known, _)| *known == id)
                .map(|(_, short_name)| *short_name);
            let value = match attribute.as_str() {
                Ok(text) => escape(text),
                Err(_) => format!("#{}", hex::encode(attribute.as_slice())),
            };
            format!("{}={value}", short_name.unwrap_or(&id))
        });
        attributes.collect::<Vec<_>>().join("+")
    });
    let mut rdns: Vec<_> = rdns.collect();
    rdns.reverse();
    rdns.join(",")
}

fn escape(text: &str) -> String {
    let last = text.chars().count().saturating_sub(1);
    let mut escaped = String::with_capacity(text.len());
    for (index, character) in text.chars().enumerate() {
        let is_special_at_edge = (index == 0 && matches!(character, ' ' | '#')) || (index == last && character == ' ');
        match character {
            '"' | '+' | ',' | ';' | '<' | '>' | '\\' => escaped.extend(['\\', character]),
            _ if is_special_at_edge => escaped.extend(['\\', character]),
            character if character.is_control() => {
                let mut bytes = [0; 4];
                for byte in character.encode_utf8(&mut bytes).bytes() {
                    escaped.push_str(&format!("\\{byte:02x}"));
                }
            }
            character => escaped.push(character),
        }
    }
    escaped
}

/// Converts a user-supplied subject to the form that [`format_dn`] produces.
///
/// Removes whitespace around `,` and `=`, and corrects the case of attribute types. The order is preserved, so the most
/// specific part must come first.
///
/// # Errors
/// Fails if a part is not `TYPE=VALUE` with a non-empty type and value.
pub fn normalize_dn(text: &str) -> Result<String, X509NameError> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut escaped = false;
    for (index, character) in text.char_indices() {
        if character == ',' && !escaped {
            parts.push(&text[start..index]);
            start = index + 1;
        }
        escaped = character == '\\' && !escaped;
    }
    parts.push(&text[start..]);

    let part = |part: &&str| {
        let (kind, value) = part.split_once('=').ok_or(X509NameError::NotSubject)?;
        let kind = kind.trim();
        let value = value.trim_start();

        // An escaped trailing space is part of the value.
        let trimmed = value.trim_end();
        let value = match value[trimmed.len()..].chars().next() {
            Some(blank) if trimmed.ends_with('\\') => &value[..trimmed.len() + blank.len_utf8()],
            _ => trimmed,
        };
        if kind.is_empty() || value.is_empty() {
            return Err(X509NameError::IncompletePart);
        }

        let short_name = ATTRIBUTE_NAMES
            .iter()
            .find(|(_, short_name)| short_name.eq_ignore_ascii_case(kind));
        Ok(format!(
            "{}={value}",
            short_name.map_or(kind, |(_, short_name)| short_name)
        ))
    };

    Ok(parts.iter().map(part).collect::<Result<Vec<_>, _>>()?.join(","))
}

/// Formats a subject alternative name as `KIND:VALUE`. Returns `None` if it is malformed or of an unsupported kind.
pub fn format_alt_name(name: &GeneralName<'_>) -> Option<String> {
    Some(match name {
        GeneralName::DNSName(name) => format!("dns:{}", name.to_ascii_lowercase()),
        GeneralName::RFC822Name(name) => format!("email:{}", normalize_email(name)),
        GeneralName::URI(uri) => format!("uri:{uri}"),
        GeneralName::IPAddress(bytes) => {
            let address: std::net::IpAddr = match bytes.len() {
                4 => <[u8; 4]>::try_from(*bytes).ok()?.into(),
                16 => <[u8; 16]>::try_from(*bytes).ok()?.into(),
                _ => return None,
            };
            format!("ip:{address}")
        }
        GeneralName::OtherName(id, value) if id.to_id_string() == UPN_OID => {
            // `[0] EXPLICIT UTF8String`. The parser may or may not have removed the outer tag.
            let first = AnyRef::from_der(value).ok()?;
            let inner = if first.tag().is_context_specific() {
                AnyRef::from_der(first.value()).ok()?
            } else {
                first
            };
            format!("upn:{}", std::str::from_utf8(inner.value()).ok()?)
        }
        _ => return None,
    })
}

/// Converts the domain to lower case. The local part is case-sensitive.
fn normalize_email(address: &str) -> String {
    match address.rsplit_once('@') {
        Some((local, domain)) => format!("{local}@{}", domain.to_ascii_lowercase()),
        None => address.to_owned(),
    }
}

/// Converts a user-supplied subject alternative name to the form that [`format_alt_name`] produces.
///
/// # Errors
/// Fails if the kind is missing or unknown, or if the value is invalid.
pub fn normalize_alt_name(text: &str) -> Result<String, X509NameError> {
    let (kind, value) = text.trim().split_once(':').ok_or(X509NameError::UnknownKind)?;
    let kind = kind.trim().to_ascii_lowercase();
    let value = value.trim();
    if value.is_empty() || value.chars().any(char::is_control) {
        return Err(X509NameError::InvalidValue);
    }
    let value = match kind.as_str() {
        "dns" => value.to_ascii_lowercase(),
        "email" => normalize_email(value),
        "uri" | "upn" => value.to_owned(),
        "ip" => {
            let address: std::net::IpAddr = value.parse().map_err(|_| X509NameError::InvalidIpAddress)?;
            address.to_string()
        }
        _ => return Err(X509NameError::UnknownKind),
    };
    Ok(format!("{kind}:{value}"))
}
