//! Builds the objects of a change from the JSON of a request.

use std::sync::Arc;

use argosy_api::kinds::account;
use argosy_api::{Problem, ProblemCode, field, objects};
use argosy_model::catalog::{
    Account, AdminRole, Budget, Kind, MountFields, ObjectKey, Precondition, Service, SshSettings, TenantSet,
    Transaction, View,
};
use argosy_util::error::Message;
use serde_json::{Map, Value, json};

use crate::changes::propose::GeneratedSecret;
use crate::changes::{lifted_lists, merge};
use crate::dto::{ParseContext, ParsedSpec};
use crate::security::authn::Caller;
use crate::{AdminApi, dto, limits};

/// Returns an object in response form. A singleton that was never written has its defaults, at revision 0.
pub fn current_object(view: &View, key: &ObjectKey) -> Result<objects::Object, Problem> {
    let default_singleton = || {
        key.kind
            .metadata()
            .singleton
            .filter(|name| *name == key.name.as_str())?;
        Some(objects::Object {
            kind: key.kind,
            name: key.name.clone(),
            revision: 0,
            changed_by: None,
            changed_at: None,
            managed_by: None,
            spec: dto::spec_to_json(&key.kind.deserialize_spec(&json!({})).ok()?),
            status: None,
        })
    };
    let object = view.object(key).as_ref().map(dto::describe).or_else(default_singleton);
    object.ok_or_else(|| Problem::not_found(key.kind, &key.name))
}

/// Adds the built objects to `transaction`, and returns the secrets that were generated for them.
pub fn add_puts(
    transaction: &mut Transaction,
    built: Vec<(ObjectKey, ParsedSpec, Option<u64>)>,
) -> Vec<GeneratedSecret> {
    let mut secrets = Vec::new();
    for (key, built, current_revision) in built {
        if built.uses_current {
            // The spec reuses the current password (or its absence), so that must still be current when the change is
            // applied.
            let expected_state = current_revision.map_or(Precondition::Absent, Precondition::Revision);
            transaction.expected.push((key.clone(), expected_state));
        }
        transaction.puts.push((key.name.clone(), built.spec));
        secrets.extend(built.secret.map(|secret| GeneratedSecret { key, secret }));
    }
    secrets
}

/// The requested state of an object.
#[derive(Clone)]
pub enum DesiredSpec {
    /// A complete spec.
    Full(Value),
    /// A merge patch of the current spec.
    Patch(Map<String, Value>),
    /// The result of an action.
    Action(dto::Action),
}

impl DesiredSpec {
    /// Returns `true` for a service that accepts DSA user keys. Accounts in the same change may then have DSA keys.
    fn accepts_dsa(&self, kind: Kind) -> bool {
        match self {
            Self::Full(spec) => {
                kind == Kind::Service && spec[field!(Service, ssh)][field!(SshSettings, legacy_dsa)] == true
            }
            Self::Patch(_) | Self::Action(_) => false,
        }
    }

    /// Returns whether the request asks to keep what was created with the object's password.
    pub fn keeps_credentials(&self) -> bool {
        let name = field!(account::Input, keep_credentials);
        let value = match self {
            Self::Full(spec) => spec.get(name),
            Self::Patch(patch) => patch.get(name),
            Self::Action(_) => None,
        };
        value == Some(&Value::Bool(true))
    }

    /// Builds the object `key`. `path` is the location of its spec in the request body.
    pub(super) fn build(self, key: &ObjectKey, path: &str, context: &ParseContext<'_>) -> Result<ParsedSpec, Problem> {
        let input = match self {
            Self::Full(spec) => spec,
            Self::Patch(patch) => {
                let current = current_object(context.view, key)?;
                if let Some(home) = patch.get(field!(Account, home)) {
                    check_home_patch(&current.spec[field!(Account, home)], home)?;
                }
                merge::apply(&current.spec, patch, argosy_api::kinds::input_schema(key.kind))
            }
            Self::Action(action) => return action.build(key, context),
        };

        let built = dto::build(key, input.clone(), path, context)?;
        lifted_lists::check(context.view, key, &input, &built.spec, path)?;
        Ok(built)
    }
}

/// Rejects a patch that would carry a home at the root of one storage over to the root of another, which may hold the
/// files of other accounts.
fn check_home_patch(current: &Value, patch: &Value) -> Result<(), Problem> {
    let changes_storage = patch[field!(MountFields, storage)].is_string()
        && patch[field!(MountFields, storage)] != current[field!(MountFields, storage)];
    if changes_storage
        && current[field!(MountFields, folder)] == "/"
        && patch.get(field!(MountFields, folder)).is_none()
    {
        let reason = Message::hinted(
            "is needed, because the home would otherwise be the entire new storage",
            "give `/` if that is intended",
        );
        return Err(Problem::invalid("spec.home.folder", reason));
    }
    Ok(())
}

/// Rejects patterns that cannot fit into the budgets of `tenants`, before any of them is compiled.
fn check_patterns(
    view: &View,
    tenants: &TenantSet,
    objects: &[(ObjectKey, DesiredSpec, String)],
) -> Result<(), Problem> {
    let max: usize = tenants
        .iter()
        .map(|tenant| view.budget(tenant, Budget::ObjectBytes))
        .sum();
    let sizes = objects.iter().map(|(key, desired, _)| match desired {
        DesiredSpec::Full(spec) => dto::pattern_bytes(key.kind, spec),
        DesiredSpec::Patch(patch) => dto::pattern_bytes(key.kind, &Value::Object(patch.clone())),
        DesiredSpec::Action(_) => 0,
    });
    let bytes: usize = sizes.sum();
    if bytes <= max {
        return Ok(());
    }
    let detail =
        format!("the patterns count as {bytes} bytes, and the tenant has a budget of {max} bytes of configuration");
    Err(Problem::new(ProblemCode::Invalid, detail)
        .with_hint("use fewer or simpler patterns, or share them through a group"))
}

/// Builds objects from JSON against this node's view, on a blocking thread. Each is returned with the revision of the
/// current object, if there is one. The route must be [optimistic](crate::request::dispatch::Route::optimistic), or
/// have confirmed the view.
///
/// With `allow_expired`, expired certificates and CRLs are accepted (see [`ParseContext::valid_at`]).
pub async fn build(
    api: &Arc<AdminApi>,
    caller: &Caller,
    objects: Vec<(ObjectKey, DesiredSpec, String)>,
    allow_expired: bool,
) -> Result<Vec<(ObjectKey, ParsedSpec, Option<u64>)>, Problem> {
    build_with(api, caller, objects, allow_expired, build_all).await
}

/// The work of [`build`], for a caller of [`build_with`].
pub fn build_all(
    objects: Vec<(ObjectKey, DesiredSpec, String)>,
    context: &ParseContext<'_>,
) -> Result<Vec<(ObjectKey, ParsedSpec, Option<u64>)>, Problem> {
    let built = objects.into_iter().map(|(key, desired, path)| {
        let built = desired.build(&key, &path, context)?;
        let current_revision = context.view.revision_of(&key);
        Ok((key, built, current_revision))
    });
    built.collect()
}

/// Like [`build`], with `work` to build the objects.
pub async fn build_with<T: Send + 'static>(
    api: &Arc<AdminApi>,
    caller: &Caller,
    objects: Vec<(ObjectKey, DesiredSpec, String)>,
    allow_expired: bool,
    work: impl FnOnce(Vec<(ObjectKey, DesiredSpec, String)>, &ParseContext<'_>) -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    // A large change can hold its place for minutes, and must not keep a revocation waiting.
    let permits = if objects.len() > limits::MAX_SMALL_CHANGE_OBJECTS {
        &api.large_change_permits
    } else {
        &api.hash_permits
    };

    let permit = permits.acquire().await;
    let worker = api.clone();
    let caller = caller.clone();
    let built = argosy_util::task::blocking(move || {
        let _permit = permit;
        if let Some(tenants) = caller.tenants() {
            check_patterns(&worker.node.view(), tenants, &objects)?;
        }

        let view = caller.visible(worker.node.view());
        let now = worker.node.clock.now();
        let context = ParseContext {
            owner: caller.rights.role >= AdminRole::Owner,
            tenants: caller.tenants(),
            valid_at: (!allow_expired).then_some(now),
            legacy_dsa: objects.iter().any(|(key, desired, _)| desired.accepts_dsa(key.kind)),
            ..ParseContext::new(&view, &worker.node, now)
        };
        work(objects, &context)
    });

    built
        .await
        .map_err(|_| Problem::internal("failed to parse an object"))?
}

#[cfg(test)]
mod tests {
    use argosy_model::ids::Name;

    use super::*;

    #[test]
    fn patterns_are_counted_before_they_are_compiled() {
        let name = Name::parse("unit").unwrap();
        let tenants = TenantSet::from([name.clone()]);
        for (count, fits) in [(16, true), (17, false)] {
            let grants = vec![json!({"regex": "a{999}"}); count];
            let names = vec!["/^a{999}$/"; count];
            for spec in [
                json!({"home": {"grants": grants}}),
                json!({"mounts": [{"grants": grants}]}),
                json!({"restrictions": {"files_allowed": names}}),
            ] {
                let objects = [(
                    ObjectKey::new(Kind::Account, &name),
                    DesiredSpec::Full(spec.clone()),
                    String::new(),
                )];
                assert_eq!(
                    check_patterns(&View::default(), &tenants, &objects).is_ok(),
                    fits,
                    "{spec}"
                );
            }
        }
    }
}
