//! Tests of the code flow against a provider whose responses the test chooses.

use std::collections::HashMap;
use std::sync::Arc;

use argosy_model::catalog::{IdentityProvider, ProviderSource};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, get_current_timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

const METADATA: &str = "/.well-known/openid-configuration";

#[derive(Default)]
struct Exchanges {
    /// The status and body for each path.
    responses: HashMap<&'static str, (u16, String)>,
    requests: Vec<String>,
}

struct Fixture {
    issuer: String,
    key: EncodingKey,
    exchanges: Arc<Mutex<Exchanges>>,
}

async fn serve(listener: TcpListener, exchanges: Arc<Mutex<Exchanges>>) {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut request = String::new();
        while stream.read_line(&mut request).await.unwrap() > 2 {}
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).await.unwrap();
        let known = exchanges
            .lock()
            .responses
            .get(request.split(' ').nth(1).unwrap())
            .cloned();
        let (status, response) = known.unwrap_or((404, Default::default()));
        request.push_str(std::str::from_utf8(&body).unwrap());
        exchanges.lock().requests.push(request);
        let response = format!("HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n{response}");
        let _ = stream.write_all(response.as_bytes()).await;
    }
}

fn new_key() -> EncodingKey {
    let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    EncodingKey::from_ec_der(pair.to_pkcs8v1().unwrap().as_ref())
}

fn sign(claims: &Value, algorithm: Algorithm, key_id: &str, key: &EncodingKey) -> String {
    let mut header = Header::new(algorithm);
    header.kid = Some(key_id.to_owned());
    jsonwebtoken::encode(&header, claims, key).unwrap()
}

/// Returns `base` with `changes` applied. A null removes the field.
fn merged(mut base: Value, changes: &Value) -> Value {
    let fields = base.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    base
}

fn pending() -> PendingSignOn {
    PendingSignOn {
        state: "S".to_owned(),
        nonce: "N".to_owned(),
        code_verifier: "V".to_owned(),
        redirect_uri: "https://files.example.org/cb".to_owned(),
    }
}

async fn finish(client: &OidcClient) -> Result<ExternalIdentity, ProviderError> {
    client.finish(pending(), "code=C&state=S").await
}

/// Asserts that `result` is a denial with `code`, or an outage if `code` is `None`, and that it mentions `text`.
#[track_caller]
fn assert_fails(result: Result<ExternalIdentity, ProviderError>, code: Option<ReasonCode>, text: &str) {
    let error = result.expect_err(text);
    match &error {
        ProviderError::Denied { code: found, .. } => assert_eq!(Some(*found), code, "{error}"),
        _ => assert!(
            code.is_none() && matches!(error, ProviderError::Unavailable(_)),
            "{error}"
        ),
    }
    assert!(error.to_string().contains(text), "{error} does not mention {text}");
}

impl Fixture {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let fixture = Self {
            issuer: format!("http://{}", listener.local_addr().unwrap()),
            key: new_key(),
            exchanges: Arc::default(),
        };
        tokio::spawn(serve(listener, fixture.exchanges.clone()));
        fixture.publish_metadata(&json!({}));
        fixture.publish_key("k1", &fixture.key);
        fixture.issue(&json!({}));
        fixture
    }

    fn respond(&self, path: &'static str, status: u16, body: impl ToString) {
        self.exchanges.lock().responses.insert(path, (status, body.to_string()));
    }

    fn publish_metadata(&self, changes: &Value) {
        let url = |path: &str| format!("{}/{path}", self.issuer);
        let metadata = json!({
            "issuer": self.issuer, "authorization_endpoint": url("auth?tenant=1"), "token_endpoint": url("token"),
            "jwks_uri": url("keys"), "userinfo_endpoint": url("userinfo"),
        });
        self.respond(METADATA, 200, merged(metadata, changes));
    }

    fn publish_key(&self, id: &str, key: &EncodingKey) {
        let mut jwk = Jwk::from_encoding_key(key, Algorithm::ES256).unwrap();
        jwk.common.key_id = Some(id.to_owned());
        let symmetric = json!({"kty": "oct", "kid": id, "k": URL_SAFE_NO_PAD.encode("shared")});
        self.respond("/keys", 200, json!({"keys": [{"kty": "unknown"}, symmetric, jwk]}));
    }

    fn claims(&self, changes: &Value) -> Value {
        let expiry = get_current_timestamp() + 3600;
        let claims = json!({"iss": self.issuer, "aud": "argosy", "sub": "U1", "nonce": "N", "exp": expiry});
        merged(claims, changes)
    }

    fn issue(&self, changes: &Value) {
        self.issue_token(&sign(&self.claims(changes), Algorithm::ES256, "k1", &self.key));
    }

    fn issue_token(&self, token: &str) {
        self.respond("/token", 200, json!({"id_token": token, "access_token": "A"}));
    }

    fn client(&self, changes: &Value) -> OidcClient {
        let spec = json!({"type": "oidc", "issuer": self.issuer, "client_id": "argosy", "allow_private_network": true});
        let spec: IdentityProvider = serde_json::from_value(merged(spec, changes)).unwrap();
        let context = ProviderContext {
            name: Name::parse("corp").unwrap(),
            spec,
            clock: Clock::system(),
            secrets: Vec::new(),
        };
        let ProviderSource::Oidc(oidc) = &context.spec.source else {
            panic!("not an OpenID provider");
        };
        OidcClient::new(&context, oidc).unwrap()
    }

    /// Returns the requests for `path` so far.
    fn requests(&self, path: &str) -> Vec<String> {
        let mut requests = self.exchanges.lock().requests.clone();
        requests.retain(|request| request.split(' ').nth(1) == Some(path));
        requests
    }
}

#[tokio::test]
async fn rejects_replayed_foreign_expired_and_forged_tokens() {
    let fixture = Fixture::start().await;
    let client = fixture.client(&json!({}));
    let now = get_current_timestamp();
    let invalid = Some(ReasonCode::InvalidToken);
    for changes in [
        json!({}),
        json!({"aud": ["argosy"]}),
        json!({"aud": ["argosy", "api"], "azp": "argosy"}),
    ] {
        fixture.issue(&changes);
        assert_eq!(finish(&client).await.unwrap().username.as_str(), "U1", "{changes}");
    }
    for (changes, code, text) in [
        (json!({"nonce": "of an earlier sign-on"}), invalid, "`nonce`"),
        (json!({"nonce": null}), invalid, "`nonce`"),
        (json!({"aud": "other"}), invalid, "`aud`"),
        (json!({"aud": null}), invalid, "`aud`"),
        (json!({"aud": ["argosy", "other"]}), invalid, "`azp`"),
        (json!({"azp": "other"}), invalid, "`azp`"),
        (json!({"iss": "https://other.example.org"}), invalid, "`iss`"),
        (json!({"iss": null}), invalid, "`iss`"),
        (json!({"sub": ""}), invalid, "`sub`"),
        (json!({"exp": null}), invalid, "`exp`"),
        (
            json!({"exp": now - 120}),
            Some(ReasonCode::CredentialExpired),
            "expired",
        ),
        (json!({"nbf": now + 3000}), invalid, "not valid yet"),
    ] {
        fixture.issue(&changes);
        assert_fails(finish(&client).await, code, text);
    }
    let claims = fixture.claims(&json!({}));
    let unsigned = [json!({"alg": "none"}), claims.clone()].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let shared = EncodingKey::from_secret(b"shared").unwrap();
    for (token, text) in [
        (unsigned.join(".") + ".", "unsigned"),
        (sign(&claims, Algorithm::HS256, "k1", &shared), "shared secret"),
        (sign(&claims, Algorithm::ES256, "k1", &new_key()), "not signed by"),
        ("garbage".to_owned(), "malformed"),
    ] {
        fixture.issue_token(&token);
        assert_fails(finish(&client).await, invalid, text);
    }
}

#[tokio::test]
async fn sends_a_code_only_for_a_callback_of_this_sign_on_and_issuer() {
    let fixture = Fixture::start().await;
    fixture.publish_metadata(&json!({"authorization_response_iss_parameter_supported": true}));
    let client = fixture.client(&json!({}));
    let (url, first) = client.begin("https://files.example.org/cb").await.unwrap();
    assert!(
        url.contains("/auth?tenant=1&response_type=code&") && url.contains("scope=openid+profile+email"),
        "{url}"
    );
    assert!(url.contains(&first.state) && url.contains(&first.nonce) && !url.contains(&first.code_verifier));
    let invalid = Some(ReasonCode::InvalidToken);
    for (query, code, text) in [
        ("code=C", invalid, "`state`"),
        ("code=C&state=other", invalid, "`state`"),
        ("code=C&state=S", invalid, "no `iss`"),
        (
            "code=C&state=S&iss=https://other.example.org",
            invalid,
            "another issuer",
        ),
        (
            "error=access_denied%0Ax&state=S",
            Some(ReasonCode::ProviderDenied),
            r"access_denied\nx",
        ),
    ] {
        assert_fails(client.finish(pending(), query).await, code, text);
    }
    assert!(fixture.requests("/token").is_empty());
}

#[tokio::test]
async fn authenticates_the_client_as_the_provider_requires() {
    let fixture = Fixture::start().await;
    let basic = format!("Basic {}", STANDARD.encode("argosy:a%3Ab"));
    for (methods, secret, expected) in [
        (json!(null), None, "&code_verifier=V&client_id=argosy"),
        (json!(null), Some("a:b"), basic.as_str()),
        (
            json!(["client_secret_post"]),
            Some("a:b"),
            "&client_id=argosy&client_secret=a%3Ab",
        ),
    ] {
        fixture.publish_metadata(&json!({"token_endpoint_auth_methods_supported": methods}));
        let mut client = fixture.client(&json!({}));
        client.client_secret = secret.map(|secret: &str| Zeroizing::new(secret.to_owned()));
        finish(&client).await.unwrap();
        let request = fixture.requests("/token").pop().unwrap();
        assert!(request.contains(expected), "{request}");
    }
}

#[tokio::test]
async fn tells_a_bad_code_from_a_faulty_provider() {
    let fixture = Fixture::start().await;
    let client = fixture.client(&json!({}));
    let oversized = " ".repeat(MAX_RESPONSE_BYTES + 1);
    for (status, body, code, text) in [
        (
            400,
            r#"{"error": "invalid_grant"}"#,
            Some(ReasonCode::InvalidToken),
            "rejected the code",
        ),
        (401, r#"{"error": "invalid_client"}"#, None, "`client_secret`"),
        (503, "", None, "503"),
        (200, "<html>", None, "not JSON"),
        (200, r#"{"access_token": "A"}"#, None, "lacks a required field"),
        (200, oversized.as_str(), None, "exceeds the limit"),
    ] {
        fixture.respond("/token", status, body);
        assert_fails(finish(&client).await, code, text);
    }
    for (changes, text) in [
        (json!({"issuer": "https://other.example.org"}), "`issuer` must be"),
        (
            json!({"authorization_endpoint": "javascript:alert(1)"}),
            "not an https:// URL",
        ),
        (json!({"jwks_uri": "http://169.254.169.254/"}), "169.254.169.254"),
        (json!({"token_endpoint": null}), "lacks a required field"),
    ] {
        fixture.publish_metadata(&changes);
        assert_fails(finish(&fixture.client(&json!({}))).await, None, text);
    }
}

#[tokio::test]
async fn refetches_keys_for_an_unknown_key_id_at_a_bounded_rate() {
    let fixture = Fixture::start().await;
    let client = fixture.client(&json!({}));
    finish(&client).await.unwrap();
    let set_fetch_time = async |time| client.discovery.lock().await.as_mut().unwrap().0 = time;
    let key = new_key();
    fixture.publish_key("k2", &key);
    fixture.issue_token(&sign(&fixture.claims(&json!({})), Algorithm::ES256, "k2", &key));
    // A time in the future keeps the cache new, however slowly the test runs.
    set_fetch_time(tokio::time::Instant::now() + DISCOVERY_TTL).await;
    assert_fails(finish(&client).await, Some(ReasonCode::InvalidToken), "not signed by");
    assert_eq!(fixture.requests("/keys").len(), 1);
    set_fetch_time(tokio::time::Instant::now() - MIN_REFETCH_INTERVAL).await;
    finish(&client).await.unwrap();
    finish(&client).await.unwrap();
    assert_eq!(fixture.requests("/keys").len(), 2);
}

#[tokio::test]
async fn reads_the_username_groups_and_email_from_the_token_or_userinfo() {
    let fixture = Fixture::start().await;
    let sign_on = async |spec: Value, token: Value, userinfo: Value| {
        fixture.issue(&token);
        fixture.respond("/userinfo", 200, merged(json!({"sub": "U1"}), &userinfo));
        finish(&fixture.client(&spec)).await
    };
    let none = || json!({});
    let by_name = || json!({"username_claim": "name"});
    for (claim, token) in [
        ("groups", json!({"groups": ["staff", 5]})),
        ("groups", json!({"groups": "staff"})),
        ("realm_access.roles", json!({"realm_access": {"roles": ["staff"]}})),
        (
            "access.files.example.org.roles",
            json!({"access": {"files.example.org": {"roles": ["staff"]}}}),
        ),
        (
            "https://example.org/groups",
            json!({"https://example.org/groups": ["staff"]}),
        ),
    ] {
        let spec = json!({"groups_claim": claim, "allowed_groups": ["staff"]});
        assert_eq!(sign_on(spec, token, none()).await.unwrap().groups, ["staff"], "{claim}");
    }
    let by_group = || json!({"allowed_groups": ["staff"]});
    for overage in [json!({"_claim_names": {"groups": "src1"}}), json!({"hasgroups": true})] {
        sign_on(none(), overage.clone(), none()).await.unwrap();
        assert_fails(
            sign_on(by_group(), overage, none()).await,
            Some(ReasonCode::ProviderDenied),
            "too many",
        );
    }
    let unverified = || json!({"email": "ceo@example.org", "preferred_username": "ceo"});
    let identity = sign_on(none(), unverified(), none()).await.unwrap();
    assert_eq!((identity.username.as_str(), identity.email), ("U1", None));
    assert_eq!(identity.aliases, ["ceo@example.org"]);

    let of_okta = json!({"email": "ceo@example.org", "email_verified": true});
    let identity = sign_on(none(), unverified(), of_okta).await.unwrap();
    assert_eq!(
        (identity.email.as_deref(), identity.aliases.len()),
        (Some("ceo@example.org"), 0)
    );

    let of_entra = json!({"preferred_username": "ceo@example.org"});
    let identity = sign_on(none(), of_entra, none()).await.unwrap();
    assert_eq!(
        (identity.email, identity.aliases),
        (None, vec!["ceo@example.org".to_owned()])
    );

    let userinfo = json!({"name": "other", "groups": ["staff"], "email": "a@example.org", "email_verified": true});
    let identity = sign_on(merged(by_name(), &by_group()), json!({"name": "Alice"}), userinfo)
        .await
        .unwrap();
    assert_eq!(
        (identity.username.as_str(), identity.email.as_deref()),
        ("Alice", Some("a@example.org"))
    );
    assert_eq!(identity.groups, ["staff"]);
    assert!(fixture.requests("/userinfo")[0].contains("Bearer A"));

    let bad_name = Some(ReasonCode::InvalidName);
    let by_email = merged(json!({"username_claim": "email"}), &by_group());
    let other_email = json!({"email": "a@example.org", "email_verified": true});
    assert_fails(sign_on(by_email, unverified(), other_email).await, bad_name, "verified");
    assert_fails(sign_on(by_name(), none(), none()).await, bad_name, "`username_claim`");
    assert_fails(
        sign_on(by_name(), json!({"name": "../bob"}), none()).await,
        bad_name,
        "separator",
    );
    let other_user = json!({"sub": "U2", "name": "bob"});
    assert_fails(
        sign_on(by_name(), none(), other_user).await,
        Some(ReasonCode::InvalidToken),
        "another user",
    );
}
