//! The `script` resource.

use std::collections::BTreeMap;

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{FieldError, KindMetadata, Ref, Resource, Secret, Storage};
use crate::units::{ByteSize, TimeSpan};

/// The interpreter of a script that does not start with `#!`.
const DEFAULT_INTERPRETER: &str = "/bin/sh";
/// Maximum length of the name and value of an environment variable together, in bytes.
const MAX_VARIABLE_BYTES: usize = 4096;

/// A program that event handlers, scanners and transfers run in a sandbox. It runs only on nodes that set `enable_scripts` in argosy.toml.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["source"]))]
pub struct Script {
    /// The text of the script. A first line such as `#!/usr/bin/python3` selects the interpreter; the default is
    /// /bin/sh.
    #[schemars(length(min = 1, max = 65536), extend("x-multiline" = true, "x-verbatim" = true, "x-label" = "Script"))]
    pub source: String,
    /// Time after which the script and all its child processes are killed.
    #[default(TimeSpan::secs(30))]
    #[schemars(extend("x-min" = "1s", "x-max" = "1h"))]
    pub timeout: TimeSpan,
    /// Memory that each process of the script may allocate.
    #[default(ByteSize(1 << 30))]
    #[schemars(extend("x-min" = "16MiB", "x-max" = "1TiB"))]
    pub max_memory: ByteSize,
    /// Additional environment variables. Every administrator can read them.
    #[schemars(extend("maxProperties" = 32))]
    pub environment: BTreeMap<String, String>,
    /// A password or token that the script receives in ARGOSY_SECRET.
    #[schemars(length(max = 16384), extend("x-multiline" = true))]
    pub secret: Option<Secret>,
    /// Storages in which the script may create, change and delete files. It can always read the storage of its event.
    #[schemars(length(max = 32))]
    pub writable_storages: Vec<Ref<Storage>>,
}

impl Script {
    /// Returns the path of the interpreter and its argument. As on Linux, the rest of the `#!` line is one argument.
    pub fn interpreter(&self) -> (&str, Option<&str>) {
        let first_line = self.source.lines().next().unwrap_or_default();
        let command = first_line.strip_prefix("#!").map_or(DEFAULT_INTERPRETER, str::trim);
        match command.split_once([' ', '\t']) {
            Some((path, argument)) => (path, Some(argument.trim_start())),
            None => (command, None),
        }
    }
}

impl Resource for Script {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("TIMEOUT", "spec.timeout"),
            ("WRITABLE STORAGES", "spec.writable_storages"),
        ],
        example: "Example:\n  argosy script create import-orders --source-file import-orders.sh --timeout 2m",
        ..KindMetadata::new(
            "script",
            "scripts",
            "Manage the scripts that event handlers, scanners and transfers run",
        )
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        // Shells do not accept the line endings of Windows.
        self.source = self.source.replace("\r\n", "\n");

        if !self.interpreter().0.starts_with('/') {
            let reason = "`#!` must be followed by the absolute path of an interpreter, such as /bin/sh";
            return Err(FieldError::new("source", reason));
        }

        for (name, value) in &self.environment {
            let is_identifier = name.starts_with(|first: char| !first.is_ascii_digit())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            let reason = if !is_identifier {
                Message::hinted(
                    format!("{name:?} is not a variable name"),
                    "use letters, digits and underscores",
                )
            } else if name.starts_with("ARGOSY_") {
                Message::new(format!("{name} starts with ARGOSY_, which is reserved"))
            } else if name.len() + value.len() > MAX_VARIABLE_BYTES {
                Message::new(format!("{name} is longer than {MAX_VARIABLE_BYTES} bytes"))
            } else {
                continue;
            };
            return Err(FieldError::new("environment", reason));
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(source: &str, variable: &str) -> Result<Script, FieldError> {
        let mut script = Script {
            source: source.to_owned(),
            environment: BTreeMap::from([(variable.to_owned(), String::new())]),
            ..Script::default()
        };
        script.validate().map(|()| script)
    }

    #[test]
    fn first_line_selects_interpreter() {
        for (source, expected) in [
            ("echo", ("/bin/sh", None)),
            ("#!/bin/bash\r\necho", ("/bin/bash", None)),
            (
                "#! /usr/bin/env  -S python3 -u\n",
                ("/usr/bin/env", Some("-S python3 -u")),
            ),
        ] {
            assert_eq!(script(source, "A").unwrap().interpreter(), expected);
        }
    }

    #[test]
    fn rejects_relative_interpreter_and_invalid_variables() {
        for (source, variable, field) in [
            ("#!python3", "A", "source"),
            ("#!", "A", "source"),
            ("true", "", "environment"),
            ("true", "1A", "environment"),
            ("true", "A=B", "environment"),
            ("true", "ARGOSY_FILE", "environment"),
        ] {
            assert_eq!(script(source, variable).unwrap_err().path, field);
        }
    }
}
