//! The routes that check what an account may do, create its folders and report last logins.

use std::net::IpAddr;
use std::sync::Arc;

use argosy_api::accounts::{
    AccessReport, CheckAccess, CreateFolders, ExternalUsers, Folders, GetLastLogin, LastLogin, ListExternalUsers,
    Restriction, ServiceAccess,
};
use argosy_api::changes::FieldDiff;
use argosy_api::diagnostics::FolderListing;
use argosy_api::{Problem, ProblemCode};
use argosy_audit::tracking::Topic;
use argosy_auth::AuthError;
use argosy_events::Event;
use argosy_model::access::{Access, Explanation};
use argosy_model::catalog::{Account, GrantScope, Kind, Object, ObjectKey, Operation, Storage, View, inherit};
use argosy_model::health::DiskSpace;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use futures_util::future::BoxFuture;

use crate::changes::diff;
use crate::request::dispatch::{Call, Route, route};
use crate::request::list_query::Glob;
use crate::request::options::{current_view, cut_page, find_account, page_size};
use crate::routes::activity::events::search_failed;
use crate::{AdminApi, limits};

/// This node's access to the files of accounts and storages.
pub trait AccountFiles: Send + Sync {
    /// Decides on `operation` as a session on `service` would.
    fn explain(&self, access: Access, service: &Name, operation: Operation, path: &VirtualPath) -> Explanation;

    /// Returns a storage to which another cluster is writing its probes, while this one may be a copy. That takes seconds.
    fn storage_in_other_use(&self) -> BoxFuture<'_, Option<Name>> {
        Box::pin(async { None })
    }

    /// Returns the access that the original of this cluster has withdrawn, if a storage says so.
    fn noted_withdrawals<'a>(
        &'a self,
        _node: &'a argosy_node::NodeHandle,
    ) -> BoxFuture<'a, Option<argosy_model::catalog::withdrawals::Withdrawals>> {
        Box::pin(async { None })
    }

    /// Creates the folder `path` of `storage` and its ancestors, unless they exist.
    fn create_folder(&self, storage: Arc<Object<Storage>>, path: VirtualPath) -> BoxFuture<'_, std::io::Result<()>>;

    /// Checks that `path` exists.
    fn look_up(&self, storage: Arc<Object<Storage>>, path: VirtualPath) -> BoxFuture<'_, std::io::Result<()>>;

    /// Lists the entries of a folder whose name contains `text`, without regard to case.
    fn list(
        &self,
        storage: Arc<Object<Storage>>,
        path: VirtualPath,
        text: String,
    ) -> BoxFuture<'_, std::io::Result<FolderListing>>;

    /// Returns the change that gives an encrypted storage a new key.
    fn generate_key(
        &self,
        storage: Arc<Object<Storage>>,
    ) -> BoxFuture<'_, std::io::Result<argosy_model::catalog::Transaction>>;

    /// Returns the size of the file system of `storage`.
    fn space(&self, storage: Arc<Object<Storage>>) -> BoxFuture<'_, Option<DiskSpace>>;
}

/// Maximum number of folders that are created for an approved account.
const MAX_GRANTED_FOLDERS: usize = 8;

pub(super) fn routes() -> Vec<Route> {
    vec![route(check), route(create), route(last_login), route(external_users)]
}

pub(crate) fn files(api: &AdminApi) -> Result<&dyn AccountFiles, Problem> {
    let missing = || Problem::failed("this node serves no files");
    api.files.as_deref().ok_or_else(missing)
}

async fn check(call: Call, CheckAccess { name, query }: CheckAccess) -> Result<AccessReport, Problem> {
    let view = call.view();
    let api = call.api;
    let account = find_account(&view, &name)?;
    let path = query
        .path
        .map(|path| VirtualPath::resolve(&VirtualPath::root(), path.as_bytes()));
    let path = path
        .transpose()
        .map_err(|error| Problem::invalid("path", format!("is not valid: {error}")))?;
    let operation = Operation::parse(query.operation.as_deref().unwrap_or("list")).ok_or_else(|| {
        let known = Operation::ALL.map(Operation::as_str).join(", ");
        Problem::invalid("operation", format!("must be one of {known}"))
    })?;
    let address = query.address.map(|address| address.parse::<IpAddr>()).transpose();
    let address = address.map_err(|_| Problem::invalid("address", "must be an IP address such as 192.0.2.7"))?;

    let mut results = Vec::new();
    let mut notes = Vec::new();
    for service in view.services.values() {
        let is_enabled = service.spec.enabled || service.spec.nodes.values().any(|node| node.enabled == Some(true));
        if !query.service.as_ref().map_or(is_enabled, |name| *name == service.name) {
            continue;
        }
        let login = api.authenticator.check_login(&view, &account, service, address);
        let on_login = |allowed, rule: String, is_service_rule| {
            let (kind, name) = if is_service_rule {
                (Kind::Service, service.name.clone())
            } else {
                (Kind::Account, account.name.clone())
            };
            let object = ObjectKey { kind, name };
            Explanation { allowed, rule, object }
        };
        let explanation = match (login.refusal, &path) {
            _ if !is_enabled => on_login(false, "the service is disabled".to_owned(), true),
            (Some(ref error @ (AuthError::GroupNetwork(ref group, _) | AuthError::GroupHours(ref group, _))), _) => {
                Explanation {
                    object: ObjectKey::new(Kind::Group, group),
                    ..on_login(false, format!("the login is refused: {error}"), false)
                }
            }
            (Some(error), _) => on_login(false, format!("the login is refused: {error}"), error.is_service_rule()),
            (None, None) => on_login(true, "the account may log in with a valid credential".to_owned(), false),
            (None, Some(path)) => {
                let access = Access::new(view.clone(), account.clone());
                files(&api)?.explain(access, &service.name, operation, path)
            }
        };
        notes.extend(
            login
                .password_refusal
                .map(|error| format!("passwords are refused: {error}")),
        );
        results.push(ServiceAccess {
            service: service.name.clone(),
            decision: explanation.into(),
        });
    }
    let Some(overall) = results
        .iter()
        .find(|result| result.decision.allowed)
        .or(results.first())
    else {
        return Err(match query.service {
            Some(_) => Problem::invalid("service", "does not exist"),
            None => Problem::new(ProblemCode::Invalid, "no service is enabled").with_hint("create or enable one"),
        });
    };
    let spec = &account.spec;
    if spec.password.is_none() && spec.keys.is_empty() && spec.certificates.is_empty() {
        notes.push("the account has no password and no key".to_owned());
    }
    notes.dedup();
    Ok(AccessReport {
        decision: overall.decision.clone(),
        services: results,
        notes,
        restrictions: restrictions(&view, &account),
    })
}

/// Lists the rules for logins and files that the account, its groups and the settings set.
fn restrictions(view: &View, account: &Object<Account>) -> Vec<Restriction> {
    const FIELDS: [&str; 4] = ["allowed_networks", "required_auth", "restrictions", "passwords"];
    let groups = inherit::groups(view, &account.spec)
        .unwrap_or_default()
        .into_iter()
        .map(|group| ObjectKey::new(Kind::Group, &group.name));
    let settings = view.settings.keys().map(|name| ObjectKey::new(Kind::Settings, name));

    let mut found = Vec::new();
    for key in [ObjectKey::new(Kind::Account, &account.name)]
        .into_iter()
        .chain(groups)
        .chain(settings)
    {
        let fields = view
            .object(&key)
            .map(|object| diff::initial_fields(&object.spec))
            .unwrap_or_default();
        for FieldDiff { field, after, .. } in fields
            .iter()
            .filter(|field| FIELDS.contains(&field.field.trim_start_matches("spec.")))
        {
            let field = field.trim_start_matches("spec.");
            let nested = after.as_object().into_iter().flatten();
            let values = nested.map(|(name, value)| (format!("{field}.{name}"), value));
            for (field, value) in values.chain((!after.is_object()).then(|| (field.to_owned(), after))) {
                let value = if value.as_array().is_some_and(Vec::is_empty) {
                    "none".to_owned()
                } else {
                    value.to_string().replace(['"', '[', ']'], "").replace(',', ", ")
                };
                found.push(Restriction {
                    object: key.clone().into(),
                    field,
                    value,
                });
            }
        }
    }

    found
}

async fn create(call: Call, CreateFolders { name, folders }: CreateFolders) -> Result<Folders, Problem> {
    call.confirm_role().await?;
    let view = current_view(&call).await?;
    let access = Access::new(view.clone(), find_account(&view, &name)?);
    let id = view.accounts.get(&name).map(|account| account.id);
    for path in &folders.paths {
        let result = create_folder(&call, &access, path, folders.storage.as_ref()).await;
        call.node.journal.record_for(
            id,
            Event::AccountFolderCreated {
                request: call.caller.audit(&result),
                owner: name.clone(),
                path: path.clone(),
            },
        );
        result?;
    }
    Ok(folders)
}

/// Creates the folders that the grants of a new account let it list, which its requester could not do before the
/// approval. Returns the failures.
pub(crate) async fn create_granted_folders(call: &Call, name: &Name) -> Vec<String> {
    let view = call.node.view();
    let Some(account) = view.accounts.get(name) else {
        return Vec::new();
    };

    let access = Access::new(view.clone(), account.clone());
    let mut failures = Vec::new();
    for grant in account
        .spec
        .home
        .iter()
        .flat_map(|home| &home.grants)
        .take(MAX_GRANTED_FOLDERS)
    {
        if let GrantScope::Below(path) = &grant.scope
            && !path.is_root()
            && grant.allow.contains(Operation::List)
        {
            failures.extend(
                create_folder(call, &access, path, None)
                    .await
                    .err()
                    .map(|problem| problem.detail),
            );
        }
    }

    failures
}

async fn create_folder(
    api: &AdminApi,
    access: &Access,
    path: &VirtualPath,
    elsewhere: Option<&Name>,
) -> Result<(), Problem> {
    let located = access.mount_of(path).and_then(|mount| {
        let mut below = path.components().skip(mount.path.components().count());
        let folder = below.try_fold(mount.folder.clone(), |folder, name| folder.join(name).ok())?;
        let storage = access.view().storages.get(elsewhere.unwrap_or(mount.storage.name()))?;
        Some((storage.clone(), folder))
    });
    let outside = || {
        Problem::invalid(
            "paths",
            format!("has {path}, which is in no home or mount of the account"),
        )
    };
    let (storage, folder) = located.ok_or_else(outside)?;
    if elsewhere.is_some() {
        let owner = access
            .view()
            .partner_at(&argosy_model::catalog::StoragePath::new(&storage.name, &folder));
        if owner.is_none_or(|owner| access.account().partner.as_deref() != Some(&owner.name)) {
            return Err(Problem::invalid(
                "storage",
                format!("has no folder of the account's partner for {path}"),
            ));
        }
    }

    let created = tokio::time::timeout(limits::FOLDER_DEADLINE, files(api)?.create_folder(storage, folder)).await;
    created.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
        let detail = format!("failed to create {path}: {error}");
        Problem::failed(detail).with_hint("check the storage")
    })
}

async fn last_login(call: Call, GetLastLogin { name }: GetLastLogin) -> Result<LastLogin, Problem> {
    let account = find_account(&call.view(), &name)?;
    let index = &call.audit()?.index;
    let time = index.latest_time(Topic::Login, account.id.to_string()).await;
    Ok(LastLogin {
        name: account.name.to_string(),
        provider: None,
        time: time.map_err(search_failed)?,
    })
}

async fn external_users(
    call: Call,
    ListExternalUsers { pattern, page }: ListExternalUsers,
) -> Result<ExternalUsers, Problem> {
    let logins = call
        .audit()?
        .index
        .latest(Topic::ExternalLogin)
        .await
        .map_err(search_failed)?;
    let pattern = Glob::from(pattern);
    let matching = logins
        .iter()
        .filter(|(id, _)| Some(*id) > page.after.as_ref() && pattern.matches(id));
    let mut found = Vec::from_iter(matching.take(page_size(&page) + 1));
    let next = cut_page(&mut found, page_size(&page)).map(|(id, _)| id.to_string());

    let users = found.iter().filter_map(|(id, login)| {
        let (provider, name) = id.split_once('/')?;
        Some(LastLogin {
            name: name.to_owned(),
            provider: Some(provider.to_owned()),
            time: Some(login.time),
        })
    });

    Ok(ExternalUsers {
        users: users.collect(),
        next,
    })
}
