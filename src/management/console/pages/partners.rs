//! The new-partner wizard, and the connection sheet that it ends with.

use argosy_api::ProblemCode;
use argosy_api::accounts::{
    CreateFolders, CreateInvitation, EndpointQuery, Endpoints, Folders, InvitationOptions, ListEndpoints, NewInvitation,
};
use argosy_api::field;
use argosy_model::catalog::{ANY, Account, GrantScope, Operations, SETTINGS_NAME, Settings, Tenant, TenantFolder};
use argosy_model::endpoints::{Endpoint, Fingerprint};
use argosy_model::path::VirtualPath;
use argosy_util::crypto::fill_random;
use http::uri::Authority;

use super::accounts::account_url;
use crate::html::ValueExt;
use crate::prelude::*;
use crate::review::{self, Change, Step};

/// The characters of a generated password. None resembles another, and their number divides 256.
const PASSWORD_ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// The length of a generated password, unless the policy requires more.
const PASSWORD_CHARS: u32 = 24;

/// Clients such as WinSCP upload under a temporary name and then set the modification time.
const UPLOAD: &[&str] = &["list", "write", "rename"];

/// The input of the wizard for each field that the API may reject.
const INPUTS: &[(&str, &str)] = &[
    ("name", "name"),
    ("spec.description", "description"),
    ("spec.email", "email"),
    ("spec.home.folder", "folder"),
    ("spec.keys", "key"),
    ("spec.allowed_networks", "networks"),
];

/// A set of folders and permissions for a partner.
struct Layout {
    id: &'static str,
    title: &'static str,
    description: &'static str,
    /// Each folder to create, and the operations that are allowed in it.
    folders: &'static [(&'static str, &'static [&'static str])],
}

const LAYOUTS: &[Layout] = &[
    Layout {
        id: "exchange",
        title: "Inbox and outbox",
        description: "Uploads to /inbox. Downloads and deletes from /outbox.",
        folders: &[
            ("/", &["list"]),
            ("/inbox", UPLOAD),
            ("/outbox", &["list", "read", "delete"]),
        ],
    },
    Layout {
        id: "drop-box",
        title: "Drop box",
        description: "Uploads new files, but cannot download, replace or delete them.",
        folders: &[("/", UPLOAD)],
    },
    Layout {
        id: "read-only",
        title: "Read-only",
        description: "Lists and downloads files, and changes nothing.",
        folders: &[("/", &["list", "read"])],
    },
];

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/partners/new", get(form).post(create))
        .route("/console/accounts/{name}/connection", get(connection))
}

/// Returns the settings object.
pub async fn settings(ctx: &Context) -> Result<Typed<Settings>> {
    ctx.read(SETTINGS_NAME).await
}

/// Returns the name or address by which the browser reached this node.
pub fn browser_host(ctx: &Context) -> String {
    let authority = ctx.host().parse::<Authority>();
    authority.map_or_else(
        |_| String::new(),
        |authority| authority.host().trim_matches(['[', ']']).to_owned(),
    )
}

#[derive(Template)]
#[template(path = "partners/new.html")]
struct WizardPage<'a> {
    ctx: &'a Context,
    layouts: &'static [Layout],
    /// The names of the cluster's own storages.
    storages: Vec<String>,
    can_invite: bool,
}

impl WizardPage<'_> {
    fn folder_hint(&self) -> String {
        let within = if self.ctx.has_tenants {
            ", within the folder of the account’s tenant"
        } else {
            ""
        };
        format!("If empty, /partners/ followed by the user name{within}.")
    }
}

async fn form(ctx: Context) -> Result {
    let storages = super::storages::own(&ctx).await?;
    let storages = storages.iter().map(|storage| storage.name.to_string()).collect();
    let can_invite = settings(&ctx).await?.spec.public_host.is_some();
    render(&WizardPage {
        ctx: &ctx,
        layouts: LAYOUTS,
        storages,
        can_invite,
    })
}

async fn create(ctx: Context) -> Result {
    let field = |name| ctx.form.trimmed(name);
    let name = &field("name").ok_or_else(|| Error::invalid("enter a user name"))?;
    let layout = LAYOUTS.iter().find(|layout| layout.id == ctx.form.get("layout"));
    let layout = layout.ok_or_else(|| Error::invalid("choose a template"))?;
    let folder = match field("folder") {
        Some(folder) => folder,
        None => match tenant_folder(&ctx).await {
            Ok(parent) => format!("{}/partners/{name}", parent.trim_end_matches('/')),
            Err(error) => return review::reject_input(&error, "tenant"),
        },
    };
    let grants: Value = layout
        .folders
        .iter()
        .map(|(path, allow)| json!({ "path": path, "allow": allow }))
        .collect();
    let networks = ctx
        .form
        .get("networks")
        .split([',', ' '])
        .filter(|network| !network.is_empty());
    let networks = match Vec::from_iter(networks).as_slice() {
        [] => return review::reject_input(&Error::invalid("enter the allowed networks, or `any`"), "networks"),
        [ANY] => json!(ANY),
        networks => json!(networks),
    };
    let mut spec = json!({
        "description": ctx.form.get("description").trim(),
        "email": field("email"),
        "home": { "storage": field("storage"), "folder": folder, "grants": grants },
        "allowed_networks": networks,
    });
    let mut handover = Handover::default();
    match ctx.form.get("credential") {
        "key" => {
            spec[field!(Account, keys)] =
                json!([field("key").ok_or_else(|| Error::invalid("paste the partner's public key"))?])
        }
        "password" => {
            handover.password = Some(generate_password(&ctx).await?);
            spec[field!(Account, password)] = json!(handover.password);
        }
        "invitation" => {}
        _ => return Err(Error::invalid("choose how the partner logs in")),
    }
    let mut change = Change::new(format!("Create the partner {name}"), "/console/accounts");
    change.put(Kind::Account, name, spec, 0);
    // The review reports a name that is invalid.
    if let Ok(Some(_)) = ctx.last_change(Kind::Account, name).await {
        change.notice = "An account with this name was deleted, but its files were not. If it had the same folder, the \
            new partner gets access to them.";
    }
    if folder.trim_matches('/').eq_ignore_ascii_case("partners") {
        change.notice = "The folder /partners is meant to contain the homes of all partners. Leave the field empty to give this one its own.";
    }
    let reply = match review::submit(&ctx, &change).await {
        Ok(Step::Dialog(response)) => return Ok(response),
        Ok(Step::Applied(reply)) => reply,
        Err(mut error) if error.code == Some(ProblemCode::NestedHomes) => {
            // This form cannot allow nested homes.
            error.message.hint = Some("choose another folder".to_owned());
            return review::reject_input(&error, "folder");
        }
        Err(error) => return review::reject(error.with_password(name, handover.password.as_deref()), INPUTS),
    };
    // The account exists now, so a later failure must not hide its password.
    handover.result = format!("Created the account. {}.", review::enforcement(&reply));
    // A folder that is only read may be on a read-only storage.
    if (layout.id != "read-only" || field("folder").is_none())
        && let Err(error) = create_folders(&ctx, name, layout).await
    {
        handover.problems.push(format!("The folders are missing: {error}"));
    }
    if ctx.form.get("credential") == "invitation" {
        match invite(&ctx, name).await {
            Ok(invitation) => handover.invitation = Some(invitation),
            Err(error) => handover.problems.push(format!("No invitation was created: {error}")),
        }
    }
    hand_over(&ctx, name, handover).await
}

/// Returns the first folder that the form's tenant has on the form's storage, or an empty string.
async fn tenant_folder(ctx: &Context) -> Result<String> {
    let Some(name) = ctx
        .form
        .trimmed("tenant")
        .or(ctx.only_tenant().map(ToString::to_string))
    else {
        return Ok(String::new());
    };
    let tenant = ctx.object(Kind::Tenant, &name).await?;
    let folder = tenant
        .spec
        .items(field!(Tenant, folders))
        .iter()
        .find(|folder| folder[field!(TenantFolder, storage)] == ctx.form.get("storage"));
    Ok(folder
        .map(|folder| folder.text(field!(TenantFolder, path)))
        .unwrap_or_default())
}

async fn create_folders(ctx: &Context, name: &str, layout: &Layout) -> Result<Folders> {
    let mut paths = Vec::new();
    for (path, _) in layout.folders {
        paths.push(VirtualPath::parse(path.as_bytes()).map_err(Error::internal)?);
    }
    let name = name.parse()?;
    let folders = Folders { paths };
    ctx.call(CreateFolders { name, folders }).await
}

/// Returns a random password that satisfies the cluster's policy.
pub async fn generate_password(ctx: &Context) -> Result<String> {
    let settings = settings(ctx).await?;
    let policy = &settings.spec.passwords;
    // The policy estimates somewhat less than the five bits that a character has.
    let length = PASSWORD_CHARS.max(policy.min_length).max(policy.min_entropy / 3);
    let mut bytes = vec![0; usize::try_from(length).map_err(Error::internal)?];
    fill_random(&mut bytes).map_err(Error::internal)?;
    let character = |byte: u8| char::from(PASSWORD_ALPHABET[usize::from(byte) % PASSWORD_ALPHABET.len()]);
    Ok(bytes.into_iter().map(character).collect())
}

/// Invites the owner of an account to choose a password.
pub async fn invite(ctx: &Context, name: &str) -> Result<NewInvitation> {
    let options = InvitationOptions {
        sender: ctx.form.trimmed("sender"),
        message: ctx.form.trimmed("message"),
        ..Default::default()
    };
    let name = name.parse()?;
    let write = Default::default();
    Ok(ctx.call(CreateInvitation { name, write, options }).await?.details)
}

/// What a connection sheet shows only once, right after a change.
#[derive(Default)]
pub struct Handover {
    /// What was done.
    pub result: String,
    /// The steps that failed.
    pub problems: Vec<String>,
    /// The generated password.
    pub password: Option<String>,
    /// The response to [`invite`].
    pub invitation: Option<NewInvitation>,
}

#[derive(Template)]
#[template(path = "partners/connection.html")]
struct ConnectionPage<'a> {
    ctx: &'a Context,
    name: &'a str,
    account: Option<Typed<Account>>,
    addresses: Option<Endpoints>,
    handover: Handover,
}

impl ConnectionPage<'_> {
    fn endpoints(&self) -> &[Endpoint] {
        self.addresses.as_ref().map_or(&[], |addresses| &addresses.endpoints)
    }

    /// Returns the sheet for pasting into a message, without any secret.
    fn plain_text(&self) -> String {
        let mut lines = vec![format!("User name: {}", self.name)];
        for endpoint in self.endpoints() {
            lines.push(format!("\n{}: {}", endpoint.protocol, endpoint.url));
            let line = |fingerprint: &Fingerprint| format!("  {}: {}", fingerprint.label, fingerprint.value);
            lines.extend(endpoint.fingerprints.iter().map(line));
        }
        lines.join("\n")
    }
}

async fn connection(ctx: Context, Path(name): Path<String>) -> Result {
    hand_over(&ctx, &name, Handover::default()).await
}

/// Renders the connection sheet of an account. If a script sent the request, the sheet replaces the whole page.
pub async fn hand_over(ctx: &Context, name: &str, mut handover: Handover) -> Result {
    let host = Some(browser_host(ctx)).filter(|host| !host.is_empty());
    let endpoints = ListEndpoints {
        name: name.parse()?,
        query: EndpointQuery { host },
    };
    let (account, addresses) = match tokio::try_join!(ctx.read(name), ctx.call(endpoints)) {
        Err(error) if !handover.result.is_empty() => {
            handover
                .problems
                .push(format!("The addresses are unavailable: {error}"));
            (None, None)
        }
        read => Some(read?).unzip(),
    };
    let page = render(&ConnectionPage {
        ctx,
        name,
        account,
        addresses,
        handover,
    })?;
    let location = format!("{}/connection", account_url(name));
    let headers = [("argosy-replace", "#main"), ("argosy-location", location.as_str())];
    Ok((ctx.is_script().then_some(headers), page).into_response())
}
