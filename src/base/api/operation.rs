//! How an operation is declared, and how it maps to an HTTP request.

use argosy_model::catalog::{AdminRole, Kind};
use argosy_util::percent::encode;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Problem;

/// A request to the admin API. The `operations!` macro implements it.
///
/// The conversions are methods, so that their code is generated in this crate only.
pub trait Operation: Sized + Send + 'static {
    /// The body of a successful response.
    type Response: Send + 'static;

    /// Returns the method, path, role and schemas.
    fn declaration() -> &'static Declaration;

    /// Returns the HTTP request that a client sends.
    fn to_request(&self) -> Request;

    /// Builds the operation from one value for each of [`Declaration::parts`].
    fn from_parts(parts: Vec<Value>) -> Result<Self, Problem>;

    /// Encodes a response as JSON.
    fn encode_response(response: &Self::Response) -> serde_json::Result<String>;

    /// Decodes a response from JSON. The fields and variants of a later release are no error.
    fn decode_response(body: &[u8]) -> serde_json::Result<Self::Response>;
}

/// Who may call an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Anyone, without a token.
    Public,
    /// Any administrator, including one who must still enroll a second factor.
    Authenticated,
    /// An administrator with this role or a higher one.
    Role(AdminRole),
}

/// Everything about an operation except its implementation.
pub struct Declaration {
    /// The name of the operation's type.
    pub name: &'static str,
    /// The path of the module that declares it.
    pub module: &'static str,
    /// The HTTP method.
    pub method: &'static str,
    /// The path, with `{NAME}` for each path parameter. `{kind}` stands for the plural of each resource kind.
    pub path: &'static str,
    /// Returns who may call the operation, given the kind in its path.
    pub requirement: fn(Option<Kind>) -> Requirement,
    /// Whether an administrator who is limited to tenants may call it. The handler must then reveal nothing of others.
    pub is_open_to_tenants: bool,
    /// The doc comment. Its first paragraph is the summary.
    pub doc: &'static str,
    /// The fields of the request.
    pub parts: Vec<Part>,
    /// Returns the simplified schema of the response.
    pub response: fn() -> Value,
    /// Returns the schema of the response with the names of its types.
    pub response_definitions: fn() -> Value,
    /// Decodes a response, and discards it.
    #[cfg(test)]
    pub(crate) decode: fn(&[u8]) -> serde_json::Result<()>,
}

/// One field of an operation.
pub struct Part {
    /// Where the field is sent.
    pub place: Place,
    /// The name of the field.
    pub name: &'static str,
    /// The simplified schema of its type.
    pub schema: Value,
    /// Returns its schema with the names of its types.
    pub definitions: fn() -> Value,
}

/// Where in an HTTP request a field of an operation is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The path segment with the name of the field.
    Path,
    /// One query parameter for each member of a struct or map. A list repeats its parameter.
    Query,
    /// One header for each member of a struct.
    Headers,
    /// The JSON body.
    Body,
    /// The JSON body, which may be empty instead of `{}`.
    OptionalBody,
    /// The body as a stream of bytes. The field is a placeholder; a client sends the bytes beside the [`Request`].
    Content,
}

/// An HTTP request without a server and credentials.
#[derive(Clone)]
pub struct Request {
    /// The HTTP method.
    pub method: &'static str,
    /// The percent-encoded path and query.
    pub target: String,
    /// The headers, with their names in lower case.
    pub headers: Vec<(String, String)>,
    /// The JSON body.
    pub body: Option<Value>,
}

impl Declaration {
    /// Returns the kinds for which the operation exists, or one `None` if its path has no kind.
    pub fn kinds(&self) -> Vec<Option<Kind>> {
        if !self.path.contains("{kind}") {
            return vec![None];
        }
        if self.path.ends_with("/rotation") {
            return Kind::ALL
                .into_iter()
                .filter(|kind| kind.is_rotatable())
                .map(Some)
                .collect();
        }
        let exists = |kind: &Kind| kind.metadata().is_declarative || !matches!(self.method, "PUT" | "PATCH");
        Kind::ALL.into_iter().filter(exists).map(Some).collect()
    }

    /// Returns the path for `kind`, with the other parameters unresolved.
    pub fn path_for(&self, kind: Option<Kind>) -> String {
        self.path
            .replace("{kind}", kind.map_or("", |kind| kind.metadata().plural))
    }

    /// Returns whether the operation has the query parameter or header `name`.
    pub fn accepts(&self, name: &str) -> bool {
        let mut options = self
            .parts
            .iter()
            .filter(|part| matches!(part.place, Place::Query | Place::Headers));
        options.any(|part| part.schema["properties"].get(name).is_some())
    }

    /// Returns whether the body of a request is a stream of bytes.
    pub fn has_content(&self) -> bool {
        self.parts.iter().any(|part| part.place == Place::Content)
    }

    pub(crate) fn request(&self, values: Vec<Value>) -> Request {
        let mut target = self.path.to_owned();
        let mut query = Vec::new();
        let mut headers = Vec::new();
        let mut body = None;

        for (part, value) in self.parts.iter().zip(values) {
            match part.place {
                Place::Path => {
                    let text = to_text(&value);
                    let kind = if part.name == "kind" { Kind::parse(&text) } else { None };
                    let segment = kind.map_or_else(|| encode(&text), |kind| kind.metadata().plural.to_owned());
                    target = target.replace(&format!("{{{}}}", part.name), &segment);
                }
                Place::Query => query.extend(
                    part.pairs(&value)
                        .map(|(name, text)| format!("{}={}", encode(name), encode(&text))),
                ),
                Place::Headers => {
                    headers.extend(part.pairs(&value).map(|(name, text)| (name.to_ascii_lowercase(), text)))
                }
                Place::Body | Place::OptionalBody => body = Some(value),
                Place::Content => {}
            }
        }

        if !query.is_empty() {
            target = format!("{target}?{}", query.join("&"));
        }

        Request {
            method: self.method,
            target,
            headers,
            body,
        }
    }
}

impl Part {
    /// Returns the names and values of the members that differ from their defaults.
    fn pairs<'a>(&'a self, value: &'a Value) -> impl Iterator<Item = (&'a String, String)> {
        let members = value.as_object().into_iter().flatten();
        let given = members.filter(|(name, value)| **value != self.schema["properties"][name]["default"]);
        given.flat_map(|(name, value)| {
            let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            items.iter().map(move |item| (name, to_text(item)))
        })
    }
}

fn to_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Converts a value that has been checked against the schema of `T`, so that an error cannot quote a secret.
pub(crate) fn from_part<T: DeserializeOwned>(name: &str, value: Option<Value>) -> Result<T, Problem> {
    serde_json::from_value(value.unwrap_or_default())
        .map_err(|error| Problem::invalid(name, format!("is not acceptable: {error}")))
}

/// Declares operations. Each becomes a struct with the listed fields that implements [`Operation`].
///
/// ```text
/// /// The summary.
/// Name: METHOD "/path/{name}", ROLE { PLACE field: Type, ... } -> Response;
/// ```
///
/// `ROLE` is an [`AdminRole`], `Public`, `Authenticated`, or `WriteRole` for the role that may write the kind in the path.
/// `ROLE + Tenants` [opens the operation to tenants](Declaration::is_open_to_tenants). `PLACE` is a [`Place`].
macro_rules! operations {
    ($(
        $(#[doc = $doc:literal])+
        $name:ident: $method:ident $path:literal, $role:ident $(+ $tenants:ident)? { $($place:ident $field:ident: $type:ty),* $(,)? } -> $response:ty;
    )*) => {
        pub(super) const DECLARATIONS: &[fn() -> &'static $crate::operation::Declaration] =
            &[$(<$name as $crate::Operation>::declaration),*];
        $(
            $(#[doc = $doc])+
            #[derive(Clone)]
            pub struct $name {
                $(#[doc = concat!("Sent as `Place::", stringify!($place), "`.")] pub $field: $type,)*
            }

            impl $crate::Operation for $name {
                type Response = $response;

                fn declaration() -> &'static $crate::operation::Declaration {
                    use $crate::operation::Declaration;
                    static DECLARATION: std::sync::LazyLock<Declaration> = std::sync::LazyLock::new(|| Declaration {
                        name: stringify!($name),
                        module: module_path!(),
                        method: stringify!($method),
                        path: $path,
                        requirement: operations!(@requirement $role),
                        is_open_to_tenants: operations!(@tenants $($tenants)?),
                        doc: concat!($($doc, "\n"),+),
                        parts: vec![$($crate::operation::Part {
                            place: $crate::operation::Place::$place,
                            name: stringify!($field),
                            schema: argosy_model::schema::of::<$type>(),
                            definitions: argosy_model::schema::with_definitions::<$type>,
                        }),*],
                        response: argosy_model::schema::of::<$response>,
                        response_definitions: argosy_model::schema::with_definitions::<$response>,
                        #[cfg(test)]
                        decode: |body| <$name as $crate::Operation>::decode_response(body).map(drop),
                    });
                    &DECLARATION
                }

                fn to_request(&self) -> $crate::operation::Request {
                    Self::declaration().request(vec![$(serde_json::json!(self.$field)),*])
                }

                fn from_parts(parts: Vec<serde_json::Value>) -> Result<Self, $crate::Problem> {
                    let mut _parts = parts.into_iter();
                    Ok(Self { $($field: $crate::operation::from_part(stringify!($field), _parts.next())?,)* })
                }

                fn encode_response(response: &$response) -> serde_json::Result<String> {
                    serde_json::to_string(response)
                }

                fn decode_response(body: &[u8]) -> serde_json::Result<$response> {
                    serde_json::from_slice(body)
                }
            }
        )*
    };
    (@tenants Tenants) => { true };
    (@tenants) => { false };
    (@requirement Public) => { |_| $crate::operation::Requirement::Public };
    (@requirement Authenticated) => { |_| $crate::operation::Requirement::Authenticated };
    (@requirement WriteRole) => { $crate::operation::write_role };
    (@requirement $role:ident) => { |_| $crate::operation::Requirement::Role(argosy_model::catalog::AdminRole::$role) };
}

pub(crate) fn write_role(kind: Option<Kind>) -> Requirement {
    Requirement::Role(kind.map_or(AdminRole::Owner, |kind| kind.metadata().write_role))
}

/// Implements `Display` for enums without fields, with the names that they have in JSON.
macro_rules! display_as_serialized {
    ($($type:ty),*) => {$(
        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                serde::Serialize::serialize(self, f)
            }
        }
    )*};
}
