//! Checks the event names, templates and secrets of an event handler.

use argosy_api::kinds::NoFields;
use argosy_api::{Problem, field};
use argosy_model::catalog::{EventHandler, FieldError};

use crate::dto::{Extension, Request};

impl Extension for EventHandler {
    fn build(_: NoFields, request: &mut Request<'_>) -> Result<Self, Problem> {
        argosy_automation::actions::validate_secrets(&request.fields[field!(EventHandler, action)])
            .map_err(|FieldError { path, reason }| request.invalid(&format!("action.{path}"), reason))?;
        let handler: Self = request.parse()?;
        argosy_automation::validate(&handler).map_err(|FieldError { path, reason }| request.invalid(&path, reason))?;
        Ok(handler)
    }

    fn output(&self) -> NoFields {
        NoFields {}
    }
}
