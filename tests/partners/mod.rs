//! Partners, from onboarding to removal.

mod alerts;
mod archive;
mod create;
mod delete;
mod doubts;
pub mod lifecycle;
mod moving_in;
pub mod our_side;
mod rotate;
mod routing;
mod storage_move;
