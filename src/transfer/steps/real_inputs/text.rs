//! Text from iconv, and records from dd.

use std::fs::File;
use std::path::Path;

use serde_json::{Value, json};

use super::Case;
use super::Expected::{Output, Reason, SameAs};
use crate::TransformError;

pub(super) const SETUP: &str = r"
printf 'Grüße aus Köln\n\n  exactly 20 letters\n' > lf
sed 's/$/\r/' lf > crlf
printf '\xef\xbb\xbf' > mark
cat mark lf > marked
iconv -t utf-16le marked > marked-le
iconv -t utf-16be marked > marked-be
iconv -t latin1 lf | dd conv=block cbs=20 | iconv -f latin1 -t ibm273 > records
seq 10000 | dd conv=block cbs=7 > numbers
";

fn run(folder: &Path, step: Value) -> Result<Vec<u8>, TransformError> {
    let mut input = File::open(folder.join("input"))?;
    let mut output = Vec::new();
    crate::text::convert(&mut input, &mut output, &serde_json::from_value(step).unwrap())?;
    Ok(output)
}

pub(super) fn cases() -> Vec<Case> {
    [marks(), unmarked(), records()].into_iter().flatten().collect()
}

fn marks() -> Vec<Case> {
    vec![
        Case {
            name: "UTF-16LE with a mark keeps both",
            command: "iconv -t utf-16le mark crlf > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: SameAs("marked-le"),
        },
        Case {
            name: "UTF-16BE with a mark keeps both",
            command: "iconv -t utf-16be mark crlf > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: SameAs("marked-be"),
        },
        Case {
            name: "UTF-8 keeps its mark",
            command: "cat mark crlf > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: SameAs("marked"),
        },
        Case {
            name: "the mark replaces `from`",
            command: "cat marked-be > input",
            transform: |folder| run(folder, json!({"to": "utf-8"})),
            expected: SameAs("lf"),
        },
        Case {
            name: "UTF-16 in either byte order",
            command: "cat marked-be > input",
            transform: |folder| run(folder, json!({"from": "utf-16"})),
            expected: SameAs("lf"),
        },
        Case {
            name: "UTF-16 gets exactly one mark",
            command: "cat marked > input",
            transform: |folder| run(folder, json!({"to": "utf-16"})),
            expected: SameAs("marked-le"),
        },
        Case {
            name: "mark of the other byte order",
            command: "cat marked-be > input",
            transform: |folder| run(folder, json!({"from": "utf-16le"})),
            expected: Reason(
                "the file has the byte order mark of `utf-16be`, which is not the step's `from`; set `from` to that character set",
            ),
        },
        Case {
            name: "UTF-8 mark in Windows-1252",
            command: "cat marked > input",
            transform: |folder| run(folder, json!({"from": "windows-1252"})),
            expected: Reason(
                "the file has the byte order mark of `utf-8`, which is not the step's `from`; set `from` to that character set",
            ),
        },
        Case {
            name: "missing mark",
            command: "iconv -t utf-16le lf > input",
            transform: |folder| run(folder, json!({"from": "utf-16"})),
            expected: Reason(
                "the file has no byte order mark, which `from: utf-16` requires; use `utf-16le` or `utf-16be`",
            ),
        },
        Case {
            name: "UTF-32 with a mark",
            command: "iconv -t utf-32le marked > input",
            transform: |folder| run(folder, json!({"from": "utf-16le"})),
            expected: Reason("the file is in UTF-32, which is not supported; ask the sender for UTF-8 or UTF-16"),
        },
    ]
}

fn unmarked() -> Vec<Case> {
    vec![
        Case {
            name: "UTF-32 without a mark",
            command: "iconv -t utf-32be lf > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: Reason("the file is in UTF-32, which is not supported; ask the sender for UTF-8 or UTF-16"),
        },
        Case {
            name: "UTF-16 without a mark",
            command: "iconv -t utf-16le crlf > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: Reason("the file appears to be in UTF-16LE; set the step's `from` to the file's character set"),
        },
        Case {
            name: "other byte order without a mark",
            command: "iconv -t utf-16be lf > input",
            transform: |folder| run(folder, json!({"from": "utf-16le"})),
            expected: Reason("the file appears to be in UTF-16BE; set the step's `from` to the file's character set"),
        },
        Case {
            name: "Japanese in the other byte order",
            command: "echo 日本語 | iconv -t utf-16be > input",
            transform: |folder| run(folder, json!({"from": "utf-16le"})),
            expected: Reason("line 1 is not valid in the step's `from` character set"),
        },
        Case {
            name: "Japanese with ideographic spaces",
            command: r"printf '日\u3000\u3000\u3000\u3000\n' | tee expected | iconv -t utf-16le > input",
            transform: |folder| run(folder, json!({"from": "utf-16le"})),
            expected: SameAs("expected"),
        },
        Case {
            name: "UTF-8 stated as UTF-16",
            command: "cat lf lf > input",
            transform: |folder| run(folder, json!({"from": "utf-16le"})),
            expected: Reason(
                "the file appears to be in ASCII or UTF-8; set the step's `from` to the file's character set",
            ),
        },
        Case {
            name: "UTF-8 stated as Latin-1",
            command: "cat lf > input",
            transform: |folder| run(folder, json!({"from": "iso-8859-1"})),
            expected: Reason("the file appears to be in UTF-8; set the step's `from` to the file's character set"),
        },
        Case {
            name: "ASCII stated as EBCDIC",
            command: "seq 10 > input",
            transform: |folder| run(folder, json!({"from": "ibm037"})),
            expected: Reason(
                "the file appears to be in ASCII or UTF-8; set the step's `from` to the file's character set",
            ),
        },
        Case {
            name: "code page 850 stated as Windows-1252",
            command: "iconv -t cp850 lf > input",
            transform: |folder| run(folder, json!({"from": "windows-1252"})),
            expected: Reason("line 1 is not valid in the step's `from` character set"),
        },
        Case {
            name: "EBCDIC without `from`",
            command: "iconv -t ibm037 crlf > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: Reason("the file appears to be in EBCDIC; set the step's `from` to the file's character set"),
        },
        Case {
            name: "Shift JIS keeps its bytes",
            command: r"printf '表\r\n' | iconv -t cp932 > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: Output(b"\x95\x5c\n"),
        },
        Case {
            name: "an ellipsis does not end a line",
            command: "echo a…b | iconv -t cp1252 > input",
            transform: |folder| {
                run(
                    folder,
                    json!({"from": "iso-8859-1", "to": "iso-8859-1", "line_ending": "crlf"}),
                )
            },
            expected: Output(b"a\x85b\r\n"),
        },
        Case {
            name: "ZIP archive",
            command: "zip -q - lf > input",
            transform: |folder| run(folder, json!({"from": "iso-8859-1"})),
            expected: Reason("the file is a ZIP file, not text; unpack it first, or exclude it from the transfer"),
        },
        Case {
            name: "tar archive",
            command: "tar -cf - lf > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: Reason(
                "line 1 has the control character '\\0', so the file appears to be binary; if it is text, set the step's `from` to its character set",
            ),
        },
        Case {
            name: "separators of SWIFT and EDI",
            command: r"printf '\001a\035b\r\n\003' > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: Output(b"\x01a\x1db\n\x03"),
        },
        Case {
            name: "lines that end with CR",
            command: r"tr '\n' '\r' < lf > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: SameAs("lf"),
        },
        Case {
            name: "CR within a line",
            command: r"printf 'a\rb\r\n' > input",
            transform: |folder| run(folder, json!({"line_ending": "lf"})),
            expected: Output(b"a\rb\n"),
        },
    ]
}

fn records() -> Vec<Case> {
    vec![
        Case {
            name: "EBCDIC records to lines",
            command: "cat records > input",
            transform: |folder| run(folder, json!({"from": "ibm273", "from_record_length": 20})),
            expected: SameAs("lf"),
        },
        Case {
            name: "lines to EBCDIC records",
            command: "cat mark crlf > input",
            transform: |folder| run(folder, json!({"to": "ibm273", "to_record_length": 20})),
            expected: SameAs("records"),
        },
        Case {
            name: "many records as dd reads them",
            command: "dd conv=unblock cbs=7 < numbers > expected; cat numbers > input",
            transform: |folder| run(folder, json!({"from_record_length": 7})),
            expected: SameAs("expected"),
        },
        Case {
            name: "many records as dd writes them",
            command: "seq 10000 > input",
            transform: |folder| run(folder, json!({"to_record_length": 7})),
            expected: SameAs("numbers"),
        },
        Case {
            name: "records that keep their blanks",
            command: r"printf 'a\nbcd\n' | dd conv=block cbs=3 > input",
            transform: |folder| {
                run(
                    folder,
                    json!({"line_ending": "crlf", "from_record_length": 3, "to_record_length": 3}),
                )
            },
            expected: Output(b"a  \r\nbcd\r\n"),
        },
        Case {
            name: "surplus blanks and an unfinished line",
            command: r"printf 'ab  \nc' > input",
            transform: |folder| run(folder, json!({"to": "utf-16be", "to_record_length": 4})),
            expected: Output(b"\0a\0b\0c\0 "),
        },
        Case {
            name: "Ctrl-Z is not a record",
            command: r"printf 'a\r\n\032' > input",
            transform: |folder| run(folder, json!({"to_record_length": 2})),
            expected: Output(b"a "),
        },
        Case {
            name: "line ending after the last record",
            command: "echo 'a  b  ' > input",
            transform: |folder| run(folder, json!({"from_record_length": 3})),
            expected: Output(b"a\nb\n"),
        },
        Case {
            name: "no records",
            command: "true > input",
            transform: |folder| {
                run(
                    folder,
                    json!({"from": "ibm037", "from_record_length": 80, "to_record_length": 80}),
                )
            },
            expected: Output(b""),
        },
        Case {
            name: "line with too many bytes",
            command: r"printf 'abc\nabü\n' > input",
            transform: |folder| run(folder, json!({"to_record_length": 3})),
            expected: Reason("line 2 is longer than the step's `to_record_length` of 3 bytes"),
        },
        Case {
            name: "CR for a record",
            command: r"printf 'a\rb\n' > input",
            transform: |folder| run(folder, json!({"to_record_length": 3})),
            expected: Reason(
                "line 1 has a CR without LF, although other lines do not end with CR; ask the sender to use one kind of line ending",
            ),
        },
        Case {
            name: "incomplete record",
            command: "head -c 50 records > input",
            transform: |folder| run(folder, json!({"from": "ibm273", "from_record_length": 20})),
            expected: Reason(
                "the last record has only 10 of 20 bytes; check the step's `from_record_length`, and that the file is complete",
            ),
        },
        Case {
            name: "record that ends within a character",
            command: "printf 'aüb' > input",
            transform: |folder| run(folder, json!({"from_record_length": 2})),
            expected: Reason("record 1 is not valid in the step's `from` character set, or ends within a character"),
        },
        Case {
            name: "lines stated as records",
            command: "iconv -t ibm273 lf > input",
            transform: |folder| run(folder, json!({"from": "ibm273", "from_record_length": 20})),
            expected: Reason(
                "record 1 contains a line break; remove `from_record_length` if the file has lines, or ask the sender for records without binary fields",
            ),
        },
        Case {
            name: "packed decimal",
            command: r"printf '\xc1\xc2\x12\x3c' > input",
            transform: |folder| run(folder, json!({"from": "ibm037", "from_record_length": 4})),
            expected: Reason(
                "record 1 has the control character '\\u{12}'; ask the sender for fixed-length records without packed or binary fields, which are not supported",
            ),
        },
    ]
}
