//! The `ldap` provider against a Samba domain controller.

use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::PermissionsExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::ldap::{assert_refused, login_as, open_session, root_names, start_cluster};
use super::radius::{FreeRadius, require, submit, ticket};
use crate::auth::auth_methods::sftp_on_terminal;
use crate::support::account::public_key;
use crate::support::ldap::{credentials, put_provider};
use crate::support::process::{self, Process};
use crate::support::tls::TestCa;
use crate::support::{Account, Login, Service, concurrent_guard, eventually, limits, temp_dir};

const ADMIN_PASSWORD: &str = "Administrator 1";
const USERS: &str = "CN=Users,DC=ad,DC=test";

/// Connects the network namespace of the process `$1` with a veth pair, and provisions the domain in `$4`.
const SET_UP: &str = r#"
    while [ "$(readlink /proc/$1/ns/net)" = "$(readlink /proc/self/ns/net)" ]; do sleep 0.05; done
    ip link add "argosy$1" type veth peer name eth0 netns "$1"
    ip address add "$2/30" dev "argosy$1"
    ip link set "argosy$1" up
    nsenter --net --target "$1" sh -ec "ip address add $3/30 dev eth0; ip link set eth0 up; ip link set lo up"
    exec nsenter --net --target "$1" samba-tool domain provision -s /dev/null --targetdir="$4" --realm=AD.TEST --domain=CORP \
        --host-name=dc --adminpass="$5" --dns-backend=NONE --option="interfaces=$3/30" --option="bind interfaces only=yes" \
        --option="server services=ldap" --option="pid directory=$4" --option="tls cafile=" \
        --option="tls certfile=$4/server.crt" --option="tls keyfile=$4/server.key"
"#;

/// A domain controller for `ad.test`, whose NetBIOS name is `CORP`. Its ports are fixed, so it has a network namespace.
struct Samba {
    address: Ipv4Addr,
    ca: String,
    _processes: [Process; 2],
    folder: tempfile::TempDir,
}

impl Samba {
    fn start() -> Self {
        let folder = temp_dir();
        let path = folder.path();
        let log = folder.path().join("log");
        let mut holder = process::command("unshare");
        holder.args(["--net", "sleep", "infinity"]);
        let holder = Process::start("namespace", holder, &log);
        let pid = holder.pid().to_string();
        // 198.18.0.0/15 is reserved for tests.
        let [host, address] = [1, 2].map(|last| Ipv4Addr::from(0xc612_0000 + holder.pid() % 0x8000 * 4 + last));
        let ca = TestCa::new("domain CA");
        ca.write_server_certificate(&address.to_string(), path);
        std::fs::set_permissions(path.join("server.key"), std::fs::Permissions::from_mode(0o600)).unwrap();
        let mut set_up = process::command("sh");
        set_up.args(["-ec", SET_UP, "sh", &pid, &host.to_string(), &address.to_string()]);
        set_up.arg(path).arg(ADMIN_PASSWORD);
        process::run(set_up, b"").assert_ok();
        let mut samba = process::command("nsenter");
        samba.args(["--net", "--target", &pid, "samba", "-i", "-M", "single", "-s"]);
        samba.arg(path.join("etc/smb.conf"));
        let samba = Process::start("samba", samba, &log);
        eventually("Samba listens", limits::START, || {
            TcpStream::connect((address, 636))
                .map_err(|error| format!("{error}\n{}", std::fs::read_to_string(&log).unwrap()))
        });
        Self {
            address,
            ca: ca.pem(),
            _processes: [samba, holder],
            folder,
        }
    }

    #[track_caller]
    fn apply(&self, ldif: &str) {
        let mut command = process::command("ldapmodify");
        command.current_dir(self.folder.path()).env("LDAPTLS_REQCERT", "never");
        command.args(["-a", "-x", "-H", &format!("ldaps://{}", self.address)]);
        command.args(["-D", "administrator@ad.test", "-w", ADMIN_PASSWORD]);
        process::run(command, ldif.as_bytes()).assert_ok();
    }

    #[track_caller]
    fn add_user(&self, dn: &str, user: &Account, principal_name: &str) {
        let quoted = format!("\"{}\"", user.password);
        let password = STANDARD.encode(quoted.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
        self.apply(&format!(
            "dn: {dn}\nobjectClass: user\nsAMAccountName: {}\nuserPrincipalName: {principal_name}\n\
             userAccountControl: 512\nunicodePwd:: {password}\naltSecurityIdentities: {}\n",
            user.name.to_uppercase(),
            public_key(&user.key)
        ));
    }

    #[track_caller]
    fn set(&self, dn: &str, attribute: &str, value: &str) {
        self.apply(&format!(
            "dn: {dn}\nchangetype: modify\nreplace: {attribute}\n{attribute}: {value}\n"
        ));
    }
}

#[test]
#[ignore = "full: provisions a Samba domain"]
fn active_directory_users_have_one_identity_and_nested_groups() {
    let _guard = concurrent_guard();
    let groups = ["above-primary", "distribution", "nested", "primary"];
    let cluster = start_cluster(1, &groups);
    let samba = Samba::start();
    let alice = credentials(&cluster, "alice");
    let service = credentials(&cluster, "argosy");
    let dn = format!("CN=Smith\\, Alice (Ops),{USERS}");
    samba.add_user(&dn, &alice, "alice.smith@mail.test");
    samba.add_user(&format!("CN=argosy,{USERS}"), &service, "argosy@ad.test");
    samba.apply(&format!(
        "dn: CN=inner,{USERS}\nobjectClass: group\nsAMAccountName: inner\nmember: {dn}\n\n\
         dn: CN=outer,{USERS}\nobjectClass: group\nsAMAccountName: outer\nmember: CN=inner,{USERS}\n\n\
         dn: CN=all,{USERS}\nobjectClass: group\nsAMAccountName: all\nmember: CN=Domain Users,{USERS}\n\n\
         dn: CN=news,{USERS}\nobjectClass: group\nsAMAccountName: news\ngroupType: 2\nmember: {dn}\n"
    ));
    let mut spec = json!({
        "type": "ldap",
        "allowed_groups": "any",
        "preset": "active-directory",
        // Samba refuses a bind without TLS, so this also shows that StartTLS is the default.
        "servers": [format!("ldap://{}", samba.address)],
        "tls": {"ca_certificates": samba.ca},
        "base_dn": "DC=ad,DC=test",
        "bind_dn": "argosy@ad.test",
        "bind_password": service.password,
        "ssh_key_attribute": "altSecurityIdentities",
        "home": {"storage": "files", "folder": "/ldap/{username}", "grants": [{"allow": ["all"], "deny": ["links"]}]},
        "recheck_interval": "1s",
        "group_mappings": [
            {"external": "OUTER", "groups": ["nested"]},
            {"external": "Domain Users", "groups": ["primary"]},
            {"external": "cn=all,cn=users,dc=ad,dc=test", "groups": ["above-primary"]},
            {"external": "news", "groups": ["distribution"]},
        ],
    });
    put_provider(&cluster, "domain", &spec);
    let by_key = || Login::new(&cluster, &alice, 0);
    let by_password = |name: &str| login_as(&cluster, &alice, name);
    alice.write_file("own", b"");
    let check_names = || {
        for name in ["alice", "corp\\Alice", "alice@AD.test", "alice.smith@mail.test"] {
            let mut session = open_session(&by_password(name));
            for command in ["get /own", "list /nested"] {
                session.send(command);
                assert_eq!(session.expect("command")["error"], Value::Null, "{name}");
            }
        }
    };
    check_names();
    by_password("ad.test\\alice").attempt().unwrap();
    assert_eq!(root_names(&by_key()), ["above-primary", "nested", "own", "primary"]);
    for name in [
        "OTHER\\alice",
        "AD\\alice",
        "alice@other.test",
        "alice@mail.test",
        "DC$",
    ] {
        assert_refused(&cluster, &by_password(name), "unknown-account");
    }

    for (attribute, bad, good, code) in [
        ("userAccountControl", "514", "512", "account-disabled"),
        ("accountExpires", "132223968000000000", "0", "account-expired"),
    ] {
        let mut session = open_session(&by_key());
        samba.set(&dn, attribute, bad);
        session.expect("ended");
        assert_refused(&cluster, &by_key(), code);
        assert_refused(&cluster, &by_password("alice"), code);
        samba.set(&dn, attribute, good);
    }
    samba.set(&dn, "pwdLastSet", "0");
    assert_refused(&cluster, &by_password("alice"), "password-change-required");
    samba.set(&dn, "pwdLastSet", "-1");
    samba.set("DC=ad,DC=test", "lockoutThreshold", "2");
    for code in ["wrong-password", "denied"] {
        let mut wrong = by_password("alice");
        wrong.account.password.push('x');
        assert_refused(&cluster, &wrong, code);
    }
    assert_refused(&cluster, &by_key(), "account-locked");
    assert_refused(&cluster, &by_password("alice"), "account-locked");
    samba.set(&dn, "lockoutTime", "0");

    spec["servers"] = json!([format!("ldaps://{}", samba.address)]);
    spec["bind_template"] = json!("{username}@ad.test");
    for field in ["bind_dn", "bind_password", "ssh_key_attribute"] {
        spec[field] = Value::Null;
    }
    put_provider(&cluster, "domain", &spec);
    check_names();
    assert_refused(&cluster, &by_password("OTHER\\alice"), "denied");
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: provisions a Samba domain"]
fn expired_password_is_changed_after_the_second_factor() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(1, &[]);
    let samba = Samba::start();
    let alice = credentials(&cluster, "alice");
    let service = credentials(&cluster, "argosy");
    let dn = format!("CN=alice,{USERS}");
    samba.add_user(&dn, &alice, "alice@ad.test");
    samba.add_user(&format!("CN=argosy,{USERS}"), &service, "argosy@ad.test");
    let mut spec = json!({
        "type": "ldap",
        "allowed_groups": "any",
        "preset": "active-directory",
        "servers": [format!("ldaps://{}", samba.address)],
        "tls": {"ca_certificates": samba.ca},
        "base_dn": "DC=ad,DC=test",
        "bind_dn": "argosy@ad.test",
        "bind_password": service.password,
        "home": {"storage": "files", "folder": "/ldap/{username}", "grants": [{"allow": ["list"]}]},
    });
    put_provider(&cluster, "domain", &spec);
    let http = Service::create_as(&cluster, "http", &json!({}));
    let post = |path: &str, fields: &[(&str, &str)]| submit(&cluster, &http, 0, path, fields);
    let sign_in = |password: &str| post("/sign-in", &[("name", "CORP\\alice"), ("password", password)]);
    let change = |old: &str, new: &str, ticket: &str| {
        let fields = [
            ("name", "alice"),
            ("password", old),
            ("new", new),
            ("confirmation", new),
            ("ticket", ticket),
        ];
        post("/sign-in", &fields)
    };
    let expire = || samba.set(&dn, "pwdLastSet", "0");
    let assert_says = |(_, page): (u16, String), expected: &str| {
        assert!(page.contains(expected) && !page.contains("set-cookie"), "{page}");
    };
    let [second, third, fourth, fifth] = [
        "Second pass \u{1f600}2",
        "Third \"pass\" 3",
        "Fourth pass 4",
        "Fifth pass 5",
    ];

    assert_says(change(&alice.password, second, ""), "cannot be set here");
    expire();
    assert_says(sign_in("Wrong password 1"), "Incorrect username or password");
    assert_says(sign_in(&alice.password), "the password has expired");
    assert_says(change("Wrong password 1", second, ""), "Incorrect username or password");
    assert_says(change(&alice.password, "short", ""), "does not meet");
    assert_eq!((change(&alice.password, second, "").0, sign_in(second).0), (303, 303));
    let events = cluster
        .api(0)
        .get("/api/v1/events?type=credential-changed&provider=domain")
        .text();
    assert!(
        events.contains("password-changed") && !events.contains("Second pass"),
        "{events}"
    );

    expire();
    let steps = json!([
        ["Password:", second],
        ["has expired", null],
        ["New password:", third],
        ["Retype", third],
        ["sftp>", "bye"]
    ]);
    let options = ["PreferredAuthentications=keyboard-interactive"];
    sftp_on_terminal(&login_as(&cluster, &alice, "alice"), &options, steps, &[third]).assert_ok();

    // Neither the password alone nor the second factor alone gets past the change.
    let radius = FreeRadius::start(&cluster);
    put_provider(
        &cluster,
        "tokens",
        &radius.spec(json!({"second_factor": "code", "nas_identifier": "tokens"})),
    );
    require(&cluster, json!({"provider": "tokens"}));
    expire();
    assert_eq!(change(third, fourth, "").0, 401);
    let asked = ticket(sign_in(third), "Passcode");
    let confirmed = ticket(
        post("/sign-in/challenge", &[("ticket", &asked), ("response", "424242")]),
        "must be changed",
    );
    assert_eq!(change(third, fourth, &confirmed).0, 303);

    require(&cluster, json!({}));
    let secret = "A".repeat(32);
    let enrollment = "/api/v1/totp-enrollments/account@domain:alice?wait=enforced";
    cluster
        .api(0)
        .put(enrollment, &json!({"secret": secret}))
        .assert_enforced();
    expire();
    let asked = ticket(sign_in(fourth), "One-time code");
    let code = super::totp::code(&secret, 0);
    let confirmed = ticket(
        post("/sign-in/code", &[("ticket", &asked), ("code", &code)]),
        "must be changed",
    );
    assert_eq!(change(fourth, fifth, &confirmed).0, 303);

    // Without a service account, nothing can make the change.
    spec["bind_template"] = json!("{username}@ad.test");
    spec["bind_dn"] = Value::Null;
    spec["bind_password"] = Value::Null;
    put_provider(&cluster, "domain", &spec);
    expire();
    assert_says(sign_in(fifth), "Your password has expired");
    cluster.assert_no_panics();
}
