//! The oracle shared by simulated and live runs: an operation history and a linearizability checker.

mod history;
mod linear;
mod register;
mod slots;

pub use history::{Action, AppliedWrites, History, Operation, Outcome, RegisterValue};
pub use linear::{Call, Linearizability, Model, check};
pub use register::{Register, RegisterStep, calls_by_register};
pub use slots::{RegisterPool, SelectedRegister};

#[cfg(test)]
mod tests;
