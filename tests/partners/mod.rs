//! Partners, from onboarding to removal.

mod alerts;
mod create;
mod delete;
pub mod lifecycle;
mod rotate;
