//! Event handlers: filters, templates, actions and delivery. Also the clients of virus scanners.

pub mod actions;
pub mod engine;
mod filter;
pub mod mail;
pub mod scan;
pub mod script;
pub mod template;

pub use actions::{Action, ActionContext, ActionError, BatchPolicy, LocalPolicy};
use argosy_model::catalog::{EventHandler, FieldError};

/// Makes the checks before saving a handler that `argosy_model` cannot make.
///
/// # Errors
/// Fails for an unknown event or protocol, or an invalid template.
pub fn validate(handler: &EventHandler) -> Result<(), FieldError> {
    filter::validate(&handler.filter).map_err(|error| error.within("filter"))?;
    actions::validate(&handler.action).map_err(|error| error.within("action"))
}
