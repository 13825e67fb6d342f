//! Rows for folders: creating, listing and removing them, file/folder mismatches, and read-only folders.

use super::{EMPTY, LARGE, OTHER, READ_ONLY_FOLDER, Row, SMALL, file, folder, names, row, unchanged};
use crate::conformance::drivers::Protocol::{Http, Scp};
use crate::conformance::step::EntryKind;
use crate::conformance::step::EntrySpec::{File, Folder};
use crate::conformance::step::ErrorKind::{AlreadyExists, Denied, IntoItself, IsFolder, NotEmpty, NotFolder, NotFound};
use crate::conformance::step::Outcome::{self, Downloaded, Entries, Metadata, Rejected, Success};
use crate::conformance::step::Step::{self, *};

const HTTP_GET_LISTS: &str = "GET on a folder returns its listing";
const HTTP_DELETES_BOTH: &str = "DELETE removes both files and folders";

/// Returns the rows for basic folder operations.
pub fn rows() -> Vec<Row> {
    let tree = [
        Folder(b"d"),
        File(b"d/.hidden", SMALL),
        File(b"d/empty", EMPTY),
        File(b"d/large", LARGE),
        Folder(b"d/sub"),
    ];
    let entries = Entries(vec![
        file(b".hidden", SMALL),
        file(b"empty", EMPTY),
        file(b"large", LARGE),
        folder(b"sub"),
    ]);
    vec![
        row(
            "create a folder",
            &[],
            &[
                (CreateFolder(b"d"), Success),
                (Stat(b"d"), Metadata(EntryKind::Folder, 0)),
                (List(b"d"), Entries(Vec::new())),
            ],
            &[Folder(b"d")],
        ),
        row(
            "create a subfolder and a file in a new folder",
            &[],
            &[
                (CreateFolder(b"d"), Success),
                (CreateFolder(b"d/e"), Success),
                (Put(b"d/e/f", SMALL), Success),
            ],
            &[Folder(b"d"), Folder(b"d/e"), File(b"d/e/f", SMALL)],
        ),
        unchanged(
            "cannot create an existing folder",
            &[Folder(b"d"), File(b"d/f", SMALL)],
            &[
                (CreateNewFolder(b"d"), Rejected(AlreadyExists)),
                (Get(b"d/f"), Downloaded(SMALL)),
            ],
        ),
        unchanged(
            "cannot create a folder in a missing folder",
            &[],
            &[(CreateFolder(b"d/e"), Rejected(NotFound))],
        ),
        row(
            "remove an empty folder",
            &[Folder(b"d")],
            &[(RemoveFolder(b"d"), Success), (Stat(b"d"), Rejected(NotFound))],
            &[],
        ),
        unchanged(
            "cannot remove a non-empty folder",
            &[Folder(b"d"), File(b"d/f", SMALL)],
            &[
                (RemoveFolder(b"d"), Rejected(NotEmpty)),
                (Get(b"d/f"), Downloaded(SMALL)),
            ],
        ),
        unchanged(
            "cannot remove a missing folder",
            &[],
            &[(RemoveFolder(b"d"), Rejected(NotFound))],
        ),
        unchanged(
            "list a folder in machine-readable format",
            &tree,
            &[(List(b"d"), entries.clone())],
        ),
        unchanged("list a folder in long format", &tree, &[(ListLong(b"d"), entries)]),
        unchanged(
            "list the names in a folder",
            &tree,
            &[(Names(b"d"), names([b".hidden", b"empty", b"large", b"sub"]))],
        ),
        unchanged("cannot list a missing folder", &[], &[(List(b"d"), Rejected(NotFound))]),
        unchanged(
            "cannot list a missing folder in long format",
            &[],
            &[(ListLong(b"d"), Rejected(NotFound))],
        ),
        row(
            "rename a folder with its contents",
            &[Folder(b"d"), File(b"d/f", SMALL)],
            &[(Rename(b"d", b"e"), Success), (Get(b"e/f"), Downloaded(SMALL))],
            &[Folder(b"e"), File(b"e/f", SMALL)],
        ),
        row(
            "rename a folder over an empty folder",
            &[Folder(b"d"), File(b"d/f", SMALL), Folder(b"e")],
            &[(Rename(b"d", b"e"), Success)],
            &[Folder(b"e"), File(b"e/f", SMALL)],
        ),
        unchanged(
            "cannot rename a folder over a non-empty folder",
            &[Folder(b"d"), Folder(b"e"), File(b"e/f", SMALL)],
            &[(Rename(b"d", b"e"), Rejected(NotEmpty))],
        ),
        unchanged(
            "cannot move a folder into itself",
            &[Folder(b"d")],
            &[(Rename(b"d", b"d/e"), Rejected(IntoItself))],
        ),
    ]
}

/// Returns the rows that use a folder where a file is expected, or the reverse.
pub fn type_mismatches() -> Vec<Row> {
    let both = [Folder(b"d"), File(b"f", SMALL)];
    let rejected = |name: &'static str, step: Step, kind| unchanged(name, &both, &[(step, Rejected(kind))]);
    vec![
        rejected("cannot download a folder", Get(b"d"), IsFolder).skip_for(Http, HTTP_GET_LISTS),
        rejected("cannot hash a folder", Hash(b"d"), IsFolder),
        rejected("cannot upload over a folder", Put(b"d", SMALL), IsFolder)
            .skip_for(Scp, "a file sent to a folder is stored inside it"),
        rejected("cannot append to a folder", Append(b"d", SMALL), IsFolder),
        rejected("cannot delete a folder as a file", Delete(b"d"), IsFolder).skip_for(Http, HTTP_DELETES_BOTH),
        rejected("cannot remove a file as a folder", RemoveFolder(b"f"), NotFolder),
        rejected("cannot rename a file over a folder", Rename(b"f", b"d"), IsFolder),
        rejected("cannot rename a folder over a file", Rename(b"d", b"f"), NotFolder),
        rejected(
            "cannot create a folder over a file",
            CreateNewFolder(b"f"),
            AlreadyExists,
        ),
        rejected("cannot list a file as a folder", List(b"f"), NotFolder)
            .skip_for(Scp, "the command that lists a folder also copies a file"),
        rejected("cannot download from a path below a file", Get(b"f/g"), NotFolder),
        rejected("cannot upload to a path below a file", Put(b"f/g", SMALL), NotFolder),
        rejected("cannot create a folder below a file", CreateFolder(b"f/g"), NotFolder),
        rejected("cannot upload to a missing folder", Put(b"none/f", SMALL), NotFound),
        rejected("cannot download the root folder", Get(b"/"), IsFolder).skip_for(Http, HTTP_GET_LISTS),
        rejected("cannot delete the root folder as a file", Delete(b"/"), IsFolder).skip_for(Http, HTTP_DELETES_BOTH),
        rejected("cannot remove the root folder", RemoveFolder(b"/"), Denied),
        rejected("cannot create the root folder", CreateNewFolder(b"/"), AlreadyExists),
        rejected("cannot rename the root folder", Rename(b"/", b"e"), Denied),
    ]
}

/// Returns the rows for a read-only folder. The access matrix tests grants in detail.
pub fn read_only() -> Vec<Row> {
    let files = [File(b"f", SMALL), File(b"g", OTHER), Folder(b"d")];
    let read_only_row = |name: &'static str, steps: &[(Step, Outcome)]| {
        unchanged(name, &files, steps)
            .in_folder(READ_ONLY_FOLDER)
            .argosy_only("other servers have no grants")
    };
    let denied = Rejected(Denied);
    vec![
        read_only_row("read-only folder allows download", &[(Get(b"f"), Downloaded(SMALL))]),
        read_only_row(
            "read-only folder denies upload",
            &[(Put(b"new", SMALL), denied.clone())],
        ),
        read_only_row(
            "read-only folder denies overwrite",
            &[(Put(b"f", OTHER), denied.clone())],
        ),
        read_only_row(
            "read-only folder denies append",
            &[(Append(b"f", OTHER), denied.clone())],
        ),
        read_only_row(
            "read-only folder denies write at an offset",
            &[(PutAt(b"f", 1, OTHER), denied.clone())],
        ),
        read_only_row(
            "read-only folder denies rename",
            &[(Rename(b"f", b"h"), denied.clone())],
        ),
        read_only_row(
            "read-only folder denies rename over a file",
            &[(Rename(b"f", b"g"), denied.clone())],
        ),
        read_only_row("read-only folder denies delete", &[(Delete(b"f"), denied.clone())]),
        read_only_row("read-only folder denies mkdir", &[(CreateFolder(b"e"), denied.clone())]),
        read_only_row("read-only folder denies rmdir", &[(RemoveFolder(b"d"), denied.clone())]),
        read_only_row(
            "read-only folder denies setting the mtime",
            &[(SetModified(b"f", 1), denied.clone())],
        ),
        read_only_row(
            "read-only folder denies setting the mode",
            &[(SetMode(b"f", 0o600), denied.clone())],
        ),
    ]
}
