//! The `script` action.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use argosy_events::Record;
use argosy_model::catalog::actions::ScriptAction;
use argosy_model::catalog::{Kind, Script};
use argosy_model::ids::Name;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::{Action, ActionContext, ActionError, BatchPolicy};
use crate::script::{self, Invocation, ScriptError, storage_root};

/// Longest field that is passed as a variable, in bytes. Linux limits a variable to 128 KiB.
const MAX_VARIABLE_BYTES: usize = 32 * 1024;

/// The exit code with which a script reports an outage: `EX_TEMPFAIL` of sysexits.h.
const TEMPORARY_EXIT_CODE: i32 = 75;

struct ScriptRunner {
    script: Script,
    secret: Option<Zeroizing<String>>,
    context: ActionContext,
}

pub(super) async fn build(spec: &ScriptAction, context: &ActionContext) -> Result<Box<dyn Action>, ActionError> {
    let name = spec.script.name();
    let missing = || ActionError::temporary(format_args!("script \"{name}\" does not exist"));
    let script = context.view.scripts.get(name).ok_or_else(missing)?;
    let mut secret = None;
    if let Some(sealed) = &script.spec.secret {
        let plaintext = context.unseal_from(Kind::Script, name, sealed).await?;
        secret = Some(Zeroizing::new(String::from_utf8_lossy(&plaintext).into_owned()));
    }
    Ok(Box::new(ScriptRunner {
        script: script.spec.clone(),
        secret,
        context: context.clone(),
    }))
}

impl Action for ScriptRunner {
    fn batch_policy(&self) -> BatchPolicy {
        BatchPolicy {
            max_events: 1,
            max_wait: Duration::ZERO,
        }
    }

    fn deliver<'a>(&'a mut self, events: &'a [Record]) -> BoxFuture<'a, Result<(), ActionError>> {
        Box::pin(async move {
            for event in events {
                let mut invocation = self.invocation(event);
                let mut input = stream::iter([Ok(Bytes::from(format!("{}\n", event.line())))]).boxed();
                if let Some(file) = self
                    .prepare_file(event)
                    .await
                    .transpose()
                    .map_err(ActionError::temporary)?
                    && file.size <= self.script.max_memory.0
                {
                    invocation.memory_file = Some(file.size);
                    input = file.data.chain(input).boxed();
                }

                let result = script::run(&self.script, &self.context.local.scripts, invocation, input).await;
                result.map_err(|error| match &error {
                    _ if error.is_rejection() => ActionError::rejected(error),
                    ScriptError::Failed { status, .. } if status.code() != Some(TEMPORARY_EXIT_CODE) => {
                        ActionError::failed(status.code().unwrap_or(0), error)
                    }
                    ScriptError::Timeout { .. } | ScriptError::Input(_) | ScriptError::TooManyProcesses => {
                        ActionError::failed(0, error)
                    }
                    _ => ActionError::temporary(error),
                })?;
            }

            Ok(())
        })
    }
}

impl ScriptRunner {
    /// Prepares the file of an event if it is on a file system. Returns its content if the script could not read it there.
    async fn prepare_file(&self, event: &Record) -> Option<std::io::Result<super::FileContent>> {
        let view = (self.context.views)();
        let fields = event.to_json();
        let storage = view
            .storages
            .get(fields.get("storage")?.as_str()?)
            .filter(|storage| storage.spec.capabilities().mounted)?;
        let path = argosy_model::path::VirtualPath::parse(&field_bytes(&fields, "storage_path")?).ok()?;
        self.context.local.prepare_file.as_ref()?(storage.clone(), path)
            .await
            .transpose()
    }

    fn invocation(&self, event: &Record) -> Invocation<'_> {
        let view = (self.context.views)();
        let fields = event.to_json();
        let storage = fields.get("storage").and_then(Value::as_str);
        let root = storage.and_then(|name| storage_root(&view, &Name::parse(name).ok()?));
        let mut variables = variables(&fields);
        variables.push(("ARGOSY_HANDLER".to_owned(), self.context.handler.as_str().into()));
        if let (Some(root), Some(path)) = (&root, field_bytes(&fields, "storage_path")) {
            let mut file = root.clone().into_os_string();
            file.push(OsString::from_vec(path));
            variables.push(("ARGOSY_FILE".to_owned(), file));
        }
        Invocation {
            variables,
            secret: self.secret.as_ref().map(|secret| secret.as_str()),
            readable: root.into_iter().collect(),
            writable: script::writable_folders(&view, &self.script),
            input_file: None,
            memory_file: None,
            output: None,
        }
    }
}

/// Returns `ARGOSY_EVENT` for the type of the event, and `ARGOSY_EVENT_FIELD` for each other scalar field.
fn variables(fields: &Map<String, Value>) -> Vec<(String, OsString)> {
    let variable = |field: &String| {
        let name = match field.as_str() {
            "event" => "ARGOSY_EVENT".to_owned(),
            _ => format!("ARGOSY_EVENT_{}", field.to_ascii_uppercase()),
        };
        let mut value = field_bytes(fields, field).filter(|value| value.len() <= MAX_VARIABLE_BYTES)?;
        // A name in a failed login can contain NUL, which a variable cannot.
        value
            .iter_mut()
            .filter(|byte| **byte == 0)
            .for_each(|byte| *byte = b'?');
        Some((name, OsString::from_vec(value)))
    };
    fields.keys().filter_map(variable).collect()
}

/// Returns a scalar field as text. A path that is not UTF-8 is returned exactly, from its `_hex` field.
fn field_bytes(fields: &Map<String, Value>, field: &str) -> Option<Vec<u8>> {
    if let Some(Value::String(exact)) = fields.get(&format!("{field}_hex")) {
        return hex::decode(exact).ok();
    }
    match fields.get(field)? {
        Value::String(text) => Some(text.clone().into_bytes()),
        value @ (Value::Number(_) | Value::Bool(_)) => Some(value.to_string().into_bytes()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalar_fields_become_variables() {
        let event = serde_json::json!({
            "event": "login-failed", "account": "a\0b", "size": 5, "groups": ["g"], "peer": null,
            "path": "/\u{fffd}", "path_hex": "2fff", "reason": "x".repeat(MAX_VARIABLE_BYTES + 1),
        });
        let mut variables = variables(event.as_object().unwrap());
        variables.sort();
        let expected: [(&str, &[u8]); 5] = [
            ("ARGOSY_EVENT", b"login-failed"),
            ("ARGOSY_EVENT_ACCOUNT", b"a?b"),
            ("ARGOSY_EVENT_PATH", b"/\xff"),
            ("ARGOSY_EVENT_PATH_HEX", b"2fff"),
            ("ARGOSY_EVENT_SIZE", b"5"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), OsString::from_vec(value.to_vec())));
        assert_eq!(variables, expected);
    }
}
