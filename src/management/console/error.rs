//! The failure of a page, which `serve` renders as an error page.

use argosy_api::problem::Members;
use argosy_api::{Problem, ProblemCode};
use argosy_model::ids::NameError;
use argosy_util::error::Message;
use axum::response::{IntoResponse, Response};
use http::StatusCode;

/// The result of a page or of a call to the API.
pub type Result<T = Response> = std::result::Result<T, Error>;

/// A problem of the admin API, or a failure of the console.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The HTTP status.
    pub status: StatusCode,
    /// The code of a problem of the API.
    pub code: Option<ProblemCode>,
    /// What failed, and what to do about it.
    pub message: Message,
    /// The field or object that the problem is about.
    pub members: Box<Members>,
}

impl Error {
    /// Creates an error. `detail` says what failed and what to do.
    pub fn new(status: StatusCode, detail: impl ToString) -> Self {
        Self {
            status,
            code: None,
            message: Message::new(detail.to_string()),
            members: Box::default(),
        }
    }

    /// Reports invalid input.
    pub fn invalid(detail: impl ToString) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, detail)
    }

    /// Reports an address that names no page.
    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "this page does not exist; check the address")
    }

    /// Reports a defect in the console.
    pub fn internal(error: impl ToString) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error)
    }

    /// Reports a field of a query that cannot be passed to the API.
    pub fn invalid_filter(name: &str) -> Self {
        Problem::malformed(format!("`{name}` has an unknown value")).into()
    }

    /// Adds a password that the console has generated, which is shown if the change waits for approval.
    pub fn with_password(mut self, account: &str, password: Option<&str>) -> Self {
        let secrets = &mut self.members.secrets.get_or_insert_default().0;
        secrets.extend(password.map(|password| (account.to_owned(), password.to_owned())));
        self
    }

    /// Returns the message, in which `subject` stands for the rejected field, if there is one.
    pub fn with_subject(&self, subject: &str) -> Message {
        let mut message = self.message.clone();
        if let Some(reason) = &self.members.reason {
            message.detail = format!("{subject} {reason}");
        }
        message
    }

    /// Returns the heading of the error page.
    pub fn title(&self) -> &'static str {
        self.code
            .map(ProblemCode::title)
            .or(self.status.canonical_reason())
            .unwrap_or_default()
    }

    /// Returns the dotted path of the rejected field within its object, or an empty string. For the API's
    /// `objects[0].spec.mounts[1].path`, that is `spec.mounts.1.path`.
    pub fn field(&self) -> String {
        let field = self.members.field.as_deref().unwrap_or_default();
        let item = if field.starts_with("spec") {
            None
        } else {
            field.split_once("].")
        };
        let relative = item.map_or(field, |(_, relative)| relative);
        relative.replace('[', ".").replace(']', "")
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self {
            status: StatusCode::from_u16(problem.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            code: Some(problem.code),
            message: Message {
                detail: problem.detail,
                hint: problem.hint,
            },
            members: problem.members,
        }
    }
}

impl From<NameError> for Error {
    fn from(error: NameError) -> Self {
        Problem::malformed(error).with_field("name").into()
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}
