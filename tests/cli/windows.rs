//! `argosy.exe` under Wine. `tests/run --part windows` builds it.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use super::follow::{await_all, await_progress, servers, with_events};
use crate::support::administrator::words;
use crate::support::process::{self, CommandOutput, Process};
use crate::support::{
    Administrator, Cluster, concurrent_guard, eventually, limits, repository_root, target_dir, temp_dir,
};

/// A Windows installation. Its services write what they report to the Event Log to the file `log`.
struct Wine {
    folder: tempfile::TempDir,
    _session: Option<Process>,
}

impl Wine {
    fn start() -> Self {
        let mut wine = Self {
            folder: temp_dir(),
            _session: None,
        };
        // Services inherit the environment and the output of the first program, and end with the last one.
        let mut first = wine.command("wine");
        first
            .args(["cmd", "/c", "echo booted & ping -n 3600 127.0.0.1 >NUL"])
            .env("WINEDEBUG", "-all,+eventlog,fixme+advapi");
        wine._session = Some(Process::start("wine", first, &wine.path("log")));
        eventually("Wine starts", limits::CLIENT, || {
            wine.log().contains("booted").then_some(()).ok_or(wine.log())
        });
        let mut compiler = process::command("x86_64-w64-mingw32-gcc");
        compiler
            .arg("-shared")
            .arg(repository_root().join("tests/clients/bcryptprimitives.c"));
        compiler
            .arg("-o")
            .arg(wine.path("prefix/drive_c/windows/system32/bcryptprimitives.dll"));
        process::run(compiler, b"").assert_ok();
        wine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path("log")).unwrap()).into_owned()
    }

    fn command(&self, program: &str) -> Command {
        let mut command = process::command(program);
        command
            .current_dir(self.folder.path())
            .env("WINEPREFIX", self.path("prefix"));
        command
            .env("WINEDEBUG", "-all")
            .env("WINEDLLOVERRIDES", "mscoree,mshtml=");
        command
    }

    fn run(&self, line: &str) -> CommandOutput {
        let mut command = self.command("wine");
        command.args(words(line));
        process::run(command, b"")
    }

    fn argosy(&self, line: &str, input: &str) -> CommandOutput {
        let mut command = self.command("wine");
        command
            .arg(target_dir().join("windows/x86_64-pc-windows-gnu/debug/argosy.exe"))
            .args(words(line));
        process::run(command, input.as_bytes())
    }

    /// Writes a file as `>` does in Windows PowerShell.
    fn write(&self, name: &str, text: &str) {
        let text = format!("\u{feff}{}\r\n", text.trim_end().replace('\n', "\r\n"));
        std::fs::write(
            self.path(name),
            Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)),
        )
        .unwrap();
    }

    fn add_profile(&self, cluster: &Cluster) {
        self.write(
            "ca.crt",
            &std::fs::read_to_string(cluster.nodes[0].data_dir.join("cluster/ca.crt")).unwrap(),
        );
        self.write("owner.token", &cluster.token);
        let line = format!("profile add prod --use --ca ca.crt --token-stdin{}", servers(cluster));
        self.argosy(&line, &format!("\u{feff}{}\r\n", cluster.token))
            .assert_ok();
    }
}

impl Drop for Wine {
    fn drop(&mut self) {
        let _ = self.command("wineserver").arg("--kill").status();
    }
}

#[test]
#[ignore = "full: needs Wine and a build for Windows"]
fn administers_a_cluster() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let wine = Wine::start();
    let expect = |line: &str, input: &str, expected: &str| {
        let output = wine.argosy(line, input).assert_ok();
        assert!(output.stdout.contains(expected), "{line}: {}", output.combined());
        output.stdout
    };
    for (line, expected) in [("status", "argosy profile add"), ("serve", "build for Linux")] {
        assert!(wine.argosy(line, "").assert_failed().stderr.contains(expected));
    }
    wine.add_profile(&cluster);
    let users = std::fs::read_dir(wine.path("prefix/drive_c/users")).unwrap();
    assert!(
        users
            .flatten()
            .any(|user| user.path().join("AppData/Roaming/argosy/profiles.toml").exists())
    );
    expect("status", "", "n3");
    expect(
        "administrator create anna --role owner --password-stdin",
        "a long p\u{e4}ssword 1\r\n",
        "anna",
    );
    expect(
        "login --user anna --password-stdin",
        "\u{feff}a long p\u{e4}ssword 1\r\n",
        "anna",
    );
    expect("profile whoami", "", "anna (owner)");
    expect(
        "account create alice --home-storage files --password-stdin --wait",
        "another long password\r\n",
        "alice",
    );

    cluster.nodes[0].kill();
    cluster.leader(1);
    let copy = expect("export account alice", "", "alice").replace("alice", "bob");
    wine.write("bob.yaml", &copy);
    expect("apply -f bob.yaml", "", "bob");
    assert_eq!(
        cluster.api(1).get("/api/v1/accounts/bob").assert_ok().json()["name"],
        Value::from("bob")
    );
    cluster.nodes[0].start();
    cluster.wait_ready(0);

    wine.write("passphrase", "a long backup passphrase");
    expect(
        "backup create cluster.backup --backup-passphrase-file passphrase",
        "",
        "Created",
    );
    let verify = format!(
        "backup verify {} --backup-passphrase-file -",
        wine.path("cluster.backup").display()
    );
    cluster.cli(0, &words(&verify), b"a long backup passphrase").assert_ok();
    for (line, expected) in [
        ("events search --type admin-login", "anna"),
        ("events export exported", "exported"),
        ("events verify exported", "findings: 0"),
        ("file list", ""),
        ("report access", "alice"),
        ("history", "bob"),
        ("console", "https://"),
        ("generate completion powershell", "Register-ArgumentCompleter"),
        ("logout", "prod"),
    ] {
        expect(line, "", expected);
    }
}

#[test]
#[ignore = "full: needs Wine and a build for Windows"]
fn service_writes_every_event_once() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let wine = Wine::start();
    wine.add_profile(&cluster);
    let refused = wine
        .argosy("events event-log install --token-file owner.token", "")
        .assert_failed();
    assert!(refused.stderr.contains("role `auditor`"), "{}", refused.stderr);
    wine.write(
        "auditor.token",
        &Administrator::create(&cluster, "event-log", "--role auditor").token,
    );
    let install = || {
        wine.argosy("events event-log install --token-file auditor.token --since 1d", "")
            .assert_ok()
    };
    install();
    let source = wine.run(r"reg query HKLM\SYSTEM\CurrentControlSet\Services\EventLog\Application\Argosy");
    assert!(source.stdout.contains("EventLogMessages.dll"), "{}", source.combined());
    let written = || {
        let log = wine.log();
        let id = regex::Regex::new(r"Event ID: ([a-z0-9-]+)\\r").unwrap();
        Vec::from_iter(id.captures_iter(&log).map(|found| found[1].to_owned()))
    };
    with_events(&cluster, || {
        await_progress(&written);
        cluster.nodes[0].kill();
        await_progress(&written);
        wine.run("net stop ArgosyEventLog").assert_ok();
        cluster.nodes[0].start();
        cluster.wait_ready(0);
        wine.run("net start ArgosyEventLog").assert_ok();
        await_progress(&written);
        assert!(install().stdout.contains("continues"));
        await_progress(&written);
    });
    assert_eq!(await_all(&cluster, &written), 0);
    // Wine prints the level, the category and the ID of each entry.
    let events = cluster.api(1).get("/api/v1/events?type=audit-read&limit=1").json();
    let entry = format!(
        ",0x0004,0x0000,0x{:08x},",
        events["events"][0]["number"].as_u64().unwrap()
    );
    assert!(wine.log().contains(&entry), "{entry}");

    wine.argosy("events event-log uninstall", "").assert_ok();
    assert!(
        !wine
            .path("prefix/drive_c/windows/ServiceProfiles/LocalService/AppData/Local/Argosy")
            .exists()
    );
    wine.run("net start ArgosyEventLog").assert_failed();
}
