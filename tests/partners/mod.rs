//! Partners, from onboarding to removal.

mod create;
mod delete;
pub mod lifecycle;
mod rotate;
