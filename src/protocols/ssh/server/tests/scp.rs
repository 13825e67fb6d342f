//! Tests of the legacy SCP protocol: the resulting files, the session's protocol name, and interrupted copies.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;

use argosy_model::units::ByteSize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;
use tokio::time::timeout;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

impl Fixture {
    fn storage_path(&self, name: &str) -> PathBuf {
        self.path().join("files").join(name)
    }

    fn write_file(&self, path: &Path, content: &[u8], mode: u32) {
        std::fs::write(path, content).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }

    /// Returns the number of staged uploads.
    fn staged_count(&self) -> usize {
        let Ok(accounts) = std::fs::read_dir(self.storage_path(".argosy-staging")) else {
            return 0;
        };
        accounts
            .map(|account| std::fs::read_dir(account.unwrap().path()).unwrap().count())
            .sum()
    }

    /// Runs `scp -O` with `args`.
    async fn copy(&self, args: &[&str]) -> Output {
        let mut command = self.client("scp", "alice");
        command.args(["-O", "-q"]).args(args);
        timeout(TIMEOUT, command.output()).await.unwrap().unwrap()
    }

    /// Spawns `command` over `ssh` with piped standard streams.
    fn spawn_command(&self, command: &str) -> Child {
        let mut ssh = self.client("ssh", "alice");
        ssh.args(["127.0.0.1", command]);
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        ssh.spawn().unwrap()
    }

    /// Starts `scp -t`, announces a file of 1,000,000 bytes, and sends the first half.
    async fn start_partial_upload(&self) -> Child {
        let mut child = self.spawn_command("scp -t f");
        assert_eq!(read_byte(&mut child).await, Some(0), "the server should be ready");
        send(&mut child, b"C0644 1000000 f\n").await;
        assert_eq!(read_byte(&mut child).await, Some(0), "the record should be accepted");
        send(&mut child, &vec![b'x'; 500_000]).await;
        child
    }
}

async fn send(child: &mut Child, bytes: &[u8]) {
    let stdin = child.stdin.as_mut().unwrap();
    stdin.write_all(bytes).await.unwrap();
    stdin.flush().await.unwrap();
}

/// Reads the next byte of the child's standard output. Returns `None` at EOF.
async fn read_byte(child: &mut Child) -> Option<u8> {
    let stdout = child.stdout.as_mut().unwrap();
    timeout(TIMEOUT, stdout.read_u8()).await.unwrap().ok()
}

#[track_caller]
fn assert_success(output: &Output) {
    assert!(output.status.success(), "{}", output_text(output));
}

/// Matches the behavior of OpenSSH's scp as the server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn replaced_file_keeps_mode_unless_client_preserves() {
    let fixture = Fixture::new();
    let local = fixture.path().join("local");
    fixture.write_file(&local, b"new content", 0o751);
    let time = std::time::SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    let times = std::fs::FileTimes::new().set_modified(time).set_accessed(time);
    std::fs::File::options()
        .write(true)
        .open(&local)
        .unwrap()
        .set_times(times)
        .unwrap();
    for (flags, old_mode, mode, has_client_mtime) in [
        (&[][..], Some(0o640), 0o640, false),
        (&["-p"], Some(0o640), 0o751, true),
        (&["-p"], None, 0o751, true),
        (&[], None, 0o751, false),
    ] {
        let target = fixture.storage_path("f");
        let _ = std::fs::remove_file(&target);
        if let Some(mode) = old_mode {
            fixture.write_file(&target, b"old", mode);
        }
        let args = [flags, &["local", "127.0.0.1:f"]].concat();
        assert_success(&fixture.copy(&args).await);
        let metadata = std::fs::metadata(&target).unwrap();
        assert_eq!(std::fs::read(&target).unwrap(), b"new content");
        assert_eq!(metadata.mode() & 0o7777, mode, "{flags:?} over {old_mode:?}");
        assert_eq!(
            metadata.mtime() == 1_000_000_000,
            has_client_mtime,
            "{flags:?} over {old_mode:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn existing_folder_keeps_mode_unless_client_preserves() {
    let fixture = Fixture::new();
    std::fs::create_dir(fixture.path().join("d")).unwrap();
    fixture.write_file(&fixture.path().join("d/f"), b"content", 0o644);
    let mode = |path: PathBuf| std::fs::metadata(path).unwrap().mode() & 0o7777;
    // On the storage, the owner keeps write access to a folder.
    std::fs::set_permissions(fixture.path().join("d"), std::fs::Permissions::from_mode(0o555)).unwrap();
    for (flags, old_mode, expected) in [
        (&["-r"][..], Some(0o750), 0o750),
        (&["-r", "-p"], Some(0o750), 0o755),
        (&["-r"], None, 0o755),
    ] {
        let target = fixture.storage_path("d");
        let _ = std::fs::set_permissions(&target, std::fs::Permissions::from_mode(0o755));
        let _ = std::fs::remove_dir_all(&target);
        if let Some(mode) = old_mode {
            std::fs::create_dir(&target).unwrap();
            std::fs::set_permissions(&target, std::fs::Permissions::from_mode(mode)).unwrap();
        }
        let args = [flags, &["d", "127.0.0.1:"]].concat();
        assert_success(&fixture.copy(&args).await);
        assert_eq!(mode(target.clone()), expected, "{flags:?} over {old_mode:?}");
        assert_eq!(std::fs::read(target.join("f")).unwrap(), b"content");
    }
}

/// Systems that limit names by characters rather than bytes can send such a name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn rejects_overlong_name_and_continues() {
    let fixture = Fixture::new();
    let mut child = fixture.spawn_command("scp -r -t .");
    assert_eq!(read_byte(&mut child).await, Some(0), "the server should be ready");
    send(&mut child, format!("C0644 1 {}\n", "é".repeat(128)).as_bytes()).await;
    assert_eq!(read_byte(&mut child).await, Some(1), "the name should be rejected");
    while !matches!(read_byte(&mut child).await, Some(b'\n') | None) {}
    send(&mut child, b"C0644 1 f\n").await;
    assert_eq!(
        read_byte(&mut child).await,
        Some(0),
        "the next record should be accepted"
    );
    send(&mut child, b"x\0").await;
    assert_eq!(read_byte(&mut child).await, Some(0), "the file should be stored");
    child.stdin = None;
    let status = timeout(TIMEOUT, child.wait()).await.unwrap().unwrap();
    assert_eq!(status.code(), Some(1));
    assert_eq!(std::fs::read(fixture.storage_path("f")).unwrap(), b"x");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn session_protocol_follows_first_request() {
    let fixture = Fixture::new();
    let protocol_of = |fixture: &Fixture| fixture.registry.list().first().map(|session| session.protocol());
    let mut copy = fixture.start_partial_upload().await;
    assert_eq!(protocol_of(&fixture), Some("scp"));
    copy.kill().await.unwrap();
    fixture
        .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
        .await;
    for (command, protocol) in [("sha256sum", "exec"), ("scp -t f", "scp")] {
        let mut child = fixture.spawn_command(command);
        fixture
            .wait_until(command, |fixture| protocol_of(fixture) == Some(protocol))
            .await;
        child.kill().await.unwrap();
        fixture
            .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
            .await;
    }
    let mut sftp = fixture.client("sftp", "alice");
    let sftp = sftp.arg("127.0.0.1").stdin(Stdio::piped()).stdout(Stdio::null());
    let _sftp = sftp.spawn().unwrap();
    fixture
        .wait_until("sftp", |fixture| protocol_of(fixture) == Some("sftp"))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn full_disk_is_reported_and_nothing_is_published() {
    for keep in [true, false] {
        let fixture = Fixture::new();
        fixture.update_view(|view| {
            let mut spec = view.storages.get("disk").unwrap().spec.clone();
            spec.keep_partial_uploads = keep;
            view.storages.insert(name("disk"), object("disk", spec));
        });
        std::fs::write(fixture.storage_path("f"), b"before").unwrap();
        let mut child = fixture.start_partial_upload().await;
        fixture.disk_full.store(true, Ordering::SeqCst);
        send(&mut child, &vec![b'x'; 500_000]).await;
        send(&mut child, b"\0").await;
        let reply = read_byte(&mut child).await;
        child.stdin = None;
        let output = timeout(TIMEOUT, child.wait_with_output()).await.unwrap().unwrap();
        assert_eq!(reply, Some(1), "{}", output_text(&output));
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(stdout.contains("No space left"), "{stdout}");
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(std::fs::read(fixture.storage_path("f")).unwrap(), b"before");
        fixture
            .wait_until("staged uploads are cleaned up", |fixture| {
                fixture.staged_count() <= usize::from(keep)
            })
            .await;
        fixture.disk_full.store(false, Ordering::SeqCst);
        std::fs::write(fixture.path().join("local"), b"after").unwrap();
        assert_success(&fixture.copy(&["local", "127.0.0.1:f"]).await);
        assert_eq!(std::fs::read(fixture.storage_path("f")).unwrap(), b"after");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn rejects_upload_up_front_without_free_space() {
    let fixture = Fixture::new();
    fixture.update_view(|view| {
        let mut spec = view.storages.get("disk").unwrap().spec.clone();
        spec.posix_mut().reserve = ByteSize(u64::MAX / 2);
        view.storages.insert(name("disk"), object("disk", spec));
    });
    std::fs::write(fixture.path().join("local"), b"content").unwrap();
    let output = fixture.copy(&["local", "127.0.0.1:f"]).await;
    assert!(
        !output.status.success() && output_text(&output).contains("No space left"),
        "{}",
        output_text(&output)
    );
    assert_eq!((fixture.storage_path("f").exists(), fixture.staged_count()), (false, 0));
}

/// curl (through libssh2) and phpseclib send EOF instead of the final status byte. Both consider the copy successful
/// regardless of the exit status.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn publishes_complete_file_on_eof_without_status() {
    let fixture = Fixture::new();
    for (sent, published) in [(&b"abc"[..], true), (b"ab", false), (b"abc\x01it broke\n", false)] {
        let _ = std::fs::remove_file(fixture.storage_path("f"));
        let mut child = fixture.spawn_command("scp -t f");
        assert_eq!(read_byte(&mut child).await, Some(0), "the server should be ready");
        send(&mut child, b"C0644 3 f\n").await;
        assert_eq!(read_byte(&mut child).await, Some(0), "the record should be accepted");
        send(&mut child, sent).await;
        drop(child.stdin.take());
        let status = timeout(TIMEOUT, child.wait()).await.unwrap().unwrap();
        assert_eq!(status.success(), published, "{sent:?}");
        assert_eq!(fixture.storage_path("f").exists(), published, "{sent:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn disabling_account_aborts_copy_without_publishing() {
    let fixture = Fixture::new();
    let mut child = fixture.start_partial_upload().await;
    fixture.update_view(|view| {
        let mut spec = view.accounts.get("alice").unwrap().spec.clone();
        spec.enabled = false;
        view.accounts.insert(name("alice"), object("alice", spec));
    });
    // Revalidate the session as the reconciler does.
    let session = fixture.registry.list().remove(0);
    let revalidated = argosy_auth::revalidate_session(&fixture.view.lock().clone(), &session, "node-1", UnixMillis(0));
    session.close(revalidated.unwrap_err());
    let status = timeout(TIMEOUT, child.wait()).await.unwrap().unwrap();
    assert!(!status.success());
    fixture
        .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
        .await;
    assert!(!fixture.storage_path("f").exists(), "the partial upload was published");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn drain_waits_for_copy_until_deadline() {
    for (drain_secs, completes) in [(60, true), (1, false)] {
        let mut fixture = Fixture::new();
        let mut child = fixture.start_partial_upload().await;
        let remaining = fixture.listener.take().unwrap().stop().await;
        remaining.drain(Duration::from_secs(drain_secs));
        if completes {
            send(&mut child, &vec![b'x'; 500_000]).await;
            send(&mut child, b"\0").await;
            assert_eq!(read_byte(&mut child).await, Some(0), "the file should be stored");
            child.stdin = None;
        }
        let output = timeout(TIMEOUT, child.wait_with_output()).await.unwrap().unwrap();
        assert_eq!(output.status.success(), completes, "{}", output_text(&output));
        timeout(TIMEOUT, remaining.closed()).await.unwrap();
        let stored = std::fs::read(fixture.storage_path("f")).ok();
        assert_eq!(stored.map(|stored| stored.len()), completes.then_some(1_000_000));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn drain_lets_slow_client_finish_download() {
    let mut fixture = Fixture::new();
    // The rest of the record, the content and the final status byte add up to 38 chunks, which all fit in the client's
    // window.
    fixture.write_file(&fixture.storage_path("f"), &vec![b'x'; 1_899_984], 0o644);
    let mut child = fixture.spawn_command("scp -f f");
    send(&mut child, &[0; 2]).await;
    assert_eq!(read_byte(&mut child).await, Some(b'C'), "expected a file record");
    let remaining = fixture.listener.take().unwrap().stop().await;
    remaining.drain(Duration::from_secs(60));
    let mut chunk = vec![0; 50_000];
    for _ in 0..38 {
        let stdout = child.stdout.as_mut().unwrap();
        let read = timeout(TIMEOUT, stdout.read_exact(&mut chunk)).await;
        read.unwrap().unwrap();
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
    send(&mut child, b"\0").await;
    let output = timeout(TIMEOUT, child.wait_with_output()).await.unwrap().unwrap();
    assert_success(&output);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full: makes 200,000 lookups"]
async fn rejects_glob_that_needs_too_many_lookups_full_tier() {
    let fixture = Fixture::new();
    for number in 0..2_000 {
        fixture.write_file(&fixture.storage_path(&number.to_string()), b"", 0o644);
    }
    let command = format!("md5sum *{}", "/.".repeat(110));
    let output = fixture.spawn_command(&command).wait_with_output();
    // This takes 200,000 lookups, on a machine shared with other tests.
    let output = timeout(TIMEOUT * 4, output).await.unwrap().unwrap();
    assert_eq!(output.status.code(), Some(1), "the pattern should be rejected");
    assert!(
        output_text(&output).contains("scanning more than"),
        "{}",
        output_text(&output)
    );
}

/// This happens when one of several downloads over a shared connection (`ControlMaster`) is aborted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn aborted_download_does_not_block_other_channels() {
    let fixture = Fixture::new();
    fixture.write_file(&fixture.storage_path("f"), &vec![b'x'; 50_000_000], 0o644);
    let shared = |args: &[&str]| {
        let mut ssh = fixture.client("ssh", "alice");
        ssh.args(["-S", "shared"]).args(args);
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        ssh.spawn().unwrap()
    };
    let _connection = shared(&["-M", "-N", "127.0.0.1"]);
    fixture
        .wait_until("the control socket exists", |fixture| {
            fixture.path().join("shared").exists()
        })
        .await;
    let mut aborted = shared(&["127.0.0.1", "scp -f f"]);
    send(&mut aborted, &[0; 3]).await;
    // The output is never read, so the window soon fills up.
    tokio::time::sleep(Duration::from_secs(1)).await;
    aborted.kill().await.unwrap();
    let other = shared(&["127.0.0.1", "md5sum"]).wait_with_output();
    let other = timeout(TIMEOUT, other).await.unwrap().unwrap();
    assert_success(&other);
    assert_eq!(fixture.registry.count(), 1);
}
