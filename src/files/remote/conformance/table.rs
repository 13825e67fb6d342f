//! The calls of the storage interface, and the checks that each one needs.

use argosy_model::catalog::Operation::{
    Append, Delete, Links, List, MakeFolder, Overwrite, Read, RemoveFolder, Rename, SetAttributes, Write,
};
use argosy_model::clock::UnixMillis;
use argosy_storage::testing::Check::{self, Active, Filters, Locate, Mounted, Move, NotMount, Size, Stat, TokenScope};
use argosy_storage::{AttributeChange, StorageError};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use super::trial::{ID, Result, Trial};
use super::{ALL, DIRECT, LINKED, OBJECT, POSIX, REMOTE, Setups};

/// The methods of each trait that need no check.
pub(super) const UNCHECKED: &[(&str, &str)] = &[
    // These have no caller.
    (
        "Backend",
        "capabilities probe clean_leftovers clean_expired lock_name check_conditions_available is_impaired",
    ),
    ("Monitor", "observe"),
    ("TransferBackend", "end_backoff"),
    // No session can reach these, and a job passes every check.
    ("Backend", "digest_folders room"),
    // These concern only the caller's own mounts and staged data.
    ("Backend", "stat_mount_folders trim_partials has_resumable remove_mark"),
    (
        "WritableFile",
        "read_resumed expect_size set_precondition fail failure set_properties store_as promise_content release",
    ),
    ("Resumable", "update_resumable suspend"),
    // These return what opening has authorized. The VFS checks `Granted` again before each read.
    (
        "File",
        "open_result current_location state attributes orphaned_bytes try_read_at send_to has_writer properties",
    ),
    ("Folder", "unusable_names"),
    // Only the node's jobs call these, and they read or change nothing behind a link.
    ("TransferBackend", "confirm_absence"),
    (
        "TransferBackend",
        "check_available begin_temporary begin_direct read_temporary",
    ),
    ("TransferBackend", "temporary_state discard_temporary list_temporaries"),
    (
        "FileWriter",
        "announce resumed_size write copy_from set_modified finish abort",
    ),
    // This is a setting.
    ("Policy", "hashes_uploads"),
];

pub(super) struct Row {
    /// The method, and optionally a space and the situation.
    pub(super) name: &'static str,
    /// Where the call is supported. Elsewhere it must fail.
    pub(super) setups: Setups,
    pub(super) needs: Vec<Need>,
    pub(super) call: for<'a> fn(&'a Trial<'a>) -> LocalBoxFuture<'a, Result>,
}

/// Checks of which at least one must pass.
#[derive(Clone)]
pub(super) struct Need {
    pub(super) any_of: Vec<Check>,
    /// The entry of the sandbox to which they apply, if that matters.
    pub(super) name: Option<&'static str>,
    /// Whether only the VFS checks the requested path.
    pub(super) is_resolved_only: bool,
    pub(super) setups: Setups,
}

impl Need {
    fn or(mut self, check: impl Into<Check>) -> Self {
        self.any_of.push(check.into());
        self
    }

    fn on(self, setups: Setups) -> Self {
        Self { setups, ..self }
    }
}

impl From<Need> for Vec<Need> {
    fn from(need: Need) -> Self {
        vec![need]
    }
}

fn need(check: Check) -> Need {
    Need {
        any_of: vec![check],
        name: None,
        is_resolved_only: false,
        setups: Setups::MAX,
    }
}

/// A check of both the requested and the resolved path.
fn at(name: &'static str, check: impl Into<Check>) -> Need {
    Need {
        name: Some(name),
        ..need(check.into())
    }
}

/// A check of the path that a link leads to.
fn resolved(name: &'static str, check: impl Into<Check>) -> Need {
    Need {
        is_resolved_only: true,
        ..at(name, check).on(LINKED)
    }
}

/// A link must not lead out of the mount.
fn lookup(name: &'static str) -> Need {
    resolved(name, Locate)
}

fn entry(name: &'static str, check: impl Into<Check>) -> Vec<Need> {
    vec![lookup(name), resolved(name, NotMount), at(name, check)]
}

fn reading(name: &'static str) -> Vec<Need> {
    vec![lookup(name), at(name, Filters), at(name, Read)]
}

fn writing(name: &'static str) -> Vec<Need> {
    vec![
        lookup(name),
        resolved(name, Write).or(Stat),
        at(name, NotMount),
        at(name, Filters),
    ]
}

fn own_upload(name: &'static str) -> Need {
    at(name, Write).or(Overwrite)
}

fn publishing(name: &'static str) -> Vec<Need> {
    vec![need(Size), need(Mounted), at(name, Filters)]
}

fn renaming(from: &'static str, to: &'static str) -> Vec<Need> {
    let each = |name| vec![lookup(name), at(name, NotMount), at(name, Rename)];
    [each(from), each(to), vec![need(Move)]].concat()
}

fn renaming_file(to: &'static str) -> Vec<Need> {
    [renaming("file", to), vec![at("file", Filters), at(to, Filters)]].concat()
}

fn setting_attributes(setups: Setups) -> Vec<Need> {
    vec![need(Mounted).on(setups), at("file", SetAttributes).on(setups)]
}

/// A rewrite becomes an edit of the published file.
fn editing() -> Vec<Need> {
    vec![need(Mounted).on(POSIX), at("file", Overwrite).on(POSIX)]
}

fn times() -> AttributeChange {
    AttributeChange {
        times: Some((UnixMillis(1000), UnixMillis(1000))),
        ..AttributeChange::default()
    }
}

fn size(size: u64) -> AttributeChange {
    AttributeChange {
        size: Some(size),
        ..AttributeChange::default()
    }
}

/// Succeeds if the properties were revealed.
fn revealed(properties: &Bytes) -> Result {
    if properties.is_empty() {
        Err(StorageError::NotFound)
    } else {
        Ok(())
    }
}

/// Succeeds if `result` reveals that a path does not exist.
fn revealed_missing<T>(result: Result<T>) -> Result {
    result
        .err()
        .filter(|error| *error != StorageError::NotFound)
        .map_or(Ok(()), Err)
}

/// Builds rows from `NAME, SETUPS, [NEEDS] { PREPARATION } => CALL;`. During the preparation, everything is allowed.
macro_rules! table {
    ($trial:ident; $($name:literal, $setups:expr, [$($need:expr),+] $({ $($prepare:tt)* })? => $call:expr;)+) => {
        vec![$(Row {
            name: $name,
            setups: $setups,
            needs: [$(Vec::<Need>::from($need)),+].concat(),
            call: |$trial| Box::pin(async move {
                $($($prepare)*)?
                $trial.restrict().await;
                $call.map(drop)
            }),
        }),+]
    };
}

pub(super) fn rows() -> Vec<Row> {
    [
        queries(),
        opens(),
        changes(),
        open_files(),
        commits(),
        resumable_uploads(),
        transfers(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn queries() -> Vec<Row> {
    table! { t;
        "Backend::stat", ALL, [lookup("file"), resolved("file", Stat)]
            => t.backend.stat(&t.at("file"), true).await;
        "Backend::stat in a missing folder", ALL, [lookup("new/file"), resolved("new/file", Stat)]
            => revealed_missing(t.backend.stat(&t.at("new/file"), true).await);
        "Backend::stat_target", ALL, [lookup("file"), resolved("file", Stat)]
            => t.backend.stat_target(&t.at("file")).await;
        "Backend::list", ALL, [lookup(""), at("", List)]
            => t.backend.list(&t.at("")).await;
        "Folder::next", ALL, [resolved("", List)]
            { let mut folder = t.backend.list(&t.at("")).await?; }
            => folder.next(1).await;
        "Backend::space", POSIX, [lookup("file"), resolved("file", Stat).on(POSIX)]
            => t.backend.space(&t.at("file")).await;
        "Backend::resolve", ALL, [lookup("file")]
            => t.backend.resolve(&t.at("file")).await;
        "Backend::read_link", POSIX, [lookup("symlink"), resolved("symlink", Stat).on(POSIX), lookup("file").on(POSIX)]
            => t.backend.read_link(&t.at("symlink")).await;
        "Backend::properties", POSIX, [lookup("file"), resolved("file", Stat)]
            => revealed(&t.backend.properties(&t.at("file")).await?);
        "Backend::properties_in", POSIX, [lookup(""), at("", List)]
            => revealed(&t.backend.properties_in(&t.at(""), vec!["file".into()]).await?[0]);
    }
}

fn opens() -> Vec<Row> {
    table! { t;
        "Backend::open_for_reading", ALL, [reading("file")]
            => t.read("file").await;
        "Backend::open_for_reading a missing file", ALL, [lookup("new"), resolved("new", Read)]
            => revealed_missing(t.read("new").await);
        "Backend::open_for_writing to create", ALL | DIRECT, [writing("new"), at("new", Write)]
            => t.open("new", "wct").await;
        "Backend::open_for_writing to create exclusively", ALL, [writing("new"), at("new", Write)]
            => t.open("new", "wce").await;
        "Backend::open_for_writing to truncate", ALL | DIRECT, [writing("file"), at("file", Overwrite)]
            => t.open("file", "wt").await;
        "Backend::open_for_writing to read and rewrite", ALL, [writing("file"), at("file", Overwrite), at("file", Read)]
            => t.open("file", "rw").await;
        "Backend::open_for_writing to append", POSIX | OBJECT, [writing("file"), at("file", Append)]
            => t.open("file", "wa").await;
        "Backend::open_for_writing to resume", POSIX | OBJECT, [writing("new"), at("new", Write)]
            { t.write("new", "wct").await?.release(true).await; }
            => t.open("new", "w").await;
        "Backend::open_for_writing to write the own upload", POSIX | OBJECT, [writing("new"), own_upload("new")]
            { t.write("new", "wct").await?; }
            => t.open("new", "w").await;
        "Backend::open_for_reading the own upload", POSIX | OBJECT, [reading("new")]
            { t.write("new", "wct").await?; }
            => t.read("new").await;
    }
}

fn changes() -> Vec<Row> {
    table! { t;
        "Backend::set_attributes", ALL, [lookup("file"), setting_attributes(ALL)]
            => t.backend.set_attributes(&t.at("file"), &times(), true).await;
        "Backend::set_attributes with a size", POSIX,
            [lookup("file"), setting_attributes(ALL), need(Size), at("file", Filters), at("file", Overwrite)]
            => t.backend.set_attributes(&t.at("file"), &size(1), true).await;
        "Backend::set_attributes of the own upload", ALL,
            [lookup("new"), own_upload("new"), need(Size), at("new", Filters), need(Mounted).on(OBJECT | REMOTE)]
            { t.write("new", "wct").await?; }
            => t.backend.set_attributes(&t.at("new"), &size(5), true).await;
        "Backend::create_folder", ALL, [entry("new", MakeFolder)]
            => t.backend.create_folder(&t.at("new"), None).await;
        "Backend::remove_folder", ALL, [entry("folder", RemoveFolder)]
            => t.backend.remove_folder(&t.at("folder")).await;
        "Backend::remove", ALL, [entry("file", Delete)]
            => t.backend.remove(&t.at("file")).await;
        "Backend::remove_upload", ALL, [entry("new", Write)]
            { t.write("new", "wct").await?; }
            => t.backend.remove_upload(&t.at("new")).await;
        "Backend::remove of the own upload", ALL, [entry("new", Delete)]
            { t.write("new", "wct").await?; }
            => t.backend.remove(&t.at("new")).await;
        "Backend::rename", ALL, [renaming_file("new")]
            => t.rename("file", "new").await;
        "Backend::rename over a file", ALL, [renaming_file("other"), at("other", Overwrite)]
            => t.rename("file", "other").await;
        "Backend::rename of a folder", ALL, [renaming("folder", "new")]
            => t.rename("folder", "new").await;
        "Backend::rename over a folder", ALL, [renaming("folder", "new"), at("new", Overwrite)]
            { let _ = t.backend.create_folder(&t.at("new"), None).await; }
            => t.rename("folder", "new").await;
        "Backend::rename of a truncated file", POSIX, [renaming_file("new"), at("file", Overwrite)]
            { t.write("file", "wt").await?; }
            => t.rename("file", "new").await;
        "Backend::create_symlink", POSIX, [entry("new", Links), at("new", Filters), lookup("file").on(POSIX)]
            => t.backend.create_symlink(&t.at("new"), "file".into()).await;
        "Backend::create_hard_link", POSIX,
            [reading("file"), [Links, Overwrite, Append, SetAttributes, Delete].map(|operation| at("file", operation)),
             lookup("new"), at("new", NotMount), at("new", Filters), at("new", Links), at("new", Write)]
            => t.backend.create_hard_link(&t.at("file"), &t.at("new").mounted).await;
        "Backend::set_properties", POSIX, [lookup("file"), at("file", SetAttributes)]
            => t.backend.set_properties(&t.at("file"), "new".into()).await;
        "Backend::update_properties", POSIX, [lookup("file"), at("file", SetAttributes)]
            => t.backend.update_properties(&t.at("file"), Box::new(|_| "new".into()), times().times).await;
    }
}

fn open_files() -> Vec<Row> {
    table! { t;
        "File::set_attributes of a download", ALL, [setting_attributes(ALL)]
            { let file = t.read("file").await?; }
            => file.set_attributes(&times()).await;
        "File::set_attributes of an untouched file", POSIX, [setting_attributes(POSIX)]
            { let file = t.open("file", "w").await?; }
            => file.set_attributes(&times()).await.and(file.commit().await);
        "File::set_attributes of an append", POSIX, [setting_attributes(POSIX), at("file", Overwrite)]
            { let file = t.write("file", "wa").await?; }
            => file.set_attributes(&size(1)).await;
        "File::set_attributes of a published upload", POSIX, [setting_attributes(POSIX), at("file", Overwrite)]
            { let file = t.published().await?; }
            => file.set_attributes(&size(1)).await;
        "WritableFile::write_at in a published upload", POSIX, [at("file", Overwrite)]
            { let file = t.published().await?; }
            => file.write_at(0, "x".into()).await;
        "WritableFile::resume_at in a published upload", POSIX, [at("file", Overwrite)]
            { let file = t.published().await?; }
            => file.resume_at(1).await;
        "WritableFile::write_at to append to a new file", ALL | DIRECT,
            [need(Size), need(Mounted).on(DIRECT), at("new", Filters).on(DIRECT), own_upload("new").on(DIRECT)]
            { let file = t.open("new", "wca").await?; }
            => file.write_at(0, "x".into()).await;
        "WritableFile::write_at far ahead in a rewrite", POSIX, [editing()]
            { let file = t.write("file", "w").await?; }
            => file.write_at(1 << 30, "x".into()).await;
        "File::read_at in a rewrite", POSIX, [editing()]
            { let file = t.write("file", "rw").await?; }
            => file.read_at(0, 1).await;
        "File::read_bulk in a rewrite", POSIX, [editing()]
            { let file = t.write("file", "rw").await?; }
            => file.read_bulk(0, 1).await;
        "WritableFile::copy_from into a rewrite", POSIX, [editing()]
            {
                let file = t.write("file", "w").await?;
                let source = t.read("other").await?;
            }
            => file.copy_from(&*source, 0, 3, 1).await;
        "WritableFile::resume_at in a rewrite", POSIX, [editing()]
            { let file = t.write("file", "w").await?; }
            => file.resume_at(3).await;
        "WritableFile::sync of a rewrite", POSIX, [editing()]
            { let file = t.write("file", "w").await?; }
            => file.sync().await;
        "WritableFile::seal of an upload with a hole", ALL, [need(Active).on(OBJECT | REMOTE), need(Size).on(REMOTE)]
            { let file = t.write("new", "wcti").await?; file.set_attributes(&size(5)).await?; }
            => file.seal().await;
    }
}

fn commits() -> Vec<Row> {
    table! { t;
        "WritableFile::commit of a new file", ALL | DIRECT, [publishing("new"), own_upload("new")]
            { t.watch().await; let file = t.write("new", "wct").await?; }
            => file.commit().await;
        "WritableFile::commit of a truncated file", ALL, [publishing("file"), at("file", Overwrite)]
            { let file = t.write("file", "wt").await?; }
            => file.commit().await;
        "WritableFile::commit of a rewrite with its size last", POSIX, [publishing("file"), at("file", Overwrite)]
            { let file = t.write("file", "wc").await?; file.set_attributes(&size(3)).await?; }
            => file.commit().await;
        "WritableFile::commit of a rewrite with its size first", POSIX, [publishing("file"), at("file", Overwrite)]
            {
                let file = t.open("file", "wc").await?;
                file.set_attributes(&size(3)).await?;
                file.write_at(0, "new".into()).await?;
            }
            => file.commit().await;
        "WritableFile::commit of an edit", POSIX, [editing()]
            { let file = t.write("file", "w").await?; }
            => file.commit().await;
        "WritableFile::commit of a published upload", POSIX | OBJECT,
            [[need(Size), need(Mounted), at("file", Filters), own_upload("file")].map(|need| need.on(POSIX))]
            { let file = t.published().await?; }
            => file.commit().await;
    }
}

fn resumable_uploads() -> Vec<Row> {
    table! { t;
        "Backend::create_resumable", POSIX | OBJECT, [writing("new"), at("new", Write), need(Size)]
            => t.create_resumable("new").await;
        "Backend::create_resumable over a file", POSIX | OBJECT,
            [writing("file"), resolved("file", Write).or(Stat).on(POSIX), at("file", Overwrite), need(Size)]
            => t.create_resumable("file").await;
        "Backend::resumable_state", POSIX | OBJECT, [need(TokenScope)]
            { t.create_resumable("new").await?; }
            => t.backend.resumable_state(&t.at(""), ID).await;
        "Backend::lock_resumable", POSIX | OBJECT,
            [need(TokenScope), at("new", Locate), at("new", Filters), own_upload("new")]
            { t.create_resumable("new").await?; }
            => t.backend.lock_resumable(&t.at(""), ID).await;
        "Backend::abort_resumable", POSIX | OBJECT, [need(TokenScope)]
            { t.create_resumable("new").await?; }
            => t.backend.abort_resumable(&t.at(""), ID).await;
        "WritableFile::commit of a resumable upload", POSIX | OBJECT, [publishing("file"), at("file", Overwrite)]
            {
                t.create_resumable("file").await?;
                let file = t.backend.lock_resumable(&t.at(""), ID).await?.unwrap().file;
                file.write_at(0, "new".into()).await?;
            }
            => file.commit().await;
    }
}

fn transfers() -> Vec<Row> {
    table! { t;
        "TransferBackend::read_file", ALL,
            [lookup("file"), at("file", Filters).on(POSIX | OBJECT), at("file", Read).on(POSIX | OBJECT)]
            => t.backend.read_file(&t.at("file"), 0).await;
        "TransferBackend::move_file", ALL, [lookup("file"), lookup("new")]
            => t.backend.move_file(&t.at("file"), &t.at("new").mounted, argosy_storage::Move::default()).await;
        "TransferBackend::remove_file", ALL, [lookup("file")]
            => t.backend.remove_file(&t.at("file"), None).await;
        "TransferBackend::publish_temporary", ALL, [lookup("new")]
            { t.backend.begin_temporary(&t.at("new"), &t.name(), false).await?.finish(true).await?; }
            => t.backend.publish_temporary(&t.at("new"), &t.name(), false).await;
    }
}
