//! Managed transfers: selection, triggers and the delivery protocol.

pub mod copy;
pub mod deadline;
pub mod endpoint;
pub mod engine;
mod hasher;
pub mod job;
pub mod schedule;
pub mod select;
pub mod steps;
mod tenants;
pub mod wakeups;
