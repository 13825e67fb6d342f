//! Keeps an administrator who is limited to tenants from learning of anything else.
//!
//! The catalog rejects changes outside those tenants. Reads use [`Call::view`](crate::request::dispatch::Call::view),
//! and this module covers what is not in a view.

use argosy_api::operation::{Declaration, Requirement};
use argosy_api::{Problem, ProblemCode};
use argosy_events::tracking::TrackedFile;
use argosy_model::catalog::{Kind, ObjectKey, Rejection, Transaction, View};
use argosy_model::ids::Name;

use super::authn::Caller;
use crate::{AdminApi, limits};

/// Fails unless the operation is open to `caller`. `kind` is the one in its path.
pub fn check_operation(caller: &Caller, operation: &Declaration, kind: Option<Kind>) -> Result<(), Problem> {
    match kind {
        _ if caller.tenants().is_none() || (operation.requirement)(kind) == Requirement::Public => Ok(()),
        _ if !operation.is_open_to_tenants => {
            let detail = format!("this operation concerns the whole cluster, but {caller} is limited to tenants");
            Err(Problem::new(ProblemCode::Forbidden, detail))
        }
        Some(kind) if operation.method != "GET" => caller.require_write(kind),
        _ => Ok(()),
    }
}

/// Fails if an operation such as `/transfers/{name}/run` names an object that is not the caller's. A shared object
/// can be read.
pub async fn check_subject(
    api: &AdminApi,
    caller: &Caller,
    operation: &Declaration,
    name: Option<&str>,
) -> Result<(), Problem> {
    let collection = operation.path.split('/').nth(3);
    let kind = Kind::ALL
        .into_iter()
        .find(|kind| Some(kind.metadata().plural) == collection);
    let (Some(_), Some(kind), Some(Ok(name))) = (caller.tenants(), kind, name.map(Name::parse)) else {
        return Ok(());
    };

    let key = ObjectKey { kind, name };
    let is_read = operation.method == "GET";
    if !api.node.view().contains(kind, &key.name) {
        // The handler may find an object that this node does not know yet.
        let _ = api.node.linearize(limits::READ_DEADLINE).await;
    }

    let view = api.node.view();
    if !view.contains(kind, &key.name) || caller.rights.covers(view.tenant_of(&key).as_ref()) {
        Ok(())
    } else if !caller.visible(view).contains(kind, &key.name) {
        Err(Problem::not_found(kind, &key.name))
    } else if is_read {
        Ok(())
    } else {
        Err(Problem::new(
            ProblemCode::Forbidden,
            format!("{key} is shared, so only an owner may do this"),
        ))
    }
}

/// Removes the names of the objects that `caller` cannot see from the rejection of `transaction`.
///
/// Names that the caller has given stay. The result does not depend on whether a hidden object exists.
pub fn redact(api: &AdminApi, caller: &Caller, transaction: &Transaction, rejection: &Rejection) -> Rejection {
    if caller.tenants().is_none() {
        return rejection.clone();
    }
    let view = api.node.view();
    let mut given = named_objects(transaction);
    if let Some(decision) = &transaction.decision
        && let Some(request) = view.change_requests.all.get(&decision.request)
        && request.is_visible_to(&caller.rights)
        && let Some(requested) = request.command()
    {
        given.extend(named_objects(&requested.transaction));
    }
    let visible = caller.visible(view);
    rejection.redacted(&|key| visible.contains(key.kind, &key.name) || given.contains(key))
}

/// Returns the objects that `transaction` changes, expects or refers to.
fn named_objects(transaction: &Transaction) -> Vec<ObjectKey> {
    let mut keys = Vec::from_iter(transaction.keys());
    keys.extend(transaction.expected.iter().map(|(key, _)| key.clone()));
    for (_, spec) in &transaction.puts {
        keys.extend(spec.references());
        keys.extend(spec.gateways().iter().map(|name| ObjectKey::new(Kind::Gateway, name)));
    }
    keys
}

/// Returns whether `view` has the local account that an event or a list names as `NAME` or `PROVIDER/NAME`.
pub fn has_account(view: &View, account: &str) -> bool {
    view.objects(Kind::Account).revision(account).is_some()
}

/// Removes the copies of `file` outside the tenants of `caller`, who sees `visible`. The index has left out the rest.
pub fn redact_file(caller: &Caller, visible: &View, file: &mut TrackedFile) {
    if caller.tenants().is_some() {
        file.copies.retain(|copy| visible.is_in_tenant(&copy.location));
    }
}
