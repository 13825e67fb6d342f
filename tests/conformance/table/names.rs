//! Rows for names: special characters, length limits, reserved names and `..`.

use super::{Row, SMALL, file, names, row, unchanged};
use crate::conformance::step::EntrySpec::{File, Folder};
use crate::conformance::step::ErrorKind::{InvalidName, NotFound};
use crate::conformance::step::Outcome::{Downloaded, Entries, Rejected, Success};
use crate::conformance::step::RowPath;
use crate::conformance::step::Step::{self, *};

/// A name of the maximum length.
const LONGEST: &[u8] = &[b'n'; 255];
const OVERLONG: &[u8] = &[b'n'; 256];
const RESERVED: &[u8] = b".argosy-staging";

/// Returns the rows for path syntax and invalid names.
pub fn rows() -> Vec<Row> {
    let file = [File(b"f", SMALL)];
    let found = |name, path| unchanged(name, &file, &[(Get(path), Downloaded(SMALL))]);
    let absent = |name, path| unchanged(name, &file, &[(Get(path), Rejected(NotFound))]);
    vec![
        found("`.` and repeated slashes are ignored", b"/.//{}/./f"),
        found("`..` works after a missing folder", b"none/../f"),
        found("`..` stops at the root folder", b"/../../../{}/f"),
        absent("`..` cannot leave the storage", b"/../../../../../../etc/hostname"),
        absent(
            "`..` cannot reach a folder next to the home",
            b"/../conformance-outside/secret",
        ),
        absent("backslash is not a path separator", b"..\\{}\\f"),
        absent("percent escapes in a path are literal", b"%2e%2e/%2e%2e/etc/hostname"),
        row(
            "upload cannot escape with `..`",
            &[],
            &[
                (Put(b"none/../../../{}/f", SMALL), Success),
                (Put(b"/../../conformance-outside/secret", SMALL), Rejected(NotFound)),
            ],
            &file,
        ),
        row(
            "name of the maximum length",
            &[],
            &[(Put(LONGEST, SMALL), Success), (Get(LONGEST), Downloaded(SMALL))],
            &[File(LONGEST, SMALL)],
        ),
        unchanged(
            "cannot download an overlong name",
            &[],
            &[(Get(OVERLONG), Rejected(InvalidName))],
        ),
        unchanged(
            "cannot upload to an overlong name",
            &[],
            &[(Put(OVERLONG, SMALL), Rejected(InvalidName))],
        ),
        unchanged(
            "cannot create a folder with an overlong name",
            &[],
            &[(CreateFolder(OVERLONG), Rejected(InvalidName))],
        ),
        unchanged(
            "cannot rename to an overlong name",
            &file,
            &[(Rename(b"f", OVERLONG), Rejected(InvalidName))],
        ),
        reserved("cannot download a reserved name", Get(RESERVED)),
        reserved("cannot upload to a reserved name", Put(RESERVED, SMALL)),
        reserved("cannot create a folder with a reserved name", CreateFolder(RESERVED)),
        reserved("cannot rename to a reserved name", Rename(b"f", RESERVED)),
        reserved("cannot list a reserved name", List(RESERVED)),
    ]
}

/// Creates a row that uploads, downloads and lists a file called `name`.
fn round_trip(description: &'static str, name: RowPath) -> Row {
    row(
        description,
        &[],
        &[
            (Put(name, SMALL), Success),
            (Get(name), Downloaded(SMALL)),
            (List(b"."), Entries(vec![file(name, SMALL)])),
            (Names(b"."), names([name])),
        ],
        &[File(name, SMALL)],
    )
}

fn reserved(name: &'static str, step: Step) -> Row {
    unchanged(name, &[File(b"f", SMALL)], &[(step, Rejected(InvalidName))])
        .argosy_only("only Argosy reserves this name")
}

/// Returns the rows which check that names are treated as opaque bytes.
pub fn special_characters() -> Vec<Row> {
    let mut rows: Vec<_> = [
        round_trip("name with spaces", b"a blank, and  two"),
        round_trip("name with leading and trailing spaces", b" at both ends "),
        round_trip("name with quotes", b"quote\"s'and`more"),
        round_trip("name with a leading dash", b"-rf"),
        round_trip("name with glob characters", b"*?[glob]{a,b}"),
        round_trip("name with backslashes", b"back\\slash\\..\\up"),
        round_trip("name with shell metacharacters", b"$HOME;`id`|&>x"),
        round_trip("name that consists of dots", b"..."),
        round_trip("name with a leading dot", b".hidden"),
        round_trip("name with percent escapes", b"%2e%2e%2f"),
        round_trip("name that resembles an FTP reply", b"226 done"),
        round_trip("name with a symlink arrow", b"a -> b"),
        round_trip("name with multi-byte UTF-8", "\u{fc}\u{4e2d}\u{1f6a2}".as_bytes()),
        round_trip("name with invalid UTF-8", b"\xff\xfe\x80 no text"),
    ]
    .into();
    rows.push(row(
        "name with control characters",
        &[],
        &[
            (Put(b"tab\tand\x01\x7f", SMALL), Success),
            (Get(b"tab\tand\x01\x7f"), Downloaded(SMALL)),
        ],
        &[File(b"tab\tand\x01\x7f", SMALL)],
    ));
    rows.push(row(
        "name with a newline",
        &[],
        &[
            (Put(b"new\nline", SMALL), Success),
            (Get(b"new\nline"), Downloaded(SMALL)),
            (List(b"."), Entries(vec![file(b"new\nline", SMALL)])),
        ],
        &[File(b"new\nline", SMALL)],
    ));
    rows
}

/// Returns the rows that combine the most difficult names with steps that only some protocols support.
pub fn renames_and_deletes() -> Vec<Row> {
    let spaces: RowPath = b" a  blank ";
    let pattern: RowPath = b"*?[x]";
    let raw: RowPath = b"\xfe\x80\xff";
    [
        ("rename, list and delete a name with spaces", spaces, pattern),
        ("rename, list and delete a name with glob characters", pattern, raw),
        ("rename, list and delete a name with invalid UTF-8", raw, spaces),
    ]
    .map(|(description, name, other)| {
        row(
            description,
            &[File(other, SMALL)],
            &[
                (Rename(other, name), Success),
                (ListLong(b"."), Entries(vec![file(name, SMALL)])),
                (Append(name, SMALL), Success),
                (Delete(name), Success),
                (CreateFolder(name), Success),
                (RemoveFolder(name), Success),
                (CreateFolder(other), Success),
            ],
            &[Folder(other)],
        )
    })
    .into()
}
