use argosy_model::catalog::fields::pattern::{Scope, Syntax};
use argosy_model::catalog::{Grant, GrantScope, Operation, Operations, Pattern};
use argosy_model::path::VirtualPath;

use super::fixture::Fixture;
use crate::limits::MAX_SORTED_ENTRIES;

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creates_renames_and_removes_folders() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    for (line, code, fragment) in [
        ("PWD", 257, "\"/\""),
        ("MKD a \"b\"", 257, "\"/a \"\"b\"\"\""),
        ("MKD a \"b\"", 550, "exists"),
        ("CWD a \"b\"", 250, "/a "),
        ("PWD", 257, "\"/a \"\"b\"\"\""),
        ("CWD missing", 550, "No such"),
        ("CWD ", 250, "\"/a \"\"b\"\"\""),
        ("CDUP", 250, "\"/\""),
        ("RMD missing", 550, "No such"),
        ("RNFR missing", 550, "No such"),
        ("RNFR a \"b\"", 350, "RNTO"),
        ("RNTO d", 250, "Rename successful"),
        ("MKD d/e", 257, "/d/e"),
        ("RMD d", 550, "not empty"),
        ("RMD d/e", 250, "removed"),
        ("DELE d", 550, "is a folder"),
        ("RMD d", 250, "removed"),
        ("DELE missing", 550, "No such"),
        ("CWD ../../../..", 250, "\"/\""),
    ] {
        let (actual_code, text) = client.command(line).await;
        assert!(actual_code == code && text.contains(fragment), "{line}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_and_sets_file_metadata() {
    let fixture = Fixture::plain();
    fixture.write_file("f g", b"content\n");
    let mut client = fixture.alice().await;
    for (line, code, fragment) in [
        ("SIZE f g", 213, "213 8"),
        ("SIZE missing", 550, "No such"),
        ("MDTM 20190102030405 f g", 213, "Modify=20190102030405; /f g"),
        ("MDTM f g", 213, "213 20190102030405"),
        ("MDTM 20190102030405 missing", 550, "No such"),
        ("MDTM 20190102030405", 550, "No such"),
        ("MFMT 20200102030405 f g", 213, "Modify=20200102030405; /f g"),
        ("MDTM f g", 213, "213 20200102030405"),
        ("SITE CHMOD 600 f g", 200, "mode"),
        (
            "MLST f g",
            250,
            " type=file;size=8;modify=20200102030405;UNIX.mode=0600; /f g",
        ),
        ("OPTS MLST size;", 200, "MLST OPTS size;"),
        ("MLST f g", 250, " size=8; /f g"),
        (
            "SITE UTIME f g 20210102030405 20210102030406 20210102030407 UTC",
            200,
            "times",
        ),
        ("MDTM f g", 213, "20210102030406"),
        ("SITE UTIME 202201020304 f g", 200, "times"),
        ("MDTM f g", 213, "20220102030400"),
        (
            "HASH f g",
            213,
            "SHA-256 0-7 434728a410a78f56fc1b5899c3593436e61ab0c731e9072d95e96db290205e53 /f g",
        ),
        ("OPTS HASH SHA-1", 200, "SHA-1"),
        (
            "HASH f g",
            213,
            "SHA-1 0-7 7fe70820e08a1aac0ef224d9c66ab66831cc4ab1 /f g",
        ),
        ("OPTS HASH MD5", 200, "MD5"),
        ("HASH f g", 213, "MD5 0-7 f75b8179e4bbe7e2b4a074dcef62de95 /f g"),
        (
            "XSHA256 f g",
            250,
            "434728A410A78F56FC1B5899C3593436E61AB0C731E9072D95E96DB290205E53",
        ),
        ("XMD5 \"f g\" 0 8", 250, "F75B8179E4BBE7E2B4A074DCEF62DE95"),
        ("HASH missing", 550, "No such"),
        ("STAT f g", 213, "f g"),
        ("STAT missing", 550, "No such"),
        ("FEAT", 211, "\n REST STREAM\n"),
        ("FEAT", 211, "\n HASH SHA-256;SHA-512;SHA-1;MD5*\n"),
        ("FEAT", 211, "\n MLST type;perm;size*;modify;UNIX.mode;UNIX.owner;\n"),
    ] {
        let (actual_code, text) = client.command(line).await;
        assert!(actual_code == code && text.contains(fragment), "{line}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mdtm_prefers_existing_file_over_setting_time() {
    let fixture = Fixture::plain();
    fixture.write_file("f", b"");
    fixture.write_file("20190102030405 f", b"");
    let mut client = fixture.alice().await;
    for (line, expected) in [
        ("MFMT 20200102030405 f", "213 Modify=20200102030405; /f"),
        (
            "MFMT 20210102030405 20190102030405 f",
            "213 Modify=20210102030405; /20190102030405 f",
        ),
        ("MDTM 20190102030405 f", "213 20210102030405"),
        ("MDTM f", "213 20200102030405"),
    ] {
        assert_eq!(client.command(line).await, (213, expected.to_owned()), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_folder_in_every_format() {
    let fixture = Fixture::plain();
    fixture.write_file("a.txt", b"abc");
    fixture.write_file("b.csv", b"");
    std::fs::create_dir(fixture.disk_path("d")).unwrap();
    std::os::unix::fs::symlink("a.txt", fixture.disk_path("l")).unwrap();
    let mut client = fixture.alice().await;
    let mut lines = async |line: &str| {
        let (code, listed) = client.download(line).await;
        let mut lines: Vec<String> = text(listed).lines().map(str::to_owned).collect();
        lines.sort();
        (code, lines)
    };
    let names = ["a.txt", "b.csv", "d", "l"].map(str::to_owned).to_vec();
    assert_eq!(lines("NLST").await, (226, names.clone()));
    assert_eq!(lines("NLST *.txt").await, (226, vec!["a.txt".to_owned()]));
    assert_eq!(lines("NLST *.none").await, (226, Vec::new()));
    assert_eq!(lines("NLST missing").await.0, 550);
    let (code, listed) = lines("LIST -la").await;
    assert_eq!((code, listed.len()), (226, 4));
    assert!(
        listed
            .iter()
            .any(|line| line.starts_with("-rw") && line.ends_with(" a.txt")),
        "{listed:?}"
    );
    assert!(
        listed.iter().any(|line| line.starts_with('d') && line.ends_with(" d")),
        "{listed:?}"
    );
    assert!(
        listed
            .iter()
            .any(|line| line.starts_with('l') && line.ends_with(" l -> a.txt")),
        "{listed:?}"
    );
    assert_eq!(lines("LIST a.txt").await.1.len(), 1);
    let (code, listed) = lines("MLSD").await;
    assert_eq!((code, listed.len()), (226, 4));
    assert!(
        listed
            .iter()
            .any(|line| line.starts_with("type=file;size=3;") && line.ends_with(" a.txt"))
    );
    assert_eq!(lines("MLSD missing").await.0, 550);
    assert_eq!(lines("MLSD a.txt").await.0, 501);
    assert_eq!(lines("LIST d").await, (226, Vec::new()));
    let many: Vec<String> = (0..2_000).map(|number| format!("file-{number:05}")).collect();
    for name in &many {
        std::fs::write(fixture.disk_path("d").join(name), "").unwrap();
    }
    let expected: Vec<String> = many.iter().map(|name| format!("d/{name}")).collect();
    assert_eq!(lines("NLST d").await, (226, expected));
}

/// The expected results are those of vsftpd 3.0.3, without `.` and `..`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listings_are_sorted_and_follow_ls_options() {
    let fixture = Fixture::plain();
    for (name, seconds) in [("c.txt", 2), ("a.txt", 3), (".hidden", 4), ("b.csv", 1)] {
        let file = std::fs::File::create(fixture.disk_path(name)).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds))
            .unwrap();
    }
    std::fs::create_dir(fixture.disk_path("d")).unwrap();
    let mut client = fixture.alice().await;
    for (line, expected) in [
        ("NLST", "a.txt b.csv c.txt d"),
        ("NLST -a", ".hidden a.txt b.csv c.txt d"),
        ("NLST -r", "d c.txt b.csv a.txt"),
        ("NLST -t", "d a.txt c.txt b.csv"),
        ("NLST -rt *.txt", "c.txt a.txt"),
        ("NLST -F -R", "a.txt b.csv c.txt d/"),
        ("NLST *", "a.txt b.csv c.txt d"),
        ("NLST .*", ".hidden"),
        ("NLST .hidden", ".hidden"),
        ("NLST {a,c}.txt", "a.txt c.txt"),
    ] {
        let listed = text(client.download(line).await.1);
        assert_eq!(listed.lines().collect::<Vec<_>>().join(" "), expected, "{line}");
    }
    let long = " 1 alice    alice             0 Jan  1  1970 b.csv";
    for line in ["LIST *.csv", "NLST -l *.csv"] {
        let listed = text(client.download(line).await.1);
        assert!(
            listed.starts_with("-rw") && listed.trim_end().ends_with(long),
            "{line}: {listed}"
        );
    }
    let status = client.command("STAT /").await.1;
    assert!(status.contains("\n-rw") && status.contains(" .hidden\n"), "{status}");
    assert!(text(client.download("MLSD").await.1).contains(" .hidden\r\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_listing_is_complete_but_cannot_be_sorted() {
    let fixture = Fixture::plain();
    let count = MAX_SORTED_ENTRIES + 1_000;
    for number in 0..count {
        fixture.write_file(&number.to_string(), b"");
    }
    let mut client = fixture.alice().await;
    assert_eq!(text(client.download("NLST").await.1).lines().count(), count);
    assert_eq!(client.download("NLST -t").await.0, 504);
    assert_eq!(client.download("NLST -r [12]").await, (226, b"2\r\n1\r\n".to_vec()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn size_and_transfers_work_without_type_command() {
    let fixture = Fixture::plain();
    let mut client = fixture.client().await;
    assert_eq!(
        (client.code("USER alice").await, client.code("PASS secret").await),
        (331, 230)
    );
    assert_eq!(client.upload("STOR f", b"a\r\nb\n").await, 226);
    assert_eq!(client.command("SIZE f").await.1, "213 5");
    assert_eq!(client.download("RETR f").await, (226, b"a\r\nb\n".to_vec()));
    assert_eq!(client.code("TYPE A").await, 200);
    assert_eq!(client.command("SIZE f").await.1, "213 5");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn perm_fact_reflects_account_permissions() {
    let fixture = Fixture::plain();
    fixture.write_file("f", b"");
    std::fs::create_dir(fixture.disk_path("d")).unwrap();
    std::os::unix::fs::symlink("f", fixture.disk_path("l")).unwrap();
    let mut client = fixture.alice().await;
    assert_eq!(client.command("OPTS MLST perm;").await.1, "200 MLST OPTS perm;");
    let mut check = async |expected: [&str; 3], listed: [&str; 3]| {
        for (name, expected) in ["/", "/d", "/f"].into_iter().zip(expected) {
            let (_, reply) = client.command(&format!("MLST {name}")).await;
            assert!(reply.contains(&format!("\n perm={expected}; {name}\n")), "{reply}");
        }
        let (_, lines) = client.download("MLSD").await;
        let lines = text(lines);
        let mut lines: Vec<&str> = lines.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, listed);
    };
    check(
        ["celmp", "cdeflmp", "adfrw"],
        [" l", "perm=adfrw; f", "perm=cdeflmp; d"],
    )
    .await;
    let grant = |path: &str, allow: &[Operation]| Grant {
        scope: GrantScope::Below(VirtualPath::parse(path.as_bytes()).unwrap()),
        allow: allow.iter().copied().collect(),
        deny: Operations::NONE,
    };
    let grants = vec![
        grant("/", &[Operation::List, Operation::Read]),
        grant("/d", &[Operation::Write]),
    ];
    fixture.update_account(|account| account.home.as_mut().unwrap().grants = grants);
    check(["el", "cel", "r"], [" l", "perm=cel; d", "perm=r; f"]).await;
    // With patterns, `perm` is reported by MLST for a single path but omitted from MLSD.
    let denied = Pattern::parse(Syntax::Glob, Scope::FileName, "f*").unwrap();
    fixture.update_service(|service| service.restrictions.files_denied = vec![denied]);
    check(["el", "cel", ""], [" d", " f", " l"]).await;
    fixture.update_service(|service| service.restrictions.files_denied.clear());
    let by_pattern = Grant {
        scope: GrantScope::Matching(Pattern::parse(Syntax::Glob, Scope::Path, "/f*").unwrap()),
        ..grant("/", &[Operation::Delete])
    };
    fixture.update_account(|account| account.grants.push(by_pattern));
    check(["el", "cel", "dr"], [" d", " f", " l"]).await;
}

/// Clients rely on this to implement `mget`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nlst_names_are_valid_retr_arguments() {
    let fixture = Fixture::plain();
    std::fs::create_dir_all(fixture.disk_path("out/day 1")).unwrap();
    for name in ["a.csv", "out/b.csv", "out/day 1/c.csv"] {
        fixture.write_file(name, name.as_bytes());
    }
    let mut client = fixture.alice().await;
    assert_eq!(client.code("CWD out").await, 250);
    for (line, listed_name, file) in [
        ("NLST *.csv", "b.csv", "out/b.csv"),
        ("NLST b.csv", "b.csv", "out/b.csv"),
        ("NLST day 1", "day 1/c.csv", "out/day 1/c.csv"),
        ("NLST -a day 1/", "day 1/c.csv", "out/day 1/c.csv"),
        ("NLST day 1/*.csv", "day 1/c.csv", "out/day 1/c.csv"),
        ("NLST /out/day 1/c.csv", "/out/day 1/c.csv", "out/day 1/c.csv"),
        ("NLST /*.csv", "/a.csv", "a.csv"),
        ("NLST ../*.csv", "../a.csv", "a.csv"),
    ] {
        let (code, listed) = client.download(line).await;
        assert_eq!((code, text(listed)), (226, format!("{listed_name}\r\n")), "{line}");
        let downloaded = client.download(&format!("RETR {listed_name}")).await;
        assert_eq!(downloaded, (226, file.as_bytes().to_vec()), "{line}");
    }
    let (_, listed) = client.download("NLST .").await;
    assert!(text(listed).lines().any(|line| line == "b.csv"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rename_replaces_existing_target() {
    let fixture = Fixture::plain();
    fixture.write_file("f", b"new");
    fixture.write_file("g", b"old");
    let mut client = fixture.alice().await;
    assert_eq!((client.code("RNFR f").await, client.code("RNTO g").await), (350, 250));
    assert_eq!(
        (fixture.read_file("f"), fixture.read_file("g")),
        (None, Some(b"new".to_vec()))
    );
}
