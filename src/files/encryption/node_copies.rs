//! Finds the keys of the files that transfers keep on the disks of the nodes, which may be their only copies.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_storage::encrypted::{HEADER_BYTES, KeyId};
use argosy_util::task::blocking;

/// Route on which a member names the keys of its copies.
pub(crate) const ROUTE: PeerRoute<(), BTreeSet<String>> = PeerRoute::new("storage-keys-in-use").waiting();

/// Answers which keys the files below `folder` use.
pub fn add_route(router: &mut PeerRouter, folder: PathBuf) {
    router.add(ROUTE, &folder, |folder, _, ()| async move {
        Ok(blocking(move || keys_below(&folder)).await.flatten()?)
    });
}

/// A transfer keeps a limited number of copies.
fn keys_below(folder: &Path) -> io::Result<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    let mut pending = vec![folder.to_owned()];
    while let Some(folder) = pending.pop() {
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                pending.push(entry.path());
            } else if entry.file_type()?.is_file() {
                // A file that has just been renamed makes the search fail, and the caller asks again.
                let mut start = Vec::new();
                fs::File::open(entry.path())?
                    .take(HEADER_BYTES as u64)
                    .read_to_end(&mut start)?;
                keys.extend(KeyId::named_by(&start).map(|id| id.to_string()));
            }
        }
    }
    Ok(keys)
}
