//! `GET /api/v1/export`: the catalog as a document for `POST /api/v1/apply`, in pages.
//!
//! Credentials are included only if an owner requests them, and are then in plaintext so that the target cluster can seal
//! them with its own key. Private keys of certificates are never included. `omitted` lists what is missing.

use std::collections::BTreeSet;

use argosy_api::Open;
use argosy_api::Problem;
use argosy_api::changes::{DesiredObject, Export, ExportOptions, ExportPage, Omission};
use argosy_api::limits::MAX_PAGE_SIZE;
use argosy_events::Event;
use argosy_model::catalog::{AdminRole, Kind, Object, ObjectKey, Secret, Spec, View};
use argosy_model::ids::Name;
use serde_json::Value;

use crate::changes::{approval, lifted_lists, prerequisites, three_way};
use crate::request::dispatch::{Call, Route, route};
use crate::request::options;
use crate::request::options::read_view;
use crate::{AdminApi, dto};

pub(super) fn routes() -> Vec<Route> {
    vec![route(export)]
}

async fn export(call: Call, request: Export) -> Result<ExportPage, Problem> {
    if !request.options.with_credentials {
        return export_page(&call, &request).await;
    }
    call.caller.require_role(AdminRole::Owner)?;
    let page = match approval::check_key_export(&call, "an export with credentials").await {
        Ok(()) => export_page(&call, &request).await,
        Err(problem) => Err(problem),
    };
    call.node.journal.record(Event::CredentialsExported {
        request: call.caller.audit(&page),
        revision: page.as_ref().ok().map(|page| page.revision),
        object_count: page.as_ref().map_or(0, |page| page.objects.len()),
    });
    page
}

async fn export_page(call: &Call, request: &Export) -> Result<ExportPage, Problem> {
    let limit = request.page.limit.unwrap_or(MAX_PAGE_SIZE);
    let after = options::cursor(&request.page, parse_cursor)?;

    let view = read_view(call, &request.read).await?;
    let selected = selected_objects(call, &view, &request.options)?;
    let is_selected = |key: &ObjectKey| selected.as_ref().is_none_or(|keys| keys.contains(key));

    let kinds = Kind::export_order()
        .iter()
        .copied()
        .filter(|kind| kind.metadata().is_declarative && request.options.kind.is_none_or(|only| only == *kind));
    let kinds = kinds.skip_while(|kind| after.as_ref().is_some_and(|key| key.kind != *kind));

    let mut objects = Vec::new();
    let mut omitted = Vec::new();
    let mut requires = BTreeSet::new();
    let mut last = None;
    let mut next = None;
    'kinds: for kind in kinds.collect::<Vec<_>>() {
        let mut cursor = after
            .as_ref()
            .filter(|key| key.kind == kind)
            .map(|key| key.name.clone());
        loop {
            let object = {
                let store = view.objects(kind);
                store.names(cursor.as_ref()).next().and_then(|name| store.object(name))
            };
            let Some(object) = object else { break };

            if !is_selected(&ObjectKey::new(kind, &object.name)) || !call.caller.rights.covers(object.spec.tenant()) {
                cursor = Some(object.name);
                continue;
            }
            if objects.len() == limit {
                next = last;
                break 'kinds;
            }

            let mut export = dto::export(&object.spec, request.options.with_credentials);
            if request.options.partner.is_some() {
                requires.extend(prerequisites::shared_objects(&object.spec, is_selected));
                requires.extend(prerequisites::secrets(&object, &mut export));
            }

            let name = &object.name;
            omitted.extend(export.omitted.iter().map(|description| Omission {
                kind: kind.into(),
                name: name.clone(),
                description: description.to_string(),
            }));
            if kind == Kind::Storage && view.is_encrypted(name) {
                omitted.push(Omission {
                    kind: kind.into(),
                    name: name.clone(),
                    description: "the keys of its files, which only a backup contains".to_owned(),
                });
            }

            if let Some(mut spec) = export.spec {
                unseal(call, &object, &mut spec).await?;
                // Such an export is usually encrypted, so nobody could add `any` to it.
                if request.options.with_credentials {
                    lifted_lists::write_out(kind.schema(), &dto::spec_to_json(&object.spec), &mut spec);
                }
                objects.push(Open::Known(DesiredObject {
                    kind,
                    name: name.clone(),
                    spec,
                }));
            }

            last = Some(format!("{kind}/{name}"));
            cursor = Some(object.name);
        }
    }

    Ok(ExportPage {
        revision: view.revision,
        origin: Some(three_way::origin(&view, call.node.clock.now())),
        objects,
        omitted,
        requires,
        next,
    })
}

/// Checks what `options` select. Returns the objects, if they name one or a partner.
fn selected_objects(call: &Call, view: &View, options: &ExportOptions) -> Result<Option<BTreeSet<ObjectKey>>, Problem> {
    if let Some(name) = &options.partner {
        if options.kind.is_some() || options.name.is_some() {
            return Err(Problem::invalid("partner", "cannot be combined with `kind` or `name`"));
        }

        let partner = options::find(&view.partners, name)?;
        let mut keys = BTreeSet::from_iter(view.objects_of_partner(&partner.name));
        keys.insert(ObjectKey::new(Kind::Partner, &partner.name));
        keys.retain(|key| call.caller.rights.covers(view.tenant_of(key).as_ref()));
        return Ok(Some(keys));
    }

    match (options.kind, &options.name) {
        (Some(kind), _) if !kind.metadata().is_declarative => Err(Problem::invalid(
            "kind",
            format!("cannot be `{kind}`, because such objects are never exported"),
        )),
        (Some(kind), Some(name)) => match view.objects(kind).object(name.as_str()) {
            Some(object) if call.caller.rights.covers(object.spec.tenant()) => {
                Ok(Some(BTreeSet::from([ObjectKey::new(kind, &object.name)])))
            }
            _ => Err(Problem::not_found(kind, name)),
        },
        (None, Some(_)) => Err(Problem::invalid("name", "needs `kind`")),
        (_, None) => Ok(None),
    }
}

/// Parses a pagination cursor of the form `KIND/NAME`.
fn parse_cursor(text: &str) -> Option<ObjectKey> {
    let (kind, name) = text.split_once('/')?;
    Some(ObjectKey {
        kind: Kind::parse(kind)?,
        name: Name::parse(name).ok()?,
    })
}

/// Replaces each sealed secret in the exported `spec` of `object` with its plaintext.
async fn unseal(api: &AdminApi, object: &Object<Spec>, spec: &mut Value) -> Result<(), Problem> {
    let kind = object.spec.kind();
    let name = &object.name;
    for (pointer, secret) in Secret::find_all(spec) {
        let plaintext = api.node.unseal(&Secret::context(kind, name), &secret.sealed).await;
        let plaintext = plaintext.map_err(|error| {
            let detail = format!("failed to decrypt a secret of {kind} `{name}`: {error}");
            Problem::failed(detail)
        })?;
        if let Some(field) = spec.pointer_mut(&pointer) {
            *field = String::from_utf8_lossy(&plaintext).into();
        }
    }
    Ok(())
}
