//! Sign-in of administrators, their sessions and their own credentials.

use std::sync::Arc;

use argosy_auth::provider::{
    DirectoryEntry, LoginAttempt, LoginCredential, PendingSignOn, Provider, ProviderError, ProviderFuture,
    ProviderMonitor, Providers, Trace,
};
use argosy_auth::totp::TotpSecret;
use argosy_auth::{Authenticator, AuthenticatorDeps};
use argosy_events::metrics::Metrics;
use argosy_events::{Journal, ReasonCode};
use argosy_model::catalog::{AdminRole, Administrator, AllowList, Denial, Rejection};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::identity::ExternalIdentity;
use argosy_util::crypto::{random, sha256};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::*;
use crate::security::session;

const PASSWORD: &str = "correct horse";

/// Knows every name. A name that starts with `alias-` stands for the rest.
#[derive(Default)]
struct Directory {
    /// The groups of every user, or `None` if all are disabled.
    groups: Mutex<Option<Vec<String>>>,
    /// The provider and name of each password attempt.
    asked: Mutex<Vec<String>>,
}

struct FakeProvider(Name, Arc<Directory>, Clock);

impl FakeProvider {
    fn identity(&self, name: &str) -> Result<ExternalIdentity, ProviderError> {
        let name = Name::parse(name.trim_start_matches("alias-")).unwrap();
        let disabled = ProviderError::denied(ReasonCode::AccountDisabled, "disabled", None);
        Ok(ExternalIdentity {
            groups: self.1.groups.lock().clone().ok_or(disabled)?,
            ..ExternalIdentity::new(self.0.clone(), name, self.2.now())
        })
    }
}

impl Provider for FakeProvider {
    fn authenticate<'a>(&'a self, attempt: &'a LoginAttempt, _: &'a Trace) -> ProviderFuture<'a, ExternalIdentity> {
        assert!(matches!(&attempt.credential, LoginCredential::Password(sent) if **sent == PASSWORD));
        self.1.asked.lock().push(format!("{}/{}", self.0, attempt.username));
        Box::pin(async { self.identity(&attempt.username) })
    }

    fn look_up<'a>(&'a self, username: &'a str, _: &'a Trace) -> ProviderFuture<'a, DirectoryEntry> {
        let keys = Vec::new();
        Box::pin(async move {
            self.identity(username)
                .map(|identity| DirectoryEntry { identity, keys })
        })
    }

    fn begin_sign_on<'a>(&'a self, redirect_uri: &'a str) -> ProviderFuture<'a, (String, PendingSignOn)> {
        let pending = PendingSignOn {
            state: String::new(),
            nonce: String::new(),
            code_verifier: String::new(),
            redirect_uri: redirect_uri.to_owned(),
        };
        Box::pin(async move { Ok((format!("https://provider/?to={redirect_uri}"), pending)) })
    }

    fn finish_sign_on<'a>(&'a self, _: PendingSignOn, query: &'a str) -> ProviderFuture<'a, ExternalIdentity> {
        Box::pin(async move { self.identity(query) })
    }
}

/// A node with the viewer `anna`, and no delay after failures.
struct Fixture {
    node: TestNode,
    directory: Arc<Directory>,
    journal: tempfile::TempDir,
}

impl Fixture {
    async fn new(mut settings: Value) -> Self {
        let mut node = TestNode::new();
        let journal = tempfile::tempdir().unwrap();
        node.api_mut().node.journal = Journal::open(journal.path(), "node-1", node.clock.clone()).unwrap();
        let directory = Arc::new(Directory::default());
        *directory.groups.lock() = Some(vec!["admins".to_owned()]);
        let shared = directory.clone();
        let clock = node.clock.clone();
        let providers = Providers::new(
            Arc::new(move |object| {
                let provider: Arc<dyn Provider> =
                    Arc::new(FakeProvider(object.name.clone(), shared.clone(), clock.clone()));
                Box::pin(async move { Ok(provider) })
            }),
            ProviderMonitor::new(&Metrics::default(), drop),
        );
        let deps = AuthenticatorDeps {
            providers,
            ..AuthenticatorDeps::standalone(node.cluster.handle(node.clock.clone()))
        };
        node.api_mut().authenticator = Authenticator::new(deps).unwrap();
        settings["login_delay"] = "0s".into();
        node.put("settings/cluster", settings).await;
        node.put("administrators/first", json!({ "role": "owner" })).await;
        node.put("administrators/anna", json!({ "role": "viewer", "password": PASSWORD }))
            .await;
        Self {
            node,
            directory,
            journal,
        }
    }

    /// Sends a request from a new address, so that only the limits per name apply.
    async fn send(&self, request: http::request::Builder, body: &Value) -> TestResponse {
        static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0x0b00_0000);
        let peer = SocketAddr::from((std::net::Ipv4Addr::from(NEXT.fetch_add(1, Ordering::SeqCst)), 50000));
        let request = request.body(body.to_string()).unwrap();
        self.node.send(request, Some(Origin::Remote(peer))).await
    }

    async fn call(&self, session: &TestResponse, method: &str, path: &str, body: Value) -> TestResponse {
        let request = http::Request::builder().method(method).uri(format!("/api/v1/{path}"));
        let bearer = format!("Bearer {}", token(session));
        self.send(request.header("authorization", bearer), &body).await
    }

    async fn status(&self, session: &TestResponse) -> u16 {
        self.call(session, "GET", "accounts?consistency=local", Value::Null)
            .await
            .status
    }

    async fn login(&self, body: Value) -> TestResponse {
        self.send(http::Request::post("/api/v1/login"), &body).await
    }

    async fn sign_in(&self, name: &str) -> TestResponse {
        self.login(json!({ "username": name, "password": PASSWORD })).await
    }

    async fn put_provider(&self, name: &str, role: Option<&str>) {
        let mappings = Vec::from_iter(role.map(|role| json!({ "external": "admins", "admin_role": role })));
        let spec = json!({ "type": "ldap", "allowed_groups": "any", "preset": "openldap", "servers": ["ldaps://ldap.example.org"],
            "base_dn": "dc=example", "bind_dn": "cn=argosy", "bind_password": "x", "group_mappings": mappings });
        self.node.put(&format!("identity-providers/{name}"), spec).await;
    }

    fn advance(&self, seconds: i64) {
        self.node
            .clock
            .set(UnixMillis(self.node.clock.now().0 + seconds * 1000));
    }

    fn last_event(&self, name: &str) -> Value {
        self.node.api.node.journal.flush();
        let file = std::fs::read_dir(self.journal.path()).unwrap().next().unwrap().unwrap();
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert!(!text.contains(PASSWORD) && !text.contains("argosy_session_"), "{text}");
        let mut events = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        events.rfind(|event| event["event"] == name).unwrap()
    }

    #[track_caller]
    fn assert_refused(&self, response: &TestResponse, reason_code: &str) {
        assert_problem(
            response,
            401,
            "sign-in-failed",
            "the sign-in failed; check the name, password and code",
        );
        assert_eq!(self.last_event("admin-login-failed")["reason_code"], reason_code);
    }
}

#[track_caller]
fn token(session: &TestResponse) -> &str {
    assert_eq!(session.status, 200, "{}", session.text);
    session.body["token"].as_str().unwrap()
}

#[tokio::test]
async fn session_works_without_quorum_and_ends() {
    let fixture = Fixture::new(json!({})).await;
    let node = &fixture.node;
    for (name, password, reason) in [
        ("anna", "wrong", "wrong-password"),
        ("anna", "", "wrong-password"),
        ("first", PASSWORD, "wrong-password"),
        ("nobody", PASSWORD, "unknown-account"),
    ] {
        let response = fixture.login(json!({ "username": name, "password": password })).await;
        fixture.assert_refused(&response, reason);
    }
    assert_eq!(fixture.sign_in(&"x".repeat(20_000)).await.status, 413);

    node.cluster.quorum.store(false, Ordering::SeqCst);
    let signed_out = fixture.sign_in("anna").await;
    let expiring = fixture.sign_in("anna").await;
    assert_eq!(fixture.last_event("admin-login")["method"], "password");
    assert_eq!(fixture.status(&signed_out).await, 200);
    assert_eq!(argosy_auth::sanitize_for_log(token(&signed_out)), "argosy_[redacted]");
    assert_eq!(fixture.call(&signed_out, "POST", "logout", json!({})).await.status, 503);
    node.cluster.quorum.store(true, Ordering::SeqCst);
    assert_eq!(
        fixture
            .call(&signed_out, "PUT", "groups/g", json!({ "spec": {} }))
            .await
            .status,
        403
    );
    assert_eq!(fixture.call(&signed_out, "POST", "logout", json!({})).await.status, 200);
    assert_eq!(fixture.last_event("admin-logout")["actor"], "anna");
    assert_eq!(
        (fixture.status(&signed_out).await, fixture.status(&expiring).await),
        (401, 200)
    );
    fixture.advance(8 * 3600);
    let response = fixture.call(&expiring, "GET", "whoami", Value::Null).await;
    assert_problem(&response, 401, "session-ended", "sign in again");

    // Enabling the administrator again does not restore the session.
    let disabled = fixture.sign_in("anna").await;
    node.put("administrators/anna", json!({ "role": "viewer", "enabled": false }))
        .await;
    fixture.assert_refused(&fixture.sign_in("anna").await, "account-disabled");
    node.put("administrators/anna", json!({ "role": "viewer" })).await;
    assert_eq!(fixture.status(&disabled).await, 401);
}

#[tokio::test]
async fn viewer_changes_only_own_password() {
    let fixture = Fixture::new(json!({})).await;
    let node = &fixture.node;
    let old = fixture.sign_in("anna").await;
    let actor = Actor::Session(Box::new(session::open(&node.api, token(&old)).await.unwrap()));
    let put = async |name: &str, role| {
        let spec = Administrator {
            file_content: false,
            email: None,
            tenants: AllowList::Any,
            enabled: true,
            role,
            password: None,
        };
        let transaction = Transaction {
            puts: vec![(Name::parse(name).unwrap(), spec.into())],
            ..Transaction::default()
        };
        let proposal = node.api.node.propose(transaction).by(actor.clone(), None);
        match proposal.submit(Duration::from_secs(1)).await.unwrap().outcome {
            Outcome::Rejected(Rejection::Forbidden(denial)) => denial,
            other => panic!("{other:?}"),
        }
    };
    assert!(matches!(put("anna", AdminRole::Owner).await, Denial::RoleTooLow { .. }));
    assert!(matches!(
        put("other", AdminRole::Viewer).await,
        Denial::RoleTooLow { .. }
    ));

    let change = async |password: &str, new: &str| {
        let body = json!({ "password": password, "new_password": new });
        fixture.call(&old, "POST", "whoami/password", body).await
    };
    assert_problem(
        &change("wrong", "battery staple").await,
        422,
        "invalid",
        "current password",
    );
    assert_problem(&change(PASSWORD, "short").await, 422, "invalid", "new_password");
    let new = change(PASSWORD, "battery staple").await;
    assert_eq!((fixture.status(&old).await, fixture.status(&new).await), (401, 200));
    assert_eq!(put("anna", AdminRole::Viewer).await, Denial::AdministratorChanged);
    fixture.assert_refused(&fixture.sign_in("anna").await, "wrong-password");
    token(
        &fixture
            .login(json!({ "username": "anna", "password": "battery staple" }))
            .await,
    );
}

#[tokio::test]
async fn required_second_factor_is_enrolled_and_limits_guesses() {
    let settings =
        json!({ "mfa": { "required_for_administrators": true }, "throttle": { "max_failures_per_account": 2 } });
    let fixture = Fixture::new(settings).await;
    let enroll = async |session: &TestResponse, mut body: Value| {
        let offer = fixture.call(session, "POST", "whoami/totp", json!({})).await.body;
        let secret = TotpSecret::parse(offer["secret"].as_str().unwrap()).unwrap();
        body["enrollment"] = offer["enrollment"].clone();
        if body["code"].is_null() {
            body["code"] = secret.code_at(fixture.node.clock.now()).into();
        }
        (fixture.call(session, "POST", "whoami/totp/confirm", body).await, secret)
    };
    let with_code = async |code: &str| {
        fixture
            .login(json!({ "username": "anna", "password": PASSWORD, "code": code }))
            .await
    };

    let limited = fixture.sign_in("anna").await;
    assert_eq!(limited.body["must_enroll_totp"], true);
    for (method, path) in [("GET", "status"), ("POST", "whoami/password")] {
        let response = fixture.call(&limited, method, path, json!({})).await;
        assert_problem(&response, 403, "enrollment-required", "enroll");
    }
    for proof in [json!({}), json!({ "password": PASSWORD, "code": "x" })] {
        assert!((400..500).contains(&enroll(&limited, proof).await.0.status));
    }
    let (first, secret) = enroll(&limited, json!({ "password": PASSWORD })).await;
    assert_eq!(
        (fixture.status(&limited).await, fixture.status(&first).await),
        (401, 200)
    );
    fixture.advance(30);
    let current = secret.code_at(fixture.node.clock.now());
    for proof in [json!({ "password": PASSWORD }), json!({ "current_code": current })] {
        assert_eq!(enroll(&first, proof).await.0.status, 422);
    }
    let (second, secret) = enroll(&first, json!({ "password": PASSWORD, "current_code": current })).await;
    assert_eq!(
        (fixture.status(&first).await, fixture.status(&second).await),
        (401, 200)
    );
    fixture.advance(16 * 60);
    assert_eq!(
        fixture.call(&second, "POST", "whoami/totp", json!({})).await.status,
        403
    );

    let code = || secret.code_at(fixture.node.clock.now());
    token(&with_code(&code()).await);
    fixture.assert_refused(&with_code(&code()).await, "code-reused");
    token(&with_code(second.body["recovery_codes"][0].as_str().unwrap()).await);
    // Neither a client of a service nor the correct password alone affects the count.
    let service = Name::parse("sftp").unwrap();
    let peer = "192.0.2.1".parse().unwrap();
    for name in ["anna", "Administrator/anna", "anna", "Administrator/anna"] {
        let guess = Zeroizing::new(hex::encode(random::<8>().unwrap()));
        let authenticator = &fixture.node.api.authenticator;
        authenticator
            .verify_password(name, guess, &service, peer)
            .await
            .unwrap_err();
    }
    for _ in 0..2 {
        assert_problem(
            &fixture.sign_in("anna").await,
            401,
            "code-required",
            "a code is required",
        );
        fixture.assert_refused(&with_code("x").await, "wrong-code");
    }
    fixture.advance(30);
    fixture.assert_refused(&with_code(&code()).await, "throttled");
    fixture.assert_refused(&fixture.sign_in("anna").await, "throttled");
}

#[tokio::test]
async fn enrollment_needs_the_right_password() {
    let fixture = Fixture::new(json!({})).await;
    let session = fixture.sign_in("anna").await;
    let offer = fixture.call(&session, "POST", "whoami/totp", json!({})).await.body;
    let code = TotpSecret::parse(offer["secret"].as_str().unwrap())
        .unwrap()
        .code_at(fixture.node.clock.now());
    for password in ["a guess", PASSWORD] {
        let body = json!({ "enrollment": offer["enrollment"], "code": code, "password": password });
        let response = fixture.call(&session, "POST", "whoami/totp/confirm", body).await;
        assert_eq!(response.status == 200, password == PASSWORD, "{}", response.text);
    }
}

#[tokio::test]
async fn rollback_does_not_revive_a_session() {
    let fixture = Fixture::new(json!({})).await;
    let node = &fixture.node;
    let session = fixture.sign_in("anna").await;
    let revision = node.cluster.view().administrators.get("anna").unwrap().revision;
    fixture.advance(1);
    node.put(
        "administrators/anna",
        json!({ "role": "viewer", "password": "another long phrase" }),
    )
    .await;
    assert_eq!(fixture.status(&session).await, 401);
    let rollback = json!({ "revision": revision, "revive": [{ "kind": "administrator", "name": "anna" }] }).to_string();
    assert_eq!(
        node.request("POST", "/api/v1/rollback", &[], &rollback).await.status,
        200
    );
    assert_eq!(fixture.status(&session).await, 401);
    assert_eq!(fixture.status(&fixture.sign_in("anna").await).await, 200);
}

#[tokio::test]
async fn external_administrator_follows_mappings_and_directory() {
    let fixture = Fixture::new(json!({})).await;
    fixture.put_provider("a-partners", None).await;
    fixture.put_provider("corp", Some("operator")).await;
    token(&fixture.sign_in("anna").await);
    for name in ["ANNA", "CORP\\anna", "anna@example.org", "..", "alias-anna"] {
        fixture.assert_refused(&fixture.sign_in(name).await, "invalid-name");
    }
    let session = fixture.sign_in("alias-bob").await;
    assert_eq!(*fixture.directory.asked.lock(), ["corp/alias-anna", "corp/alias-bob"]);

    let put = async |path: &str, spec: Value| {
        fixture
            .call(&session, "PUT", path, json!({ "spec": spec }))
            .await
            .status
    };
    assert_eq!(put("groups/g", json!({})).await, 200);
    assert_eq!(
        fixture.node.cluster.view().groups.get("g").unwrap().changed_by,
        "corp/bob"
    );
    assert_eq!(fixture.last_event("catalog-changed")["actor"], "corp/bob");
    assert_eq!(put("api-tokens/t", json!({ "administrator": "first" })).await, 403);
    assert_eq!(
        fixture
            .call(&session, "POST", "whoami/password", json!({}))
            .await
            .status,
        422
    );
    fixture.put_provider("corp", Some("viewer")).await;
    assert_eq!(put("groups/h", json!({})).await, 403);

    fixture.put_provider("corp", Some("owner")).await;
    let join_token = fixture
        .call(&session, "POST", "join-tokens", json!({ "ttl": "7d" }))
        .await;
    assert_eq!(join_token.body["expires_at"], session.body["expires_at"]);
    fixture.put_provider("corp", None).await;
    assert!(fixture.node.cluster.view().join_tokens.is_empty());
    assert_eq!(fixture.status(&session).await, 401);

    fixture.put_provider("corp", Some("owner")).await;
    for (groups, reason) in [(Some(Vec::new()), "permission"), (None, "account-disabled")] {
        *fixture.directory.groups.lock() = groups;
        fixture.advance(60);
        assert_eq!(fixture.status(&session).await, 401);
        fixture.assert_refused(&fixture.sign_in("bob").await, reason);
    }
}

#[tokio::test]
async fn sign_on_grant_needs_its_verifier() {
    let fixture = Fixture::new(json!({})).await;
    fixture.put_provider("corp", Some("viewer")).await;
    let challenge = hex::encode(sha256(b"verifier"));
    let get = async |path: &str, cookie: &str| {
        let request = http::Request::get(format!("/api/v1/login/{path}")).header("host", "admin:8443");
        fixture.send(request.header("cookie", cookie), &Value::Null).await
    };
    let begin = async |provider: &str| get(&format!("sso?provider={provider}&port=9&challenge={challenge}"), "").await;
    let grant_of = |response: TestResponse| {
        let location = response.headers["location"].to_str().unwrap();
        let grant = location.strip_prefix(&format!("http://127.0.0.1:9/?challenge={challenge}&grant="));
        grant.unwrap().to_owned()
    };
    assert_eq!(grant_of(begin("missing").await), "");
    let begun = begin("corp").await;
    assert_eq!(
        begun.headers["location"],
        "https://provider/?to=https://admin:8443/api/v1/login/callback"
    );
    let cookie = begun.headers["set-cookie"].to_str().unwrap();
    assert_eq!(get("callback?bob", "").await.status, 400);
    assert_eq!(grant_of(get("callback?anna", cookie).await), "");

    let grant = grant_of(get("callback?bob", cookie).await);
    let redeem = async |verifier: &str| fixture.login(json!({ "grant": grant, "verifier": verifier })).await;
    fixture.assert_refused(&redeem(&challenge).await, "invalid-token");
    let as_bearer = format!("Bearer argosy_session_{grant}");
    assert_eq!(
        remote_request(&fixture.node, "GET", "/api/v1/whoami", &[&as_bearer])
            .await
            .status,
        401
    );
    let session = redeem("verifier").await;
    assert_eq!(
        (&session.body["actor"], fixture.status(&session).await),
        (&json!("corp/bob"), 200)
    );
    assert_eq!(fixture.call(&session, "POST", "logout", json!({})).await.status, 200);
    assert_eq!(redeem("verifier").await.status, 401);
    fixture.advance(180);
    fixture.assert_refused(&redeem("verifier").await, "invalid-token");
}

#[tokio::test]
async fn link_works_once_and_only_with_the_rights_of_its_issuer() {
    let fixture = Fixture::new(json!({})).await;
    let create = async |bearer: &str| {
        let request = http::Request::post("/api/v1/whoami/link").header("authorization", format!("Bearer {bearer}"));
        json!({ "link": fixture.send(request, &Value::Null).await.body["link"] })
    };
    let created = fixture
        .node
        .put("api-tokens/t", json!({ "administrator": "anna" }))
        .await;
    let api_token = created.body["secrets"][0]["secret"].as_str().unwrap();

    let link = create(api_token).await;
    assert_eq!(fixture.last_event("admin-link-created")["actor"], "anna");
    let session = fixture.login(link.clone()).await;
    assert_eq!(
        (&session.body["role"], fixture.status(&session).await),
        (&json!("viewer"), 200)
    );
    assert_eq!(fixture.login(link).await.status, 401);
    for path in ["whoami/totp", "whoami/password"] {
        assert_eq!(
            fixture.call(&session, "POST", path, json!({})).await.status,
            422,
            "{path}"
        );
    }

    let expired = create(api_token).await;
    let forged = json!({ "link": token(&session)["argosy_session_".len()..] });
    fixture.advance(30 * 60);
    for (link, reason) in [(expired, "credential-expired"), (forged, "invalid-token")] {
        assert_eq!(fixture.login(link).await.status, 401);
        assert_eq!(fixture.last_event("admin-login-failed")["reason_code"], reason);
    }
    let continued = fixture.login(create(token(&session)).await).await;
    assert_eq!(continued.body["expires_at"], session.body["expires_at"]);

    let unused = create(api_token).await;
    fixture.node.request("DELETE", "/api/v1/api-tokens/t", &[], "").await;
    assert_eq!(
        (fixture.status(&session).await, fixture.login(unused).await.status),
        (401, 401)
    );
}

#[tokio::test]
async fn only_effective_revocations_pass_beyond_the_audit_reserve() {
    let fixture = Fixture::new(json!({})).await;
    let node = &fixture.node;
    node.put(
        "administrators/olga",
        json!({ "role": "operator", "password": PASSWORD }),
    )
    .await;
    node.put("accounts/leaked", json!({})).await;
    node.api.node.journal.set_account_budget(4);
    fixture.sign_in("olga").await;
    assert_eq!(fixture.last_event("admin-login")["actor"], "olga");

    let session = fixture.sign_in("olga").await;
    let enabled = |enabled: bool| json!({ "spec": { "enabled": enabled } });
    for (method, path, body, status) in [
        ("POST", "whoami/link", json!({}), 429),
        ("GET", "accounts/leaked", Value::Null, 200),
        ("PUT", "accounts/leaked", enabled(false), 200),
        ("PUT", "accounts/leaked", enabled(true), 429),
        ("PUT", "accounts/new", enabled(false), 429),
        ("DELETE", "accounts/leaked", Value::Null, 200),
        ("POST", "logout", json!({}), 200),
    ] {
        let response = fixture.call(&session, method, path, body).await;
        assert_eq!(response.status, status, "{method} {path}: {}", response.text);
    }
}
