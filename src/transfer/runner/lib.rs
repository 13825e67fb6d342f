//! Managed transfers: selection, triggers and the delivery protocol.

#![recursion_limit = "256"]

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
