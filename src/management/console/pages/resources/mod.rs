//! The generated lists and forms of all kinds.

mod runs;
mod trial;
mod uses;

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::accounts::{CreateFolders, Folders};
use argosy_api::schedules::ScheduleStatus;
use argosy_api::status::{GatewayStatus, GetStatus, NodeStatus};
use argosy_api::{decode_field, field};
use argosy_model::catalog::actions::EmailAction;
use argosy_model::catalog::{
    Account, Certificate, EventHandler, GrantFields, MountFields, StorageKey, StorageKeyState,
};
use argosy_model::health::Coordination;
use argosy_model::path::VirtualPath;
use argosy_model::schema::{properties, variant};

use super::storages;
use crate::form::draft::{self, Submission};
use crate::form::drop_zone::{StoredKey, summarize};
use crate::form::labels::{choice_label, field_label, noun};
use crate::form::layout;
use crate::form::widgets::{Builder, Tab, Widget};
use crate::form::{edit_schema, sources, to_yaml};
use crate::html::{ValueExt, label};
use crate::navigation::{collection_url, form_url, list_url, object_url, page_of};
use crate::objects;
use crate::prelude::*;
use crate::review::{self, Change, Step};

const PAGE_SIZE: usize = 50;
/// Maximum number of names that a picker suggests.
const MAX_OPTIONS: usize = 20;
/// Maximum number of requests for one page of a search. Each examines a limited number of objects.
const MAX_SEARCH_REQUESTS: usize = 6;
/// Maximum number of values in a submitted form and its draft. Each can become several kilobytes of controls.
const MAX_FORM_VALUES: usize = 20_000;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/key-summary", post(key_summary))
        .route("/console/options/{plural}", get(options))
        .route("/console/resources/{plural}", get(list).post(submit))
        .route("/console/resources/{plural}/{name}/run", post(runs::run))
        .route("/console/resources/{plural}/new", get(create))
        .route("/console/resources/{plural}/{name}", get(edit))
        .route("/console/resources/{plural}/{name}/delete", post(delete))
}

/// Returns the label that the sidebar has for the requested page.
fn title(ctx: &Context) -> &'static str {
    page_of(ctx.uri.path()).map_or("", |page| page.label)
}

/// Returns what an empty list advises.
pub(super) fn first_step(kind: Kind) -> &'static str {
    match kind {
        Kind::Group => {
            "Create a group to give several accounts the same folder, and then add them to it under Accounts."
        }
        Kind::IdentityProvider => {
            "Add one to let your staff log in with LDAP, Active Directory, RADIUS or single sign-on."
        }
        Kind::SmtpServer => "Add one to send notifications, invitations, links and reports.",
        Kind::Scanner => "Connect ClamAV or an ICAP server to check uploads before they become visible.",
        Kind::Script => "Add one to run your own program for events, transfer steps or scans.",
        Kind::Totp => "Users enroll an authenticator app in the web client. You can require that under Settings.",
        Kind::Ban => "Addresses are banned automatically after failed logins. You can also ban one yourself.",
        Kind::PgpKey => "Generate your own key or import a partner’s, and then use it in a step of a transfer.",
        Kind::Authority => "Add a CA to let clients log in with its SSH or TLS certificates.",
        Kind::BackupSchedule => "Schedule one, so that you can restore accounts and keys after the loss of every node.",
        Kind::ReportSchedule => "Schedule a report to have it mailed or stored regularly.",
        Kind::Calendar => "List your holidays, so that schedules and expected files can skip them.",
        Kind::ApiToken => "Create one for each program that manages the cluster.",
        Kind::StorageKey => "A key is generated when you turn on encryption for a storage.",
        Kind::VaultServer => "Add Vault or OpenBao, so that the disk of a node is not enough to read encrypted files.",
        Kind::Gateway => "Add one to give partners a single address in the DMZ, with no files or keys there.",
        Kind::Tenant => "Create one for each business unit that is to have its own administrators.",
        Kind::JoinToken => "A token is created when you add a node.",
        _ => "Add the first one with the button above.",
    }
}

fn parse_kind(plural: &str) -> Result<Kind> {
    let mut kinds = Kind::ALL.into_iter();
    kinds
        .find(|kind| kind.metadata().plural == plural)
        .ok_or_else(Error::not_found)
}

#[derive(Template)]
#[template(
    source = r#"{% for object in objects %}<option value="{{ object.name }}"></option>{% endfor %}"#,
    ext = "html"
)]
struct Options {
    objects: Vec<Object>,
}

/// Describes the public keys and certificates that a drop zone has read.
async fn key_summary(ctx: Context) -> Result {
    let html: String = summarize(ctx.form.get("text"))
        .iter()
        .map(ToString::to_string)
        .collect();
    Ok(axum::response::Html(html).into_response())
}

/// Suggests names for a picker. The last field of the query is the picker's text, and any others are filters of the list.
async fn options(ctx: Context, Path(plural): Path<String>) -> Result {
    let mut fields = ctx.query.0.clone();
    let (_, text) = fields.pop().unwrap_or_default();

    let mut list = objects::list(parse_kind(&plural)?, first(MAX_OPTIONS));
    list.filters.extend(fields);
    let objects = ctx.search(list, text.trim(), MAX_SEARCH_REQUESTS).await?.objects;
    render(&Options { objects })
}

#[derive(Template)]
#[template(path = "resources/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    kind: Kind,
    /// The heading and path of each column between the name and the time of the last change.
    columns: Vec<(String, &'static str)>,
    objects: Vec<Object>,
    next: Option<String>,
    /// The status of each node, if nodes report the state of this kind.
    nodes: Vec<NodeStatus>,
    /// The status of each object, if they are gateways.
    gateways: Vec<GatewayStatus>,
    /// The status of each object, if they are schedules.
    schedules: Vec<ScheduleStatus>,
}

impl ListPage<'_> {
    fn noun(&self) -> String {
        noun(self.kind.as_str())
    }

    /// Returns the first sentence of the description of the kind.
    fn summary(&self) -> String {
        if self.kind == Kind::Storage {
            return "The file systems and buckets that hold your files, and the servers of partners.".to_owned();
        }
        let description = self
            .kind
            .schema()
            .text("description")
            .replace('\n', " ")
            .replace('`', "");
        description.split_inclusive(". ").next().unwrap_or_default().to_owned()
    }

    /// Returns each state that `object` has on some node, with the names of those nodes.
    fn states(&self, object: &Object) -> BTreeMap<String, Vec<String>> {
        let mut states = BTreeMap::<_, Vec<_>>::new();
        for node in &self.nodes {
            let state = match self.kind {
                Kind::Service => node.services.get(&object.name).map(|service| service.state.to_string()),
                _ => node.storages.get(&object.name).map(|storage| storage.state.clone()),
            };
            let state = state.unwrap_or_else(|| "unknown".to_owned());
            states.entry(state).or_default().push(node.member.name.clone());
        }
        states
    }

    /// Returns what is unusual about the way in which the nodes use an object storage.
    fn notes(&self, object: &Object) -> BTreeSet<String> {
        let mut notes = BTreeSet::new();
        let mut free_spaces = Vec::new();

        if self.kind == Kind::Storage {
            for node in &self.nodes {
                if let Some(store) = node
                    .storages
                    .get(&object.name)
                    .and_then(|storage| storage.object_store.as_ref()?.known())
                {
                    notes.extend(
                        store
                            .failed_over
                            .then(|| format!("{} has failed over to {}", node.member.name, store.endpoint)),
                    );
                    notes.extend(
                        (store.coordination == Some(Coordination::Cluster))
                            .then(|| "Coordinated by the cluster".to_owned()),
                    );
                    free_spaces.extend(store.free_space.map(|free| free.0));
                }
            }
        }

        if let Some(free) = free_spaces.into_iter().min() {
            notes.insert(format!(
                "{} free on the fullest disk",
                argosy_util::text::format_size(free)
            ));
        }

        notes
    }

    fn link(&self, object: &Object) -> String {
        object_url(self.kind, object.name.as_str())
    }
}

async fn list(ctx: Context, Path(plural): Path<String>) -> Result {
    let kind = parse_kind(&plural)?;
    if let Some(name) = kind.metadata().singleton {
        return edit(ctx, Path((plural, name.to_owned()))).await;
    }
    if super::keys::KINDS.contains(&kind) {
        return Ok(ctx.redirect(&super::keys::tab_url(kind), ""));
    }

    let list = objects::list(kind, ctx.paging(PAGE_SIZE));
    let text = ctx.query.get("q").trim();
    let ObjectPage { objects, next, .. } = ctx.search(list, text, MAX_SEARCH_REQUESTS).await?;

    // The other columns of the CLI are computed there.
    let mut columns = kind.metadata().columns.to_vec();
    columns.retain(|(_, path)| path.starts_with("spec.") && (kind != Kind::Storage || *path == "spec.type"));
    columns.extend_from_slice(match kind {
        Kind::Storage => &[("LOCATION", "spec.host spec.url spec.bucket spec.container spec.root")],
        Kind::Service => &[("PORT", "spec.port")],
        _ => &[],
    });

    columns.retain(|(_, path)| !path.starts_with("spec.tenant"));
    let field = ["spec.tenant", "spec.tenants"]
        .into_iter()
        .find(|path| kind.schema()["properties"][&path["spec.".len()..]].is_object());
    if ctx.chooses_tenant() {
        columns.extend(field.map(|path| ("TENANT", path)));
    }

    let heading = |(heading, path): (&str, _)| (label(heading.to_lowercase().replace(' ', "_")), path);
    let columns = columns.into_iter().map(heading).collect();

    let nodes = match kind {
        Kind::Storage | Kind::Service => ctx.call(GetStatus {}).await?.nodes,
        _ => Vec::new(),
    };

    render(&ListPage {
        nodes,
        gateways: gateways(&ctx, kind).await?,
        schedules: runs::statuses(&ctx, kind).await?,
        ctx: &ctx,
        kind,
        columns,
        objects,
        next,
    })
}

/// Returns the status of the gateways, if `kind` is theirs.
async fn gateways(ctx: &Context, kind: Kind) -> Result<Vec<GatewayStatus>> {
    Ok(match kind {
        Kind::Gateway => ctx.call(GetStatus {}).await?.gateways,
        _ => Vec::new(),
    })
}

/// Returns the first value of `spec` at one of the space-separated `paths`, as text for a table.
fn cell(ctx: &Context, spec: &Value, paths: &str) -> String {
    let mut values = paths.split(' ').map(|path| spec.at(path.trim_start_matches("spec.")));
    match values.find(|value| !value.is_null()).unwrap_or(&Value::Null) {
        Value::Bool(flag) => if *flag { "Yes" } else { "No" }.to_owned(),
        Value::Array(items) if items.iter().any(Value::is_object) => items.len().to_string(),
        Value::String(cron) if paths == "spec.cron" => super::schedule::describe(cron),
        Value::String(name) if ["spec.type", "spec.role", "spec.report", "spec.on_failure"].contains(&paths) => {
            choice_label(name)
        }
        value => ctx.local_time(&value.text("")),
    }
}

#[derive(Template)]
#[template(path = "resources/form.html")]
struct Form<'a> {
    ctx: &'a Context,
    action: &'a str,
    state: &'a FormState,
    type_selector: Option<Widget<'a>>,
    tabs: Vec<Tab<'a>>,
    /// The index of the tab that is shown.
    current: usize,
    name_error: String,
    cancel_url: String,
}

/// What a form carries from one request to the next.
struct FormState {
    kind: Kind,
    name: String,
    /// The revision that is being edited, or 0 for a new object.
    revision: u64,
    /// The page to return to, or an empty string.
    back: String,
    /// The draft of `revision` without any edit, as JSON.
    base: String,
    draft: Value,
    uses: Vec<uses::Use>,
}

impl FormState {
    fn is_server(&self) -> bool {
        self.kind == Kind::Storage && storages::is_remote(&self.draft)
    }

    fn noun(&self) -> String {
        noun(self.kind.as_str())
    }

    fn is_editable(&self, ctx: &Context) -> bool {
        if self.exists() {
            ctx.can_change(self.kind, &self.draft)
        } else {
            ctx.can_write(self.kind)
        }
    }

    fn exists(&self) -> bool {
        self.revision > 0 || self.kind.metadata().singleton.is_some()
    }

    /// Moves the edit to the current revision of the object.
    async fn rebase(&mut self, ctx: &Context) -> Result<()> {
        let base: Value = serde_json::from_str(&self.base).map_err(Error::invalid)?;
        let current = ctx.object(self.kind, &self.name).await?;
        let theirs = unedited_draft(self.kind, &current.spec);
        self.draft = draft::merge(&base, &self.draft, &theirs);
        self.revision = current.revision;
        self.base = theirs.to_string();
        Ok(())
    }

    fn render(&self, ctx: &Context, error: Option<Error>) -> Result<String> {
        let action = collection_url(self.kind);
        let mut builder = Builder {
            action: &action,
            exists: self.exists(),
            kind: self.kind,
            ctx,
            error,
        };

        let mut tabs = builder.build(&edit_schema(self.kind, &self.draft), &self.draft);
        let type_selector = tabs.first_mut().and_then(|tab| tab.content.take_type());

        let chosen = || {
            tabs.iter()
                .position(|tab| ctx.form.is("tab", tab.label) || (self.exists() && ctx.query.is("tab", tab.label)))
        };
        let current = tabs
            .iter()
            .position(|tab| tab.content.has_error())
            .or_else(chosen)
            .or_else(|| {
                tabs.iter()
                    .position(|tab| tab.content.has_field(ctx.query.get("field")))
            })
            .unwrap_or_default();
        let name_error = builder.error.map(crate::html::sentence).unwrap_or_default();

        let cancel_url = if self.back.is_empty() {
            list_url(self.kind)
        } else {
            self.back.clone()
        };

        let form = Form {
            ctx,
            action: &action,
            state: self,
            type_selector,
            tabs,
            current,
            name_error,
            cancel_url,
        };
        form.render().map_err(Error::internal)
    }
}

fn unedited_draft(kind: Kind, spec: &Value) -> Value {
    Submission::default().apply(&edit_schema(kind, spec), spec)
}

/// Returns the field `back` if it names a page of the console.
pub fn back(fields: &Fields) -> String {
    let back = fields.get("back");
    let is_local = back
        .strip_prefix("/console")
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']));
    if is_local { back } else { "" }.to_owned()
}

#[derive(Template)]
#[template(path = "resources/object.html")]
struct FormPage<'a> {
    ctx: &'a Context,
    kind: Kind,
    state: &'a FormState,
    /// The stored object, unless it is new.
    object: Option<&'a Object>,
    form: String,
    yaml: String,
    /// The URLs of the list, the object's own page and its form.
    list_url: String,
    object_url: String,
    form_url: String,
    /// The label and text of each field that the cluster computes.
    facts: Vec<(String, String)>,
    key: Option<StoredKey>,
    /// The pending signing request of a certificate, or an empty string.
    signing_request: String,
    /// The status of the object, if it is a gateway.
    gateway: Option<GatewayStatus>,
    /// The status of the object, if it is a schedule.
    schedule: Option<ScheduleStatus>,
    job_error: Option<String>,
}

impl FormPage<'_> {
    fn is_destroyed_key(&self) -> bool {
        let state = self.object.and_then(|key| decode_field!(key.spec, StorageKey, state));
        state == Some(StorageKeyState::Destroyed)
    }

    /// Returns whether the object is a key of ours that partners can pin.
    fn is_rotatable(&self) -> bool {
        self.object.is_some_and(|object| match self.kind {
            Kind::Certificate => {
                object.spec[field!(Certificate, issued)] == true && !object.spec[field!(Certificate, acme)].is_object()
            }
            Kind::PgpKey => object.spec["private_key_set"] == true,
            kind => kind.is_rotatable(),
        })
    }

    /// Returns whether the object is a certificate that the cluster can renew.
    fn is_renewable(&self) -> bool {
        let has_source = |object: &Object| {
            object.spec[field!(Certificate, self_signed)].is_object()
                || object.spec[field!(Certificate, acme)].is_object()
        };
        self.kind == Kind::Certificate && self.object.is_some_and(has_source)
    }
}

async fn create(ctx: Context, Path(plural): Path<String>) -> Result {
    let kind = parse_kind(&plural)?;
    if !kind.metadata().is_declarative || kind.metadata().singleton.is_some() {
        return Ok(ctx.redirect(&list_url(kind), ""));
    }
    show(&ctx, kind, None).await
}

/// Returns the spec of a new object, with the cluster's storage or mail server filled in.
async fn initial_spec(ctx: &Context, kind: Kind) -> Result<Value> {
    let mut spec = layout::initial_spec(kind);
    match kind {
        Kind::Account | Kind::IdentityProvider => {
            if let Some(storage) = storages::own(ctx).await?.first() {
                let folder = (kind == Kind::IdentityProvider).then_some("/users/{username}");
                spec[field!(Account, home)] = json!({ "storage": storage.name, "folder": folder, "grants": [argosy_model::catalog::Grant::full_access()] });
            }
        }
        Kind::EventHandler => {
            spec[field!(EventHandler, action)][field!(EmailAction, smtp_server)] = json!(
                ctx.objects(Kind::SmtpServer, 1)
                    .await?
                    .first()
                    .map(|server| &server.name)
            )
        }
        _ => {}
    }
    Ok(spec)
}

async fn edit(ctx: Context, Path((plural, name)): Path<(String, String)>) -> Result {
    let kind = parse_kind(&plural)?;
    show(&ctx, kind, Some(&ctx.object(kind, &name).await?)).await
}

/// Returns what a link fills into the form of a new object.
///
/// Anyone can send a link to an administrator, so it sets only fields that the form shows at once and that grant nothing.
fn linked_fields(kind: Kind, query: &Fields) -> Fields {
    let paths: &[&str] = match kind {
        Kind::EventHandler => return super::recipes::fields(query.get("recipe")),
        Kind::Account => &["partner"],
        Kind::ExpectedFile => &["account", "partner", "transfer"],
        Kind::ReportSchedule => &["report"],
        Kind::Storage => &["type"],
        _ => &[],
    };
    let given = query.0.iter().filter(|(path, _)| paths.contains(&path.as_str()));
    Fields(given.cloned().collect())
}

/// Renders the form for `object` as it is stored, or for a new one.
async fn show(ctx: &Context, kind: Kind, object: Option<&Object>) -> Result {
    let (name, spec) = match object {
        None if kind != Kind::Totp => (ctx.prefixed(ctx.query.get("name")), initial_spec(ctx, kind).await?),
        None => (ctx.query.get("name").to_owned(), initial_spec(ctx, kind).await?),
        Some(object) => (object.name.to_string(), object.spec.clone()),
    };

    let schema = edit_schema(kind, &spec);
    let linked = match object {
        None => linked_fields(kind, &ctx.query),
        Some(_) => Fields::default(),
    };
    let prefilled = linked
        .0
        .into_iter()
        .map(|(path, value)| (format!("spec.{path}"), value));
    let draft = Submission::from_iter(prefilled).apply(&schema, &spec);

    let state = FormState {
        kind,
        name,
        revision: object.map_or(0, |object| object.revision),
        back: back(&ctx.query),
        uses: uses::load(ctx, kind, object.map(|object| object.name.as_str())).await?,
        base: unedited_draft(kind, &spec).to_string(),
        draft,
    };

    let computed =
        properties(variant(&schema, &spec)).filter(|(name, field)| field.flag("readOnly") && !name.ends_with("_set"));
    let fact = |(name, _): (&String, _)| match &spec[name] {
        list if list.at("0").is_object() => (label(name), argosy_api::yaml::to_string(list)),
        _ => (field_label(name), cell(ctx, &spec, name)),
    };

    // These have a card or a drop zone.
    let shown = [
        "csr",
        "public_key",
        "fingerprint",
        "subject",
        "certificate_summaries",
        "crl_summaries",
    ];
    let has_key = kind.is_rotatable() || matches!(kind, Kind::Authority | Kind::Storage);
    let facts = computed
        .filter(|(name, _)| !has_key || !shown.contains(&name.as_str()))
        .map(fact)
        .filter(|(_, text)| !text.is_empty() && kind != Kind::Account)
        .collect();
    render(&FormPage {
        ctx,
        kind,
        state: &state,
        object,
        gateway: gateways(ctx, kind)
            .await?
            .into_iter()
            .find(|gateway| object.is_some_and(|object| object.name == gateway.name)),
        schedule: runs::statuses(ctx, kind)
            .await?
            .into_iter()
            .find(|schedule| object.is_some_and(|object| object.name == schedule.name)),
        job_error: runs::job_error(ctx, kind, &state.name).await?,
        form: state.render(ctx, None)?,
        yaml: to_yaml(kind, &state.name, &spec),
        list_url: list_url(kind),
        object_url: object_url(kind, &state.name),
        form_url: form_url(kind, &state.name),
        facts,
        key: StoredKey::of(kind, &spec),
        signing_request: spec.text("csr"),
    })
}

/// Reviews or saves a form. A request with a query only changes the form, for example by adding an entry to a list.
async fn submit(ctx: Context, Path(plural): Path<String>) -> Result {
    let kind = parse_kind(&plural)?;

    if !ctx.rights.may_write(kind) {
        let scope = if ctx.is_limited() && !kind.metadata().allows_tenant {
            " for the whole cluster"
        } else {
            ""
        };
        let detail = format!(
            "this change requires the role {}{scope}",
            kind.metadata().write_role.as_str()
        );
        return Err(Error::new(StatusCode::FORBIDDEN, detail));
    }

    let shown: Value = serde_json::from_str(ctx.form.get("draft"))
        .map_err(|_| Error::invalid("the form is incomplete; reload the page"))?;
    if count_values(&shown) + ctx.form.0.len() + ctx.query.0.len() > MAX_FORM_VALUES {
        let detail = "this object is too large for a form; change it with `argosy apply`";
        return Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
    }

    let submission: Submission = ctx.form.0.iter().chain(&ctx.query.0).cloned().collect();
    let submission = submission.in_zone(&ctx.zone);
    let schema = edit_schema(kind, &shown);
    let mut state = FormState {
        kind,
        name: ctx.form.get("name").trim().to_owned(),
        revision: ctx.form.get("revision").parse().unwrap_or_default(),
        back: back(&ctx.form),
        uses: Vec::new(),
        base: ctx.form.get("base").to_owned(),
        draft: submission.apply(&schema, &shown),
    };
    state.uses = uses::load(&ctx, kind, state.exists().then_some(&state.name)).await?;

    let mut error = None;
    let spec = submission.to_spec(&schema, &shown);
    if ctx.query.has("rebase") {
        state.rebase(&ctx).await?;
    } else if ctx.query.0.is_empty() || ctx.query.has("test") {
        let response = if ctx.query.has("test") {
            trial::run(&ctx, kind, &state.name, spec)
                .await
                .and_then(|trial| render(&trial))
        } else {
            save(&ctx, &state, spec).await
        };
        match response {
            Err(rejection) if rejection.status.is_client_error() => error = Some(sources::locate(kind, rejection)),
            response => return response,
        }
    }

    let headers = [("argosy-replace", "#resource")];
    Ok((headers, axum::response::Html(state.render(&ctx, error)?)).into_response())
}

/// Reviews or saves the object together with its uses.
async fn save(ctx: &Context, state: &FormState, spec: Value) -> Result {
    let kind = state.kind;
    let spec = sources::resolve(kind, spec)?;
    let name = &state.name;

    let title = format!(
        "{} {} {name}",
        if state.exists() { "Change" } else { "Create" },
        state.noun()
    );
    let done = Some(state.back.clone()).filter(|back| !back.is_empty());
    let mut change = Change::new(title, done.unwrap_or_else(|| object_url(kind, name)));

    if kind == Kind::Scanner
        && !ctx.form.has("confirm")
        && trial::run(ctx, kind, name, spec.clone()).await?.report.error.is_some()
    {
        change.notice = "This scanner has just failed its test, so the uploads that it checks may fail. To see why, \
            choose Cancel and then Test.";
    }

    change.put(kind, name, spec, state.revision);
    state.uses.iter().for_each(|usage| usage.add_to(&mut change, name));
    let mut reply = match review::submit(ctx, &change).await? {
        Step::Dialog(dialog) => return Ok(dialog),
        Step::Applied(reply) => reply,
    };

    // The nodes cannot log in to a new server before it is trusted and has our key.
    if state.is_server() && !state.exists() {
        return Ok(ctx.redirect(
            &change.done,
            "Saved. Once the server’s operator has set up the login, test the connection.",
        ));
    }

    if kind == Kind::Account {
        let known = listed_folders(&state.base.parse().unwrap_or_default());
        for path in listed_folders(&state.draft).difference(&known) {
            let created = ctx
                .call(CreateFolders {
                    name: name.parse()?,
                    folders: Folders {
                        paths: vec![path.clone()],
                        storage: None,
                    },
                })
                .await;
            reply.warnings.extend(created.err().map(|error| error.to_string()));
        }
    }

    review::applied(&change, &reply)
}

/// Returns the subfolders that the permissions of an account's home and mounts let it list. It may be unable to create them.
fn listed_folders(account: &Value) -> BTreeSet<VirtualPath> {
    let grants = account
        .items(field!(Account, mounts))
        .iter()
        .chain([&account[field!(Account, home)]])
        .flat_map(|mount| mount.items(field!(MountFields, grants)));
    let paths = grants
        .filter(|grant| grant.items(field!(GrantFields, allow)).contains(&json!("list")))
        .filter_map(|grant| VirtualPath::parse(grant[field!(GrantFields, path)].as_str()?.as_bytes()).ok());
    paths.filter(|path| !path.is_root()).collect()
}

fn count_values(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(count_values).sum::<usize>(),
        Value::Object(fields) => fields.values().map(count_values).sum::<usize>(),
        _ => 0,
    }
}

async fn delete(ctx: Context, Path((plural, name)): Path<(String, String)>) -> Result {
    let kind = parse_kind(&plural)?;
    if kind == Kind::Partner {
        return Ok(ctx.redirect(&format!("/console/partners/{}/delete", encode(&name)), ""));
    }
    let mut change = Change::new(format!("Delete {} {name}", noun(kind.as_str())), list_url(kind));
    change.delete(kind, &name, ctx.form.get("revision").parse().map_err(Error::invalid)?);
    review::respond(&ctx, &change).await
}
