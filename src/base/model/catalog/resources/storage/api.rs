//! The settings of an HTTP server that takes each file with `POST`.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{FieldError, HttpUrl, Secret};

/// The headers that Argosy sets itself.
const OWN_HEADERS: [&str; 8] = [
    "connection",
    "content-disposition",
    "content-length",
    "content-type",
    "expect",
    "host",
    "idempotency-key",
    "transfer-encoding",
];

/// How a file is sent to an HTTP server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UploadMethod {
    /// With `PUT`, to its path below the URL.
    #[default]
    Put,
    /// With `POST`, to the URL itself.
    Post,
}

/// The settings of an API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApiSettings {
    /// With `post`, the storage is an API to which transfers send each file. Only for the type `http`.
    #[schemars(extend("x-since" = 2))]
    pub method: UploadMethod,
    /// Post the file in this field of a form (`multipart/form-data`), instead of as the body.
    #[schemars(length(min = 1, max = 100), extend("x-since" = 2))]
    pub form_field: Option<String>,
    /// The media type of a posted file. The default is `application/octet-stream`.
    #[schemars(length(min = 1, max = 200), extend("x-since" = 2))]
    pub content_type: Option<String>,
    /// Further headers of each `POST`, as `Name: value`.
    #[schemars(length(max = 20), inner(length(max = 1024)), extend("x-since" = 2))]
    pub headers: Vec<String>,
    /// Headers that are secret, such as an API key, one `Name: value` on each line.
    #[schemars(extend("x-since" = 2, "x-multiline" = true))]
    pub secret_headers: Option<Secret>,
    /// The token endpoint of OAuth 2.0, at which the client credentials get a token for the API.
    #[schemars(length(max = 2048), extend("x-since" = 2, "x-endpoint" = true))]
    pub oauth_token_url: Option<HttpUrl>,
    /// The ID of the client there.
    #[schemars(length(min = 1, max = 254), extend("x-since" = 2))]
    pub oauth_client_id: Option<String>,
    /// The secret of that client.
    #[schemars(extend("x-since" = 2))]
    pub oauth_client_secret: Option<Secret>,
    /// The scope of the token, if the endpoint requires one.
    #[schemars(length(min = 1, max = 1024), extend("x-since" = 2))]
    pub oauth_scope: Option<String>,
}

impl ApiSettings {
    /// Splits `Name: value`, unless it is malformed or a header that Argosy sets.
    pub fn parse_header(line: &str) -> Option<(&str, &str)> {
        let (name, value) = line.trim().split_once(':')?;
        let is_token = !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let is_own = OWN_HEADERS.iter().any(|own| own.eq_ignore_ascii_case(name));

        (is_token && !is_own && is_header_value(value.trim())).then(|| (name, value.trim()))
    }

    /// `has_login` tells whether the storage has a password or a bearer token.
    pub(super) fn validate(&self, has_login: bool) -> Result<(), FieldError> {
        if self.method == UploadMethod::Put && *self != Self::default() {
            let reason = "must be `post` for a form, a media type, headers or OAuth";
            return Err(FieldError::new("method", reason));
        }

        let is_refused =
            |line: &String| Self::parse_header(line).is_none_or(|(name, _)| name.eq_ignore_ascii_case("authorization"));
        if let Some(index) = self.headers.iter().position(is_refused) {
            let reason = Message::hinted(
                "must be `Name: value`, and no header that Argosy sets",
                "use `content_type` for that header, and `secret_headers` for a credential",
            );
            return Err(FieldError::new(format!("headers[{index}]"), reason));
        }

        for (field, value) in [("form_field", &self.form_field), ("content_type", &self.content_type)] {
            if value
                .as_ref()
                .is_some_and(|value| !is_header_value(value) || value.contains('"'))
            {
                return Err(FieldError::new(field, "must be ASCII, without a quote"));
            }
        }

        let has_client = [self.oauth_client_id.is_some(), self.oauth_client_secret.is_some()];
        match &self.oauth_token_url {
            Some(_) if has_login => Err(FieldError::new(
                "oauth_token_url",
                "cannot be combined with another login",
            )),
            Some(_) if has_client.contains(&false) => Err(FieldError::new(
                "oauth_token_url",
                "requires `oauth_client_id` and `oauth_client_secret`",
            )),
            None if has_client.contains(&true) || self.oauth_scope.is_some() => {
                Err(FieldError::new("oauth_token_url", "is missing"))
            }
            _ => Ok(()),
        }
    }
}

fn is_header_value(text: &str) -> bool {
    text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}
