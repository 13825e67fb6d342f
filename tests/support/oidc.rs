//! A real OpenID provider: npm's oidc-provider with one client.

use serde_json::{Map, Value, json};

use super::background::BackgroundClient;
use super::browser::Browser;
use super::{address, limits, process};

const CLIENT_ID: &str = "argosy";
/// Contains characters that Basic authentication must encode.
const CLIENT_SECRET: &str = "client secret+/:%";

/// A running provider. The user `NAME` has the claims `sub` (`id-NAME`), `preferred_username`, `groups` and a verified
/// `email` (`NAME@example.org`). The provider remembers no sign-in, and answers `access_denied` for an unknown user.
pub struct OidcServer {
    /// The issuer URL, on a loopback address of its own.
    pub issuer: String,
    _process: BackgroundClient,
}

impl OidcServer {
    /// Starts a provider that accepts `redirect_uris` and knows `users`, each with its groups.
    pub fn start(redirect_uris: &[&str], users: &[(&str, &[&str])]) -> Self {
        let users: Map<String, Value> = users
            .iter()
            .map(|(name, groups)| ((*name).to_owned(), json!(groups)))
            .collect();
        let config = json!({
            "installation": super::target_dir().join("test-tools/oidc-provider"),
            "address": address::allocate_client(),
            "client_id": CLIENT_ID,
            "client_secret": CLIENT_SECRET,
            "redirect_uris": redirect_uris,
            "users": users,
        });
        let mut command = process::command("node");
        command.arg(super::repository_root().join("tests/clients/oidc_provider.mjs"));
        command.arg(config.to_string());
        let mut process = BackgroundClient::start(command);
        let report = process.expect_within("issuer", limits::CLIENT);
        Self {
            issuer: report["issuer"].as_str().unwrap().to_owned(),
            _process: process,
        }
    }

    /// Returns the spec of an identity provider for this server, with `fields` added.
    pub fn spec(&self, fields: &Value) -> Value {
        let mut spec = json!({
            "type": "oidc",
            "allowed_groups": "any",
            "issuer": self.issuer,
            "client_id": CLIENT_ID,
            "client_secret": CLIENT_SECRET,
            "username_claim": "preferred_username",
            "allow_private_network": true,
        });
        for (name, value) in fields.as_object().unwrap() {
            spec[name] = value.clone();
        }
        spec
    }

    /// Waits until `browser` shows the provider's form, and submits it as `user`.
    #[track_caller]
    pub fn sign_in(&self, browser: &mut Browser, user: &str) {
        browser.wait_until(&format!(
            "location.origin === {} && document.readyState === 'complete'",
            json!(self.issuer)
        ));
        browser.click("input[name=login]");
        browser.type_text(user);
        browser.press("Enter", 13);
    }

    /// Signs in as `user` without a browser, starting at an authorization URL. Returns the URL of the callback.
    #[track_caller]
    pub fn authorize(&self, url: &str, user: &str) -> String {
        let folder = super::temp_dir();
        let jar = folder.path().join("cookies");
        let next_url = |args: &[&str]| {
            let mut command = process::command("curl");
            command.args(["-sS", "-o", "/dev/null", "-w", "%{redirect_url}"]);
            command.arg("-b").arg(&jar).arg("-c").arg(&jar).args(args);
            process::run(command, b"").assert_ok().stdout
        };
        let form = next_url(&[url]);
        let resume = next_url(&["--data-urlencode", &format!("login={user}"), &form]);
        next_url(&[&resume])
    }
}
