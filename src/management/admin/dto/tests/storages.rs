//! The specs of remote storages.

use argosy_crypto::keys::line_fingerprint;
use argosy_model::catalog::Storage;

use super::*;

fn sftp(fields: &Value) -> Value {
    let mut spec = json!({ "type": "sftp", "host": "example.org", "username": "acme" });
    spec.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    spec
}

fn storage(spec: Value) -> Storage {
    let built = build_one(&TestNode::new(), Kind::Storage, "s", spec).unwrap();
    Storage::from_spec(&built.spec).unwrap().clone()
}

#[test]
fn remote_storage_names_the_invalid_field() {
    let node = TestNode::new();
    let url = "https://example.org/dav";
    for (spec, field) in [
        (json!({ "type": "sftp", "username": "acme" }), "host"),
        (json!({ "type": "sftp", "host": "example.org" }), "username"),
        (sftp(&json!({ "host": "example.org:22" })), "host"),
        (sftp(&json!({ "url": url })), "url"),
        (sftp(&json!({ "root": "in/../.." })), "root"),
        (sftp(&json!({ "host_keys": ["SHA256:abcd"] })), "host_keys[0]"),
        (sftp(&json!({ "host_keys": ["ssh-rsa AAAA"] })), "host_keys[0]"),
        (sftp(&json!({ "private_key": public_key() })), "private_key"),
        (sftp(&json!({ "generate_key": "dsa" })), "generate_key"),
        (
            sftp(&json!({ "generate_key": "ed25519", "private_key": "x" })),
            "generate_key",
        ),
        (sftp(&json!({ "proxy": "socks5://user:secret@proxy:1080" })), "proxy"),
        (sftp(&json!({ "proxy": "https://proxy:3128" })), "proxy"),
        (sftp(&json!({ "proxy": "http://a@proxy:3128" })), "proxy_password"),
        (sftp(&json!({ "max_connections": 0 })), "max_connections"),
        (
            json!({ "type": "ftp", "host": "h", "username": "a\r\nDELE b" }),
            "username",
        ),
        (json!({ "type": "ftp", "host": "h", "password": "p" }), "password"),
        (
            json!({ "type": "ftp", "host": "h", "generate_key": "ed25519" }),
            "generate_key",
        ),
        (json!({ "type": "smb", "host": "h", "share": "s" }), "username"),
        (
            json!({ "type": "smb", "host": "h", "share": "s/in", "username": "a" }),
            "share",
        ),
        (
            json!({ "type": "smb", "host": "h", "share": "s", "username": "a", "root": "a\\.." }),
            "root",
        ),
        (json!({ "type": "webdav", "url": "https://a:b@example.org" }), "url"),
        (
            json!({ "type": "http", "url": url, "username": "a", "bearer_token": "t" }),
            "bearer_token",
        ),
    ] {
        let problem = build_one(&node, Kind::Storage, "s", spec).err().unwrap();
        assert_eq!(
            problem.to_json()["field"],
            format!("spec.{field}"),
            "{}",
            problem.detail
        );
    }
}

#[test]
fn remote_storage_is_optional_and_normalized() {
    for (spec, location) in [
        (sftp(&json!({ "root": "./in//" })), "sftp://acme@example.org:22/~/in"),
        (
            json!({ "type": "ftp", "host": "h", "security": "implicit", "root": "/in/" }),
            "ftp://h:990/in",
        ),
        (
            json!({ "type": "smb", "host": "h", "share": "Files", "username": "a", "root": "\\in\\new" }),
            "smb://h:445/files/in/new",
        ),
        (
            json!({ "type": "webdav", "url": "https://h/dav/", "root": "/in" }),
            "https://h/dav/in",
        ),
    ] {
        let storage = storage(spec);
        assert!(!storage.required);
        assert_eq!(storage.location().to_string(), location);
    }
    for spec in [sftp(&json!({})), sftp(&json!({ "required": true, "rename": false }))] {
        assert_eq!(export(&storage(spec.clone()).into(), false).spec, Some(spec));
    }
}

#[test]
fn host_key_is_pinned_by_fingerprint_or_public_key() {
    let keys = [public_key(), public_key(), public_key()];
    let pins = [line_fingerprint(&keys[0]), format!("{} root@partner", keys[1])];
    let storage = storage(sftp(&json!({ "host_keys": pins })));
    let pinned = keys.map(|key| storage.sftp().unwrap().is_pinned(&line_fingerprint(&key)));
    assert_eq!(pinned, [true, true, false]);
}

#[test]
fn imported_client_key_shows_only_its_public_half() {
    let pair = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap();
    let pem = pair.private.as_str();
    let shown = spec_to_json(&storage(sftp(&json!({ "private_key": pem }))).into());
    assert_eq!(shown["public_key"], pair.public);
    assert_eq!(shown["private_key_set"], true);
    assert!(shown.get("private_key").is_none());
}
