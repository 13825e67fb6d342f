//! Tests that replacing a file is atomic with every client, and that edits of a part of a file still work.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::ssh::other_clients::putty_key_and_fingerprint;
use crate::support::account::random_bytes;
use crate::support::client::python_path;
use crate::support::process::Process;
use crate::support::{
    Account, Cluster, Login, Service, concurrent_guard, eventually, limits, process, repository_root, shared_cluster,
    temp_dir,
};

/// The file that is replaced. The scripts for the client libraries add the suffix themselves.
const TARGET: &str = "a.part";
const OLD: &[u8] = &[b'O'; 1 << 20];
/// Larger than all buffers between a client and the storage together, so that no client can send it completely.
const NEW_BYTES: u64 = 64 << 20;

/// A service kind, and a Bash command that uploads the local file `new` as [`TARGET`]. See [`start_overwrite`] for the
/// variables.
type Client = (&'static str, &'static str);

const SCP: &str = "scp $SSH new $ACCOUNT@$HOST:a.part";

const SSH_CLIENTS: &[&str] = &[
    SCP,
    "scp -O $SSH new $ACCOUNT@$HOST:a.part",
    "sftp $SSH -b - $ACCOUNT@$HOST <<< 'put new a.part'",
    "pscp $PUTTY -sftp new $ACCOUNT@$HOST:a.part",
    "pscp $PUTTY -scp new $ACCOUNT@$HOST:a.part",
    "psftp $PUTTY $ACCOUNT@$HOST <<< 'put new a.part'",
    "curl -k -u $ACCOUNT:$PASSWORD -T new sftp://$HOST:$PORT/a.part",
    "curl -k -u $ACCOUNT:$PASSWORD -T new scp://$HOST:$PORT/a.part",
    "lftp -c \"set sftp:connect-program 'ssh ${SSH/-P/-p}'; open -u $ACCOUNT,- sftp://$HOST:$PORT; put new -o a.part\"",
    "rclone copyto new :sftp,host=$HOST,port=$PORT,user=$ACCOUNT,key_file=$KEY:a.part",
];

const SSH_LIBRARIES: &[&str] = &[
    "$PYTHON -B $CLIENTS/overwrite.py paramiko_put",
    "$PYTHON -B $CLIENTS/overwrite.py paramiko_rewrite",
    "$PYTHON -B $CLIENTS/overwrite.py asyncssh_put",
    "java -XX:TieredStopAtLevel=1 -cp /usr/share/java/jsch.jar $CLIENTS/JschTransfer.java $LIBRARY",
    "/usr/bin/ruby $CLIENTS/net_sftp_transfer.rb $LIBRARY",
    "/usr/bin/php $CLIENTS/phpseclib_transfer.php $LIBRARY",
];

const FTP_CLIENTS: &[Client] = &[
    ("ftp", "curl -u $ACCOUNT:$PASSWORD -T new ftp://$HOST:$PORT/a.part"),
    (
        "ftps",
        "curl -k --ssl-reqd -u $ACCOUNT:$PASSWORD -T new ftp://$HOST:$PORT/a.part",
    ),
    (
        "ftps-implicit",
        "curl -k -u $ACCOUNT:$PASSWORD -T new ftps://$HOST:$PORT/a.part",
    ),
    (
        "ftp",
        "lftp -c \"open -u $ACCOUNT,$PASSWORD ftp://$HOST:$PORT; put new -o a.part\"",
    ),
    ("ftp", "ncftpput -u $ACCOUNT -p $PASSWORD -P $PORT -C $HOST new a.part"),
    (
        "ftp",
        "rclone copyto new :ftp,host=$HOST,port=$PORT,user=$ACCOUNT,pass=$(rclone obscure $PASSWORD):a.part",
    ),
    ("ftp", "$PYTHON -B $CLIENTS/overwrite.py ftplib_rest_0"),
];

const HTTP_CLIENTS: &[Client] = &[
    (
        "https",
        "curl -k --http1.1 -u $ACCOUNT:$PASSWORD -T new https://$HOST:$PORT/api/files/v1/tree/a.part",
    ),
    (
        "https",
        "curl -k --http2 -u $ACCOUNT:$PASSWORD -T new https://$HOST:$PORT/api/files/v1/tree/a.part",
    ),
    ("http", "curl -u $ACCOUNT:$PASSWORD -T - $DAV/a.part < new"),
    (
        "http",
        "wget --auth-no-challenge --user $ACCOUNT --password $PASSWORD --method PUT --body-file new $DAV/a.part",
    ),
    ("http", "cadaver $DAV/ <<< 'put new a.part'"),
    (
        "http",
        "rclone copyto new :webdav,user=$ACCOUNT,pass=$(rclone obscure $PASSWORD):a.part --webdav-url $DAV",
    ),
    ("http", "$PYTHON -B $CLIENTS/overwrite.py tuspy"),
];

/// These clients consist of several processes. `$CONTAINED` runs a script whose processes and mounts all end with it.
/// A final `exit` keeps Bash from replacing itself with the writer, which would die first and let sshfs close the file.
const DESKTOP_CLIENTS: &[Client] = &[
    (
        "sftp",
        "$CONTAINED 'sshfs ${SSH/-P/-p} $ACCOUNT@$HOST:/ mnt && cp --sparse=never new mnt/a.part; exit'",
    ),
    (
        "sftp",
        "$CONTAINED 'sshfs ${SSH/-P/-p} $ACCOUNT@$HOST:/ mnt && dd conv=notrunc bs=64K if=new of=mnt/a.part; exit'",
    ),
    (
        "sftp",
        "$CONTAINED 'mv new mnt/a.part; $PYTHON -B $CLIENTS/filezilla.py sftp://$ACCOUNT:$PASSWORD@$HOST:$PORT/ \
         $HOME/mnt other a.part'",
    ),
    (
        "http",
        "$CONTAINED 'mount -t tmpfs none /run && mount -t tmpfs none /var/cache/davfs2 && echo delay_upload 0 > conf && \
         printf \"$ACCOUNT\\n$PASSWORD\\n\" | mount -t davfs -o conf=$HOME/conf $DAV mnt && cp new mnt/a.part && sleep 600'",
    ),
    (
        "http",
        "$CONTAINED 'export URL=dav://$ACCOUNT@$HOST:$PORT/dav XDG_RUNTIME_DIR=$HOME; \
         dbus-run-session -- sh -c \"echo $PASSWORD | gio mount $URL && gio copy new $URL/a.part\"'",
    ),
];

/// Creates an account that has the file [`TARGET`] and uploads slowly.
fn create_slow_account(cluster: &Cluster) -> Account {
    let mut account = Account::new(cluster);
    // Needs no quoting in a command line or a URL.
    account.password = "slow-upload-2718281828".to_owned();
    account.spec["password"] = json!(account.password);
    account.spec["restrictions"] = json!({"upload_rate": 256 * 1024});
    account.put(cluster, 0);
    account.write_file(TARGET, OLD);
    account.write_file("other", b"other");
    account
}

/// Starts a client in `folder`, and waits until the server has written some of its data.
fn start_overwrite(cluster: &Cluster, login: &Login, folder: &Path, line: &str) -> Process {
    let account = &login.account;
    let host = login.server.ip();
    let port = login.server.port();
    let name = &account.name;
    let password = &account.password;
    std::fs::File::create(folder.join("new"))
        .unwrap()
        .set_len(NEW_BYTES)
        .unwrap();
    std::fs::create_dir(folder.join("mnt")).unwrap();
    let netrc = format!("machine {host} login {name} password {password}\n");
    std::fs::write(folder.join(".netrc"), netrc).unwrap();
    let mut command = process::command("bash");
    command
        .args(["-c", &format!("exec {line}")])
        .current_dir(folder)
        .env("HOME", folder)
        .env("HOST", host.to_string())
        .env("PORT", port.to_string())
        .env("ACCOUNT", name)
        .env("PASSWORD", password)
        .env("KEY", &account.key)
        .env("SSH", login.arguments("scp").join(" "))
        .env("DAV", format!("http://{host}:{port}/dav"))
        .env(
            "LIBRARY",
            format!("{host} {port} {name} password {password} new back a 0"),
        )
        .env("PYTHON", python_path())
        .env("CLIENTS", repository_root().join("tests/clients"))
        .env("CONTAINED", "unshare --pid --kill-child --mount-proc bash -c");
    if line.contains("$PUTTY") {
        let (key, fingerprint) = putty_key_and_fingerprint(cluster, account, folder);
        command.env(
            "PUTTY",
            format!("-batch -P {port} -i {} -hostkey {fingerprint}", key.display()),
        );
    }
    let log = folder.join("log");
    let mut client = Process::start(line, command, &log);
    eventually(&format!("`{line}` uploads data"), limits::CLIENT, || {
        let sessions = account.sessions(cluster, 0);
        let has_data = sessions.iter().any(|session| session["bytes_in"].as_u64() > Some(0));
        let output = || String::from_utf8_lossy(&std::fs::read(&log).unwrap()).into_owned();
        assert!(client.exit_status().is_none(), "`{line}` exited: {}", output());
        has_data.then_some(()).ok_or_else(output)
    });
    client
}

/// Waits until the account has `count` events that end an upload or a tus request, and returns them.
fn await_upload_events(cluster: &Cluster, account: &Account, count: usize) -> Vec<Value> {
    eventually("the upload ends", limits::LINE, || {
        let mut events = read_journal(cluster, 0);
        events.retain(|event| {
            let is_upload = event["via"] == "upload" || event["event"].as_str().unwrap().contains("upload");
            event["account"] == account.name.as_str() && is_upload
        });
        if events.len() >= count {
            Ok(events)
        } else {
            Err(format!("{events:?}"))
        }
    })
}

fn is_unchanged(account: &Account) -> bool {
    account.read_file(TARGET).is_some_and(|content| content == OLD)
}

/// Ends an overwrite halfway with `stop`, and checks the old file before and after.
fn interrupt_overwrite(cluster: &Cluster, service: &Service<'_>, line: &str, stop: fn(&mut Process)) -> Account {
    let mut account = create_slow_account(cluster);
    let folder = temp_dir();
    let mut client = start_overwrite(cluster, &service.login(&account, 0), folder.path(), line);
    assert!(is_unchanged(&account), "`{line}` changed the file during the upload");
    stop(&mut client);
    // Lets the server read the rest of what the client has sent.
    account.update(cluster, 0, json!({"restrictions": {}}));
    let event = &await_upload_events(cluster, &account, 1)[0];
    assert!(is_unchanged(&account), "`{line}` changed the file: {event}");
    // An interrupted tus request does not end its upload.
    let is_aborted = event["event"] == "upload-aborted" && event["outcome"] == "aborted";
    assert!(is_aborted || event["event"] == "upload-appended", "`{line}`: {event}");
    account
}

fn kill_each(cluster: &Cluster, clients: impl IntoIterator<Item = Client>) {
    let mut services = std::collections::HashMap::new();
    for (kind, line) in clients {
        let service = services.entry(kind).or_insert_with(|| match kind {
            "sftp" => Service::create(cluster, &json!({})),
            "http" | "https" => Service::create_with_tls(cluster, kind, &json!({})),
            _ => Service::create_with_tls(cluster, kind, &json!({"ftp": {"passive_ports": "23000-23999"}})),
        });
        interrupt_overwrite(cluster, service, line, Process::kill);
    }
}

/// Runs the tests that apply to every kind of storage.
pub fn assert_overwrites_are_atomic(cluster: &Cluster) {
    kill_each(
        cluster,
        SSH_CLIENTS.iter().chain(SSH_LIBRARIES).map(|line| ("sftp", *line)),
    );
    kill_each(cluster, FTP_CLIENTS.iter().chain(HTTP_CLIENTS).copied());
    cancel_scp(cluster);
    kill_node_during_scp(cluster);
}

#[test]
#[ignore = "full: slow"]
fn killed_ssh_client_leaves_old_file() {
    kill_each(&shared_cluster(), SSH_CLIENTS.iter().map(|line| ("sftp", *line)));
}

#[test]
#[ignore = "full: slow client test"]
fn killed_ssh_library_leaves_old_file() {
    kill_each(&shared_cluster(), SSH_LIBRARIES.iter().map(|line| ("sftp", *line)));
}

#[test]
#[ignore = "full: repeats a rule for another protocol"]
fn killed_ftp_client_leaves_old_file() {
    kill_each(&shared_cluster(), FTP_CLIENTS.iter().copied());
}

#[test]
#[ignore = "full: repeats a rule for another protocol"]
fn killed_http_client_leaves_old_file() {
    kill_each(&shared_cluster(), HTTP_CLIENTS.iter().copied());
}

#[test]
#[ignore = "full: needs FUSE, GVfs, FileZilla and an X server"]
fn killed_desktop_client_leaves_old_file() {
    kill_each(&shared_cluster(), DESKTOP_CLIENTS.iter().copied());
}

#[test]
#[ignore = "full: slow"]
fn cancelled_scp_leaves_old_file_and_can_only_be_repeated() {
    cancel_scp(&shared_cluster());
}

fn cancel_scp(cluster: &Cluster) {
    // `scp` logs out when it is cancelled, so this setting could publish its upload.
    let service = Service::create(cluster, &json!({"ssh": {"publish_unclosed_uploads": true}}));
    let stops: [fn(&mut Process); 2] = [Process::kill, |client| assert!(!client.interrupt().success())];
    for stop in stops {
        let account = interrupt_overwrite(cluster, &service, SCP, stop);
        let content = random_bytes(1, 2 * OLD.len());
        let local = account.write_local_file(cluster, "new", &content);
        let login = Login::new(cluster, &account, 1);
        login
            .sftp(&format!("reput {} {TARGET}", local.display()))
            .assert_failed();
        assert!(is_unchanged(&account));
        scp(&login, &[], &local, TARGET);
        assert!(account.read_file(TARGET).unwrap() == content);
    }
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn killed_node_leaves_file_that_scp_was_replacing() {
    let _guard = concurrent_guard();
    kill_node_during_scp(&Cluster::start(1));
}

fn kill_node_during_scp(cluster: &Cluster) {
    let account = create_slow_account(cluster);
    let folder = temp_dir();
    let login = Login::new(cluster, &account, 0);
    let _client = start_overwrite(cluster, &login, folder.path(), SCP);
    cluster.nodes[0].kill();
    assert!(is_unchanged(&account));
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    assert!(is_unchanged(&account));
    scp(&login, &[], &account.write_local_file(cluster, "new", b"new"), TARGET);
    assert_eq!(account.read_file(TARGET).unwrap(), b"new");
}

fn scp(login: &Login, options: &[&str], local: &Path, target: &str) {
    let mut command = login.openssh("scp");
    command
        .args(options)
        .arg(local)
        .arg(format!("{}:{target}", login.destination()));
    process::run(command, b"").assert_ok();
}

#[test]
fn finished_scp_replaces_file_as_one_upload() {
    let shared = shared_cluster();
    let mut account = Account::new(&shared);
    account.spec["home"]["grants"] = json!([{"path": "/", "allow": ["list", "write", "overwrite"]}]);
    account.put(&shared, 0);
    let login = Login::new(&shared, &account, 0);
    let folder = temp_dir();
    let local = folder.path().join(TARGET);
    let cases: [(usize, &[&str]); 4] = [(0, &[]), (1000, &["-p"]), (OLD.len(), &[]), (3 * OLD.len(), &["-r"])];
    for (index, (size, options)) in cases.into_iter().enumerate() {
        std::fs::create_dir_all(account.home.join(index.to_string())).unwrap();
        let target = account.write_file(&format!("{index}/{TARGET}"), OLD);
        let content = random_bytes(2, size);
        std::fs::write(&local, &content).unwrap();
        for (file, mode) in [(&target, 0o664), (&local, 0o640)] {
            std::fs::set_permissions(file, std::fs::Permissions::from_mode(mode)).unwrap();
        }
        let mut reader = std::fs::File::open(&target).unwrap();
        scp(&login, options, &local, &index.to_string());
        assert!(std::fs::read(&target).unwrap() == content, "{size} bytes");
        assert!(
            std::io::read_to_string(&mut reader).unwrap().as_bytes() == OLD,
            "{size} bytes"
        );
        let mode = if options == ["-p"] { 0o640 } else { 0o664 };
        assert_eq!(std::fs::metadata(&target).unwrap().mode() & 0o777, mode);
        let events = await_upload_events(&shared, &account, index + 1);
        assert_eq!(events.len(), index + 1, "{events:?}");
        let event = &events[index];
        assert!(event["event"] == "upload-stored" && event["bytes"] == size, "{event}");
    }
}

#[test]
fn connections_write_ranges_of_one_file_in_place() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let target = account.write_file(TARGET, b"old");
    let inode = std::fs::metadata(&target).unwrap().ino();
    let content = random_bytes(3, 900_000);
    let local = account.write_local_file(&shared, "new", &content);
    let hosts: Vec<_> = shared.nodes.iter().map(|node| node.address.to_string()).collect();
    let arguments = json!({"hosts": hosts, "file": local, "path": TARGET});
    Login::new(&shared, &account, 0)
        .python("ranges.py", arguments)
        .assert_ok();
    assert!(std::fs::read(&target).unwrap() == content);
    assert_eq!(std::fs::metadata(&target).unwrap().ino(), inode);
}
