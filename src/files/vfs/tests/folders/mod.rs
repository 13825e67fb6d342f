//! Tests of names, links, listings and folders.

mod case;
mod latest_listing;
mod links;
mod listing;
mod names;
mod trees;
