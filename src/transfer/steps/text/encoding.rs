//! The character sets.

use argosy_model::catalog::Charset;

/// The Latin-1 code of each byte of IBM code page 37.
pub(super) const IBM037: &[u8; 256] = b"\
    \x00\x01\x02\x03\x9c\x09\x86\x7f\x97\x8d\x8e\x0b\x0c\x0d\x0e\x0f\
    \x10\x11\x12\x13\x9d\x85\x08\x87\x18\x19\x92\x8f\x1c\x1d\x1e\x1f\
    \x80\x81\x82\x83\x84\x0a\x17\x1b\x88\x89\x8a\x8b\x8c\x05\x06\x07\
    \x90\x91\x16\x93\x94\x95\x96\x04\x98\x99\x9a\x9b\x14\x15\x9e\x1a\
    \x20\xa0\xe2\xe4\xe0\xe1\xe3\xe5\xe7\xf1\xa2\x2e\x3c\x28\x2b\x7c\
    \x26\xe9\xea\xeb\xe8\xed\xee\xef\xec\xdf\x21\x24\x2a\x29\x3b\xac\
    \x2d\x2f\xc2\xc4\xc0\xc1\xc3\xc5\xc7\xd1\xa6\x2c\x25\x5f\x3e\x3f\
    \xf8\xc9\xca\xcb\xc8\xcd\xce\xcf\xcc\x60\x3a\x23\x40\x27\x3d\x22\
    \xd8\x61\x62\x63\x64\x65\x66\x67\x68\x69\xab\xbb\xf0\xfd\xfe\xb1\
    \xb0\x6a\x6b\x6c\x6d\x6e\x6f\x70\x71\x72\xaa\xba\xe6\xb8\xc6\xa4\
    \xb5\x7e\x73\x74\x75\x76\x77\x78\x79\x7a\xa1\xbf\xd0\xdd\xde\xae\
    \x5e\xa3\xa5\xb7\xa9\xa7\xb6\xbc\xbd\xbe\x5b\x5d\xaf\xa8\xb4\xd7\
    \x7b\x41\x42\x43\x44\x45\x46\x47\x48\x49\xad\xf4\xf6\xf2\xf3\xf5\
    \x7d\x4a\x4b\x4c\x4d\x4e\x4f\x50\x51\x52\xb9\xfb\xfc\xf9\xfa\xff\
    \x5c\xf7\x53\x54\x55\x56\x57\x58\x59\x5a\xb2\xd4\xd6\xd2\xd3\xd5\
    \x30\x31\x32\x33\x34\x35\x36\x37\x38\x39\xb3\xdb\xdc\xd9\xda\x9f";

/// How characters are written as bytes.
pub(super) enum Encoding {
    Utf8,
    Utf16 {
        is_big_endian: bool,
    },
    /// The character of each byte, and the byte of each code point up to the highest of those.
    SingleByte(Vec<Option<char>>, Vec<Option<u8>>),
}

/// Returns the bytes in which a character set differs from Latin-1 or from code page 37, and their characters.
fn differences(charset: Charset) -> (&'static [u8], &'static str) {
    match charset {
        Charset::Latin9 => (b"\xa4\xa6\xa8\xb4\xb8\xbc\xbd\xbe", "€ŠšŽžŒœŸ"),
        Charset::Windows1252 => (
            b"\x80\x82\x83\x84\x85\x86\x87\x88\x89\x8a\x8b\x8c\x8e\
              \x91\x92\x93\x94\x95\x96\x97\x98\x99\x9a\x9b\x9c\x9e\x9f",
            "€‚ƒ„…†‡ˆ‰Š‹ŒŽ‘’“”•–—˜™š›œžŸ",
        ),
        Charset::Ibm273 => (
            b"\x43\x4a\x4f\x59\x5a\x5f\x63\x6a\x7c\xa1\xb0\xb5\xba\xbb\xc0\xcc\xd0\xdc\xe0\xec\xfc",
            "{Ä!~Ü^[ö§ß¢@¬|ä¦ü}Ö\\]",
        ),
        Charset::Ibm285 => (b"\x4a\x5b\xa1\xb0\xb1\xba\xbc", "$£‾¢[^~"),
        Charset::Ibm297 => (
            b"\x44\x48\x4a\x4f\x51\x54\x5a\x5f\x6a\x79\x7b\x7c\x90\xa0\xa1\xb0\xb1\xb5\
              \xba\xbb\xbd\xc0\xd0\xdd\xe0",
            "@\\°!{}§^ùµ£à[`¨¢#]¬|~éè¦ç",
        ),
        Charset::Ibm500 => (b"\x4a\x4f\x5a\x5f\xb0\xba\xbb", "[!]^¢¬|"),
        Charset::Ibm1047 => (b"\x5f\xad\xb0\xba\xbb\xbd", "^[¬Ý¨]"),
        Charset::Ibm1140 => (b"\x9f", "€"),
        Charset::Ibm1141 => (
            b"\x43\x4a\x4f\x59\x5a\x5f\x63\x6a\x7c\x9f\xa1\xb0\xb5\xba\xbb\xc0\xcc\xd0\xdc\xe0\xec\xfc",
            "{Ä!~Ü^[ö§€ß¢@¬|ä¦ü}Ö\\]",
        ),
        Charset::Ibm1148 => (b"\x4a\x4f\x5a\x5f\x9f\xb0\xba\xbb", "[!]^€¢¬|"),
        _ => (b"", ""),
    }
}

pub(super) fn is_utf16(charset: Charset) -> bool {
    matches!(charset, Charset::Utf16 | Charset::Utf16Le | Charset::Utf16Be)
}

pub(super) fn is_ebcdic(charset: Charset) -> bool {
    let extends_ascii = matches!(
        charset,
        Charset::Utf8 | Charset::Ascii | Charset::Latin1 | Charset::Latin9 | Charset::Windows1252
    );
    !extends_ascii && !is_utf16(charset)
}

impl Encoding {
    pub(super) fn new(charset: Charset) -> Self {
        let mut characters: Vec<_> = match charset {
            Charset::Utf8 => return Self::Utf8,
            Charset::Utf16 | Charset::Utf16Le => return Self::Utf16 { is_big_endian: false },
            Charset::Utf16Be => return Self::Utf16 { is_big_endian: true },
            Charset::Ascii => ('\0'..='\x7f').collect(),
            Charset::Latin1 | Charset::Latin9 | Charset::Windows1252 => ('\0'..='\u{ff}').collect(),
            _ => IBM037.iter().copied().map(char::from).collect(),
        };

        let (bytes, replacements) = differences(charset);
        for (byte, character) in bytes.iter().zip(replacements.chars()) {
            characters[usize::from(*byte)] = character;
        }

        let is_assigned =
            |character: &char| charset != Charset::Windows1252 || !('\u{80}'..='\u{9f}').contains(character);
        let characters: Vec<_> = characters
            .into_iter()
            .map(|character| is_assigned(&character).then_some(character))
            .collect();

        let highest = characters.iter().flatten().max();
        let mut bytes = vec![None; highest.map_or(0, |highest| *highest as usize + 1)];
        for (character, byte) in characters.iter().zip(0..=u8::MAX) {
            if let Some(character) = character {
                bytes[*character as usize] = Some(byte);
            }
        }
        Self::SingleByte(characters, bytes)
    }

    /// Decodes the character that starts with `first`. Returns `None` if it is invalid or incomplete.
    pub(super) fn decode(&self, first: u8, mut next: impl FnMut() -> Option<u8>) -> Option<char> {
        match self {
            Self::SingleByte(characters, _) => characters.get(usize::from(first)).copied().flatten(),
            Self::Utf8 => {
                let mut bytes = [first; 4];
                let length = first.leading_ones().clamp(1, 4) as usize;
                for byte in &mut bytes[1..length] {
                    *byte = next()?;
                }
                str::from_utf8(&bytes[..length]).ok()?.chars().next()
            }
            Self::Utf16 { is_big_endian } => {
                let unit = if *is_big_endian {
                    u16::from_be_bytes
                } else {
                    u16::from_le_bytes
                };
                let start = unit([first, next()?]);
                let rest = std::iter::from_fn(|| Some(unit([next()?, next()?])));
                let character = char::decode_utf16(std::iter::once(start).chain(rest)).next()?.ok();
                // These are not characters, but the mark and LF in the other byte order.
                character.filter(|character| !matches!(character, '\u{fffe}' | '\u{a00}'))
            }
        }
    }

    /// Decodes `bytes`, with `None` for each character that is invalid or incomplete.
    pub(super) fn characters(&self, bytes: &[u8]) -> impl Iterator<Item = Option<char>> {
        let mut bytes = bytes.iter().copied();
        std::iter::from_fn(move || Some(self.decode(bytes.next()?, || bytes.next())))
    }

    /// Returns the byte of `character`, if it is written as one.
    pub(super) fn single_byte(&self, character: char) -> Option<u8> {
        match self {
            Self::SingleByte(_, bytes) => bytes.get(character as usize).copied().flatten(),
            Self::Utf8 => u8::try_from(character).ok().filter(u8::is_ascii),
            Self::Utf16 { .. } => None,
        }
    }

    /// Appends `character` to `output`. Returns `None` if the encoding lacks it.
    pub(super) fn encode(&self, character: char, output: &mut Vec<u8>) -> Option<()> {
        match self {
            Self::SingleByte(..) => output.push(self.single_byte(character)?),
            Self::Utf8 => output.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            Self::Utf16 { is_big_endian } => {
                let bytes = if *is_big_endian {
                    u16::to_be_bytes
                } else {
                    u16::to_le_bytes
                };
                output.extend(character.encode_utf16(&mut [0; 2]).iter().flat_map(|unit| bytes(*unit)));
            }
        }
        Some(())
    }
}
