//! Converts the character set, the line endings and the fixed-length records of text.

mod detect;
mod encoding;
mod plain;

use std::io::{BufRead, BufReader, Read, Write};

use argosy_model::catalog::{Charset, ConvertStep, LineEnding};
use argosy_util::error::explained;

use self::encoding::{Encoding, is_ebcdic};
use self::plain::PlainBytes;
use crate::{CHUNK_BYTES, Rejection, TransformError};

/// The next line character, which ends lines on z/OS.
const NEL: char = '\u{85}';
/// Ctrl-Z, with which DOS programs end a file.
const END_OF_FILE: char = '\x1a';

/// How many bytes of padding a file may get for each byte of its text, besides [`EXEMPT_PADDING_BYTES`].
const MAX_PADDING_RATIO: usize = 100;
const EXEMPT_PADDING_BYTES: usize = 16 << 20;

/// Why a file cannot be converted without damage.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TextError {
    #[error("line {0} is not valid in the step's `from` character set")]
    Invalid(u64),
    #[error("line {line} has the character {character:?}, which the step's `to` character set lacks")]
    MissingCharacter { line: u64, character: char },
    #[error("the file has the byte order mark of `{0}`, which is not the step's `from`")]
    #[hint("set `from` to that character set")]
    UnexpectedMark(&'static str),
    #[error("the file has no byte order mark, which `from: utf-16` requires")]
    #[hint("use `utf-16le` or `utf-16be`")]
    MissingMark,
    #[error("the file appears to be in {0}")]
    #[hint("set the step's `from` to the file's character set")]
    OtherCharset(&'static str),
    #[error("the file is in UTF-32, which is not supported")]
    #[hint("ask the sender for UTF-8 or UTF-16")]
    Utf32,
    #[error("the file is a {0} file, not text")]
    #[hint("unpack it first, or exclude it from the transfer")]
    BinaryFormat(&'static str),
    #[error("line {line} has the control character {character:?}, so the file appears to be binary")]
    #[hint("if it is text, set the step's `from` to its character set")]
    Binary { line: u64, character: char },
    #[error("line {0} has a CR without LF, although other lines do not end with CR")]
    #[hint("ask the sender to use one kind of line ending")]
    LoneCarriageReturn(u64),
    #[error("line {line} is longer than the step's `to_record_length` of {length} bytes")]
    LineTooLong { line: u64, length: usize },
    #[error("padding would make the file more than {MAX_PADDING_RATIO} times as large")]
    #[hint("check the step's `to_record_length`")]
    TooMuchPadding,
    #[error("the last record has only {actual} of {length} bytes")]
    #[hint("check the step's `from_record_length`, and that the file is complete")]
    IncompleteRecord { actual: usize, length: u32 },
    #[error("record {0} is not valid in the step's `from` character set, or ends within a character")]
    InvalidRecord(u64),
    #[error("record {0} contains a line break")]
    #[hint("remove `from_record_length` if the file has lines, or ask the sender for records without binary fields")]
    BreakInRecord(u64),
    #[error("record {record} has the control character {character:?}")]
    #[hint("ask the sender for fixed-length records without packed or binary fields, which are not supported")]
    BinaryRecord { record: u64, character: char },
}

impl From<TextError> for TransformError {
    fn from(error: TextError) -> Self {
        Self::Rejected(Rejection::Text(error))
    }
}

fn is_break(character: char) -> bool {
    matches!(character, '\r' | '\n' | NEL)
}

/// Converts `input` as `step` says, or rejects it if the result would be damaged.
pub fn convert(input: &mut dyn Read, output: &mut dyn Write, step: &ConvertStep) -> Result<(), TransformError> {
    let mut head = Vec::new();
    Read::take(&mut *input, CHUNK_BYTES as u64).read_to_end(&mut head)?;
    let source = detect::source(&head, step)?;

    // Latin-1 leaves every byte as it is.
    let from = source.charset.unwrap_or(Charset::Latin1);
    let to = step
        .to
        .unwrap_or(if step.from.is_some() { Charset::Utf8 } else { from });
    if to == Charset::Utf16 && !head.is_empty() {
        output.write_all(b"\xff\xfe")?;
    } else if to == from && step.to_record_length.is_none() {
        output.write_all(source.mark)?;
    }

    let head = &head[source.mark.len()..];
    let reader = Reader::new(head, source.charset, step);
    let mut writer = Writer::new(output, &reader.encoding, to, step);
    let input = BufReader::with_capacity(CHUNK_BYTES, head.chain(input));

    if let Some(length) = step.from_record_length {
        reader.copy_records(input, length, &mut writer)?;
    } else if step.line_ending.is_some() || step.to_record_length.is_some() {
        reader.copy_lines(input, &mut writer)?;
    } else {
        reader.copy_characters(input, &mut writer)?;
    }

    writer.flush()
}

/// Decodes a file, and divides it into lines.
struct Reader {
    encoding: Encoding,
    is_charset_known: bool,
    nel_ends_lines: bool,
    /// Whether CR alone ends a line. It is data in a file that has other line endings.
    cr_ends_lines: bool,
}

impl Reader {
    fn new(head: &[u8], charset: Option<Charset>, step: &ConvertStep) -> Self {
        let encoding = Encoding::new(charset.unwrap_or(Charset::Latin1));
        let start: String = encoding.characters(head).flatten().collect();
        let has_lf = start.contains('\n');
        // Between lines that end with LF, 0x85 is more likely the ellipsis of Windows-1252.
        let is_stated = step.from.is_some() || step.to.is_some();
        let nel_ends_lines = charset.is_some_and(is_ebcdic) || is_stated && !has_lf;
        let has_other_endings = has_lf || nel_ends_lines && start.contains(NEL);
        Self {
            encoding,
            is_charset_known: charset.is_some(),
            nel_ends_lines,
            cr_ends_lines: !has_other_endings,
        }
    }

    fn read(&self, input: &mut BufReader<impl Read>, line: u64) -> Result<Option<char>, TransformError> {
        let mut input = input.bytes();
        let Some(first) = input.next().transpose()? else {
            return Ok(None);
        };
        let mut failure = None;
        let decoded = self
            .encoding
            .decode(first, || input.next()?.map_err(|error| failure = Some(error)).ok());
        failure.map_or(Ok(()), Err)?;
        Ok(Some(decoded.ok_or(TextError::Invalid(line))?))
    }

    /// Returns whether `character` indicates binary data. Printer controls and the separators of EDI and SWIFT do not.
    fn is_binary(&self, character: char) -> bool {
        match character {
            '\0' => true,
            '\x04'..='\x06' | '\x10'..='\x19' => !self.is_charset_known,
            NEL => false,
            '\u{80}'..='\u{9f}' => self.is_charset_known,
            _ => false,
        }
    }

    fn ends_line(&self, character: char) -> bool {
        character == '\n' || character == NEL && self.nel_ends_lines
    }

    /// Converts every character, including control characters, which can be reversed.
    fn copy_characters(&self, mut input: BufReader<impl Read>, writer: &mut Writer<'_>) -> Result<(), TransformError> {
        loop {
            writer.push_plain_start(&mut input)?;
            let Some(character) = self.read(&mut input, writer.line)? else {
                return Ok(());
            };
            writer.encode(character)?;
            writer.line += u64::from(self.ends_line(character) || character == '\r' && self.cr_ends_lines);
        }
    }

    fn copy_lines(&self, mut input: BufReader<impl Read>, writer: &mut Writer<'_>) -> Result<(), TransformError> {
        let has_records = writer.record_length.is_some();
        let mut cr_ends_lines = self.cr_ends_lines;
        let mut has_cr_lines = false;
        let mut follows_cr = false;

        loop {
            if !follows_cr {
                writer.push_plain_start(&mut input)?;
            }

            let next = self.read(&mut input, writer.line + u64::from(follows_cr && cr_ends_lines))?;
            let ends_line = next.is_some_and(|character| self.ends_line(character));
            if follows_cr && !ends_line {
                if cr_ends_lines {
                    has_cr_lines = true;
                    writer.end_line()?;
                } else if has_records {
                    return Err(TextError::LoneCarriageReturn(writer.line).into());
                } else {
                    writer.push('\r')?;
                }
            }

            let Some(character) = next else { break };
            follows_cr = character == '\r';
            let is_trailer = has_records && character == END_OF_FILE && input.fill_buf()?.is_empty();

            if ends_line && has_cr_lines {
                return Err(TextError::LoneCarriageReturn(1).into());
            } else if ends_line {
                cr_ends_lines = false;
                writer.end_line()?;
            } else if self.is_binary(character) {
                return Err(TextError::Binary {
                    line: writer.line,
                    character,
                }
                .into());
            } else if !follows_cr && !is_trailer {
                writer.push(character)?;
            }
        }

        if has_records && writer.line_bytes > 0 {
            writer.end_line()?;
        }

        Ok(())
    }

    fn copy_records(&self, mut input: impl Read, length: u32, writer: &mut Writer<'_>) -> Result<(), TransformError> {
        let mut bytes = Vec::new();
        loop {
            bytes.clear();
            let actual = input.by_ref().take(length.into()).read_to_end(&mut bytes)?;

            let is_blank = |byte: &u8| self.encoding.decode(*byte, || None) == Some(' ');
            let content = &bytes[..bytes
                .iter()
                .rposition(|byte| !is_blank(byte))
                .map_or(0, |last| last + 1)];
            if actual == length as usize && content.len() <= writer.room() && writer.plain.covers(content) {
                writer.push_plain(content)?;
                writer.end_line()?;
                continue;
            }

            let text: Option<String> = self.encoding.characters(&bytes).collect();
            if actual < length as usize {
                // Editors and DOS programs append these to a file.
                let rest = text.as_deref().map(|text| text.trim_end_matches(END_OF_FILE));
                return match rest {
                    Some("" | "\n" | "\r\n") => Ok(()),
                    Some("\u{85}") if self.nel_ends_lines => Ok(()),
                    _ => Err(TextError::IncompleteRecord { actual, length }.into()),
                };
            }

            let record = writer.line;
            let text = text.ok_or(TextError::InvalidRecord(record))?;
            for character in text.trim_end_matches(' ').chars() {
                let is_known = self.is_charset_known || character.is_ascii();
                if is_known && is_break(character) {
                    return Err(TextError::BreakInRecord(record).into());
                }
                if is_known && character.is_control() && character != '\t' {
                    return Err(TextError::BinaryRecord { record, character }.into());
                }
                writer.push(character)?;
            }

            writer.end_line()?;
        }
    }
}

/// Encodes lines, and ends or pads them.
struct Writer<'a> {
    output: &'a mut dyn Write,
    encoding: Encoding,
    plain: PlainBytes,
    ending: &'static str,
    /// Whether the recipient takes NEL for the end of a line.
    nel_ends_lines: bool,
    record_length: Option<usize>,
    buffer: Vec<u8>,
    /// The number of the current line, from 1.
    line: u64,
    line_bytes: usize,
    /// How many more bytes of padding may be written.
    padding_allowance: usize,
}

impl<'a> Writer<'a> {
    fn new(output: &'a mut dyn Write, from: &Encoding, charset: Charset, step: &ConvertStep) -> Self {
        let ending = match step.line_ending {
            None if step.to_record_length.is_some() => "",
            None | Some(LineEnding::Lf) => "\n",
            Some(LineEnding::Crlf) => "\r\n",
            Some(LineEnding::Nel) => "\u{85}",
        };
        let encoding = Encoding::new(charset);
        Self {
            output,
            plain: PlainBytes::new(from, &encoding),
            encoding,
            ending,
            nel_ends_lines: is_ebcdic(charset) || step.line_ending == Some(LineEnding::Nel),
            record_length: step.to_record_length.map(|length| length as usize),
            buffer: Vec::new(),
            line: 1,
            line_bytes: 0,
            padding_allowance: EXEMPT_PADDING_BYTES,
        }
    }

    /// Writes `character`, and returns its length in bytes.
    fn encode(&mut self, character: char) -> Result<usize, TransformError> {
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        let start = self.buffer.len();
        let encoded = self.encoding.encode(character, &mut self.buffer);
        encoded.ok_or(TextError::MissingCharacter {
            line: self.line,
            character,
        })?;
        Ok(self.buffer.len() - start)
    }

    /// Returns how many more bytes the current line may have.
    fn room(&self) -> usize {
        self.record_length.map_or(usize::MAX, |length| length - self.line_bytes)
    }

    /// Adds the start of `input` to the current line, as far as it is plain and fits. Returns the length of that.
    fn push_plain(&mut self, input: &[u8]) -> Result<usize, TransformError> {
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        let fitting = &input[..input.len().min(self.room())];
        let length = self.plain.convert(fitting, &mut self.buffer);
        self.line_bytes += length;
        Ok(length)
    }

    /// Like [`push_plain`](Self::push_plain), for what `input` has buffered.
    fn push_plain_start(&mut self, input: &mut BufReader<impl Read>) -> Result<(), TransformError> {
        let length = self.push_plain(input.buffer())?;
        input.consume(length);
        Ok(())
    }

    /// Adds `character` to the current line.
    fn push(&mut self, character: char) -> Result<(), TransformError> {
        let line = self.line;
        if character == NEL && self.nel_ends_lines {
            return Err(TextError::Binary { line, character }.into());
        }
        // Blanks after the end of a record are only padding.
        if character == ' ' && self.record_length == Some(self.line_bytes) {
            return Ok(());
        }
        self.line_bytes += self.encode(character)?;
        match self.record_length {
            Some(length) if self.line_bytes > length => Err(TextError::LineTooLong { line, length }.into()),
            _ => Ok(()),
        }
    }

    fn end_line(&mut self) -> Result<(), TransformError> {
        let padding = self.record_length.unwrap_or(0).saturating_sub(self.line_bytes);
        let allowance = self.padding_allowance + MAX_PADDING_RATIO * self.line_bytes;
        self.padding_allowance = allowance.checked_sub(padding).ok_or(TextError::TooMuchPadding)?;
        if padding > 0 {
            self.pad(padding)?;
        }
        for character in self.ending.chars() {
            self.encode(character)?;
        }
        self.line += 1;
        self.line_bytes = 0;
        Ok(())
    }

    /// Adds `length` bytes of blanks to the current line.
    fn pad(&mut self, length: usize) -> Result<(), TransformError> {
        let end = self.line_bytes + length;
        if let Some(blank) = self.encoding.single_byte(' ') {
            self.push(' ')?;
            self.buffer.resize(self.buffer.len() + length - 1, blank);
            self.line_bytes = end;
        }
        while self.line_bytes < end {
            self.push(' ')?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), TransformError> {
        self.output.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use serde_json::{Value, json};

    use super::*;

    fn run(step: Value, mut input: &[u8]) -> Result<Vec<u8>, TextError> {
        let mut output = Vec::new();
        match convert(&mut input, &mut output, &serde_json::from_value(step).unwrap()) {
            Ok(()) => Ok(output),
            Err(TransformError::Rejected(Rejection::Text(error))) => Err(error),
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    #[expect(clippy::type_complexity, reason = "a table of cases")]
    fn converts_line_endings_and_rejects_what_would_be_lost() {
        let euro = TextError::MissingCharacter {
            line: 2,
            character: '€',
        };
        let cases: [(Value, &[u8], Result<&[u8], _>); 9] = [
            (
                json!({"line_ending": "crlf"}),
                b"a\nb\r\n\n\xc3\x85\r",
                Ok(b"a\r\nb\r\n\r\n\xc3\x85\r"),
            ),
            (json!({"line_ending": "lf"}), b"a\r\n\r\nb", Ok(b"a\n\nb")),
            (
                json!({"from": "ibm1047", "line_ending": "lf"}),
                b"\xc1\x15\xc2\x0d\x25",
                Ok(b"A\nB\n"),
            ),
            (
                json!({"to": "ibm037", "line_ending": "nel"}),
                b"\xef\xbb\xbfA\r\n",
                Ok(b"\xc1\x15"),
            ),
            (
                json!({"from": "utf-16le"}),
                b"\xff\xfea\0\x3d\xd8\x00\xde",
                Ok("a😀".as_bytes()),
            ),
            (json!({"to": "utf-16be"}), "a😀".as_bytes(), Ok(b"\0a\xd8\x3d\xde\x00")),
            (json!({"to": "iso-8859-1"}), "a\r\n€".as_bytes(), Err(euro)),
            (json!({"to": "ibm037"}), b"a\xc3", Err(TextError::Invalid(1))),
            (json!({"from": "us-ascii"}), b"\n\xe4", Err(TextError::Invalid(2))),
        ];
        for (step, input, expected) in cases {
            assert_eq!(run(step.clone(), input), expected.map(Vec::from), "{step}");
        }
    }

    #[test]
    fn padding_is_limited() {
        let step = ConvertStep {
            to_record_length: Some(32_000),
            ..ConvertStep::default()
        };
        let result = convert(&mut &[b'\n'; 600][..], &mut std::io::sink(), &step);
        assert!(matches!(
            result,
            Err(TransformError::Rejected(Rejection::Text(TextError::TooMuchPadding)))
        ));
    }

    #[test]
    fn other_characters_are_found_at_every_position_in_a_run_of_plain_ones() {
        let lines = json!({"from": "utf-8", "to": "iso-8859-1", "line_ending": "crlf"});
        let records = json!({"from": "utf-8", "to": "iso-8859-1", "to_record_length": 40});
        for position in 0..40 {
            let before = "a".repeat(position);
            let after = "b".repeat(39 - position);
            let with = |step: &Value, middle: &str| run(step.clone(), format!("x\n{before}{middle}{after}").as_bytes());
            let expected =
                |first: &str, middle: &[u8]| [first.as_bytes(), before.as_bytes(), middle, after.as_bytes()].concat();

            assert_eq!(with(&lines, "\n"), Ok(expected("x\r\n", b"\r\n")));
            assert_eq!(with(&lines, "ä"), Ok(expected("x\r\n", b"\xe4")));
            assert!(matches!(with(&lines, "\0"), Err(TextError::Binary { line: 2, .. })));
            assert_eq!(with(&records, "ä"), Ok(expected(&format!("{:40}", "x"), b"\xe4")));
            assert_eq!(
                with(&records, "cc"),
                Err(TextError::LineTooLong { line: 2, length: 40 })
            );
        }
    }

    #[test]
    fn rules_hold_beyond_the_first_chunk() {
        let step = json!({"line_ending": "lf"});
        for length in CHUNK_BYTES - 2..=CHUNK_BYTES {
            let long = "a".repeat(length);
            let with = |rest: &str| run(step.clone(), format!("{long}{rest}").as_bytes());
            assert_eq!(with("\r\nb\rc\r\n"), Ok(format!("{long}\nb\rc\n").into_bytes()));
            assert_eq!(with("\rb\n"), Err(TextError::LoneCarriageReturn(1)));
            assert_eq!(
                with("\n\0"),
                Err(TextError::Binary {
                    line: 2,
                    character: '\0'
                })
            );
        }
    }

    #[test]
    #[ignore = "needs iconv"]
    fn code_pages_agree_with_iconv() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let ebcdic =
            ["037", "273", "285", "297", "500", "1047", "1140", "1141", "1148"].map(|page| format!("ibm{page}"));
        for charset in ebcdic.iter().map(String::as_str).chain(["iso-8859-15", "windows-1252"]) {
            // Windows-1252 leaves these unassigned.
            let is_assigned = |byte: &u8| charset != "windows-1252" || !b"\x81\x8d\x8f\x90\x9d".contains(byte);
            let bytes: Vec<_> = (0..=u8::MAX).filter(is_assigned).collect();
            std::fs::write(&file, &bytes).unwrap();
            let expected = Command::new("iconv")
                .args(["-t", "utf-8", "-f", charset])
                .arg(file.path())
                .output();
            let expected = expected.unwrap().stdout;
            assert_eq!(
                run(json!({"from": charset}), &bytes).as_ref(),
                Ok(&expected),
                "{charset}"
            );
            assert_eq!(run(json!({"to": charset}), &expected), Ok(bytes), "{charset}");
        }
    }
}
