//! What the export of a partner needs on another cluster, and the check that it is there.

use argosy_api::changes::{ApplyDocument, Prerequisite};
use argosy_api::kinds::{certificate, pgp_key, storage};
use argosy_api::{Problem, ProblemCode, field};
use argosy_model::catalog::{Kind, Object, ObjectKey, SftpStorage, Spec, View};
use argosy_util::text::excerpt;

use crate::dto::{self, Export};

/// Maximum length of the list in an error.
const MAX_LIST_LENGTH: usize = 8192;

fn prerequisite(key: &ObjectKey, field: Option<String>) -> Prerequisite {
    Prerequisite {
        kind: key.kind.to_string(),
        name: key.name.clone(),
        field,
    }
}

/// Returns the objects that `spec` uses, other than those for which `is_exported` holds.
pub fn shared_objects(spec: &Spec, is_exported: impl Fn(&ObjectKey) -> bool) -> Vec<Prerequisite> {
    let mut keys = spec.references();
    keys.extend(spec.gateways().iter().map(|name| ObjectKey::new(Kind::Gateway, name)));
    keys.retain(|key| !is_exported(key));
    keys.iter().map(|key| prerequisite(key, None)).collect()
}

/// Makes `export` generate the keys of ours that it omits. Returns the secrets that cannot be generated.
pub fn secrets(object: &Object<Spec>, export: &mut Export) -> Vec<Prerequisite> {
    if export.spec.is_none() {
        return Vec::new();
    }

    let mut fields = Vec::new();
    match &object.spec {
        Spec::Certificate(spec) if spec.self_signed.is_none() && spec.acme.is_none() => {
            fields.push(field!(certificate::Input, private_key).to_owned());
        }
        _ if export.with_credentials => {}
        Spec::Storage(spec) => {
            if let Some(public) = spec.sftp().and_then(|sftp| sftp.public_key.as_ref()) {
                export.set(field!(storage::Input, generate_key), public.split(' ').next());
                export.omitted.retain(|name| name != field!(SftpStorage, private_key));
                let note = "private_key: another cluster generates its own, which the partner must install";
                export.omitted.push(note.to_owned());
            }
        }
        // A partner that has an RSA key of ours may support no other type.
        Spec::PgpKey(key) if key.private_key.is_some() && argosy_steps::openpgp::is_rsa(&key.public_key) => {
            export.set(field!(pgp_key::Input, algorithm), "rsa-3072");
        }
        _ => {}
    }

    let stored = Vec::from_iter(
        object
            .spec
            .secrets()
            .iter()
            .map(|(pointer, _)| dto::field_name(pointer)),
    );
    fields.extend(export.omitted.extract_if(.., |name| stored.contains(name)));

    let key = ObjectKey::new(object.spec.kind(), &object.name);
    fields
        .into_iter()
        .map(|field| prerequisite(&key, Some(field)))
        .collect()
}

/// Returns whether `view` has the object or the secret.
fn is_stored(view: &View, item: &Prerequisite) -> bool {
    let Some(kind) = Kind::parse(&item.kind) else {
        return false;
    };
    match (view.object(&ObjectKey::new(kind, &item.name)), &item.field) {
        (Some(object), Some(field)) => dto::credentials(&object.spec).iter().any(|(name, _)| name == field),
        (Some(_), None) => true,
        // The administrators of a tenant see only the names of its gateways.
        (None, _) => {
            kind == Kind::Gateway
                && view
                    .tenants
                    .values()
                    .any(|tenant| tenant.spec.shared.gateways.contains(&item.name))
        }
    }
}

/// Checks `requires` against the rest of the document and the caller's `view`. The error lists all that is missing.
pub fn check(view: &View, document: &ApplyDocument) -> Result<(), Problem> {
    let mut specs = std::collections::BTreeMap::new();
    for object in &document.objects {
        specs.insert((object.kind.as_str(), &object.name), &object.spec);
    }
    let mut missing = Vec::new();
    for item in &document.requires {
        let pointer = item.field.as_ref().map(|field| format!("/{}", field.replace('.', "/")));
        let spec = specs.get(&(item.kind.as_str(), &item.name));
        let is_given = spec.is_some_and(|spec| spec.pointer(&pointer.unwrap_or_default()).is_some());
        if !is_given && !is_stored(view, item) {
            missing.push(item.to_string());
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let list = excerpt(&missing.join(", "), MAX_LIST_LENGTH);
    let detail = format!("the following are required, but are neither in the file nor in this cluster: {list}");
    Err(Problem::new(ProblemCode::Invalid, detail).with_hint(
        "create the objects, and add the secrets to the file; remove from `requires` what the file no longer uses",
    ))
}
