//! The wizard for a new partner, or for a further route of one. Each input has the name of its answer in the API.

use argosy_api::accounts::InvitationOptions;
use argosy_api::changes::Changed;
use argosy_api::field;
use argosy_api::kinds::certificate::Output;
use argosy_api::onboarding::{Answers, Direction, LoginMethod, OnboardPartner, Onboarded, Via};
use argosy_api::options::DryRun;
use argosy_model::catalog::{ANY, PgpKey, SharedObjects, Storage, Tenant};
use argosy_model::ids::Name;
use argosy_model::x509::parse_fingerprint;

use super::connection::{Handover, settings};
use super::sheet;
use crate::api::write_options;
use crate::html::ValueExt;
use crate::objects::list;
use crate::prelude::*;
use crate::review::{self, Review};

/// Maximum number of objects of one kind that are offered.
const MAX_OBJECTS: usize = 500;

/// The value of the field `confirm`, unless that is the fingerprint that the review has shown.
const CONFIRMED: &str = "yes";

/// The inputs whose name is not that of the field that the API may reject.
const INPUTS: &[(&str, &str)] = &[
    ("keys", "key"),
    ("spec.company", "company"),
    ("spec.contacts", "email"),
    ("spec.tenant", "tenant"),
    ("spec.as2.local_name", "local_name"),
    ("spec.as2.partner_name", "partner_name"),
    ("spec.as2.partner_certificates", "partner_certificates"),
    ("spec.as2.certificates", "certificate"),
    ("spec.as2.url", "url"),
];

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route("/console/partners/new", get(form).post(submit))
}

#[derive(Template)]
#[template(path = "partners/new.html")]
struct WizardPage<'a> {
    ctx: &'a Context,
    /// The partner that gets a further route.
    existing: Option<Object>,
    /// The names of the cluster's own storages.
    storages: Vec<String>,
    /// Whether a program can use the first of those directly, so that a folder will do as our side.
    has_plain_folders: bool,
    /// Whether there may be an account, and a server, to choose as our side.
    has_our_account: bool,
    has_our_server: bool,
    gateways: Vec<String>,
    /// The names of our certificates that are fit for AS2.
    certificates: Vec<String>,
    /// The names of our OpenPGP keys.
    pgp_keys: Vec<String>,
    time_zone: String,
    can_invite: bool,
    /// Whether the administrator may create more than an account.
    can_transfer: bool,
}

impl WizardPage<'_> {
    fn heading(&self) -> &'static str {
        if self.existing.is_some() {
            "New route"
        } else {
            "New partner"
        }
    }

    fn has_as2(&self) -> bool {
        self.existing
            .as_ref()
            .is_some_and(|partner| partner.spec["as2"].is_object())
    }
}

async fn names(ctx: &Context, kind: Kind, is_fit: fn(&Value) -> bool) -> Result<Vec<String>> {
    let mut objects = ctx.objects(kind, MAX_OBJECTS).await?;
    // The key of another partner is deleted with it.
    objects.retain(|object| {
        let owner = object.spec[field!(PgpKey, partner)].as_str();
        is_fit(&object.spec) && owner.is_none_or(|owner| ctx.query.is("partner", owner))
    });
    Ok(objects.iter().map(|object| object.name.to_string()).collect())
}

async fn gateways(ctx: &Context) -> Result<Vec<String>> {
    if !ctx.is_limited() {
        return names(ctx, Kind::Gateway, |_| true).await;
    }
    let mut shared: Vec<String> = Vec::new();
    for tenant in ctx.objects(Kind::Tenant, MAX_OBJECTS).await? {
        let listed = tenant.spec[field!(Tenant, shared)].items(field!(SharedObjects, gateways));
        shared.extend(listed.iter().map(crate::html::text));
    }
    shared.sort();
    shared.dedup();
    Ok(shared)
}

/// Returns whether an account may exist that belongs to no partner. One request examines a limited number.
async fn has_our_account(ctx: &Context) -> Result<bool> {
    let mut accounts = list(Kind::Account, first(1));
    accounts.filters.insert("has_partner".to_owned(), "false".to_owned());

    let page = ctx.call(accounts).await?;
    Ok(!page.objects.is_empty() || page.next.is_some())
}

/// Returns whether a server may exist that belongs to no partner.
async fn has_our_server(ctx: &Context) -> Result<bool> {
    let storages = Typed::<Storage>::all(ctx.objects(Kind::Storage, MAX_OBJECTS).await?)?;
    let is_ours = |storage: &Typed<Storage>| storage.spec.is_remote() && storage.spec.partner.is_none();
    Ok(storages.len() == MAX_OBJECTS || storages.iter().any(is_ours))
}

fn is_fit_for_as2(spec: &Value) -> bool {
    spec.text(field!(Output, algorithm)).starts_with("rsa") && spec[field!(Output, renews_at)].is_null()
}

async fn form(ctx: Context) -> Result {
    let existing = match ctx.query.optional("partner") {
        Some(name) => Some(ctx.object(Kind::Partner, &name).await?),
        None => None,
    };
    let storages = crate::pages::storages::own(&ctx).await?;
    let gateways = gateways(&ctx).await?;
    let certificates = names(&ctx, Kind::Certificate, is_fit_for_as2).await?;
    let pgp_keys = names(&ctx, Kind::PgpKey, |spec| spec["private_key_set"] == true).await?;
    let settings = settings(&ctx).await?;
    let has_our_account = has_our_account(&ctx).await?;
    let has_our_server = has_our_server(&ctx).await?;
    render(&WizardPage {
        ctx: &ctx,
        existing,
        storages: storages.iter().map(|storage| storage.name.to_string()).collect(),
        has_plain_folders: storages
            .first()
            .is_some_and(|storage| storage.spec.posix().is_some() && !storage.spec.encryption.enabled),
        has_our_account,
        has_our_server,
        gateways,
        certificates,
        pgp_keys,
        time_zone: settings.spec.time_zone.clone(),
        can_invite: settings.spec.public_host.is_some(),
        can_transfer: ctx.can_write(Kind::Transfer),
    })
}

pub(super) fn name_in(form: &Fields, input: &str) -> Result<Option<Name>> {
    let name = form.trimmed(input).map(|text| Name::parse(&text)).transpose();
    name.map_err(|error| argosy_api::Problem::invalid(input, format!("is not acceptable: {error}")).into())
}

/// Returns an object with those of `inputs` that are filled in.
fn filled(form: &Fields, inputs: &[&str]) -> Value {
    inputs
        .iter()
        .filter_map(|input| Some((*input, form.trimmed(input)?)))
        .collect()
}

/// Reads the answers, without those in the parts of the form that are hidden.
fn read_answers(form: &Fields) -> Result<Answers> {
    let mut spec = filled(form, &["company", "tenant"]);
    if let Some(email) = form.trimmed("email") {
        spec["contacts"] = json!([{ "email": email }]);
    }

    let mut answers = Answers {
        route: name_in(form, "route")?,
        via: form.choice("via")?,
        direction: form.choice("direction")?,
        ..Answers::default()
    };

    let receives = matches!(answers.direction, Some(Direction::In | Direction::Both));
    let sends = matches!(answers.direction, Some(Direction::Out | Direction::Both));
    match answers.via {
        Some(Via::Login) | None => read_login(form, &mut answers)?,
        Some(Via::Server) => read_server(form, &mut answers)?,
        Some(Via::As2) => {
            spec["as2"] = filled(form, &["local_name", "partner_name"]);
            if let Some(certificate) = form.trimmed("certificate") {
                spec["as2"]["certificates"] = json!([certificate]);
            }
            for (input, is_shown) in [("partner_certificates", receives || sends), ("url", sends)] {
                if is_shown && let Some(value) = form.trimmed(input) {
                    spec["as2"][input] = json!(value);
                }
            }
            if form.has("allow_plain_http") {
                spec["as2"]["allow_plain_http"] = json!(true);
            }
            if parse_fingerprint(form.get("confirm")).is_some() {
                answers.pinned_certificate = form.trimmed("confirm");
            }
            answers.gateway = name_in(form, "gateway")?;
        }
    }

    answers.spec = Some(spec);
    if answers.direction.is_none() {
        return Ok(answers);
    }

    answers.storage = name_in(form, "storage")?;
    answers.folder = form.trimmed("folder");
    if answers.via == Some(Via::Login) && receives {
        answers.upload_folder = form.trimmed("upload_folder");
    }
    if answers.via == Some(Via::Login) && sends {
        answers.download_folder = form.trimmed("download_folder");
    }
    read_our_side(form, &mut answers)?;
    if receives && answers.our_account.is_none() {
        answers.move_to = form.trimmed("move_to");
    }
    if sends && answers.our_account.is_none() {
        answers.send_from = form.trimmed("send_from");
    }

    if form.has("pgp") {
        answers.pgp = true;
        answers.pgp_key = form.trimmed("pgp_key");
        answers.our_pgp_key = name_in(form, "our_pgp_key")?;
    }

    answers.require_release = sends && form.has("require_release");
    if answers.via != Some(Via::Login) {
        answers.schedule = form.trimmed("schedule");
    }

    if form.has("expects") {
        answers.expect_by = form.trimmed("expect_by");
        answers.expect_name = form.trimmed("expect_name");
    }

    answers.time_zone = form.trimmed("time_zone");
    Ok(answers)
}

fn read_our_side(form: &Fields, answers: &mut Answers) -> Result<()> {
    let required = |input: &str| -> Result<Name> {
        name_in(form, input)?.ok_or_else(|| argosy_api::Problem::invalid(input, "is needed").into())
    };
    let is_new = form.has("our_new");

    if form.is("our_side", "account") {
        answers.our_account = Some(required("our_account")?);
        if is_new {
            answers.our_keys.extend(form.trimmed("our_keys"));
            answers.our_password = form.optional("our_password");
        }
    } else if form.is("our_side", "server") {
        answers.our_server = Some(required("our_server")?);
        if is_new {
            answers.our_server_url = Some(form.get("our_server_url").trim().to_owned());
            answers.our_server_user = form.trimmed("our_server_user");
            answers.our_server_fingerprint = form.trimmed("our_server_fingerprint");
            answers.our_password = form.optional("our_password");
        }
    }
    Ok(())
}

fn read_login(form: &Fields, answers: &mut Answers) -> Result<()> {
    if form.is("login", "existing") {
        let missing = || argosy_api::Problem::invalid("account", "is needed");
        answers.account = Some(name_in(form, "account")?.ok_or_else(missing)?);
        answers.deliver_waiting = form.has("deliver_waiting");
        return Ok(());
    }

    answers.login = form.choice("login")?;
    if answers.login == Some(LoginMethod::Key) {
        answers.keys.extend(form.trimmed("key"));
    }
    if answers.login == Some(LoginMethod::Invitation) {
        answers.invitation = Some(InvitationOptions {
            sender: form.trimmed("sender"),
            message: form.trimmed("message"),
            ..Default::default()
        });
    }
    let networks = form.get("allowed_networks").split([',', ' ']);
    let networks = Vec::from_iter(networks.filter(|network| !network.is_empty()));
    if networks.is_empty() {
        return Err(argosy_api::Problem::invalid("allowed_networks", "must list networks, or be `any`").into());
    }
    if networks != [ANY] {
        answers.allowed_networks = networks.into_iter().map(str::to_owned).collect();
    }
    Ok(())
}

fn read_server(form: &Fields, answers: &mut Answers) -> Result<()> {
    let protocol = form.get("protocol");
    let address = form.get("server_url").trim();
    answers.server_url = Some(if address.contains("://") {
        address.to_owned()
    } else {
        format!("{protocol}://{address}")
    });

    answers.server_user = form.trimmed("server_user");
    answers.server_password = form.optional("server_password");

    if protocol == "sftp" {
        answers.server_private_key = form.trimmed("server_private_key");
        answers.server_key_passphrase = form.optional("server_key_passphrase");
        answers.host_key = form.trimmed("host_key");
        answers.legacy_algorithms = form.has("legacy_algorithms");
    } else {
        answers.server_ca = form.trimmed("server_ca");
        answers.pinned_certificate = form.trimmed("pinned_certificate");
    }

    // Only the fingerprint of a certificate is hexadecimal.
    if parse_fingerprint(form.get("confirm")).is_some() {
        answers.pinned_certificate = form.trimmed("confirm");
    } else if form.has("confirm") && !form.is("confirm", CONFIRMED) {
        answers.host_key = form.trimmed("confirm");
    }

    if answers.direction != Some(Direction::Out) {
        answers.pull_from = form.trimmed("pull_from");
        answers.delete_pulled = form.has("delete_pulled");
    }
    if answers.direction != Some(Direction::In) {
        answers.push_to = form.trimmed("push_to");
    }

    answers.gateway = name_in(form, "gateway")?;
    Ok(())
}

async fn onboard(ctx: &Context, name: &str) -> Result<Changed<Onboarded>> {
    let dry_run = !ctx.form.has("confirm");
    let operation = OnboardPartner {
        name: name.parse()?,
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        query: sheet::host_query(ctx),
        idempotency: Default::default(),
        answers: read_answers(&ctx.form)?,
    };
    ctx.call_adopting(operation, dry_run).await
}

#[derive(Template)]
#[template(path = "partners/review.html")]
struct ReviewDialog<'a> {
    title: String,
    details: &'a Onboarded,
    review: Review,
}

async fn submit(ctx: Context) -> Result {
    let name = ctx.form.get("name").trim();
    let reply = match Box::pin(onboard(&ctx, name)).await {
        Ok(reply) => reply,
        Err(error) if !ctx.form.all(&error.field()).is_empty() => return review::reject_input(&error, &error.field()),
        Err(error) => return review::reject(error, INPUTS),
    };

    let noun = if ctx.form.has("route") {
        "a route for"
    } else {
        "the partner"
    };
    let details = &reply.details;

    if let Some(plan) = &details.planned.plan {
        let mut review = Review::new(plan, &[]);
        review.warnings.extend(reply.warnings.iter().cloned());
        review.confirmation = match details.unpinned() {
            Some(unpinned) => unpinned.fingerprint().to_owned(),
            None => CONFIRMED.to_owned(),
        };
        let title = format!("Create {noun} {name}");
        return render(&ReviewDialog { title, details, review });
    }

    let result = format!(
        "Created {noun} {name}. {}. {}",
        review::enforcement(&reply),
        details.summary.join(" ")
    );
    let mut problems = review::remaining_warnings(&reply);
    for (node, _, reason) in review::lagging(&reply) {
        problems.push(format!("on {node}: {reason}"));
    }

    let handover = Handover {
        result,
        problems,
        account: reply.details.account.map(|name| name.to_string()),
        password: reply.details.password,
        invitation: reply.details.invitation,
    };
    sheet::respond(&ctx, name, reply.details.sheet.unwrap_or_default(), handover)
}
