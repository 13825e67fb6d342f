//! Tests of selection, on a tree in memory that can misbehave as a remote server can.

use std::collections::BTreeMap;

use argosy_storage::{Entry, Folder};
use argosy_util::task::dyn_async;
use serde_json::{Value, json};

use super::scan::MAX_FILES;
use super::*;

/// Monday, 5 January 2026, 00:00 UTC.
pub(crate) const START: i64 = 1_767_571_200_000;

fn path(text: &str) -> VirtualPath {
    VirtualPath::parse(text.as_bytes()).unwrap()
}

fn attributes(file_type: FileType, size: u64, modified: i64, changed: i64) -> Attributes {
    Attributes {
        file_type,
        size,
        mode: 0o644,
        uid: 0,
        gid: 0,
        accessed: UnixMillis(0),
        modified: UnixMillis(modified),
        changed: UnixMillis(changed),
        links: 1,
        version_tag: 0,
    }
}

/// Entries by folder and name. A folder named `endless` never ends, `loop` contains itself, and `denied` cannot be listed.
#[derive(Default)]
struct MemoryTree(Mutex<BTreeMap<(VirtualPath, Vec<u8>), Attributes>>);

struct MemoryFolder(Box<dyn Iterator<Item = Entry> + Send + Sync>);

#[dyn_async]
impl Folder for MemoryFolder {
    async fn next(&mut self, max: usize) -> Result<Vec<Entry>, StorageError> {
        Ok(self.0.by_ref().take(max).collect())
    }
}

fn key(path: &VirtualPath) -> (VirtualPath, Vec<u8>) {
    (path.parent().unwrap(), path.file_name().unwrap().to_vec())
}

#[dyn_async]
impl SourceTree for MemoryTree {
    async fn list(&self, path: &VirtualPath) -> Result<Box<dyn Folder>, StorageError> {
        let entry = |name: &[u8], attributes| Entry {
            name: name.to_vec().into(),
            attributes,
        };
        let own = |file_type| entry(path.file_name().unwrap(), attributes(file_type, 0, 1, 1));
        let entries = match path.file_name().unwrap() {
            b"endless" => return Ok(Box::new(MemoryFolder(Box::new(std::iter::repeat(own(FileType::Link)))))),
            b"loop" => vec![own(FileType::Folder)],
            b"denied" => return Err(StorageError::file_system_denied()),
            b"missing" => return Err(StorageError::NotFound),
            _ => {
                let all = self.0.lock();
                let inside = all.iter().filter(|((folder, _), _)| folder == path);
                inside
                    .map(|((_, name), attributes)| entry(name, attributes.clone()))
                    .collect()
            }
        };
        Ok(Box::new(MemoryFolder(Box::new(entries.into_iter()))))
    }

    async fn attributes(&self, path: &VirtualPath) -> Result<Attributes, StorageError> {
        self.0.lock().get(&key(path)).cloned().ok_or(StorageError::NotFound)
    }

    async fn remove(&self, path: &VirtualPath) -> Result<(), StorageError> {
        self.0.lock().remove(&key(path));
        Ok(())
    }
}

/// Returns a transfer that empties `/in`, with the given fields.
fn transfer(mut fields: Value) -> Transfer {
    fields["source"]["storage"] = "files".into();
    if fields["source"]["path"].is_null() {
        fields["source"]["path"] = "/in".into();
    }
    if fields["source"]["stable_for"].is_null() {
        fields["source"]["stable_for"] = "5s".into();
    }
    fields["after"] = "delete".into();
    serde_json::from_value(fields).unwrap()
}

pub(crate) struct Fixture {
    pub(crate) transfer: Transfer,
    pub(crate) selector: Selector,
    pub(crate) clock: Clock,
    tree: Arc<MemoryTree>,
}

impl Fixture {
    pub(crate) fn new(fields: Value) -> Self {
        Self::of_kind(SourceKind::Own, fields)
    }

    fn of_kind(kind: SourceKind, fields: Value) -> Self {
        let transfer = transfer(fields);
        let clock = Clock::fixed(UnixMillis(START));
        let tree = Arc::new(MemoryTree::default());
        let selector = Selector::with_tree(&transfer, kind, tree.clone(), clock.clone()).unwrap();
        Self {
            transfer,
            selector,
            clock,
            tree,
        }
    }

    /// Sets the clock to `seconds` after the start.
    pub(crate) fn at(&self, seconds: i64) {
        self.clock.set(UnixMillis(START + seconds * 1000));
    }

    /// Adds a file below `/in` that was written `seconds` after the start.
    pub(crate) fn write(&self, name: &str, size: u64, seconds: i64) -> SourceFile {
        let time = START + seconds * 1000;
        self.insert(name, attributes(FileType::File, size, time, time))
    }

    fn insert(&self, name: &str, attributes: Attributes) -> SourceFile {
        let file = SourceFile::new(path(&format!("/in/{name}")), &attributes);
        self.tree.0.lock().insert(key(&file.path), attributes);
        file
    }

    fn folder(&self, name: &str) {
        self.insert(name, attributes(FileType::Folder, 0, 1, 1));
    }

    pub(crate) fn remove(&self, name: &str) {
        self.tree.0.lock().remove(&key(&path(&format!("/in/{name}")))).unwrap();
    }

    pub(crate) async fn scan(&self) -> Scan {
        self.selector.scan(&|_| false).await.unwrap()
    }

    /// Returns the files that are ready, and uses their markers.
    async fn start(&self) -> Vec<String> {
        let files = self.scan().await.files;
        for marker in files.iter().filter_map(|file| file.marker) {
            self.selector.use_marker(marker);
        }
        names(&files)
    }

    async fn ready(&self) -> Vec<String> {
        names(&self.scan().await.files)
    }
}

fn names(files: &[SourceFile]) -> Vec<String> {
    files.iter().map(|file| file.path.to_string()[4..].to_owned()).collect()
}

#[tokio::test]
async fn filters_and_orders() {
    for (source, expected) in [
        (json!({}), &["b.CSV", "c.pdf", "a.csv"][..]),
        (json!({"order": "newest"}), &["a.csv", "c.pdf", "b.CSV"]),
        (
            json!({"order": "name", "recursive": true}),
            &["a.csv", "b.CSV", "c.pdf", "eu/d.csv"],
        ),
        (json!({"include": ["*.csv"], "exclude": ["a*"]}), &["b.CSV"]),
        (json!({"regex": "eu/.*", "recursive": true}), &["eu/d.csv"]),
        (json!({"min_size": "2"}), &["b.CSV", "c.pdf"]),
        (json!({"min_age": "15s", "max_age": "25s"}), &["c.pdf"]),
    ] {
        let fixture = Fixture::new(json!({"source": source}));
        fixture.folder("eu");
        fixture.insert("link", attributes(FileType::Link, 1, 1, 1));
        for (name, size, seconds) in [
            ("a.csv", 1, -10),
            ("b.CSV", 2, -30),
            ("c.pdf", 3, -20),
            ("eu/d.csv", 1, -40),
        ] {
            fixture.write(name, size, seconds);
        }
        for name in ["e.csv.filepart", ".argosy-1", &format!("{}1", argosy_vfs::ASIDE_PREFIX)] {
            fixture.write(name, 2, -20);
        }
        let scan = fixture.scan().await;
        assert_eq!(names(&scan.files), expected, "{source}");
        assert_eq!(scan.aside_files.len(), 1);
    }
}

#[tokio::test]
async fn sorts_before_limiting_and_known_files_take_no_room() {
    let fixture = Fixture::of_kind(SourceKind::Remote, json!({}));
    for index in 0..2000 {
        fixture.write(&format!("{index:04}"), u64::from(index < 1700), -index - 1);
    }
    let is_known = |file: &SourceFile| file.version.size == 1;
    assert_eq!(fixture.selector.scan(&is_known).await.unwrap().waiting.count, 300);
    fixture.at(5);
    let scan = fixture.selector.scan(&is_known).await.unwrap();
    assert_eq!((scan.pending, scan.is_truncated), (300, true));
    let expected: Vec<_> = (0..2000)
        .rev()
        .take(MAX_FILES)
        .map(|index| format!("{index:04}"))
        .collect();
    assert_eq!(names(&scan.files), expected);
}

#[tokio::test]
async fn a_remote_file_is_stable_only_after_it_was_seen_unchanged() {
    let fixture = Fixture::of_kind(SourceKind::Remote, json!({}));
    fixture.write("done", 1, -100);
    fixture.write("growing", 1, -100);
    let scan = fixture.scan().await;
    assert_eq!(
        (scan.waiting.count, scan.recheck_at),
        (2, Some(UnixMillis(START + 5000)))
    );
    fixture.at(5);
    fixture.write("growing", 2, -100);
    assert_eq!(fixture.ready().await, ["done"]);
    fixture.at(10);
    let arrived: Vec<_> = fixture
        .scan()
        .await
        .files
        .iter()
        .map(|file| file.arrived.0 - START)
        .collect();
    assert_eq!(
        arrived,
        [-100_000, 0],
        "a new version did not arrive before the previous scan"
    );
}

#[tokio::test]
async fn an_announced_file_does_not_wait_except_for_its_turn() {
    let fixture = Fixture::new(json!({}));
    let file = fixture.write("a", 1, 0);
    assert_eq!(fixture.scan().await.waiting.count, 1);
    let file = SourceFile {
        is_announced: true,
        ..file
    };
    assert_eq!(
        fixture.selector.arrived(&file.path.clone().into()).await,
        Arrival::Ready(file)
    );
    for name in ["sub/a", "../inbox/a", "a.part", ".argosy-a"] {
        let file = fixture.write(name, 1, 0);
        assert_eq!(
            fixture.selector.arrived(&file.path.clone().into()).await,
            Arrival::Ignored,
            "{name}"
        );
    }

    let fixture = Fixture::new(json!({"source": {"strict_order": true, "order": "name"}}));
    for name in ["a", "c"] {
        let file = fixture.write(name, 1, 0);
        assert_eq!(
            fixture.selector.arrived(&file.path.clone().into()).await,
            Arrival::NeedsScan
        );
    }
    fixture.write("b", 1, -2);
    assert_eq!(fixture.ready().await, ["a"]);
    fixture.at(3);
    assert_eq!(fixture.ready().await, ["a", "b", "c"]);
}

#[tokio::test]
async fn markers_release_files_and_are_removed_after_them() {
    for (marker, name, released, outlasts_files) in [
        ("{name}.done", "a.csv.done", &["a.csv"][..], false),
        ("{stem}.ok", "a.ok", &["a.csv"], true),
        ("READY", "READY", &["a.csv", "b.csv"], false),
    ] {
        let fixture = Fixture::new(json!({"source": {"marker": marker, "exclude": ["*.xml"]}}));
        for name in ["a.csv", "a.xml", "b.csv"] {
            fixture.write(name, 1, 0);
        }
        assert_eq!(fixture.scan().await.waiting.count, 2);
        fixture.at(1);
        let path = fixture.write(name, 0, 1).path;
        let is_left = async |scan| {
            fixture.selector.remove_spent_markers(&scan).await;
            fixture.tree.attributes(&path).await.is_ok()
        };
        assert_eq!(fixture.selector.arrived(&path.clone().into()).await, Arrival::NeedsScan);
        assert_eq!(fixture.start().await, released);
        assert!(is_left(fixture.scan().await).await);
        released.iter().for_each(|name| fixture.remove(name));
        let scan = fixture.scan().await;
        fixture.write(name, 0, 2);
        assert!(is_left(scan).await, "a marker that has just changed stays");
        assert_eq!(is_left(fixture.scan().await).await, outlasts_files, "{marker}");
    }
}

#[tokio::test]
async fn a_marker_releases_a_later_file_only_if_it_is_unused() {
    for (kind, marker, name) in [
        (SourceKind::Own, "{name}.done", "a.done"),
        (SourceKind::Own, "READY", "READY"),
        (SourceKind::Remote, "{name}.done", "a.done"),
        (SourceKind::Coarse, "READY", "READY"),
    ] {
        let fixture = Fixture::of_kind(kind, json!({"source": {"marker": marker}}));
        fixture.write(name, 0, 0);
        fixture.selector.remove_spent_markers(&fixture.scan().await).await;
        fixture.at(10);
        fixture.write("a", 1, 10);
        for (seconds, expected) in [(10, 0), (39, 0), (40, 1)] {
            fixture.at(seconds);
            assert_eq!(
                fixture.start().await.len(),
                expected,
                "early {marker} on {kind:?} at {seconds}"
            );
        }
        fixture.at(50);
        fixture.write("a", 2, 50);
        fixture.scan().await;
        fixture.at(5_000);
        let scan = fixture.scan().await;
        assert!(
            scan.waiting.files[0].reason.contains("needs a new one"),
            "stale {marker} on {kind:?}"
        );
        fixture.write(name, 0, 5_000);
        assert_eq!(fixture.ready().await, ["a"]);
    }
}

#[tokio::test]
async fn every_entry_is_ready_or_has_a_reason() {
    let destinations = json!([{"storage": "files", "exclude": ["*.bin"]}]);
    let source = json!({"include": ["a*", "*.tmp"], "exclude": ["*.old"], "min_size": "1"});
    let fixture = Fixture::new(json!({"source": source, "destinations": destinations, "rename": "{name}.sent"}));
    let cases = [
        (".argosy-x", "reserves"),
        ("a.bin", "no destination"),
        ("a.empty", "min_size"),
        ("a.old", "`exclude`"),
        ("a.part", "temporary"),
        ("a.sent", "`rename`"),
        ("b", "`include`"),
        ("folder", "`recursive`"),
        ("link", "link"),
    ];
    for (name, _) in cases.into_iter().chain([("a", ""), ("b.tmp", "")]) {
        fixture.write(name, u64::from(name != "a.empty"), -10);
    }
    fixture.folder("folder");
    fixture.insert("link", attributes(FileType::Link, 1, 1, 1));
    let scan = fixture.scan().await;
    assert_eq!(
        (names(&scan.files), scan.ignored.count),
        (vec!["a".to_owned(), "b.tmp".to_owned()], 9)
    );
    for (name, reason) in cases {
        let noted = scan
            .ignored
            .files
            .iter()
            .find(|file| file.path.file_name() == Some(name.as_bytes()));
        assert!(noted.unwrap().reason.contains(reason), "{noted:?}");
    }
}

#[tokio::test]
async fn retention_spares_recent_arrivals_and_files_without_a_time() {
    let fixture = Fixture::new(json!({"mode": "retention", "source": {"min_age": "1m", "order": "name"}}));
    fixture.write("old", 1, -61);
    fixture.write("old.part", 1, -61);
    fixture.write("young", 1, -59);
    fixture.insert("preserved", attributes(FileType::File, 1, 1, START - 10_000));
    fixture.insert("no-time", attributes(FileType::File, 1, 0, 0));
    assert_eq!(fixture.ready().await, ["old", "old.part"]);
}

#[tokio::test]
async fn hostile_listings_end_and_stay_inside_the_source() {
    for (folder, problem) in [("endless", "entries"), ("loop", "levels"), ("denied", "denies")] {
        let fixture = Fixture::new(json!({"source": {"recursive": true}}));
        fixture.folder(folder);
        fixture.write("good", 1, -10);
        for name in [
            "",
            ".",
            "..",
            "../x",
            "/etc/passwd",
            "a\0b",
            ".Argosy-Staging",
            &"x".repeat(256),
        ] {
            for file_type in [FileType::File, FileType::Folder] {
                let name = format!("{name}{}", if file_type == FileType::File { "" } else { "/" });
                fixture
                    .tree
                    .0
                    .lock()
                    .insert((path("/in"), name.into()), attributes(file_type, 1, 1, 1));
            }
        }
        let scan = fixture.scan().await;
        assert_eq!(names(&scan.files), ["good"]);
        assert!(scan.problem.unwrap().contains(problem), "{folder}");
    }
    let scan = async |path| {
        Fixture::new(json!({"source": {"path": path}}))
            .selector
            .scan(&|_| false)
            .await
    };
    let missing = scan("/missing").await.unwrap();
    assert!(!missing.is_complete() && missing.problem.is_none());
    assert_eq!(
        scan("/denied").await.unwrap_err().source,
        StorageError::file_system_denied()
    );
}

#[tokio::test]
async fn a_server_without_listings_is_asked_for_each_name() {
    let source = |include| {
        Fixture::of_kind(
            SourceKind::Unlisted,
            json!({"source": {"include": include, "stable_for": "0"}}),
        )
    };
    let fixture = source(["a.csv", "b.csv"]);
    fixture.write("a.csv", 1, 0);
    assert_eq!(fixture.ready().await, ["a.csv"]);
    let error = source(["a.csv", "*.pdf"]).selector.scan(&|_| false).await.unwrap_err();
    assert!(matches!(error.source, StorageError::Unsupported(_)));
}

#[test]
fn names_stay_inside_the_destination() {
    for (mut destination, source, output, expected) in [
        (json!({}), "eu/x_a.csv", "x_a.csv", Some("/out/eu/x_a.csv")),
        (json!({}), "eu/x_a.zip", "/sub/b", Some("/out/eu/sub/b")),
        (json!({"flatten": true}), "eu/x_a.zip", "/sub/b", Some("/out/b")),
        (
            json!({"name": "{1}/{date}{ext}"}),
            "x_a.csv",
            "x_a.pgp",
            Some("/out/x/2026-01-04.pgp"),
        ),
        (json!({"name": "{1}/{name}"}), ".._a", ".._a", None),
        (json!({"name": ".{1}"}), "argosy-aside-1_a", "a", None),
        (json!({}), "x_a.zip", "../b", None),
        (json!({}), "x_a.exe.", "x_a.exe.", Some("/out/x_a.exe%2E")),
        (json!({}), "x_a.exe%2E", "x_a.exe%2E", Some("/out/x_a.exe%252E")),
        (json!({}), "c:/x_a.zip", "..\\b", Some("/out/c%3A/..%5Cb")),
        (json!({"name": "{1}/{name}"}), "NUL_a", "a", Some("/out/%4EUL/a")),
    ] {
        destination["storage"] = json!("files");
        destination["path"] = json!("/out");
        let fields = json!({"source": {"regex": "(.*)_.*", "recursive": true}, "destinations": [destination], "time_zone": "America/Lima"});
        let fixture = Fixture::new(fields);
        let transfer = &fixture.transfer;
        let file = fixture.write(source, 1, 0);
        let regex = fixture.selector.regex.as_ref();
        let context = NameContext::at(UnixMillis(START));
        let result = Namer {
            allows_unsafe_names: false,
            transfer,
            regex,
        }
        .target(&transfer.destinations[0], &file, output.as_bytes(), context);
        assert_eq!(result.ok(), expected.map(path), "{source}");
    }
}

#[tokio::test]
async fn survey_dates_a_remote_file_with_a_preserved_time_after_the_previous_survey() {
    let fixture = Fixture::of_kind(SourceKind::Remote, json!({"source": {}}));
    let survey = async || {
        let mut seconds = Vec::new();
        let mut visit = |file: &SourceFile| seconds.push((file.arrived.0 - START) / 1000);
        fixture.selector.survey(&mut visit).await.unwrap();
        seconds
    };
    fixture.write("a", 1, -100);
    assert_eq!(survey().await, [-100]);
    fixture.write("b", 1, -100);
    for seconds in [10, 20] {
        fixture.at(seconds);
        assert_eq!(survey().await, [-100, 0]);
    }
}
