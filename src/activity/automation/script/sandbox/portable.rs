//! POSIX has no sandbox, so no script runs.

use std::convert::Infallible;
use std::ffi::OsString;

use crate::script::ScriptError;

pub(super) fn execute(_arguments: &[OsString]) -> Result<Infallible, ScriptError> {
    Err(ScriptError::NoSandbox)
}
