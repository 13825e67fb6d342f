//! Creates and compares file trees for transfer tests.

use std::collections::BTreeMap;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use super::account::random_bytes;
use super::{Account, Cluster, Login};

/// Unusual file names that must be treated as opaque bytes.
const ODD_NAMES: &[&[u8]] = &[
    b"a blank",
    b" at both ends ",
    b"new\nline",
    b"tab\tand\x01control",
    b"quote\"s'and`more",
    b"back\\slash",
    b"\xff\xfe\x80 not UTF-8",
    "ü中🚢".as_bytes(),
    b"-dash",
    b"*?[glob]",
    b"' OR 1=1 --",
    b"...",
    b".hidden",
    &[b'n'; 255],
];

/// Creates a tree with unusual names, deep nesting, an empty folder and file sizes around packet boundaries.
pub fn create_tree(root: &Path) {
    create_plain_tree(root);
    let odd = root.join("odd");
    std::fs::create_dir_all(&odd).unwrap();
    for (number, name) in ODD_NAMES.iter().enumerate() {
        std::fs::write(
            odd.join(std::ffi::OsStr::from_bytes(name)),
            random_bytes(number as u64, number * 1000),
        )
        .unwrap();
    }
}

/// Like [`create_tree`], without the unusual names, for clients that would rewrite them.
pub fn create_plain_tree(root: &Path) {
    std::fs::create_dir_all(root.join("empty")).unwrap();
    for size in [0, 1, 32_767, 32_768, 32_769, 261_120, 1_000_003] {
        std::fs::write(root.join(format!("size-{size}")), random_bytes(size as u64, size)).unwrap();
    }
    let mut deep = root.to_owned();
    for depth in 0..40 {
        deep.push(format!("depth-{depth}"));
    }
    std::fs::create_dir_all(&deep).unwrap();
    std::fs::write(deep.join("leaf"), b"leaf").unwrap();
}

/// Maps each path below `root` to the file's content, or to `None` for a folder.
fn read_tree(root: &Path) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(root.join(&folder)).unwrap() {
            let entry = entry.unwrap();
            let path = folder.join(entry.file_name());
            let is_folder = entry.file_type().unwrap().is_dir();
            let content = (!is_folder).then(|| std::fs::read(entry.path()).unwrap());
            found.insert(path.clone().into_os_string().into_vec(), content);
            if is_folder {
                folders.push(path);
            }
        }
    }
    found
}

/// Describes how two trees differ, or returns `None` if they are equal.
pub fn diff_trees(expected: &Path, actual: &Path) -> Option<String> {
    let expected = read_tree(expected);
    let actual = read_tree(actual);
    let display = |key: &Vec<u8>| String::from_utf8_lossy(key).into_owned();
    let missing: Vec<_> = expected
        .keys()
        .filter(|key| !actual.contains_key(*key))
        .map(display)
        .collect();
    let extra: Vec<_> = actual
        .keys()
        .filter(|key| !expected.contains_key(*key))
        .map(display)
        .collect();
    let differ = expected
        .iter()
        .filter(|(key, bytes)| actual.get(*key).is_some_and(|found| found != *bytes));
    let differ: Vec<_> = differ.map(|(key, _)| display(key)).collect();
    let same = missing.is_empty() && extra.is_empty() && differ.is_empty();
    (!same).then(|| format!("missing {missing:?}, extra {extra:?}, different {differ:?}"))
}

/// Asserts that two trees have the same names and contents.
#[track_caller]
pub fn assert_same_tree(expected: &Path, actual: &Path, description: &str) {
    if let Some(difference) = diff_trees(expected, actual) {
        panic!("{description}: {difference}");
    }
}

/// Creates an account and a local tree. Returns the account, the folder that contains `tree`, and a login for each
/// node.
pub fn prepare_transfer(cluster: &Cluster, label: &str) -> (Account, PathBuf, Vec<Login>) {
    let account = Account::create_with_links(cluster);
    let local = cluster.path(&format!("local-{label}"));
    create_tree(&local.join("tree"));
    let logins = (0..cluster.nodes.len())
        .map(|node| Login::new(cluster, &account, node))
        .collect();
    (account, local, logins)
}
