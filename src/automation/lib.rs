//! Event handlers: filters, templates, actions and delivery.

pub mod actions;
pub mod mail;
pub mod template;

pub use actions::{Action, ActionContext, BatchPolicy, DeliveryError, LocalPolicy};
