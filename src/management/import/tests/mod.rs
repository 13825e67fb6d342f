//! Converts small sources, and checks the result with the real permission check.

mod verdicts;

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::sync::Arc;

use argosy_model::access::{Access, Decision};
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Account, Operation, View};
use argosy_model::path::VirtualPath;

use super::model::Import;
use super::*;

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA4BzAd789n94HWojTulV90+4lYZR1ST/1jSIevkngGp";
const BCRYPT: &str = "$2a$05$WtJmRXqPPbVmIYloRqkHIOCAlPxuW.RrxgZbxNDpWZc.RA12ugNWG";
const TOTP_SECRET: &str = "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP";
const FULL: &str = "read list write overwrite append rename delete mkdir rmdir set-attributes";

impl Converted {
    fn of(import: Result<Import, CliError>) -> Self {
        writer::convert(import.unwrap(), "test", &Options::default())
    }

    fn spec(&self, name: &str) -> &Value {
        let found = self.objects.iter().find(|object| object["name"] == name);
        found.map_or(&Value::Null, |object| &object["spec"])
    }

    fn settings(&self, effect: Effect, name: &str) -> Vec<&str> {
        let findings = self.findings.iter().filter(|finding| finding.effect == effect);
        let findings = findings.filter(|finding| finding.object.split(' ').next_back() == Some(name));
        findings.map(|finding| finding.setting.as_str()).collect()
    }

    fn access(&self, name: &str) -> Access {
        let spec = self.spec(name);
        let folders = json!({ "home": spec["home"], "mounts": spec.get("mounts").unwrap_or(&json!([])) });
        let account: Account = serde_json::from_value(folders).unwrap();
        Access::new(Arc::new(View::default()), object(name, account))
    }

    /// Asserts the complete set of operations that each path allows.
    #[track_caller]
    fn assert_allows(&self, name: &str, rows: &[(&str, &str)]) {
        let access = self.access(name);
        for (path, expected) in rows {
            let allowed = Operation::ALL
                .into_iter()
                .filter(|operation| allows(&access, *operation, path));
            let allowed: Vec<_> = allowed.map(Operation::as_str).collect();
            assert_eq!(allowed.join(" "), *expected, "{name} on {path}: {}", self.spec(name));
        }
    }

    /// Asserts that exactly the settings in `disabling` disable the account, and that it has `fields`.
    #[track_caller]
    fn assert_account(&self, name: &str, disabling: &[&str], fields: &Value) {
        let spec = self.spec(name);
        assert_eq!(self.settings(Effect::Disabled, name), disabling, "{name}: {fields}");
        let enabled = fields["enabled"].as_bool().unwrap_or(disabling.is_empty());
        assert_eq!(spec["enabled"], enabled, "{name}: {:#?}", self.findings);
        for (field, value) in fields.as_object().unwrap() {
            assert_eq!(spec[field], *value, "{field} of {name}");
        }
    }
}

fn allows(access: &Access, operation: Operation, path: &str) -> bool {
    access.decide(operation, &VirtualPath::parse(path.as_bytes()).unwrap()) == Decision::Allow
}

/// Converts an SFTPGo backup with the user `ann`, who has `fields`.
fn sftpgo_user(fields: &Value, mut dump: Value) -> Converted {
    let mut user = json!({ "id": 1, "username": "ann", "status": 1, "home_dir": "/srv/data/ann", "public_keys": null,
        "quota_size": 0, "permissions": { "/": ["*"] }, "filesystem": { "provider": 0, "s3config": {} } });
    user.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    dump["users"] = json!([user]);
    Converted::of(sftpgo::read(&dump.to_string()))
}

fn write(root: &Path, path: &str, text: &str) {
    let path = under(root, path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

#[test]
fn sftpgo_permissions_are_never_wider_and_losses_are_reported() {
    let choices: [&[&str]; 4] = [&[], &["*"], &["list", "upload"], &["download"]];
    let folders = ["/", "/in", "/in/a.b"];
    let paths = [
        "/f",
        "/in",
        "/inbox/f",
        "/IN/f",
        "/in/f",
        "/in/a.b",
        "/in/a.b/c/f",
        "/in/axb/f",
    ];
    let operations = [
        ("list", Operation::List),
        ("upload", Operation::Write),
        ("download", Operation::Read),
        ("delete", Operation::Delete),
    ];
    for number in 0..choices.len().pow(3) {
        let names = |index: usize| choices[(number >> (2 * index)) & 3];
        let permissions = json!({ "/": names(0), "/in": names(1), "/in/a.b": names(2) });
        let mounted = json!([{ "mapped_path": "/srv/other", "virtual_path": "/in/a.b/c" }]);
        let converted = sftpgo_user(
            &json!({ "permissions": permissions, "virtual_folders": mounted }),
            json!({}),
        );
        let access = converted.access("ann");
        let mut is_exact = true;
        for (path, (name, operation)) in paths
            .iter()
            .flat_map(|path| operations.map(|operation| (*path, operation)))
        {
            // SFTPGo checks a listing on the folder itself, and everything else on the parent.
            let checked = if name == "list" {
                Path::new(path)
            } else {
                Path::new(path).parent().unwrap()
            };
            let nearest = names(folders.iter().rposition(|folder| checked.starts_with(folder)).unwrap());
            let before = nearest.contains(&"*") || nearest.contains(&name);
            let after = allows(&access, operation, path);
            assert!(before || !after, "{name} on {path} with {permissions}");
            // A denial also covers the other spellings of its path.
            is_exact &= before == after || path == "/IN/f";
        }
        assert_eq!(
            converted.settings(Effect::Narrowed, "ann").is_empty(),
            is_exact,
            "{permissions}"
        );
    }
}

#[test]
fn sftpgo_groups_folders_and_patterns() {
    let dump = json!({
        "folders": [{ "name": "own", "mapped_path": "/srv/own/%username%" }, { "name": "s3", "filesystem": { "provider": 1 } }],
        "groups": [
            { "name": "first", "user_settings": { "home_dir": "/srv/g/%username%", "max_sessions": 3,
                "permissions": { "/": ["list", "download"], "/in": ["*"] } } },
            { "name": "second", "user_settings": { "permissions": { "/": ["*"], "/%username%": ["*"] } },
                "virtual_folders": [{ "name": "own", "virtual_path": "/%username%" }, { "name": "s3", "virtual_path": "/s3" }] },
            { "name": "third", "user_settings": { "permissions": { "/x": ["*"] } } },
        ],
    });
    let user = json!({
        "groups": [{ "name": "second", "type": 2 }, { "name": "first", "type": 1 }, { "name": "third", "type": 3 }],
        "permissions": { "/": ["*"], "/in": ["upload", "rename_files"], "/p/*": ["upload"] },
        "filters": { "file_patterns": [{ "path": "/ann", "denied_patterns": ["*.exe"] }] },
    });
    let converted = sftpgo_user(&user, dump);
    converted.assert_account(
        "ann",
        &[],
        &json!({ "groups": ["first", "second", "third"], "max_sessions": 3 }),
    );
    assert_eq!(converted.spec("srv"), &json!({ "root": "/srv" }));
    assert_eq!(converted.spec("ann")["home"]["folder"], "/g/ann");
    assert_eq!(converted.spec("ann")["mounts"][0]["folder"], "/own/ann");
    let rows = [
        ("/x/f", "read list"),
        ("/in/f", "write"),
        ("/p/f", "read"),
        ("/p/a/b/f", "write"),
        ("/ann/f", FULL),
        ("/ann/d/A.EXE", "list"),
        ("/s3/f", ""),
    ];
    converted.assert_allows("ann", &rows);
    assert_eq!(
        converted.settings(Effect::Narrowed, "ann"),
        ["folder /s3", "permissions"]
    );

    let only_csv = json!({ "filters": { "file_patterns": [{ "path": "/", "allowed_patterns": ["?.csv"] }] } });
    sftpgo_user(&only_csv, json!({})).assert_allows("ann", &[("/d/ä.CSV", FULL), ("/ab.csv", "list")]);
}

#[test]
fn sftpgo_settings_are_converted_or_disable_the_account() {
    let filters = |filters: Value| json!({ "filters": filters });
    let totp = |owner: &str| {
        let secret = json!({ "status": "Secretbox", "additional_data": owner,
            "key": "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f",
            "payload": "nX3jwyLqDYWYSxMpEDt2U7zn8bexl9eskfLm9yDmn7+12d1GMXEtdNPtSiLZo6SYTYQ22I1c+4QdaouBsx9CSGdPO6El8KSf" });
        filters(json!({ "totp_config": { "enabled": true, "secret": secret } }))
    };
    let rows: Vec<(Value, &[&str], Value)> = vec![
        (json!({ "password": BCRYPT }), &[], json!({ "password_hash": BCRYPT })),
        (
            json!({ "password": BCRYPT.replace("$05$", "$31$") }),
            &[],
            json!({ "password_hash": null }),
        ),
        (json!({ "password": "{MD5}00" }), &[], json!({ "password_hash": null })),
        (
            json!({ "status": 0, "email": "no address" }),
            &[],
            json!({ "enabled": false, "email": null }),
        ),
        (
            json!({ "expiration_date": 1000 }),
            &[],
            json!({ "expires_at": "1970-01-01T00:00:01.000Z" }),
        ),
        (
            json!({ "upload_bandwidth": 2 }),
            &[],
            json!({ "restrictions": { "upload_rate": "2048" } }),
        ),
        (json!({ "new_limit": true, "uid": 7 }), &["new_limit"], json!({})),
        (
            json!({ "filesystem": { "provider": 4 } }),
            &["home"],
            json!({ "home": null }),
        ),
        (json!({ "home_dir": "/var" }), &["home"], json!({ "home": null })),
        (json!({ "home_dir": "/srv/../etc" }), &["home"], json!({ "home": null })),
        (
            json!({ "groups": [{ "name": "gone", "type": 1 }] }),
            &["groups"],
            json!({}),
        ),
        (
            filters(json!({ "denied_protocols": ["FTP"] })),
            &["denied_protocols"],
            json!({}),
        ),
        (
            filters(json!({ "denied_login_methods": ["password"] })),
            &[],
            json!({ "required_auth": "key" }),
        ),
        (
            filters(json!({ "denied_login_methods": ["password", "publickey"] })),
            &[],
            json!({ "required_auth": "password+key" }),
        ),
        (
            filters(json!({ "denied_ip": ["64.0.0.0/2"] })),
            &[],
            json!({ "allowed_networks": ["0.0.0.0/2", "128.0.0.0/1", "::/0"] }),
        ),
        (
            filters(json!({ "allowed_ip": ["10.0.0.0/8"], "denied_ip": ["0.0.0.0/0"] })),
            &["networks"],
            json!({ "allowed_networks": [] }),
        ),
        (
            filters(json!({ "access_time": [{ "day_of_week": 0, "from": "18:00", "to": "08:00" }] })),
            &["access_time"],
            json!({ "restrictions": { "hours": [] } }),
        ),
        (filters(json!({ "denied_ip": ["bad"] })), &["denied_ip"], json!({})),
        (
            filters(json!({ "access_time": [{ "day_of_week": 0, "from": "08:00", "to": "23:59" }] })),
            &[],
            json!({ "restrictions": { "hours": [{ "days": ["sun"], "from": "08:00", "to": "24:00" }] } }),
        ),
        (totp("another"), &["totp_config"], json!({})),
    ];
    for (user, disabling, fields) in rows {
        sftpgo_user(&user, json!({})).assert_account("ann", disabling, &fields);
    }
    let folder = |name: &str, size: i64, files: i64| {
        json!({ "name": name, "virtual_path": format!("/{name}"),
        "mapped_path": format!("/srv/data/{name}"), "quota_size": size, "quota_files": files })
    };
    let user = json!({ "quota_size": 2048, "groups": [{ "name": "staff", "type": 1 }],
        "virtual_folders": [folder("a", 0, 3), folder("b", -1, -1), folder("c", 0, 0)] });
    let group = json!({ "name": "staff", "user_settings": { "quota_size": 1, "quota_files": 9 } });
    let converted = sftpgo_user(&user, json!({ "groups": [group] }));
    converted.assert_account("ann", &[], &json!({}));
    let spec = converted.spec("ann");
    let mounts = [
        &spec["home"],
        &spec["mounts"][0],
        &spec["mounts"][1],
        &spec["mounts"][2],
    ];
    assert_eq!(
        json!(mounts.map(|mount| [&mount["quota_size"], &mount["quota_files"]])),
        json!([["2KiB", 9], [null, 3], ["2KiB", 9], [null, null]])
    );
    assert_eq!(
        sftpgo_user(&totp("ann"), json!({})).spec("account:ann")["secret"],
        TOTP_SECRET
    );
    let error = sftpgo::read(r#"{"users": [{"public_keys": "secret"}]}"#).err().unwrap();
    assert!(error.message.contains("users[0].public_keys") && !error.message.contains("secret"));
}

#[test]
fn sftpplus_inherits_from_groups_and_uses_first_matching_rule() {
    let folder = tempfile::tempdir().unwrap();
    let ini = format!(
        "[groups/DEFAULT_GROUP]\nname = DEFAULT_GROUP\nenabled = No\n\
         [groups/1]\nname = partners\nhome_folder_path = /srv/p\nssh_authorized_keys_path = keys\n\
         required_credentials = ssh-key, password\nsource_ip_filter = deny 10.128.0.0/9\n  allow 10.0.0.0/8\n\
         permissions =\n  allow-read, allow-list\n  ; comment\n  *.exe|*.bat, deny-full-control\n  /Ü/${{USER}}/*, allow-write\n\
         home_folder_structure =\n  /in/new\n  out/\n\
         [groups/2]\nname = shared\nvirtual_folders = /s, /srv/s\npermissions = allow-full-control\n  /s/*, allow-delete-file\n\
         home_folder_structure = /out\n  /reports\n\
         [authentications/1]\ntype = deny-username\nusernames = Root\n\
         [event-handlers/1]\nname = mail\n\
         [accounts/1]\nname = ann\ngroup = 1, 2\nssh_authorized_keys_path = Inherit\npassword = Disabled\n\
         expire_datetime = 2030-01-02 03:00:00+01:00\n\
         multi_factor_authentication = otpauth://totp/x?secret={TOTP_SECRET}&algorithm=SHA256\n\
         [accounts/2]\nname: bob\ngroup = 1\npermissions = allow-full-control\n  e/.*\\.pdf/, allow-read, allow-traverse\n\
         [accounts/3]\nname = cy\nhome_folder_path = /srv/cy\n\
         [accounts/4]\nname = root\ngroup = 1\ntype = os\namend_write_name = uuid-prefix\n\
         [accounts/5]\nname = dee\ngroup = 1\n"
    );
    write(folder.path(), "configuration/server.ini", &ini);
    write(
        folder.path(),
        "configuration/server.override.ini",
        "[accounts/5]\nenabled = no\n",
    );
    write(folder.path(), "keys/ann", KEY);
    let converted = Converted::of(sftpplus::read(
        &folder.path().join("configuration/server.ini"),
        folder.path(),
    ));
    let fields = json!({ "required_auth": "password+key", "allowed_networks": ["10.0.0.0/9"], "password_hash": null,
        "expires_at": "2030-01-02T02:00:00.000Z", "groups": ["partners", "shared"] });
    converted.assert_account("ann", &[], &fields);
    assert_eq!(converted.spec("ann")["keys"][0]["key"], KEY);
    assert_eq!(converted.spec("ann")["home"]["folder"], "/p/ann");
    assert_eq!(json!(converted.folders["ann"]), json!(["/in/new", "/out", "/reports"]));
    assert_eq!(
        converted.spec("account:ann"),
        &json!({ "secret": TOTP_SECRET, "algorithm": "sha256" })
    );
    let rows = [
        ("/f", "read list"),
        ("/d/A.EXE", ""),
        ("/ü/ANN/d/f", "write overwrite append"),
        ("/ü/ann/f.bat", ""),
        ("/ü/ann", "read list"),
        ("/s/f", "delete"),
        ("/s/f.exe", ""),
    ];
    converted.assert_allows("ann", &rows);
    converted.assert_allows("bob", &[("/f.txt", "read"), ("/f.pdf", "read")]);
    assert_eq!(converted.settings(Effect::Narrowed, "bob"), ["permissions"; 2]);
    converted.assert_account("cy", &[], &json!({ "enabled": false }));
    converted.assert_account("dee", &[], &json!({ "enabled": false }));
    converted.assert_account("root", &["amend_write_name", "deny-username", "type"], &json!({}));
    assert_eq!(converted.settings(Effect::Skipped, "mail"), ["event-handlers"]);
}

#[test]
fn sftpplus_host_keys_come_from_referenced_vault_items() {
    use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let keys = [(); 4].map(|()| generate_host_key(HostKeyAlgorithm::Ed25519).unwrap());
    let pem = |index: usize| keys[index].private.to_string();
    let item = |id: &str, content: &str| {
        let content = content.replace('\n', "\n  ");
        format!("[vault-items/{id}]\ntype = ssh-private\ncontent = {content}\n")
    };
    let ini = "[server]\nssh_host_private_keys = a, b, unknown\n[services/1]\nrenamed_keys = c\n\
               [resources/1]\nexternal_vault_file = /vault.ini\n";
    let vault = [
        item("a", &pem(0)),
        item("b", "external-file:b.key"),
        item("client", &pem(3)),
        item("unknown", "hidden-content"),
    ];
    write(root, "configuration/server.ini", &format!("{ini}{}", vault.concat()));
    write(root, "b.key", &pem(1));
    write(root, "vault.ini", &item("c", &pem(2)));
    let import = sftpplus::read(&root.join("configuration/server.ini"), root).unwrap();
    let report = describe(&import.findings);
    let found = import.host_keys.iter().map(|key| &key.public);
    assert!(found.eq(keys[..3].iter().map(|key| &key.public)), "{report}");
    assert!(
        report.contains("--host-key-file") && !report.contains("hidden-content"),
        "{report}"
    );
}

/// Converts a server with the user `ann`, who has access to the test's files through their group.
fn openssh_user(root: &Path, config: &str, shadow: &str, keys: &str) -> Converted {
    let gid = root.metadata().unwrap().gid();
    write(
        root,
        "/etc/passwd",
        &format!("root:x:0:0::/root:/bin/sh\nann:x:61001:{gid}:Ann,,,:/home/ann:/bin/sh\n"),
    );
    write(root, "/etc/group", &format!("ann:x:{gid}:\nsftp:x:61002:bob,ann\n"));
    write(root, "/etc/shadow", &format!("ann:{shadow}\n"));
    write(
        root,
        "/etc/ssh/sshd_config",
        "Include conf.d/*.conf\nStrictModes no\nUsePAM yes\n",
    );
    write(root, "/etc/ssh/conf.d/1.conf", config);
    write(root, "/home/ann/.ssh/authorized_keys", &keys.replace("KEY", KEY));
    Converted::of(openssh::read(root, 1000))
}

#[test]
fn openssh_configuration_and_key_options() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let hash = format!("{BCRYPT}:19000:0:99999:7:::");
    let networks = |networks: &[&str]| json!({ "allowed_networks": networks });
    let configurations: Vec<(&str, &[&str], Value)> = vec![
        (
            "",
            &[],
            json!({ "password_hash": BCRYPT, "groups": ["sftp"], "description": "Ann", "required_auth": null }),
        ),
        (
            "PasswordAuthentication yes\nMatch Group sf*\n PasswordAuthentication=no",
            &[],
            json!({ "required_auth": "key" }),
        ),
        (
            "Match User *,!ann\n PasswordAuthentication no",
            &[],
            json!({ "required_auth": null }),
        ),
        (
            "Match Address 10.0.0.0/8\n PasswordAuthentication no",
            &[],
            json!({ "required_auth": "key" }),
        ),
        ("Match LocalPort 22\n ChrootDirectory /jail", &["Match"], json!({})),
        (
            "AuthenticationMethods publickey,password",
            &[],
            json!({ "required_auth": "password+key" }),
        ),
        (
            "AuthenticationMethods publickey,publickey",
            &["AuthenticationMethods"],
            json!({}),
        ),
        (
            "AllowUsers bob a?n@10.1.*\nDenyUsers *@10.1.0.0/17",
            &[],
            networks(&["10.1.128.0/17"]),
        ),
        ("DenyUsers ann@*.example.org", &["DenyUsers"], json!({})),
        ("ForceCommand /usr/bin/rrsync", &["ForceCommand"], json!({})),
        (
            "ForceCommand internal-sftp -u 002 -P remove",
            &["ForceCommand"; 2],
            json!({}),
        ),
        ("RevokedKeys /etc/ssh/revoked", &["RevokedKeys"], json!({})),
        ("ChrootDirectory /missing/%u", &["file-modes"], json!({})),
    ];
    for (config, disabling, fields) in configurations {
        openssh_user(root, config, &hash, "KEY").assert_account("ann", disabling, &fields);
    }
    for config in [
        "AllowUsers bob",
        "DenyUsers a*",
        "AllowGroups wheel",
        "DenyGroups sftp",
        "Match all\nAllowUsers bob",
    ] {
        let converted = openssh_user(root, config, &hash, "KEY");
        assert!(
            converted.spec("ann").is_null() && converted.spec("root").is_null(),
            "{config}"
        );
        assert_eq!(converted.settings(Effect::Skipped, "ann").len(), 1, "{config}");
    }
    let key = |expires_at: Value| json!({ "keys": [{ "key": KEY, "comment": "", "expires_at": expires_at }] });
    let locked = format!("!{hash}");
    for (config, shadow, keys, fields) in [
        (
            "",
            locked.as_str(),
            "no-pty KEY",
            json!({ "password_hash": null, "keys": key(Value::Null)["keys"] }),
        ),
        ("UsePAM no", locked.as_str(), "KEY", json!({ "enabled": false })),
        ("", "*::::::1:", "", json!({ "expires_at": "1970-01-02T00:00:00.000Z" })),
        (
            "",
            "*",
            r#"from="10.0.0.0/8,!10.0.0.0/9",restrict KEY"#,
            networks(&["10.128.0.0/9"]),
        ),
        (
            "",
            hash.as_str(),
            r#"from="10.0.0.0/8" KEY"#,
            json!({ "keys": null, "allowed_networks": null }),
        ),
        (
            "",
            "*",
            r#"command="internal-sftp",expiry-time="20300102Z" KEY"#,
            key(json!("2030-01-02T00:00:00.000Z")),
        ),
        (
            "",
            "*",
            "command=\"internal-sftp -R\" KEY\ncert-authority KEY\nexpiry-time=\"x\" KEY",
            json!({ "keys": null }),
        ),
        ("AuthorizedKeysFile none", "*", "KEY", json!({ "keys": null })),
    ] {
        openssh_user(root, config, shadow, keys).assert_account("ann", &[], &fields);
    }
    std::fs::set_permissions(root.join("home/ann/.ssh"), PermissionsExt::from_mode(0o777)).unwrap();
    openssh_user(root, "StrictModes yes", "*", "KEY").assert_account("ann", &[], &json!({ "keys": null }));
}

#[test]
fn start_folder_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    for directory in ["/a/home/ann/in", "/a/ann%d", "/b/in", "/home/ann/in"] {
        write(folder.path(), &format!("{directory}/f"), "");
    }
    for (chroot, options, expected) in [
        ("/a", "", Some("/home/ann")),
        ("/a", "-d in", Some("/home/ann/in")),
        ("/a", "-d %d/in -u 002", Some("/home/ann/in")),
        ("/a", "-d/%u%%d", Some("/ann%d")),
        ("/a", "-d /missing", Some("/home/ann")),
        ("/a", "-d /", None),
        ("/b", "", None),
        ("/b", "-d in", Some("/in")),
        ("none", "", None),
        ("none", "-d ~/in", Some("/in")),
        ("none", "-d /in", None),
    ] {
        let config = format!("ChrootDirectory {chroot}\nForceCommand internal-sftp {options}");
        let converted = openssh_user(folder.path(), &config, "*", "");
        converted.assert_account("ann", &[], &json!({ "start_folder": expected }));
    }
    for (own, kind, expected) in [("/in", 1, Some("/in")), ("", 1, Some("/ann")), ("", 2, None)] {
        let user = json!({ "filters": { "start_directory": own }, "groups": [{ "name": "g", "type": kind }] });
        let group = json!({ "name": "g", "user_settings": { "filters": { "start_directory": "/%username%" } } });
        let converted = sftpgo_user(&user, json!({ "groups": [group] }));
        converted.assert_account("ann", &[], &json!({ "start_folder": expected }));
    }
}

#[test]
fn openssh_permissions_follow_file_modes() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    for file in ["ann/in/f", "ann/out/f", "ann/out/secret", "bob/f", "readme"] {
        write(root, &format!("/jail/{file}"), "");
    }
    let folders = [
        ("", 0o755),
        ("ann", 0o750),
        ("ann/in", 0o770),
        ("ann/out", 0o750),
        ("bob", 0o700),
    ];
    let files = [
        ("ann/in/f", 0o640),
        ("ann/out/f", 0o640),
        ("ann/out/secret", 0o600),
        ("readme", 0o644),
    ];
    for (path, mode) in folders.into_iter().chain(files) {
        std::fs::set_permissions(root.join("jail").join(path), PermissionsExt::from_mode(mode)).unwrap();
    }
    let rows = [
        ("/", "list"),
        ("/readme", "read list"),
        ("/bob", ""),
        ("/bob/f", ""),
        ("/added-later/f", ""),
        ("/ann/in", "read list"),
        ("/ann/in/new/f", FULL),
        ("/ann/out/new", "read list"),
        ("/ann/out/secret", ""),
    ];
    openssh_user(root, "ChrootDirectory /jail", "*", "").assert_allows("ann", &rows);
    let read_only = "ChrootDirectory /jail/%u\nForceCommand internal-sftp -R";
    openssh_user(root, read_only, "*", "").assert_allows("ann", &[("/in/f", "read list")]);
}

#[test]
fn csv_rows_storages_and_accepted_settings() {
    let text = format!(
        "Name,password,keys,home,permissions,allowed_networks,enabled,color\n\
         ann,short,{KEY};{KEY},D:\\ftp\\ann,\"read,list\",10.0.0.1;10.1.0.0/16,,red\n\
         bob,,,/var/lib/sftp/bob,fly,nowhere,no,\n\
         ann,,,,,,,\n../x,,,,,,,\n"
    );
    let options = Options {
        storages: vec![parse_storage(r"files=D:\ftp\").unwrap()],
        accept: vec!["color".to_owned()],
        ..Options::default()
    };
    let converted = writer::convert(csv_file::read(&text).unwrap(), "csv", &options);
    converted.assert_account(
        "ann",
        &[],
        &json!({ "allowed_networks": ["10.0.0.1/32", "10.1.0.0/16"] }),
    );
    converted.assert_allows("ann", &[("/f", "read list")]);
    let ann = converted.spec("ann");
    assert!(ann["password_hash"].as_str().unwrap().starts_with("$argon2id$") && !ann.to_string().contains("short"));
    assert_eq!(
        (&ann["home"]["storage"], &ann["home"]["folder"]),
        (&json!("files"), &json!("/ann"))
    );
    assert_eq!(converted.settings(Effect::Skipped, "ann"), ["account", "color"]);
    converted.assert_account("bob", &["networks", "permissions"], &json!({}));
    converted.assert_allows("bob", &[("/f", "")]);
    assert_eq!(converted.spec("var-lib-sftp")["root"], "/var/lib/sftp");
    let report = describe(&converted.findings);
    assert!(report.starts_with("Storages that will be created"), "{report}");
    assert_eq!(
        converted.settings(Effect::NewStorage, "var-lib-sftp"),
        ["/var/lib/sftp"]
    );
    assert!(
        report.contains("permissions: row 3 has the invalid value `fly`; use any of read, list"),
        "{report}"
    );
    assert_eq!(
        (converted.objects.len(), converted.settings(Effect::Skipped, "../x")),
        (3, vec!["account"])
    );
    assert!(csv_file::read("user\nann\n").is_err() && csv_file::read("name\nann,more\n").is_err());
}

/// Returns the JSON pointers of all objects in `value`.
fn object_pointers(value: &Value, at: &str) -> Vec<String> {
    match value {
        Value::Object(map) => map
            .iter()
            .flat_map(|(name, inner)| object_pointers(inner, &format!("{at}/{name}")))
            .chain([at.to_owned()])
            .collect(),
        Value::Array(list) => list
            .iter()
            .enumerate()
            .flat_map(|(index, inner)| object_pointers(inner, &format!("{at}/{index}")))
            .collect(),
        _ => Vec::new(),
    }
}

/// Asserts that `novel` is reported and disables `ann`, and `bob` only if it `is_global`.
#[track_caller]
fn assert_novel_disables(converted: &Converted, is_global: bool, place: &str) {
    let report = describe(&converted.findings);
    assert!(report.contains("novel"), "{place}: {report}");
    assert_eq!(converted.spec("ann")["enabled"], false, "{place}: {report}");
    assert_eq!(converted.spec("bob")["enabled"], !is_global, "{place}: {report}");
}

#[test]
fn sftpgo_unknown_field_at_every_level() {
    let filesystem = json!({ "provider": 0, "osconfig": { "read_buffer_size": 1 } });
    let filters = json!({ "hooks": { "pre_login_disabled": true }, "totp_config": { "secret": {} },
        "enforce_secure_algorithms": false, "tls_username": "None", "web_client": ["mfa-disabled"],
        "denied_login_methods": ["TLSCertificate"], "file_patterns": [{ "path": "/", "denied_patterns": ["*.exe"] }],
        "access_time": [{ "day_of_week": 1, "from": "08:00", "to": "18:00" }] });
    let mapping = json!([{ "id": 1, "name": "all", "virtual_path": "/all", "filesystem": filesystem }]);
    let dump = json!({ "version": 17, "admins": [],
        "users": [{ "id": 1, "username": "ann", "status": 1, "home_dir": "/srv/ann", "created_at": 1, "role": "r",
            "permissions": { "/": ["*"] }, "filters": filters, "filesystem": filesystem, "virtual_folders": mapping,
            "groups": [{ "name": "g", "type": 1 }] }],
        "groups": [{ "id": 1, "name": "g", "updated_at": 1, "users": ["ann"], "virtual_folders": mapping,
            "user_settings": { "filters": filters, "filesystem": filesystem } }],
        "folders": [{ "name": "all", "mapped_path": "/srv/all", "used_quota_size": 9, "filesystem": filesystem }],
        "roles": [{ "id": 1, "name": "r" }], "ip_lists": [{ "ipornet": "10.0.0.0/8", "type": 2, "mode": 1 }] });
    let convert = |pointer: &str, field: &str, value: Value| {
        let mut dump = dump.clone();
        dump.pointer_mut(pointer).unwrap()[field] = value;
        let bob = json!({ "username": "bob", "status": 1, "home_dir": "/srv/bob" });
        dump["users"].as_array_mut().unwrap().push(bob);
        Converted::of(sftpgo::read(&dump.to_string()))
    };
    for pointer in object_pointers(&dump, "") {
        let is_global = ["", "/ip_lists/0"].contains(&pointer.as_str());
        assert_novel_disables(&convert(&pointer, "novel", json!(["list"])), is_global, &pointer);
        if !pointer.ends_with("permissions") {
            convert(&pointer, "novel", json!(false)).assert_account("ann", &[], &json!({}));
            assert_novel_disables(&convert(&pointer, "allow_novel", json!(false)), is_global, &pointer);
        }
    }
    for (pointer, field, value) in [
        ("/users/0/filters", "web_client", json!(["novel"])),
        ("/users/0/filters", "denied_login_methods", json!(["novel"])),
        ("/users/0/permissions", "/", json!(["*", "novel"])),
        ("/groups/0/user_settings", "permissions", json!({ "/%novel%": [] })),
    ] {
        assert_novel_disables(&convert(pointer, field, value), false, field);
    }
    convert("/users/0/groups/0", "type", json!(4)).assert_account("ann", &["groups.type"], &json!({}));
    let rules = json!([{ "status": 1, "conditions": { "fs_events": ["pre-upload"] } }]);
    convert("", "event_rules", rules).assert_account("ann", &["event_rules"], &json!({}));
}

#[test]
fn sftpgo_mounts_only_subpaths() {
    for (field, value, expected) in [
        ("subpath", json!("/ann"), json!([["/v", "/all/ann"]])),
        ("subpath", json!("/t/%username%"), json!([["/v", "/all/t/ann"]])),
        (
            "exposed_subpaths",
            json!(["/a", "/b/c"]),
            json!([["/v/a", "/all/a"], ["/v/b/c", "/all/b/c"]]),
        ),
        ("subpath", json!("/../x"), json!([])),
        ("subpath", json!("/%custom1%"), json!([])),
    ] {
        let dump = json!({ "folders": [{ "name": "all", "mapped_path": "/srv/all" }],
            "groups": [{ "name": "g", "virtual_folders": [{ "name": "all", "virtual_path": "/v", field: value }] }] });
        let converted = sftpgo_user(&json!({ "groups": [{ "name": "g", "type": 2 }] }), dump);
        let mounts = converted.spec("ann")["mounts"].as_array().into_iter().flatten();
        let mounts: Vec<_> = mounts.map(|mount| [&mount["path"], &mount["folder"]]).collect();
        assert_eq!(json!(mounts), expected);
        assert_eq!(converted.spec("ann")["enabled"], !mounts.is_empty());
    }
}

const SFTPPLUS_6: &str = "[server]\numask = 022\n[services/1]\ntype = ssh\nport = 22\n\
    [authentications/1]\ntype = application\nuse_as_second_factor = No\n[authentications/2]\ntype = deny-username\n\
    [security-policies/DEFAULT-SECURITY-POLICY]\ndeny_usernames = root\nsource_ip_ban_interval = 3600\n\
    [groups/1]\nname = g\nssh_hostbased_auth = no\nallow_password_recovery = No\npassword_lifetime = 0\n\
    default_permissions = allow-read\npath_permissions =\n  /in/*, allow-write\n\
    [accounts/1]\nname = ann\ngroup = 1\nhome_folder_path = /srv/ann\ndefault_permissions = inherit\npath_permissions =\n";

/// Removes each option of an INI file that a later one replaces.
fn keep_last_options(text: &str) -> String {
    let mut section = "";
    let mut entries = Vec::<(String, String)>::new();
    for line in text.split_inclusive('\n') {
        if line.starts_with('[') {
            section = line;
        }
        match line.split_once('=') {
            _ if line.starts_with(' ') => entries.last_mut().unwrap().1 += line,
            Some((option, _)) => {
                let key = format!("{section}{}", option.trim());
                entries.retain(|(other, _)| *other != key);
                entries.push((key, line.to_owned()));
            }
            None => entries.push((String::new(), line.to_owned())),
        }
    }
    entries.into_iter().map(|(_, lines)| lines).collect()
}

#[test]
fn sftpplus_option_that_is_repeated_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    write(
        folder.path(),
        "server.ini",
        "[accounts/1]\nenabled = No\nEnabled = Yes\n",
    );
    let error = sftpplus::read(&folder.path().join("server.ini"), folder.path())
        .err()
        .unwrap();
    assert!(error.message.contains("line 3"), "{error}");
}

/// Converts `SFTPPLUS_6` and `more`, with the unrelated account `bob`.
fn sftpplus_with(more: &str) -> Converted {
    let folder = tempfile::tempdir().unwrap();
    let bob = "[groups/2]\nname = h\n[accounts/2]\nname = bob\ngroup = 2\nhome_folder_path = /srv/bob\n";
    let text = keep_last_options(&format!("{SFTPPLUS_6}{bob}{more}\n"));
    let text = format!("\u{feff}{text}").replace('\n', "\r\n");
    write(folder.path(), "server.ini", &text);
    Converted::of(sftpplus::read(&folder.path().join("server.ini"), folder.path()))
}

#[test]
fn sftpplus_unknown_field_at_every_level() {
    for header in SFTPPLUS_6.lines().filter(|line| line.starts_with('[')) {
        let is_global = !["[groups/1]", "[accounts/1]"].contains(&header);
        for line in ["novel = 1", "allow_novel = No"] {
            assert_novel_disables(&sftpplus_with(&format!("{header}\n{line}")), is_global, header);
        }
        let harmless = format!("{header}\nnovel = No\ncreated = 2025-08-11\nchanged = 2025-08-12 10:00:00Z");
        sftpplus_with(&harmless).assert_account("ann", &[], &json!({}));
    }
    for (more, is_global) in [
        ("[novel/1]", true),
        ("[authentications/3]\ntype = novel", true),
        ("[groups/1]\nenabled = novel", false),
        ("[groups/1]\ndefault_permissions = allow-read, novel", false),
        ("[accounts/1]\nsource_ip_filter = novel 10.0.0.1, allow ::1", false),
    ] {
        assert_novel_disables(&sftpplus_with(more), is_global, more);
    }
}

#[test]
fn sftpplus_split_permissions_and_policies() {
    for (options, outside, inside) in [
        ("", "read", "write overwrite append"),
        ("path_permissions = /in/f, deny-full-control", "read", ""),
        ("default_permissions = allow-list", "list", "write overwrite append"),
        ("default_permissions = allow-list\nvirtual_folders =", "list", "list"),
    ] {
        sftpplus_with(&format!("[accounts/1]\n{options}")).assert_allows("ann", &[("/f", outside), ("/in/f", inside)]);
    }
    let converted = sftpplus_with(
        "[services/1]\nsecurity_policy = p\n[authentications/1]\nallowed_groups = 1\n\
         [security-policies/p]\ndeny_usernames = Bob\nsource_ip_filter = deny 0.0.0.0/1",
    );
    converted.assert_account("ann", &[], &json!({ "allowed_networks": ["128.0.0.0/1", "::/0"] }));
    converted.assert_account("bob", &["allowed_groups", "deny_usernames"], &json!({}));
    for (option, value) in [
        ("enable_password_authentication", "No"),
        ("ssl_certificate_authority", "ca.pem"),
        ("upload_allowed", "No"),
    ] {
        sftpplus_with(&format!("[services/1]\n{option} = {value}")).assert_account("ann", &[option], &json!({}));
    }
}

#[test]
fn openssh_unknown_field_at_every_level() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let check = |config: &str, shadow: &str, disabling: &[&str]| {
        openssh_user(root, config, shadow, "KEY").assert_account("ann", disabling, &json!({}));
    };
    for block in [
        "",
        "Match All",
        "Match User ann",
        "Match Group sftp",
        "Match Address ::1",
        "Match Novel x",
    ] {
        check(&format!("{block}\nNovel yes"), "*", &["Novel"]);
        check(&format!("{block}\nPermitNovel no"), "*", &["PermitNovel"]);
        check(&format!("{block}\nNovel no\nX11Forwarding yes\nPermitTTY no"), "*", &[]);
    }
    check("Match User bob\nNovel yes", "*", &[]);
    check("StrictModes novel", "*", &["StrictModes"]);
    check("Subsystem sftp internal-sftp -N", "*", &["Subsystem"]);
    for field in 1..10 {
        check("", &format!("*{}novel", ":".repeat(field)), &["shadow"]);
    }
    openssh_user(root, "", "*", "novel KEY").assert_account("ann", &[], &json!({ "keys": null }));
    let stack = [
        (
            "/etc/pam.d/b",
            "auth requisite pam_succeed_if.so uid >= 1000 quiet_success\n",
        ),
        (
            "/etc/pam.d/a",
            "auth [success=1 default=ignore] pam_unix.so\nauth substack b\n",
        ),
        ("/etc/pam.d/sshd", "@include a\n# account required pam_access.so\n"),
    ];
    for (file, text) in stack {
        write(root, file, text);
    }
    for (file, text) in stack {
        write(root, file, &format!("{text}account required pam_novel.so\n"));
        check("", "*", &["pam_novel"]);
        write(root, file, text);
    }
    write(root, "/etc/group", "sftp:x:61002:ann:novel\n");
    assert!(openssh::read(root, 1000).is_err());
}

#[test]
fn csv_unknown_field_at_every_position() {
    for position in 0..=2 {
        let mut rows = [vec!["name", "home"], vec!["ann", "/srv/ann"], vec!["bob", "/srv/bob"]];
        for (row, cell) in rows.iter_mut().zip(["novel", "x", ""]) {
            row.insert(position, cell);
        }
        let text = rows.map(|row| row.join(",")).join("\n");
        assert_novel_disables(&Converted::of(csv_file::read(&text)), false, &text);
    }
}

#[test]
fn spreadsheet_exports_are_read_or_refused_with_the_reason() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |bytes: Vec<u8>| {
        std::fs::write(file.path(), bytes).unwrap();
        csv_file::read(&read_source(file.path())?)
    };
    let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for bytes in [
        "\u{feff}Name;Description;;\r\nann;\"ä;b\";;\r\n;;;\r\n".into(),
        "sep=;\r\nname;description\r\nann;\"ä;b\"".into(),
        "name,description\rann,ä;b\r".into(),
        utf16("\u{feff}name\tdescription\r\nann\tä;b\r\n"),
    ] {
        Converted::of(read(bytes)).assert_account("ann", &[], &json!({ "description": "ä;b" }));
    }
    for (bytes, reason) in [
        (utf16("name\nann\n"), "UTF-16 without a byte order mark"),
        (b"name\nj\xf6rg\n".to_vec(), "not UTF-8"),
        ("name,enabled,Enabled\nann,no,yes\n".into(), "`enabled` appears twice"),
        ("name,description\nann,\"a\nbob,b\n".into(), "row 2 has a quote"),
    ] {
        let message = read(bytes).err().unwrap().message;
        assert!(message.contains(reason), "{message}");
    }
}

#[test]
fn partners_precede_their_accounts_and_collect_their_contacts() {
    let text = "name,partner,company,contact_email,tenant\n\
                ann,acme,Acme Corp,a@acme.example,\nbob,acme,Other,b@acme.example,\ncy,acme,,nonsense,\n\
                di,acme,,,eu\neu.ed,eu.bank,,,eu\nfay,a/b,,,\n../x,unused,,,\nstaff,,,,\n";
    for (partners, expected) in [
        (false, "acme eu.bank ann bob cy eu.ed staff"),
        (true, "acme eu.bank staff ann bob cy eu.ed staff"),
    ] {
        let options = Options {
            partners,
            ..Options::default()
        };
        let converted = writer::convert(csv_file::read(text).unwrap(), "csv", &options);
        let names = converted.objects.iter().map(|object| object["name"].as_str().unwrap());
        assert_eq!(Vec::from_iter(names).join(" "), expected);
        assert_eq!(converted.spec("acme")["company"], "Acme Corp");
        assert_eq!(converted.spec("acme")["contacts"].as_array().unwrap().len(), 2);
        assert_eq!(converted.spec("eu.bank")["tenant"], "eu");
        converted.assert_account("cy", &[], &json!({ "partner": "acme" }));
        for (account, setting) in [
            ("bob", "company"),
            ("cy", "contacts"),
            ("di", "account"),
            ("fay", "account"),
        ] {
            assert_eq!(converted.settings(Effect::Skipped, account), [setting]);
        }
    }
}

#[test]
fn partners_get_and_record_their_folders() {
    let text = "name,partner,home,permissions,tenant\n\
                ann,acme,,,\nbob,bolt,,list;read,\neu.ed,eu.bank,,,eu\n\
                cy,cargo,/srv/cy,,\ndi,dock,/srv/both,,\nflo,fleet,/srv/both,,\n";
    let options = Options {
        accept: vec!["shared-folders".to_owned()],
        ..Options::default()
    };
    let converted = writer::convert(csv_file::read(text).unwrap(), "csv", &options);
    let home = |account| &converted.spec(account)["home"];

    assert_eq!(
        converted.spec("acme")["folders"],
        json!([{ "storage": "files", "path": "/partners/acme" }])
    );
    assert_eq!(home("ann")["folder"], "/partners/acme");
    assert_eq!(home("ann")["grants"][1]["path"], "/inbox");
    assert_eq!(home("bob")["grants"][0]["allow"], json!(["read", "list"]));
    assert_eq!(home("eu.ed")["folder"], Value::Null);

    assert_eq!(converted.spec("cargo")["folders"][0]["path"], "/cy");
    assert_eq!(converted.spec("dock")["folders"], Value::Null);
    assert_eq!(converted.spec("fleet")["shares_files_with"], json!(["dock"]));
}
