//! The message, the hint and the causes of an error.

use std::error::Error;
use std::fmt::{self, Display};
use std::io;

pub use argosy_macros::explained;

/// What an error tells a person. It is displayed on one line, as `DETAIL; HINT`.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Message {
    /// What failed and why.
    pub detail: String,
    /// What to do about it.
    pub hint: Option<String>,
}

impl Message {
    /// Creates a message without a hint.
    pub fn new(detail: impl Into<String>) -> Self {
        Self {
            detail: detail.into(),
            hint: None,
        }
    }

    /// Creates a message with a hint.
    pub fn hinted(detail: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            detail: detail.into(),
            hint: Some(hint.into()),
        }
    }

    /// Returns `CONTEXT: CAUSE` with the hint of `cause`.
    pub fn caused(context: impl Display, cause: &dyn Explain) -> Self {
        Self::about(format_args!("{context}:"), cause)
    }

    /// Returns `SUBJECT CLAUSE` with the hint of `clause`, which is worded like `is empty`.
    pub fn about(subject: impl Display, clause: &dyn Explain) -> Self {
        let mut message = clause.explain();
        message.detail = format!("{subject} {}", message.detail);
        message
    }
}

impl Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)?;
        self.hint.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}

impl Error for Message {}

impl From<&str> for Message {
    fn from(detail: &str) -> Self {
        Self::new(detail)
    }
}

/// An error or a text that can have a hint. [`macro@explained`] implements it for an enum.
pub trait Explain: Display {
    /// Returns the detail and the hint. By default, there is no hint.
    fn explain(&self) -> Message {
        Message::new(self.to_string())
    }
}

impl Explain for Message {
    fn explain(&self) -> Message {
        self.clone()
    }
}

impl<T: Explain + ?Sized> Explain for &T {
    fn explain(&self) -> Message {
        T::explain(self)
    }
}

impl Explain for str {}
impl Explain for String {}
impl Explain for fmt::Arguments<'_> {}

impl Explain for io::Error {
    fn explain(&self) -> Message {
        match self.get_ref().and_then(|inner| inner.downcast_ref::<Message>()) {
            Some(message) => message.clone(),
            None => Message::new(self.to_string()),
        }
    }
}

/// Returns `error` and its sources, outermost first.
pub fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Returns the innermost source of `error`, for libraries whose own messages omit it.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    chain(error).last().unwrap_or(error)
}

/// Formats `error` and its sources on one line.
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    chain(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[explained]
    #[derive(Debug, thiserror::Error)]
    enum Inner {
        #[error("`{0}` is not {{0}} or {{{0}}}")]
        Plain(&'static str),
        #[error("{} bytes in {}", .0.len(), i32::abs(*.1))]
        #[hint("use {1}")]
        Tuple(&'static str, i32),
        #[error("cannot read {file}")]
        #[hint("check {}", .file.to_uppercase())]
        Named { file: &'static str, source: io::Error },
    }

    #[explained]
    #[derive(Debug, thiserror::Error)]
    enum Outer {
        #[error(transparent)]
        Inner(#[from] Inner),
        #[error("expired")]
        #[hint("sign in")]
        Unit,
        #[error("{1} in {0}")]
        #[hint(transparent)]
        Wrapped(u8, Message),
    }

    #[test]
    fn hint_is_declared_and_never_taken_from_the_text() {
        let source = io::ErrorKind::NotFound.into();
        let named = Outer::from(Inner::Named { file: "f", source });
        assert_eq!(named.to_string(), "cannot read f; check F");
        assert!(root_cause(&named).is::<io::Error>());
        for (error, expected) in [
            (
                Outer::Wrapped(1, Message::hinted("a", "b")),
                Message::hinted("x: a in 1", "b"),
            ),
            (Outer::Unit, Message::hinted("x: expired", "sign in")),
            (
                Inner::Plain("a; b").into(),
                Message::new("x: `a; b` is not {0} or {a; b}"),
            ),
            (
                Inner::Tuple("abc", -2).into(),
                Message::hinted("x: 3 bytes in 2", "use -2"),
            ),
            (named, Message::hinted("x: cannot read f", "check F")),
        ] {
            assert_eq!(Message::caused("x", &error), expected);
        }
    }
}
