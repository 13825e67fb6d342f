//! Rows for files: complete and partial transfers, renames, deletions and attributes.

use super::{EMPTY, LARGE, LARGE_HEAD, LARGE_TAIL, OTHER, Row, SMALL, SPLIT_OFFSET, row, unchanged};
use crate::conformance::step::Content::{self, Text};
use crate::conformance::step::EntryKind;
use crate::conformance::step::EntrySpec::{File, Folder};
use crate::conformance::step::ErrorKind::{AlreadyExists, NotFound};
use crate::conformance::step::Outcome::{Downloaded, HashOf, Metadata, ModeBits, Mtime, Rejected, Success};
use crate::conformance::step::Step::*;

/// Returns the rows for uploads and downloads.
pub fn transfers() -> Vec<Row> {
    let metadata_of = |content: Content| Metadata(EntryKind::File, content.len());
    vec![
        row(
            "upload and download a file",
            &[],
            &[
                (Put(b"f", SMALL), Success),
                (Get(b"f"), Downloaded(SMALL)),
                (Stat(b"f"), metadata_of(SMALL)),
            ],
            &[File(b"f", SMALL)],
        ),
        row(
            "upload and download an empty file",
            &[],
            &[
                (Put(b"f", EMPTY), Success),
                (Get(b"f"), Downloaded(EMPTY)),
                (Stat(b"f"), Metadata(EntryKind::File, 0)),
            ],
            &[File(b"f", EMPTY)],
        ),
        row(
            "upload and download a file larger than every buffer",
            &[],
            &[
                (Put(b"f", LARGE), Success),
                (Get(b"f"), Downloaded(LARGE)),
                (Stat(b"f"), metadata_of(LARGE)),
            ],
            &[File(b"f", LARGE)],
        ),
        unchanged(
            "hash a file",
            &[File(b"f", LARGE), File(b"empty", EMPTY)],
            &[(Hash(b"f"), HashOf(LARGE)), (Hash(b"empty"), HashOf(EMPTY))],
        ),
        unchanged(
            "download from an offset",
            &[File(b"f", LARGE)],
            &[
                (GetFrom(b"f", SPLIT_OFFSET), Downloaded(LARGE_TAIL)),
                (GetFrom(b"f", LARGE.len()), Downloaded(EMPTY)),
                (Get(b"f"), Downloaded(LARGE)),
            ],
        ),
        row(
            "resume an upload",
            &[],
            &[
                (Put(b"f", LARGE_HEAD), Success),
                (PutAt(b"f", SPLIT_OFFSET, LARGE_TAIL), Success),
                (Get(b"f"), Downloaded(LARGE)),
            ],
            &[File(b"f", LARGE)],
        ),
        row(
            "write at an offset without truncating",
            &[File(b"f", Text(b"0123456789"))],
            &[
                (PutAt(b"f", 3, Text(b"abc")), Success),
                (Get(b"f"), Downloaded(Text(b"012abc6789"))),
            ],
            &[File(b"f", Text(b"012abc6789"))],
        ),
        row(
            "append to a file",
            &[File(b"f", Text(b"one,"))],
            &[
                (Append(b"f", Text(b"two")), Success),
                (Get(b"f"), Downloaded(Text(b"one,two"))),
            ],
            &[File(b"f", Text(b"one,two"))],
        ),
        row(
            "append creates a missing file",
            &[],
            &[(Append(b"f", SMALL), Success)],
            &[File(b"f", SMALL)],
        ),
        row(
            "upload replaces a longer file",
            &[File(b"f", OTHER)],
            &[
                (Put(b"f", SMALL), Success),
                (Get(b"f"), Downloaded(SMALL)),
                (Stat(b"f"), metadata_of(SMALL)),
            ],
            &[File(b"f", SMALL)],
        ),
        row(
            "empty upload replaces a file",
            &[File(b"f", OTHER)],
            &[(Put(b"f", EMPTY), Success), (Get(b"f"), Downloaded(EMPTY))],
            &[File(b"f", EMPTY)],
        ),
        unchanged(
            "cannot download a missing file",
            &[],
            &[(Get(b"f"), Rejected(NotFound))],
        ),
        unchanged(
            "cannot download a missing file from an offset",
            &[],
            &[(GetFrom(b"f", 7), Rejected(NotFound))],
        ),
        unchanged(
            "cannot resume an upload of a missing file",
            &[],
            &[(PutAt(b"f", 7, SMALL), Rejected(NotFound))],
        ),
        unchanged("cannot hash a missing file", &[], &[(Hash(b"f"), Rejected(NotFound))]),
    ]
}

/// Returns the rows for renaming and deleting files.
pub fn renames_and_deletes() -> Vec<Row> {
    vec![
        row(
            "rename a file",
            &[File(b"f", SMALL)],
            &[
                (Rename(b"f", b"g"), Success),
                (Get(b"f"), Rejected(NotFound)),
                (Get(b"g"), Downloaded(SMALL)),
            ],
            &[File(b"g", SMALL)],
        ),
        row(
            "move a file to another folder",
            &[File(b"f", SMALL), Folder(b"d")],
            &[(Rename(b"f", b"d/g"), Success), (Get(b"d/g"), Downloaded(SMALL))],
            &[Folder(b"d"), File(b"d/g", SMALL)],
        ),
        row(
            "rename replaces an existing file",
            &[File(b"f", SMALL), File(b"g", OTHER)],
            &[(Rename(b"f", b"g"), Success), (Get(b"g"), Downloaded(SMALL))],
            &[File(b"g", SMALL)],
        ),
        unchanged(
            "rename a file to its own name",
            &[File(b"f", SMALL)],
            &[(Rename(b"f", b"f"), Success), (Get(b"f"), Downloaded(SMALL))],
        ),
        row(
            "no-replace rename to an unused name",
            &[File(b"f", SMALL)],
            &[(RenameNew(b"f", b"g"), Success)],
            &[File(b"g", SMALL)],
        ),
        unchanged(
            "no-replace rename fails if the target exists",
            &[File(b"f", SMALL), File(b"g", OTHER)],
            &[
                (RenameNew(b"f", b"g"), Rejected(AlreadyExists)),
                (Get(b"g"), Downloaded(OTHER)),
            ],
        ),
        unchanged(
            "cannot rename a missing file",
            &[],
            &[(Rename(b"f", b"g"), Rejected(NotFound))],
        ),
        unchanged(
            "cannot move a file to a missing folder",
            &[File(b"f", SMALL)],
            &[(Rename(b"f", b"d/f"), Rejected(NotFound))],
        ),
        row(
            "delete a file",
            &[File(b"f", SMALL), File(b"g", OTHER)],
            &[
                (Delete(b"f"), Success),
                (Get(b"f"), Rejected(NotFound)),
                (Get(b"g"), Downloaded(OTHER)),
            ],
            &[File(b"g", OTHER)],
        ),
        unchanged(
            "cannot delete a missing file",
            &[],
            &[(Delete(b"f"), Rejected(NotFound))],
        ),
        unchanged(
            "cannot delete in a missing folder",
            &[],
            &[(Delete(b"d/f"), Rejected(NotFound))],
        ),
    ]
}

/// Returns the rows for modification times and modes.
pub fn attributes() -> Vec<Row> {
    const TIME: i64 = 1_000_000_000;
    const LATER: i64 = 1_700_000_001;
    vec![
        row(
            "upload preserves the mtime",
            &[],
            &[
                (PutWithMtime(b"f", SMALL, TIME), Success),
                (Modified(b"f"), Mtime(TIME)),
                (Get(b"f"), Downloaded(SMALL)),
            ],
            &[File(b"f", SMALL)],
        ),
        row(
            "replacing upload preserves the mtime",
            &[File(b"f", OTHER)],
            &[
                (PutWithMtime(b"f", SMALL, TIME), Success),
                (Modified(b"f"), Mtime(TIME)),
            ],
            &[File(b"f", SMALL)],
        ),
        unchanged(
            "set the mtime of files and folders",
            &[File(b"f", SMALL), Folder(b"d")],
            &[
                (SetModified(b"f", TIME), Success),
                (Modified(b"f"), Mtime(TIME)),
                (SetModified(b"f", LATER), Success),
                (Modified(b"f"), Mtime(LATER)),
                (SetModified(b"d", TIME), Success),
                (Modified(b"d"), Mtime(TIME)),
                (Get(b"f"), Downloaded(SMALL)),
            ],
        ),
        unchanged(
            "set the mode of files and folders",
            &[File(b"f", SMALL), Folder(b"d")],
            &[
                (SetMode(b"f", 0o640), Success),
                (Mode(b"f"), ModeBits(0o640)),
                (SetMode(b"f", 0o400), Success),
                (Mode(b"f"), ModeBits(0o400)),
                (SetMode(b"d", 0o700), Success),
                (Mode(b"d"), ModeBits(0o700)),
            ],
        ),
        unchanged("cannot stat a missing file", &[], &[(Stat(b"f"), Rejected(NotFound))]),
        unchanged(
            "cannot get the mtime of a missing file",
            &[],
            &[(Modified(b"f"), Rejected(NotFound))],
        ),
        unchanged(
            "cannot set the mtime of a missing file",
            &[],
            &[(SetModified(b"f", TIME), Rejected(NotFound))],
        ),
        unchanged(
            "cannot set the mode of a missing file",
            &[],
            &[(SetMode(b"f", 0o600), Rejected(NotFound))],
        ),
    ]
}
