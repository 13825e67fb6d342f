//! `argosy partner connect`, which gives routes to existing logins. An applied file can ask for the same.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use argosy_api::onboarding::{Answers, OnboardPartner};
use argosy_api::options::DryRun;
use argosy_model::catalog::{Account, Kind, Transfer};
use argosy_model::ids::Name;
use argosy_util::text::plural;
use clap::Args;
use serde_json::{Value, json};

use super::create::name_flag;
use crate::error::{CliError, Exit};
use crate::output::{self, one_line};
use crate::resource::edit::{self, ChangeArgs};
use crate::resource::read::{find, list_where};
use crate::{Context, Run, input};

/// The answers about a route, by the name of the login that gets it.
pub type Routes = BTreeMap<Name, Answers>;

/// The route that existing logins get.
#[derive(Debug, Default, Args)]
pub struct RouteArgs {
    /// Account of ours that finds the files of each login in /LOGIN/inbox, and uploads to /LOGIN/outbox
    #[arg(long, value_name = "NAME")]
    our_account: Option<Name>,
    /// File with the SSH public keys with which our account is created, unless it exists
    #[arg(long, value_name = "FILE")]
    our_key_file: Option<PathBuf>,
    /// Storage for a server or share of ours, with the folders /LOGIN/inbox and /LOGIN/outbox
    #[arg(long, value_name = "NAME", conflicts_with = "our_account")]
    our_server: Option<Name>,
    /// Folder to which they upload, as they see it; by default the only one in which they may
    #[arg(long, value_name = "PATH")]
    upload_folder: Option<String>,
    /// Folder from which they download; by default the only one in which they may read but not write
    #[arg(long, value_name = "PATH")]
    download_folder: Option<String>,
    /// Deliver what they have already uploaded; otherwise a transfer that finds files starts paused
    #[arg(long)]
    deliver_waiting: bool,
}

impl RouteArgs {
    /// Returns the answers, without a login.
    pub fn to_answers(&self) -> Result<Answers, CliError> {
        let our_keys = self.our_key_file.as_deref().map(input::read_public_keys).transpose()?;

        Ok(Answers {
            our_account: self.our_account.clone(),
            our_keys: our_keys.unwrap_or_default(),
            our_server: self.our_server.clone(),
            upload_folder: self.upload_folder.clone(),
            download_folder: self.download_folder.clone(),
            deliver_waiting: self.deliver_waiting,
            ..Answers::default()
        })
    }
}

/// Arguments of `argosy partner connect`.
#[derive(Debug, Args)]
pub struct ConnectArgs {
    /// The accounts with which the partners log in
    #[arg(value_name = "LOGIN", required_unless_present = "all")]
    logins: Vec<Name>,
    /// The enabled logins of all partners that have no transfer
    #[arg(long, conflicts_with_all = ["logins", "request_id"])]
    all: bool,
    #[command(flatten)]
    route: RouteArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

impl Run for ConnectArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let answers = self.route.to_answers()?;
        let logins = if self.all {
            unrouted_logins(context).await?
        } else {
            self.logins
        };

        let routes = logins.into_iter().map(|login| (login, answers.clone()));
        let routes = routes.collect();
        check_our_accounts(context, &routes, |_| false).await?;
        connect(context, routes, &self.change).await
    }
}

async fn unrouted_logins(context: &Context) -> Result<Vec<Name>, CliError> {
    let transfers = list_where(context, Kind::Transfer, None).await?;
    let routed = transfers
        .iter()
        .filter_map(|it| it.spec[field!(Transfer, partner)].as_str());
    let routed = BTreeSet::from_iter(routed);

    let mut accounts = list_where(context, Kind::Account, Some(("has_partner", "true"))).await?;
    accounts.retain(|account| {
        let partner = account.spec[field!(Account, partner)].as_str();
        account.spec[field!(Account, enabled)] != false && partner.is_some_and(|partner| !routed.contains(partner))
    });
    Ok(accounts.into_iter().map(|account| account.name).collect())
}

/// Fails if an account of ours that `routes` need neither exists nor is created, by them or otherwise.
pub async fn check_our_accounts(
    context: &Context,
    routes: &Routes,
    is_created: impl Fn(&Name) -> bool,
) -> Result<(), CliError> {
    let needy = routes
        .values()
        .filter(|answers| answers.our_keys.is_empty() && answers.our_password.is_none());
    for name in BTreeSet::from_iter(needy.filter_map(|answers| answers.our_account.as_ref())) {
        if !is_created(name) && find(context, Kind::Account, name).await?.is_none() {
            let error = CliError::failed(format!("our account `{name}` does not exist"));
            return Err(error.with_hint("correct its name, or create it with --our-key-file"));
        }
    }
    Ok(())
}

/// Gives each login its route, in a change of its own. One that fails does not stop the others.
pub async fn connect(context: &Context, routes: Routes, change: &ChangeArgs) -> Result<(), CliError> {
    let total = routes.len();
    let mut lines = Vec::new();
    let mut results = serde_json::Map::new();
    let mut failures = Vec::new();

    for (login, answers) in routes {
        match connect_one(context, &login, answers, change).await {
            Ok(summary) => {
                lines.push(one_line(&format!("{login}: {}", summary.join(" "))));
                results.insert(login.to_string(), json!(summary));
            }
            Err(error) => failures.push(CliError {
                message: format!("{login}: {}", error.message),
                ..error
            }),
        }
    }

    if change.dry_run {
        eprintln!("Dry run: nothing was changed.");
    }
    if total == 0 {
        lines.push("every partner has a transfer".to_owned());
    }
    if !lines.is_empty() {
        context.print(&lines.join("\n"), &Value::Object(results))?;
    }
    if total <= 1 || failures.is_empty() {
        return failures.pop().map_or(Ok(()), Err);
    }

    for failure in &failures {
        let hint = failure.hint.as_ref().map(|hint| format!("; {hint}"));
        output::warn(one_line(&format!("{}{}", failure.message, hint.unwrap_or_default())));
    }
    let exit = if failures.len() < total {
        Exit::Partial
    } else {
        Exit::Failed
    };
    let message = format!("{} of {total} got no route", plural(failures.len() as u64, "login"));
    Err(CliError::new(exit, message).with_hint("correct them, and run `argosy partner connect` for those"))
}

/// Returns what the route of `login` does, in sentences.
async fn connect_one(
    context: &Context,
    login: &Name,
    mut answers: Answers,
    change: &ChangeArgs,
) -> Result<Vec<String>, CliError> {
    for way in ["in", "out"] {
        if let Ok(transfer) = Name::parse(&format!("{login}-{way}"))
            && find(context, Kind::Transfer, &transfer).await?.is_some()
        {
            return Ok(vec![format!("It already has the transfer {transfer}.")]);
        }
    }

    let account = find(context, Kind::Account, login).await?;
    let account = account.ok_or_else(|| CliError::failed("no such account exists"))?;
    let partner = account.spec[field!(Account, partner)].as_str();

    if let Some(ours) = &answers.our_account
        && !answers.our_keys.is_empty()
        && find(context, Kind::Account, ours).await?.is_some()
    {
        answers.our_keys.clear();
    }
    answers.account = Some(login.clone());

    let operation = OnboardPartner {
        name: partner.unwrap_or(login.as_str()).parse().map_err(CliError::other)?,
        write: change.options(),
        dry_run: DryRun {
            dry_run: change.dry_run,
        },
        query: Default::default(),
        idempotency: change.idempotency()?,
        answers,
    };
    let changed = context.call(operation).await.map_err(name_flag)?;
    changed.warnings.iter().for_each(output::warn);
    edit::check_enforced(&changed.enforced)?;
    Ok(changed.value.details.summary)
}
