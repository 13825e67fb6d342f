//! What a page knows about its request and the signed-in administrator.

use argosy_model::catalog::{AdminRole, Kind, Rights};
use argosy_model::ids::Name;
use axum::Router;
use axum::extract::FromRequestParts;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{Extensions, HeaderMap, StatusCode, Uri, header};
use jiff::tz::TimeZone;
use serde_json::Value;

use crate::cookie;
use crate::error::{Error, Result};
use crate::fields::{Fields, url};

/// Maximum length of a toast, in characters, so that it fits into a cookie.
const MAX_TOAST_CHARS: usize = 300;

/// The extractor of every page. `base.html` needs it in a field named `ctx`.
#[derive(Clone)]
pub struct Context {
    /// The administrator's name. Empty on the pages that need no session.
    pub actor: String,
    /// The administrator's role, and the tenants to which it is limited.
    pub rights: Rights,
    /// Whether the cluster has tenants. Otherwise no page mentions them.
    pub has_tenants: bool,
    /// The time zone of the cluster, in which every time is shown and entered.
    pub zone: TimeZone,
    /// Whether changes need approval.
    pub has_approval: bool,
    /// Whether the administrator has the permission `file_content`.
    pub has_file_content: bool,
    /// The number of changes that wait for approval, up to a limit. It is 0 for the requests of scripts.
    pub waiting_approvals: usize,
    /// The name of the node that serves the request.
    pub node: String,
    /// Whether this node is in contact with a quorum.
    pub quorum: bool,
    /// The fields of the URL's query.
    pub query: Fields,
    /// The fields of a POST request's form.
    pub form: Fields,
    /// The URL of the request.
    pub uri: Uri,
    /// The headers of the request.
    pub headers: HeaderMap,
    pub(crate) api: Router,
    pub(crate) extensions: Extensions,
    pub(crate) token: Option<String>,
}

impl Context {
    /// Creates the context of a request whose session has not been checked.
    pub fn new(api: Router, request: &Parts) -> Self {
        Self {
            actor: String::new(),
            rights: AdminRole::Viewer.into(),
            has_tenants: false,
            zone: TimeZone::UTC,
            has_approval: false,
            has_file_content: false,
            waiting_approvals: 0,
            node: String::new(),
            quorum: true,
            query: Fields::parse(request.uri.query().unwrap_or_default()),
            form: Fields::default(),
            uri: request.uri.clone(),
            headers: request.headers.clone(),
            api,
            extensions: request.extensions.clone(),
            token: cookie::SESSION.get(&request.headers),
        }
    }

    /// Returns whether the administrator may read events.
    pub fn is_auditor(&self) -> bool {
        self.rights.role >= AdminRole::Auditor
    }

    /// Returns whether to offer the changes that need the operator role.
    pub fn can_operate(&self) -> bool {
        self.quorum && self.rights.role >= AdminRole::Operator
    }

    /// Returns whether to offer downloads and uploads of files.
    pub fn can_handle_content(&self) -> bool {
        self.quorum && self.has_file_content && !self.has_approval
    }

    /// Returns whether to offer the changes that need the owner role.
    pub fn can_own(&self) -> bool {
        self.quorum && self.rights.role >= AdminRole::Owner
    }

    /// Returns whether to offer changes to objects of `kind`.
    pub fn can_write(&self, kind: Kind) -> bool {
        self.quorum && self.rights.may_write(kind)
    }

    /// Like [`can_write`](Self::can_write), for an existing object, which may only be shared with a tenant.
    pub fn can_change(&self, kind: Kind, spec: &Value) -> bool {
        self.can_write(kind) && (!self.is_limited() || kind == Kind::Totp || spec["tenant"].is_string())
    }

    /// Returns whether the administrator is limited to tenants.
    pub fn is_limited(&self) -> bool {
        self.rights.tenants.is_some()
    }

    /// Returns the administrator's tenant, if there is exactly one. It then needs no mention in a form.
    pub fn only_tenant(&self) -> Option<&Name> {
        self.rights
            .tenants
            .as_ref()
            .filter(|tenants| tenants.len() == 1)?
            .first()
    }

    /// Returns `name` with the prefix of the administrator's only tenant, as a form proposes it for a new object.
    pub fn prefixed(&self, name: &str) -> String {
        let prefix = self
            .only_tenant()
            .map(|tenant| format!("{tenant}."))
            .unwrap_or_default();
        format!("{prefix}{}", name.strip_prefix(prefix.as_str()).unwrap_or(name))
    }

    /// Returns the `hint` for the name of a new object, and the rule for it if the administrator is limited to tenants.
    pub fn name_hint(&self, hint: &str) -> String {
        match self.only_tenant() {
            Some(tenant) => format!("{hint} Keep “{tenant}.” in front of it."),
            None if self.is_limited() => format!("{hint} Put the tenant’s name and a dot in front of it."),
            None => hint.to_owned(),
        }
    }

    /// Returns whether forms ask for the tenant of an object.
    pub fn chooses_tenant(&self) -> bool {
        self.has_tenants && self.only_tenant().is_none()
    }

    /// Returns whether `requests.js` sent the request.
    pub fn is_script(&self) -> bool {
        self.headers.contains_key("argosy-script")
    }

    /// Returns the host and port by which the browser reached this node.
    pub fn host(&self) -> &str {
        let host = self.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        self.uri
            .authority()
            .map(http::uri::Authority::as_str)
            .or(host)
            .unwrap_or_default()
    }

    /// Returns the path and query of the request.
    pub fn here(&self) -> &str {
        self.uri
            .path_and_query()
            .map_or("/console", http::uri::PathAndQuery::as_str)
    }

    /// Returns this page's URL with the query field `name` replaced. An empty value removes the field.
    pub fn url_with(&self, name: &str, value: impl ToString) -> String {
        let value = value.to_string();
        let others = self.query.0.iter().filter(|(key, _)| key != name);
        let others = others.map(|(key, value)| (key.as_str(), value.as_str()));
        url(
            self.uri.path(),
            &others.chain([(name, value.as_str())]).collect::<Vec<_>>(),
        )
    }

    /// Sends the browser to `location`, and shows `toast` there unless it is empty.
    pub fn redirect(&self, location: &str, toast: &str) -> Response {
        let response = if self.is_script() {
            [("argosy-redirect", location)].into_response()
        } else {
            (StatusCode::SEE_OTHER, [(header::LOCATION, location)]).into_response()
        };
        match toast {
            "" => response,
            _ => cookie::TOAST.set(response, &toast.chars().take(MAX_TOAST_CHARS).collect::<String>()),
        }
    }

    /// Returns the message that the preceding redirect left.
    pub fn toast(&self) -> Option<String> {
        if self.is_script() {
            return None;
        }
        cookie::TOAST.get(&self.headers)
    }
}

impl<S: Sync> FromRequestParts<S> for Context {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        parts
            .extensions
            .remove()
            .ok_or_else(|| Error::internal("the request has no context"))
    }
}
