//! russh, as `build.rs` has modified it. See `README.md`.

// Cargo silences the lints of a crate from a registry, but not those of a member of the workspace.
#![allow(warnings, clippy::all, macro_expanded_macro_exports_accessed_by_absolute_paths)]

include!(concat!(env!("OUT_DIR"), "/src/lib_inner.rs"));

pub mod host_keys;

/// Extends `buffer` with zeros. Its caller is generic, and so is compiled in a crate that the `dev` profile does not
/// optimize, where `Vec::resize` writes one byte at a time.
#[inline(never)]
fn resize(buffer: &mut Vec<u8>, length: usize) {
    buffer.resize(length, 0);
}
