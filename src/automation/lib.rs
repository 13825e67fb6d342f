//! Event handlers: filters, templates, actions and delivery.
