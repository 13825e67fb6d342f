//! The admin console: server-rendered pages under `/console` on the admin port.
//!
//! The console is a client of the admin API within the process, so it can do nothing that the API cannot. `README.md`
//! explains how to add a page.

mod api;
mod assets;
mod carried_form;
mod chart;
mod context;
mod cookie;
mod diff;
mod error;
mod fields;
mod filters;
mod form;
mod html;
mod navigation;
mod objects;
mod pages;
mod places;
mod review;
mod safeguard;
mod serve;
mod tabs;
mod zone;

pub use serve::router;

/// The names that most pages need.
mod prelude {
    pub use argosy_api::objects::{Object, ObjectPage};
    pub use argosy_api::options::Paging;
    pub use argosy_api::{Open, ProblemCode};
    pub use argosy_model::catalog::{AdminRole, Kind};
    pub use argosy_util::percent::encode;
    pub use askama::Template;
    pub use axum::Router;
    pub use axum::extract::Path;
    pub use axum::response::{IntoResponse, Response};
    pub use axum::routing::{get, post};
    pub use http::StatusCode;
    pub use serde_json::{Value, json};

    pub use crate::api::first;
    pub use crate::context::Context;
    pub use crate::error::{Error, Result};
    pub use crate::fields::{Fields, url};
    pub use crate::html::render;
    pub use crate::objects::Typed;
}
