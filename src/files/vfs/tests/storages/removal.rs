//! Tests for moving and deleting the folders of a deleted partner.

use argosy_node::jobs::JobError;

use crate::removal::sweep::{Fence, Sweep};
use crate::tests::fixture::{Fixture, User, path};

struct Allows(bool);

#[argosy_util::task::dyn_async]
impl Fence for Allows {
    async fn check(&self) -> Result<(), JobError> {
        if self.0 { Ok(()) } else { Err("lost".into()) }
    }
}

#[tokio::test]
async fn repeated_move_loses_nothing_and_deletion_follows_no_link() {
    let fixture = Fixture::new();
    for (file, content) in [
        ("acme/copied", "1"),
        ("acme/differs", "2"),
        ("acme/sub/new", "3"),
        (".argosy-removed/copied", "1"),
        (".argosy-removed/differs", "4"),
        ("other/file", "5"),
    ] {
        std::fs::create_dir_all(fixture.on_disk(file).parent().unwrap()).unwrap();
        std::fs::write(fixture.on_disk(file), content).unwrap();
    }
    std::os::unix::fs::symlink("../../other", fixture.on_disk("acme/sub/link")).unwrap();
    let vfs = fixture.node(2);
    let storage = (vfs.inner.view)().storages.get("disk").unwrap().clone();
    let mut sweep = Sweep {
        files: vfs.for_job("test", &storage),
        fence: &Allows(false),
    };
    let home = path("/alice/acme");
    let kept = path("/alice/.argosy-removed");
    assert!(sweep.clear(&home, None).await.is_err());

    sweep.fence = &Allows(true);
    assert!(sweep.clear(&home, Some(&kept)).await.unwrap());
    assert!(!sweep.clear(&home, Some(&kept)).await.unwrap());
    let entries = std::fs::read_dir(fixture.on_disk(".argosy-removed")).unwrap();
    let mut contents = Vec::from_iter(entries.filter_map(|entry| std::fs::read_to_string(entry.unwrap().path()).ok()));
    contents.sort();
    assert_eq!(contents, ["1", "2", "4"]);
    assert!(fixture.on_disk(".argosy-removed/sub/new").exists());
    assert_eq!(User::alice(&fixture).names("/").await.len(), 1);

    assert!(sweep.clear(&kept, None).await.unwrap());
    assert!(!fixture.on_disk(".argosy-removed").exists());
    assert!(fixture.on_disk("other/file").exists());
}

#[tokio::test]
async fn tree_with_overlong_paths_is_deleted() {
    let fixture = Fixture::new();
    let top = fixture.on_disk("acme");
    let outer = fixture.on_disk("outer");
    std::fs::create_dir_all(&top).unwrap();
    std::fs::write(top.join("file"), "1").unwrap();
    for _ in 0..20 {
        std::fs::create_dir(&outer).unwrap();
        std::fs::rename(&top, outer.join("x".repeat(250))).unwrap();
        std::fs::rename(&outer, &top).unwrap();
    }
    let vfs = fixture.node(2);
    let storage = (vfs.inner.view)().storages.get("disk").unwrap().clone();
    let sweep = Sweep {
        files: vfs.for_job("test", &storage),
        fence: &Allows(true),
    };
    assert!(sweep.clear(&path("/alice/acme"), None).await.unwrap());
    assert!(!top.exists());
}
