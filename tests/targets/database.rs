//! The `database` action against MariaDB and PostgreSQL, with three nodes that write to one table.

use std::fs::Permissions;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, ExitStatus};

use serde_json::{Value, json};

use super::{Events, Workload, await_events, await_port, parse_json, write_certificates};
use crate::support::process::{self, Process};
use crate::support::{address, eventually, limits, shared_cluster};

const PASSWORD: &str = "p@ss/w:rd";

/// The parts of the test that differ between the servers.
struct Server<'a> {
    driver: &'a str,
    /// Starts the server. Only the local administrator can log in until `setup` has run.
    start: &'a dyn Fn() -> Process,
    /// Stops the server without waiting for its clients.
    stop: fn(&mut Process) -> ExitStatus,
    /// Runs SQL as the local administrator, and returns the rows.
    sql: &'a dyn Fn(&str) -> Result<String, String>,
    /// Creates the users `owner`, which needs a client certificate, and `writer`.
    setup: String,
    /// Returns each row as a JSON array of `record`, `account`, `path`, `size` and `time`.
    select: &'a str,
}

/// Creates a folder for a server that does not run as root, and returns it with the TLS settings of a client.
fn server_folder(host: Ipv4Addr) -> (tempfile::TempDir, Value) {
    let folder = tempfile::tempdir().unwrap();
    let tls = write_certificates(folder.path(), host);
    std::fs::set_permissions(folder.path().join("server.key"), Permissions::from_mode(0o600)).unwrap();
    let mut chown = process::command("chown");
    chown.args(["-R", "nobody"]).arg(folder.path());
    process::run(chown, b"").assert_ok();
    (folder, tls)
}

/// Builds a command that runs as `nobody` in `folder`. `line` is split at spaces.
fn as_nobody(folder: &Path, line: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args([
        "--reuid=nobody",
        "--regid=nogroup",
        "--clear-groups",
        "--pdeathsig=KILL",
        "--",
    ]);
    command.args(line.split_whitespace()).current_dir(folder);
    command
}

fn run_sql(client: Command, sql: &str) -> Result<String, String> {
    let output = process::run(client, sql.as_bytes());
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(output.stderr)
    }
}

fn check(server: &Server, host: Ipv4Addr, tls: &Value) {
    let cluster = shared_cluster();
    let mut workload = Workload::new(&cluster);
    let name = |role: &str| format!("{}-{role}", server.driver);
    let action = |username: &str, password: &str, tls_mode: &str, tls: &Value| {
        json!({"type": "database", "driver": server.driver, "host": host, "database": "audit",
               "username": username, "password": password, "tls_mode": tls_mode, "tls": tls})
    };
    let await_rows = |expected: &Events| {
        let rows = await_events(server.driver, expected, || {
            let rows = (server.sql)(server.select)?;
            let rows = rows.lines().map(parse_json);
            Ok(rows.map(|row| json!({"id": row[0]["id"], "columns": row})).collect())
        });
        for (id, event) in expected {
            let mut stored = event.clone();
            stored["account"] = event["account"].as_str().unwrap().replace('\0', "\u{fffd}").into();
            let record = if server.driver == "mysql" { event } else { &stored };
            let time = argosy_model::clock::UnixMillis::from_rfc3339(event["time"].as_str().unwrap()).unwrap();
            assert_eq!(
                rows[id]["columns"],
                json!([record, stored["account"], event["path"], event["size"], time.0])
            );
        }
        assert_eq!((server.sql)(server.select).unwrap().lines().count(), expected.len());
    };

    // Six writers wait for the user to exist, and then all find that the table is missing.
    let mut process = (server.start)();
    for role in ["first", "second"] {
        workload.add_handler(&name(role), action("owner", PASSWORD, "verified", tls));
    }
    workload.add_handler(&name("untrusted"), action("writer", PASSWORD, "verified", &json!({})));
    eventually("the server accepts queries", limits::START, || (server.sql)("SELECT 1"));
    let expected = workload.run();
    (server.sql)(&server.setup).unwrap();
    await_rows(&expected);
    workload.await_error(&name("untrusted"), "certificate");

    (server.stop)(&mut process);
    let expected = workload.run();
    let mut process = (server.start)();
    await_rows(&expected);

    // A user that may only insert.
    (server.sql)("GRANT INSERT ON argosy_events TO writer").unwrap();
    for (role, password, tls_mode) in [
        ("plain", PASSWORD, "disabled"),
        ("any", PASSWORD, "unverified"),
        ("wrong", "wrong", "disabled"),
    ] {
        workload.add_handler(&name(role), action("writer", password, tls_mode, &json!({})));
        let output = cluster.cli(0, &["event-handler", "test", &name(role)], b"");
        assert_eq!(output.status.success(), password == PASSWORD, "{}", output.combined());
    }
    drop(workload);
    (server.stop)(&mut process);
}

#[test]
#[ignore = "full: needs PostgreSQL"]
fn postgresql_stores_each_event_once() {
    let host = address::allocate_client();
    let (folder, tls) = server_folder(host);
    let dir = folder.path().display();
    let folder = folder.path();
    let versions = std::fs::read_dir("/usr/lib/postgresql").unwrap();
    let bin = versions
        .map(|version| version.unwrap().path())
        .max()
        .unwrap()
        .join("bin");
    let bin = bin.display();
    let init = format!("{bin}/initdb --no-sync --no-locale --encoding=UTF8 data");
    process::run(as_nobody(folder, &init), b"").assert_ok();
    let single_user = format!("{bin}/postgres --single -D data postgres");
    run_sql(as_nobody(folder, &single_user), "CREATE DATABASE audit\n").unwrap();
    let rules = "local all all trust\nhostssl all owner all scram-sha-256 clientcert=verify-ca\nhost all writer all scram-sha-256\n";
    std::fs::write(folder.join("data/pg_hba.conf"), rules).unwrap();
    let serve = format!(
        "{bin}/postgres -D data -h {host} -k {dir} -F --ssl=on --ssl_ca_file={dir}/ca.crt \
         --ssl_cert_file={dir}/server.crt --ssl_key_file={dir}/server.key"
    );
    let client = format!("{bin}/psql -XAt -v ON_ERROR_STOP=1 -1 -f - -h {dir} audit");
    let server = Server {
        driver: "postgresql",
        start: &|| start(folder, &serve, host, 5432),
        stop: Process::interrupt,
        sql: &|sql| run_sql(as_nobody(folder, &client), sql),
        setup: format!(
            "CREATE USER owner PASSWORD '{PASSWORD}'; GRANT CREATE ON SCHEMA public TO owner; \
             CREATE USER writer PASSWORD '{PASSWORD}'"
        ),
        select: "SELECT jsonb_build_array(record, account, path, size, (extract(epoch FROM time) * 1000)::bigint) \
                 FROM argosy_events",
    };
    check(&server, host, &tls);
}

#[test]
#[ignore = "full: needs MariaDB"]
fn mariadb_stores_each_event_once() {
    let host = address::allocate_client();
    let (folder, tls) = server_folder(host);
    let dir = folder.path().display();
    let folder = folder.path();
    let options = format!("--no-defaults --datadir={dir}/data --skip-name-resolve --innodb-log-file-size=4M");
    let init = format!("mariadb-install-db {options} --skip-test-db --auth-root-authentication-method=normal");
    process::run(as_nobody(folder, &init), b"").assert_ok();
    // Without any user for a remote host, the server refuses connections before TLS starts.
    let init_sql = "CREATE DATABASE IF NOT EXISTS audit;\nCREATE USER IF NOT EXISTS unused ACCOUNT LOCK;\n";
    std::fs::write(folder.join("init.sql"), init_sql).unwrap();
    let serve = format!(
        "/usr/sbin/mariadbd {options} --bind-address={host} --socket={dir}/socket --init-file={dir}/init.sql \
         --ssl-ca={dir}/ca.crt --ssl-cert={dir}/server.crt --ssl-key={dir}/server.key"
    );
    let client =
        format!("mariadb --no-defaults --socket={dir}/socket --default-character-set=utf8mb4 -u root -BNr audit");
    let server = Server {
        driver: "mysql",
        start: &|| start(folder, &serve, host, 3306),
        stop: Process::stop,
        sql: &|sql| run_sql(as_nobody(folder, &client), sql),
        setup: format!(
            "CREATE USER owner IDENTIFIED BY '{PASSWORD}' REQUIRE X509; GRANT CREATE, INSERT ON audit.* TO owner; \
             CREATE USER writer IDENTIFIED BY '{PASSWORD}'"
        ),
        select: "SELECT json_array(json_extract(record, '$'), account, path, size, \
                 timestampdiff(MICROSECOND, '1970-01-01', time) DIV 1000) FROM argosy_events",
    };
    check(&server, host, &tls);
}

fn start(folder: &Path, line: &str, host: Ipv4Addr, port: u16) -> Process {
    let log = folder.join("output");
    let server = Process::start("the database server", as_nobody(folder, line), &log);
    await_port(host, port, &log);
    server
}
