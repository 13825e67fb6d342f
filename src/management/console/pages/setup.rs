//! The steps that make a new cluster useful: a password, storage, protocols, a partner, mail, a backup and more nodes.

use argosy_api::diagnostics::{StorageTestOptions, TestStorage};
use std::net::SocketAddr;

use argosy_api::field;
use argosy_api::login::{SessionSource, WhoAmI};
use argosy_api::review::current_backup;
use argosy_api::status::{GetStatus, Status};
use argosy_model::catalog::{Administrator, MailSettings, SETTINGS_NAME, Service, Settings};

use super::partners::{browser_host, settings};
use crate::html::text;
use crate::prelude::*;
use crate::review::{self, Change};

/// Maximum number of storages and services that the page reads.
const MAX_OBJECTS: usize = 100;
/// The services that the page offers: the kind, which is also the name, a label and the suggested port.
const PROTOCOLS: [(&str, &str, u16); 2] = [("https", "Web client and WebDAV", 8444), ("ftps", "FTPS", 2121)];
/// The administrator that `argosy init` creates.
const FIRST_ADMINISTRATOR: &str = "admin";
const HERE: &str = "/console/setup";

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route(HERE, get(show))
        .route("/console/setup/password", post(set_password))
        .route("/console/setup/storage", post(create_storage))
        .route("/console/setup/protocols", post(create_services))
        .route("/console/setup/mail", post(set_operators))
}

#[derive(Template)]
#[template(path = "setup/index.html")]
struct SetupPage<'a> {
    ctx: &'a Context,
    /// See [`own_administrator`].
    administrator: Option<Typed<Administrator>>,
    storages: Vec<Object>,
    services: Vec<Typed<Service>>,
    accounts: Vec<Object>,
    status: Status,
    settings: Typed<Settings>,
    has_mail_server: bool,
    has_backup_schedule: bool,
    /// Whether a backup is scheduled or was made.
    has_backup: bool,
    /// Whether a node has a peer address that other machines cannot reach.
    has_loopback_peer: bool,
    operators: String,
    organization: String,
    /// The public host, or a guess.
    host: String,
    /// The [`PROTOCOLS`] that no service offers.
    protocols: Vec<(&'static str, &'static str, u16)>,
}

impl SetupPage<'_> {
    /// Returns why a node cannot use one of our storages.
    fn storage_problem(&self) -> Option<String> {
        self.status.nodes.iter().find_map(|node| {
            let mut own = node.storages.iter().filter(|(_, storage)| !storage.remote);
            own.find_map(|(name, storage)| {
                Some(format!(
                    "{} cannot use `{name}`: {}",
                    node.member.name,
                    storage.reason.as_ref()?
                ))
            })
        })
    }
}

async fn show(ctx: Context) -> Result {
    let (storages, services, accounts, status, settings) = tokio::try_join!(
        ctx.objects(Kind::Storage, MAX_OBJECTS),
        ctx.objects(Kind::Service, MAX_OBJECTS),
        ctx.objects(Kind::Account, 1),
        ctx.call(GetStatus {}),
        settings(&ctx)
    )?;

    let services = Typed::<Service>::all(services)?;
    let host = settings
        .spec
        .public_host
        .as_deref()
        .map_or_else(|| browser_host(&ctx), str::to_owned);
    let mut protocols = Vec::from(PROTOCOLS);
    protocols.retain(|(kind, ..)| services.iter().all(|service| text(service.spec.kind) != *kind));
    let has_mail_server = !ctx.objects(Kind::SmtpServer, 1).await?.is_empty();

    let administrator = own_administrator(&ctx).await?;
    let has_backup_schedule = ctx.can_own() && !ctx.objects(Kind::BackupSchedule, 1).await?.is_empty();
    let has_backup = has_backup_schedule || (ctx.can_own() && was_backup_made(&ctx).await);
    let has_loopback_peer = status.nodes.iter().any(|node| {
        let address = node.member.peer_address.parse::<SocketAddr>();
        address.is_ok_and(|address| address.ip().is_loopback())
    });

    render(&SetupPage {
        administrator,
        has_mail_server,
        has_backup_schedule,
        has_backup,
        has_loopback_peer,
        operators: settings.spec.mail.operators.join(", "),
        organization: settings.spec.organization.clone().unwrap_or_default(),
        ctx: &ctx,
        storages,
        services,
        accounts,
        status,
        settings,
        host,
        protocols,
    })
}

/// Returns the administrator as whom an owner signs in with a password. Other roles and users of a provider have none.
///
/// A link that was created on a node's socket belongs to no administrator, so the first one is used.
async fn own_administrator(ctx: &Context) -> Result<Option<Typed<Administrator>>> {
    if !ctx.can_own() || ctx.call(WhoAmI {}).await?.source == Some(SessionSource::Provider) {
        return Ok(None);
    }

    for name in [ctx.actor.as_str(), FIRST_ADMINISTRATOR] {
        match ctx.read::<Administrator>(name).await {
            Ok(found) => return Ok(found.spec.enabled.then_some(found)),
            Err(error) if error.status == StatusCode::NOT_FOUND => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Returns whether the events record a backup. The page must also open while they cannot be searched.
async fn was_backup_made(ctx: &Context) -> bool {
    let mut search = current_backup();
    search.filter.since = None;
    ctx.call(search).await.is_ok_and(|found| !found.events.is_empty())
}

/// Sets the first password. It replaces none, because that would revoke credentials without a review.
async fn set_password(ctx: Context) -> Result {
    let administrator = own_administrator(&ctx).await?;
    let Some(administrator) = administrator.filter(|found| !found.spec.computed.password_set) else {
        return Err(Error::invalid("only an owner who has no password yet can set one here"));
    };

    let password = ctx.form.get("password");
    if password != ctx.form.get("repeated") {
        return review::reject_input(&Error::invalid("the passwords differ; type them again"), "repeated");
    }

    let name = administrator.name.as_str();
    let revision = administrator.revision.to_string();
    let spec = json!({ "password": password });
    match ctx.patch(Kind::Administrator, name, spec, Some(&revision)).await {
        Ok(_) => Ok(ctx.redirect(HERE, &format!("The password is set. Next time, sign in as {name}."))),
        Err(error) => review::reject(error, &[("spec.password", "password")]),
    }
}

async fn create_storage(ctx: Context) -> Result {
    let spec = json!({ "root": ctx.form.get("root").trim() });
    let options = StorageTestOptions {
        spec: Some(spec.clone()),
        write: true,
        ..Default::default()
    };
    let name = "files".parse()?;

    // The review reports a spec that is invalid.
    if let Ok(test) = ctx.call(TestStorage { name, options }).await
        && let Some(failure) = test.report.failure()
    {
        return review::reject_input(&Error::invalid(failure), "root");
    }

    let mut change = Change::new("Create the storage", HERE);
    change.put(Kind::Storage, "files", spec, 0);
    let response = review::respond(&ctx, &change).await;
    response.or_else(|error| review::reject(error, &[("spec.root", "root")]))
}

async fn set_operators(ctx: Context) -> Result {
    let mut spec = settings(&ctx).await?.object.spec;
    let mut addresses = Vec::from_iter(ctx.form.get("operators").split([',', ';', ' ']));
    addresses.retain(|address| !address.is_empty());
    spec[field!(Settings, mail)][field!(MailSettings, operators)] = json!(addresses);
    spec[field!(Settings, organization)] = json!(ctx.form.trimmed("organization"));
    let mut change = Change::new("Set up notifications", HERE);
    let revision = ctx.form.get("revision").parse().unwrap_or_default();
    change.put(Kind::Settings, SETTINGS_NAME, spec, revision);
    let response = review::respond(&ctx, &change).await;
    let inputs = [
        ("spec.mail.operators", "operators"),
        ("spec.organization", "organization"),
    ];
    response.or_else(|error| review::reject(error, &inputs))
}

/// Sets the public host, and creates the chosen services with a self-signed certificate for it.
async fn create_services(ctx: Context) -> Result {
    let host = ctx.form.get("host").trim();
    let mut change = Change::new("Set up protocols", HERE);

    let settings = settings(&ctx).await?;
    if settings.spec.public_host.as_deref().unwrap_or_default() != host {
        let mut spec = settings.object.spec;
        spec[field!(Settings, public_host)] = json!(host);
        let revision = ctx.form.get("revision").parse().unwrap_or_default();
        change.put(Kind::Settings, SETTINGS_NAME, spec, revision);
    }

    let kinds = PROTOCOLS.map(|(kind, ..)| kind);
    let chosen: Vec<_> = kinds.into_iter().filter(|kind| ctx.form.has(kind)).collect();
    for kind in chosen {
        let port = ctx.form.get(&format!("{kind}-port")).parse::<u16>();
        let port = port.map_err(|_| Error::invalid("a port must be a number from 1 to 65535"))?;

        change.put(
            Kind::Certificate,
            kind,
            json!({ "self_signed": { "names": [host] } }),
            0,
        );
        let spec = json!({ "type": kind, "port": port, "tls": { "certificates": [kind] } });
        change.put(Kind::Service, kind, spec, 0);
    }

    let response = review::respond(&ctx, &change).await;
    response.or_else(|error| review::reject(error, &[("spec.public_host", "host"), ("spec.self_signed", "host")]))
}
