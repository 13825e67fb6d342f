//! Tests of a kind whose spec has a flattened union.

use argosy_model::catalog::{Kind, ProviderSource};

use super::*;

const PORTAL: &str = r#"
objects:
- kind: identity-provider
  name: portal
  spec:
    type: http
    allowed_groups: any
    url: "http://127.0.0.1:9001/login"
    allow_private_network: true
    home: {storage: files, folder: "/external/{username}"}
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manages_identity_providers() {
    let server = TestServer::new().await;
    server.run("storage create files --root /srv/files", 0);
    server.run(&format!("apply -f {}", server.write("portal.yaml", PORTAL)), 0);
    let password = server.write("password", "s3cret");
    let create = format!(
        "identity-provider create corp --type ldap --preset openldap --ldap-server ldaps://ldap.example.org \
         --base-dn dc=example --bind-dn cn=argosy --bind-password-file {password} --home-storage files \
         --home-folder /corp/{{username}} --allowed-group any"
    );
    server.run(&create, 0);
    server.run("identity-provider set corp --max-sessions 2", 0);
    server.run("identity-provider disable corp", 0);
    let corp = || {
        server
            .node
            .cluster
            .view()
            .identity_providers
            .get("corp")
            .unwrap()
            .spec
            .clone()
    };
    assert_eq!((corp().enabled, corp().max_sessions), (false, Some(2)));
    assert!(matches!(corp().source, ProviderSource::Ldap(ldap) if ldap.bind_password.is_some()));
    let spec = argosy_model::catalog::Spec::from(corp());
    let shown = argosy_admin::dto::spec_to_json(&spec);
    assert!(
        shown["bind_password_set"] == true && shown.get("bind_password").is_none(),
        "{shown}"
    );
    assert_eq!(spec.references()[0].kind, Kind::Storage);

    server.run(
        "identity-provider set corp --type http --url https://example.org/login",
        0,
    );
    assert_eq!((corp().source.type_name(), corp().max_sessions), ("http", Some(2)));
}
