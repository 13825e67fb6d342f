//! FTP replies. The encoding prevents untrusted text from injecting a reply line or a Telnet command.

/// A reply code with one or more lines of text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The reply code, from 100 to 599.
    pub code: u16,
    /// Never empty. The last line is sent after the code and a space.
    lines: Vec<Vec<u8>>,
}

impl Reply {
    /// Creates a reply. Line feeds in `text` produce a multi-line reply.
    pub fn new(code: u16, text: impl AsRef<[u8]>) -> Self {
        let lines = text.as_ref().split(|byte| *byte == b'\n').map(<[u8]>::to_vec);
        Self {
            code,
            lines: lines.collect(),
        }
    }

    /// Creates a multi-line reply from `first`, the `inner` lines indented by one space, and `last`.
    pub fn multiline(code: u16, first: &str, inner: impl IntoIterator<Item = Vec<u8>>, last: &str) -> Self {
        let mut lines = vec![first.as_bytes().to_vec()];
        lines.extend(inner.into_iter().map(|line| [b" ", &line[..]].concat()));
        lines.push(last.as_bytes().to_vec());
        Self { code, lines }
    }

    /// Returns the text of the first line, lossily decoded as UTF-8.
    pub fn text(&self) -> String {
        let first = self.lines.first().map(Vec::as_slice).unwrap_or_default();
        String::from_utf8_lossy(first).into_owned()
    }

    /// Encodes the reply for the control connection.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let last = self.lines.len().saturating_sub(1);
        for (index, line) in self.lines.iter().enumerate() {
            if index == last {
                bytes.extend_from_slice(format!("{:03} ", self.code).as_bytes());
            } else if index == 0 {
                bytes.extend_from_slice(format!("{:03}-", self.code).as_bytes());
            } else if line.first().is_some_and(u8::is_ascii_digit) {
                // Indent the line, so that it cannot be mistaken for the final line.
                bytes.push(b' ');
            }
            for byte in line {
                match byte {
                    b'\r' | b'\n' | 0 => bytes.push(b'?'),
                    255 => bytes.extend_from_slice(&[255, 255]),
                    byte => bytes.push(*byte),
                }
            }
            bytes.extend_from_slice(b"\r\n");
        }
        bytes
    }
}

/// Encloses a path in double quotes, doubling any that it contains (RFC 959, appendix II).
pub fn quote_path(path: &[u8]) -> Vec<u8> {
    let mut text = vec![b'"'];
    for byte in path {
        if *byte == b'"' {
            text.push(b'"');
        }
        text.push(*byte);
    }
    text.push(b'"');
    text
}
