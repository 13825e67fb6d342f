//! Reads every file back through the nodes, and compares it with what was acknowledged.

use std::collections::BTreeMap;
use std::path::Path;

use argosy_chaos::invariants::atomic_uploads::{self, FinalFileState};
use argosy_chaos::invariants::{Violation, exactly_once};
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use super::workload::{EXPORT, EXPORTED, History, IMPORT, IMPORTED, Workload};
use super::{NODES, wait_until};
use crate::cluster::ACCOUNT;
use crate::workload::clients::Protocol;
use crate::workload::files::verify_content;

/// Number of files that one SFTP session downloads.
const FILES_PER_SESSION: usize = 16;

/// The number of each file's content, or why it has none, by path.
type Contents = BTreeMap<String, Result<u64, HarnessError>>;

/// Waits until the transfers have finished, and checks every file. Returns the number of files that were read.
///
/// # Errors
/// Fails if the storage cannot be listed.
pub fn check(workload: &Workload<'_>) -> Result<usize, HarnessError> {
    let is_drained =
        || workload.list_partner(IMPORT).is_empty() && list(workload, EXPORT).is_ok_and(|paths| paths.is_empty());
    workload.record(wait_until("the sources of the transfers are empty", is_drained));
    let files = std::mem::take(&mut *workload.files.lock());

    let mut paths = list(workload, "")?;
    paths.retain(|path| files.stored.contains_key(path));
    let stored = download(workload, &paths);
    let states = files.stored.iter();
    let states: Vec<_> = states
        .map(|(path, history)| final_state(path, history, stored.get(path)))
        .collect();
    let mut violations = atomic_uploads::check(&[], &states);

    let imported = download(workload, &list(workload, IMPORTED)?);
    violations.extend(check_transfer(
        &files.imports,
        &read_partner(workload, IMPORT),
        &imported,
    ));
    let exported = read_partner(workload, EXPORTED);
    let waiting = download(workload, &list(workload, EXPORT)?);
    violations.extend(check_transfer(&files.exports, &waiting, &exported));

    for violation in violations {
        workload.record(Err(violation));
    }
    Ok(stored.len() + imported.len() + exported.len())
}

fn final_state(path: &str, history: &History, found: Option<&Result<u64, HarnessError>>) -> FinalFileState {
    let version = |number: u64| {
        let position = history.versions.iter().position(|version| *version == number);
        let position = position.ok_or_else(|| harness_error!("found content {number}, whose upload was refused"))?;
        Ok(position as u64 + 1)
    };
    FinalFileState {
        name: path.to_owned(),
        acknowledged: history.acknowledged,
        origin: history.origin.clone(),
        attempted: history.versions.len() as u64,
        found: found.map(|found| found.clone().and_then(version)),
    }
}

/// Checks that the destination has only complete files, and each acknowledged one once unless it is still at the source.
fn check_transfer(sent: &BTreeMap<String, History>, source: &Contents, destination: &Contents) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (name, history) in sent {
        let copies = |contents: &Contents| {
            let numbers = contents.values().flatten();
            numbers.filter(|number| history.versions.contains(number)).count() as u64
        };
        let is_due = history.acknowledged > 0 && copies(source) == 0;
        let origin = history.origin.as_deref().unwrap_or("a failed upload");
        let file = format!("{name} (from {origin})");
        violations.extend(exactly_once::check(file, copies(destination), u64::from(is_due)..=1));
    }
    for (path, content) in destination {
        if let Err(error) = content {
            let message = format!("{path} was published with the wrong content: {error}");
            violations.push(Violation::new(exactly_once::NAME, message));
        }
    }
    violations
}

/// Returns the paths in a folder of the account. The home is the empty string.
fn list(workload: &Workload<'_>, folder: &str) -> Result<Vec<String>, HarnessError> {
    let local = workload.cluster.folder.join("listing");
    std::fs::write(&local, "").map_err(HarnessError::new)?;
    let prefix = if folder.is_empty() {
        String::new()
    } else {
        format!("{folder}/")
    };
    let args = ["--list-only".as_ref(), "-o".as_ref(), local.as_os_str()];
    workload
        .clients
        .curl(Protocol::Ftp, 0, ACCOUNT, &format!("/{prefix}"), &args)?;
    let listing = std::fs::read_to_string(&local).map_err(HarnessError::new)?;
    let names = listing.lines().filter_map(|line| line.rsplit('/').next());
    Ok(names.map(|name| format!("{prefix}{name}")).collect())
}

/// Returns the number of the content of a file, or the sum if another content was appended.
fn identify(file: &Path) -> Result<u64, HarnessError> {
    let bytes = std::fs::read(file).map_err(|_| "the file is listed but cannot be read")?;

    // A content starts with its number and its length.
    let length = bytes
        .get(16..31)
        .and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    match length.and_then(|length| bytes.split_at_checked(length)) {
        Some((first, appended)) if !appended.is_empty() => Ok(verify_content(first)? + verify_content(appended)?),
        _ => verify_content(&bytes),
    }
}

fn read_partner(workload: &Workload<'_>, folder: &str) -> Contents {
    let mut contents = Contents::new();
    for name in workload.list_partner(folder) {
        let path = format!("{folder}/{name}");
        let content = identify(&workload.partner.join(&path));
        contents.insert(path, content);
    }
    contents
}

/// Downloads the files through the nodes in turn. A file that fails is tried once more, in a session of its own.
fn download(workload: &Workload<'_>, paths: &[String]) -> Contents {
    let mut contents = Contents::new();
    for (session, paths) in paths.chunks(FILES_PER_SESSION).enumerate() {
        let node = session % NODES;
        contents.extend(download_through(workload, node, paths));
        for path in paths {
            if contents.get(path).is_some_and(Result::is_err) {
                contents.extend(download_through(workload, node, std::slice::from_ref(path)));
            }
        }
    }
    contents
}

fn download_through(workload: &Workload<'_>, node: usize, paths: &[String]) -> Contents {
    let local = |index: usize| workload.cluster.folder.join(format!("download-{index}"));
    let mut batch = String::new();
    for (index, path) in paths.iter().enumerate() {
        drop(std::fs::remove_file(local(index)));
        // With the dash, `sftp` continues after an error.
        batch.push_str(&format!("-get \"{path}\" {}\n", local(index).display()));
    }
    // The comparison shows which downloads have failed.
    drop(workload.clients.sftp(node, ACCOUNT, &batch));
    let mut contents = Contents::new();
    for (index, path) in paths.iter().enumerate() {
        let content = identify(&local(index)).map_err(|error| harness_error!("{error}, read through n{}", node + 1));
        contents.insert(path.clone(), content);
    }
    contents
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_check_reports_lost_repeated_and_damaged_files() {
        let contents = |numbers: &[Option<u64>]| -> Contents {
            let numbers = numbers.iter().map(|number| number.ok_or_else(|| "empty".into()));
            (0..).map(|index: u32| index.to_string()).zip(numbers).collect()
        };
        for (acknowledged, source, destination, expected) in [
            (1, &[][..], &[Some(7)][..], 0),
            (1, &[Some(7)], &[], 0),
            (0, &[], &[], 0),
            (1, &[], &[], 1),
            (1, &[None], &[], 1),
            (0, &[], &[Some(7), Some(7)], 1),
            (1, &[], &[None, Some(7)], 1),
            (1, &[], &[None], 2),
        ] {
            let history = History {
                versions: vec![7],
                acknowledged,
                origin: None,
            };
            let sent = BTreeMap::from([("a".to_owned(), history)]);
            let violations = check_transfer(&sent, &contents(source), &contents(destination));
            assert_eq!(violations.len(), expected, "{source:?} {destination:?}: {violations:?}");
        }
    }
}
