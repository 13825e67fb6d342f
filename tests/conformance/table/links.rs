//! Rows for symbolic links, both within the account's folders and escaping from them.

use super::{OTHER, Row, SMALL, file, folder, row, unchanged};
use crate::conformance::drivers::Protocol::Scp;
use crate::conformance::step::EntrySpec::{File, Folder, Link as Symlink};
use crate::conformance::step::ErrorKind::{Denied, NotFound, OutsideMount};
use crate::conformance::step::Outcome::{Downloaded, Entries, Metadata, Rejected, Success};
use crate::conformance::step::Step::*;
use crate::conformance::step::{EntryKind, Step};

/// Returns all rows for links.
pub fn rows() -> Vec<Row> {
    [internal(), escaping(), broken(), created()]
        .into_iter()
        .flatten()
        .collect()
}

/// Returns the rows for links with targets inside the account's folders.
fn internal() -> Vec<Row> {
    let tree = [
        File(b"f", SMALL),
        Symlink(b"l", b"f"),
        Folder(b"d"),
        File(b"d/g", OTHER),
        Symlink(b"k", b"d"),
    ];
    vec![
        unchanged(
            "download, stat and list follow a link",
            &tree,
            &[
                (Get(b"l"), Downloaded(SMALL)),
                (Stat(b"l"), Metadata(EntryKind::File, SMALL.len())),
                (Get(b"k/g"), Downloaded(OTHER)),
                (Stat(b"k"), Metadata(EntryKind::Folder, 0)),
                (List(b"k"), Entries(vec![file(b"g", OTHER)])),
            ],
        ),
        unchanged(
            "listing shows a link as a link",
            &tree,
            &[(
                List(b"."),
                Entries(vec![
                    file(b"f", SMALL),
                    (b"l", EntryKind::Link, 0),
                    folder(b"d"),
                    (b"k", EntryKind::Link, 0),
                ]),
            )],
        )
        .skip_for(Scp, "SCP follows links"),
        row(
            "delete removes a link and not its target",
            &tree,
            &[
                (Delete(b"l"), Success),
                (Delete(b"k"), Success),
                (Get(b"f"), Downloaded(SMALL)),
            ],
            &[File(b"f", SMALL), Folder(b"d"), File(b"d/g", OTHER)],
        ),
        row(
            "renamed link keeps its target",
            &tree[..2],
            &[(Rename(b"l", b"m"), Success), (Get(b"m"), Downloaded(SMALL))],
            &[File(b"f", SMALL), Symlink(b"m", b"f")],
        ),
        row(
            "upload through a link changes its target",
            &tree,
            &[
                (Put(b"l", OTHER), Success),
                (Put(b"k/new", SMALL), Success),
                (Get(b"f"), Downloaded(OTHER)),
            ],
            &[
                File(b"f", OTHER),
                Symlink(b"l", b"f"),
                Folder(b"d"),
                File(b"d/g", OTHER),
                File(b"d/new", SMALL),
                Symlink(b"k", b"d"),
            ],
        ),
        unchanged(
            "`..` after a link is resolved lexically",
            &tree,
            &[(Get(b"k/../f"), Downloaded(SMALL))],
        ),
    ]
}

/// Returns the rows for links that escape the account's folders: to a file, to a folder, and through `..`.
fn escaping() -> Vec<Row> {
    let tree = [
        Symlink(b"file", b"<outside>/secret"),
        Symlink(b"folder", b"<outside>"),
        Symlink(b"up", b"../../../conformance-outside"),
        Symlink(b"proc", b"/proc/self/root/etc"),
    ];
    let error = || Rejected(OutsideMount);
    let rejected = |name: &'static str, steps: &[Step]| {
        let steps: Vec<_> = steps.iter().map(|step| (*step, error())).collect();
        unchanged(name, &tree, &steps)
    };
    vec![
        rejected(
            "cannot read through an escaping link",
            &[
                Get(b"file"),
                Get(b"folder/secret"),
                Get(b"up/secret"),
                Get(b"proc/hostname"),
                Stat(b"file"),
                Stat(b"up/secret"),
            ],
        ),
        rejected(
            "cannot hash through an escaping link",
            &[Hash(b"file"), Hash(b"up/secret")],
        ),
        rejected(
            "cannot list through an escaping link",
            &[List(b"folder"), List(b"up"), List(b"proc")],
        ),
        rejected(
            "cannot upload through an escaping link",
            &[Put(b"file", OTHER), Put(b"folder/new", OTHER), Put(b"up/secret", OTHER)],
        ),
        rejected(
            "cannot modify through an escaping link",
            &[
                Append(b"file", OTHER),
                PutAt(b"file", 1, OTHER),
                Delete(b"folder/secret"),
                Rename(b"up/secret", b"stolen"),
                SetModified(b"file", 1),
                SetMode(b"file", 0o777),
            ],
        ),
        rejected(
            "cannot create a folder through an escaping link",
            &[CreateFolder(b"folder/new"), CreateFolder(b"up/new")],
        ),
        rejected(
            "cannot remove a folder through an escaping link",
            &[RemoveFolder(b"up/sub"), RemoveFolder(b"folder/sub")],
        ),
        row(
            "delete an escaping link",
            &tree,
            &[
                (Delete(b"file"), Success),
                (Delete(b"folder"), Success),
                (Delete(b"up"), Success),
                (Delete(b"proc"), Success),
            ],
            &[],
        ),
    ]
}

/// Returns the rows for dangling links and link loops.
fn broken() -> Vec<Row> {
    let tree = [Symlink(b"none", b"absent"), Symlink(b"round", b"round")];
    vec![
        unchanged(
            "dangling link is not found",
            &tree,
            &[(Get(b"none"), Rejected(NotFound)), (Stat(b"none"), Rejected(NotFound))],
        ),
        unchanged(
            "link loop is not followed",
            &tree,
            &[
                (Get(b"round"), Rejected(OutsideMount)),
                (Stat(b"round"), Rejected(OutsideMount)),
            ],
        ),
        row(
            "delete broken links",
            &tree,
            &[(Delete(b"none"), Success), (Delete(b"round"), Success)],
            &[],
        ),
    ]
}

/// Returns the rows in which the client creates links.
fn created() -> Vec<Row> {
    let file = [Folder(b"d"), File(b"d/f", SMALL)];
    vec![
        row(
            "new link is always stored with a relative target",
            &file,
            &[
                (Link(b"d/l", b"../d/f"), Success),
                (Link(b"m", b"/{}/d/f"), Success),
                (Get(b"m"), Downloaded(SMALL)),
            ],
            &[
                Folder(b"d"),
                File(b"d/f", SMALL),
                Symlink(b"d/l", b"f"),
                Symlink(b"m", b"d/f"),
            ],
        ),
        unchanged(
            "cannot create an escaping link",
            &file,
            &[
                (Link(b"d/l", b"../../../other"), Rejected(OutsideMount)),
                (Link(b"d/l", b"../f"), Rejected(Denied)),
            ],
        ),
    ]
}
