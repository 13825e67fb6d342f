use argosy_model::catalog::ProviderSource;
use serde_json::{Value, json};

use super::*;

fn client(api_format: &str) -> HttpClient {
    let spec: IdentityProvider = serde_json::from_value(json!({
        "type": "http",
        "url": "http://127.0.0.1:1/",
        "allow_private_network": true,
        "api_format": api_format,
        "home": { "storage": "files", "folder": "/external/{username}", "grants": [{"allow": ["all"], "deny": ["links"]}] },
        "allowed_groups": ["sales"],
        "allowed_folders": [{ "storage": "files", "folder": "/partners", "server_path": "C:\\ftp" }],
    }))
    .unwrap();
    let ProviderSource::Http(source) = spec.source.clone() else {
        panic!()
    };
    let name = Name::parse("portal").unwrap();
    HttpClient::new(
        &ProviderContext {
            name,
            spec,
            clock: Clock::system(),
            secrets: Vec::new(),
        },
        &source,
    )
    .unwrap()
}

fn accept(client: &HttpClient, body: &Value) -> Result<ExternalIdentity, ResponseError> {
    let Verdict::Allow(profile) = client.verdict(StatusCode::OK, body.to_string().as_bytes())? else {
        panic!()
    };
    client.identity(Name::parse("ann").unwrap(), *profile)
}

fn describe(mount: &Mount) -> String {
    let allowed = mount.grants.iter().flat_map(|grant| grant.allow.iter());
    let allowed = allowed.filter(|operation| !mount.grants.iter().any(|grant| grant.deny.contains(*operation)));
    let allowed: Vec<_> = allowed.map(Operation::as_str).collect();
    format!(
        "{} {}:{} {}",
        mount.path,
        mount.storage,
        mount.folder,
        allowed.join(",")
    )
}

#[test]
fn statuses_depend_on_the_format() {
    for (api_format, status, body, expected) in [
        ("argosy", 200, "{}", "allow"),
        ("argosy", 204, "", "allow"),
        ("argosy", 401, "", "deny"),
        ("argosy", 403, "no", "deny"),
        ("argosy", 404, "", "unknown"),
        ("argosy", 404, "<html>", "outage"),
        ("argosy", 200, "", "outage"),
        ("argosy", 200, "[]", "outage"),
        ("argosy", 200, r#"{"allow": false}"#, "outage"),
        ("argosy", 202, "{}", "outage"),
        ("sftpplus", 200, "", "allow"),
        ("sftpplus", 401, "", "unknown"),
        ("sftpplus", 403, "", "deny"),
        ("sftpplus", 404, "", "outage"),
        ("sftpplus", 200, r#"{"account": {"enabled": false}}"#, "outage"),
    ] {
        let verdict = match client(api_format).verdict(StatusCode::from_u16(status).unwrap(), body.as_bytes()) {
            Ok(Verdict::Allow(_)) => "allow",
            Ok(Verdict::Deny) => "deny",
            Ok(Verdict::UnknownUser) => "unknown",
            Err(_) => "outage",
        };
        assert_eq!(verdict, expected, "{api_format} {status} {body}");
    }
}

#[test]
fn response_is_confined_to_allowed_folders() {
    let client = client("argosy");
    let mount = json!({ "path": "/in", "storage": "files", "folder": "/partners/in", "allow": ["write"] });
    let home = json!({ "storage": "files", "folder": "/partners/a" });
    let identity = accept(
        &client,
        &json!({ "groups": ["sales", "other"], "home": home, "mounts": [mount] }),
    )
    .unwrap();
    assert_eq!(identity.groups, ["sales"]);
    assert_eq!(
        describe(&identity.home.unwrap()),
        "/ files:/partners/a read,list,write,overwrite,append,rename,delete,mkdir,rmdir,set-attributes"
    );
    assert_eq!(describe(&identity.mounts[0]), "/in files:/partners/in write");
    assert_eq!(
        accept(&client, &json!({ "mounts": [mount, mount] })),
        Err(ResponseError::Mounts)
    );
    for (storage, folder, error) in [
        (
            "other",
            "/partners/a",
            ResponseError::FolderNotAllowed("other:/partners/a".to_owned()),
        ),
        (
            "files",
            "/partners2",
            ResponseError::FolderNotAllowed("files:/partners2".to_owned()),
        ),
        ("files", "/partners/a/../b", ResponseError::UnsafePath),
        ("files", "/partners/.snapshot", ResponseError::UnsafePath),
        ("files", "partners/a", ResponseError::UnsafePath),
    ] {
        assert_eq!(
            accept(&client, &json!({ "home": { "storage": storage, "folder": folder } })),
            Err(error)
        );
    }
    let echoed = accept(&client, &json!({ "groups": "the password" })).unwrap_err();
    assert!(!echoed.to_string().contains("the password"), "{echoed}");
}

#[test]
fn sftpplus_permissions_never_widen() {
    let client = client("sftpplus");
    let account = |fields: Value| accept(&client, &json!({ "account": fields }));
    let identity = account(json!({
        "home_folder_path": "C:\\ftp\\ann",
        "group": "sales",
        "email": "a@example.org, b@example.org",
        "create_home_folder": true,
        "virtual_folders": [["/all", "C:/ftp"]],
        "permissions": [["allow-full-control"], ["*.PDF", "allow-read", "allow-list"]],
    }));
    let identity = identity.unwrap();
    assert_eq!(
        (identity.groups.len(), identity.email.as_deref()),
        (1, Some("a@example.org"))
    );
    assert_eq!(describe(&identity.home.unwrap()), "/ files:/partners/ann read,list");
    assert_eq!(describe(&identity.mounts[0]), "/all files:/partners read,list");
    let home = account(json!({ "permissions": [["allow-list"]] }))
        .unwrap()
        .home
        .unwrap();
    assert_eq!(describe(&home), "/ files:/external/ann list");
    assert!(home.grants[1].deny.contains(Operation::Read));
    for (fields, error) in [
        (
            json!({ "permissions": [["deny-read"]] }),
            ResponseError::UnknownPermission,
        ),
        (
            json!({ "home_folder_path": "C:\\ftp2" }),
            ResponseError::FolderNotAllowed("C:/ftp2/".to_owned()),
        ),
        (
            json!({ "home_folder_path": "C:\\ftp\\..\\x" }),
            ResponseError::UnsafePath,
        ),
    ] {
        assert_eq!(account(fields), Err(error));
    }
}

#[tokio::test]
async fn plain_http_needs_a_private_address() {
    let client = client("argosy");
    // The address is rejected before a connection is attempted.
    let request = http::Request::post("http://8.8.8.8:0/")
        .body(bytes::Bytes::new())
        .unwrap();
    assert!(matches!(
        client.client.send(request).await,
        Err(argosy_net::outbound::RequestError::Resolve {
            source: argosy_net::outbound::ResolveError::Public(_),
            ..
        })
    ));
}
