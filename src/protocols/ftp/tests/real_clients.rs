//! FTPS tests with curl, lftp and Python's ftplib. The integration tests run these clients over plain FTP against full
//! clusters.

use std::path::Path;
use std::process::{Output, Stdio};

use argosy_model::catalog::{DataPeer, ServiceKind};
use tokio::process::Command;

use super::fixture::{Fixture, content};

const KINDS: [ServiceKind; 2] = [ServiceKind::Ftps, ServiceKind::FtpsImplicit];

async fn run(mut command: Command) -> Output {
    command.stdin(Stdio::null()).kill_on_drop(true);
    command.output().await.unwrap()
}

#[track_caller]
fn assert_success(output: &Output) {
    let combined = [&output.stdout[..], &output.stderr[..]].concat();
    assert!(
        output.status.success(),
        "{} {}",
        output.status,
        String::from_utf8_lossy(&combined)
    );
}

fn curl(fixture: &Fixture, kind: ServiceKind, name: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--insecure", "--max-time", "60"]);
    command.args(["--user", "alice:secret"]).args(arguments);
    let scheme = if kind == ServiceKind::Ftps { "ftp" } else { "ftps" };
    if kind == ServiceKind::Ftps {
        command.arg("--ssl-reqd");
    }
    command.arg(format!("{scheme}://{}/{name}", fixture.address()));
    command
}

fn path(folder: &Path, name: &str) -> String {
    folder.join(name).display().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs curl"]
async fn curl_transfers_resumes_and_lists_over_ftps() {
    for kind in KINDS {
        let fixture = Fixture::new(kind, |_| {});
        let local = tempfile::tempdir().unwrap();
        let data = content(3_000_001);
        let local = local.path();
        std::fs::write(local.join("whole"), &data).unwrap();
        std::fs::write(local.join("part"), &data[..1_000_000]).unwrap();
        assert_success(&run(curl(&fixture, kind, "f", &["-T", &path(local, "whole")])).await);
        assert!(fixture.read_file("f").unwrap() == data, "uploaded content differs");
        assert_success(&run(curl(&fixture, kind, "f", &["-o", &path(local, "back")])).await);
        assert!(
            std::fs::read(local.join("back")).unwrap() == data,
            "downloaded content differs"
        );
        assert_success(&run(curl(&fixture, kind, "f", &["-C", "-", "-o", &path(local, "part")])).await);
        assert!(
            std::fs::read(local.join("part")).unwrap() == data,
            "content differs after a resumed download"
        );
        fixture.write_file("g", &data[..1_000_000]);
        assert_success(&run(curl(&fixture, kind, "g", &["-C", "-", "-T", &path(local, "whole")])).await);
        assert!(
            fixture.read_file("g").unwrap() == data,
            "content differs after a resumed upload"
        );
        let listed = run(curl(&fixture, kind, "", &[])).await;
        assert_success(&listed);
        assert!(String::from_utf8_lossy(&listed.stdout).contains("3000001"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs lftp"]
async fn lftp_mirrors_both_ways_over_ftps() {
    for kind in KINDS {
        let fixture = Fixture::new(kind, |_| {});
        let local = tempfile::tempdir().unwrap();
        let from = local.path().join("from");
        std::fs::create_dir_all(from.join("a/b")).unwrap();
        for number in 0..30_u32 {
            std::fs::write(from.join(format!("a/b/{number}")), content(number * 10_000)).unwrap();
        }
        let scheme = if kind == ServiceKind::Ftps { "ftp" } else { "ftps" };
        let address = fixture.address();
        let commands = format!(
            "set net:max-retries 1; set net:timeout 20; set cmd:fail-exit yes; set ssl:verify-certificate no; \
             set ftp:ssl-force yes; set ftp:ssl-protect-data yes; open -u alice,secret {scheme}://{address}; \
             mirror -R --parallel=3 {} /up; mirror --parallel=3 /up {}; bye",
            path(local.path(), "from"),
            path(local.path(), "back")
        );
        let mut lftp = Command::new("lftp");
        lftp.args(["--norc", "-c", &commands]);
        assert_success(&run(lftp).await);
        for number in 0..30_u32 {
            let content = content(number * 10_000);
            assert!(
                fixture.read_file(&format!("up/a/b/{number}")).unwrap() == content,
                "uploaded file {number} differs"
            );
            let downloaded = local.path().join(format!("back/a/b/{number}"));
            assert!(
                std::fs::read(downloaded).unwrap() == content,
                "downloaded file {number} differs"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Python"]
async fn ftplib_resumes_control_session_under_both_policies() {
    for (kind, peer) in KINDS
        .into_iter()
        .flat_map(|kind| [(kind, DataPeer::SameAddress), (kind, DataPeer::Resumed)])
    {
        let fixture = Fixture::new(kind, |service| service.ftp.data_peer = peer);
        let address = fixture.address();
        let script = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../..")).join("tests/clients/ftp.py");
        let protocol = if kind == ServiceKind::Ftps {
            "ftps"
        } else {
            "ftps-implicit"
        };
        let mut python = Command::new("python3");
        python
            .arg(script)
            .args([&address.ip().to_string(), &address.port().to_string()]);
        python.args(["alice", "secret", protocol, "/d"]);
        assert_success(&run(python).await);
    }
}
