//! Comparison of distinguished names (RFC 4514).

/// A DN in a form that is the same for its different spellings. Case is ignored for ASCII letters only, because
/// directories disagree about the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Dn(Vec<Vec<u8>>);

impl Dn {
    pub fn parse(text: &str) -> Self {
        let mut components = Vec::new();
        let mut current = Vec::new();
        let mut rest = text.as_bytes();

        while let Some((&byte, tail)) = rest.split_first() {
            rest = tail;
            match byte {
                b',' => components.push(normalize(&std::mem::take(&mut current))),
                b'\\' => {
                    let decoded = rest.get(..2).and_then(|digits| hex::decode(digits).ok());
                    let length = if decoded.is_some() { 2 } else { rest.len().min(1) };
                    let value = decoded.unwrap_or_else(|| rest[..length].to_vec());

                    // These stay escaped, because they mean something else otherwise.
                    if matches!(value[..], [b'+' | b'\\' | b' ']) {
                        current.push(b'\\');
                    }
                    current.extend(value);
                    rest = &rest[length..];
                }
                _ => current.push(byte),
            }
        }

        components.push(normalize(&current));
        Self(components)
    }

    /// Returns whether the leftmost components are those of `prefix`.
    pub fn starts_with(&self, prefix: &Self) -> bool {
        self.0.starts_with(&prefix.0)
    }

    /// Returns the values of the `dc` components at the end: `example` and `com` for `ou=a,dc=example,dc=com`.
    pub fn domain_labels(&self) -> Vec<String> {
        let labels = self
            .0
            .iter()
            .rev()
            .map_while(|component| component.strip_prefix(b"dc="));
        let mut labels: Vec<_> = labels
            .map(|label| String::from_utf8_lossy(label).into_owned())
            .collect();
        labels.reverse();
        labels
    }
}

fn normalize(component: &[u8]) -> Vec<u8> {
    let parts: Vec<_> = component
        .splitn(2, |byte| *byte == b'=')
        .map(<[u8]>::trim_ascii)
        .collect();
    parts.join(&b'=').to_ascii_lowercase()
}
