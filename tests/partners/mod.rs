//! Partners, from onboarding to removal.

mod create;
mod delete;
mod rotate;
