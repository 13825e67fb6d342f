//! The list of accounts with its bulk actions, and the page of one account.

use argosy_api::field;
use argosy_api::objects::AccountStatus;
use argosy_api::usage::{ListShares, ShareFilter, SharePage};
use argosy_model::catalog::{Account, GrantScope, Mount, Operations};
use argosy_util::text::plural;
use futures_util::future::try_join_all;
use jiff::Timestamp;

use super::account_activity::AccountActivity;
use super::partners::{self, Handover};
use crate::navigation::form_url;
use crate::objects;
use crate::prelude::*;
use crate::review::{self, Change, Step};

/// Accounts per page, and so per bulk action.
const PAGE_SIZE: usize = 50;
/// Maximum number of requests for one page of a search by name. Each scans a limited number of accounts.
const MAX_NAME_SCANS: usize = 5;
/// Maximum number of groups that the list offers.
const MAX_GROUPS: usize = 100;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/accounts", get(list).post(change_selected))
        .route("/console/accounts/{name}", get(show).post(change_one))
        .route("/console/accounts/{name}/credentials", get(show_credentials))
}

/// Returns the URL of an account's page.
pub fn account_url(name: impl ToString) -> String {
    crate::navigation::object_url(Kind::Account, &name.to_string())
}

/// Returns the last day on which an account had a session.
fn last_login(account: &Object) -> Option<String> {
    account.decode_status::<AccountStatus>()?.last_login
}

/// Returns the path, glob or regular expression of a grant.
fn scope(scope: &GrantScope) -> String {
    match scope {
        GrantScope::Below(path) => crate::html::text(path),
        GrantScope::Matching(pattern) => pattern.source().to_owned(),
    }
}

/// Returns the label and the tone of an account's state.
fn state(account: &Typed<Account>) -> (&'static str, &'static str) {
    let expiry = account.spec.expires_at;
    if !account.spec.enabled {
        ("Disabled", "")
    } else if account
        .object
        .decode_status::<AccountStatus>()
        .is_some_and(|status| status.partner_disabled)
    {
        ("Partner disabled", "")
    } else if expiry.is_some_and(|expiry| expiry.to_timestamp() <= Timestamp::now()) {
        ("Expired", "danger")
    } else if account.spec.computed.invitation_expires_at.is_some() {
        ("Invited", "info")
    } else {
        ("Active", "ok")
    }
}

/// Lists the kinds of credentials that an account has.
fn credentials(account: &Typed<Account>) -> String {
    let counted = |count: usize, noun| (count > 0).then(|| plural(count as u64, noun));
    let kinds = [
        account.spec.computed.password_set.then(|| "Password".to_owned()),
        counted(account.spec.computed.keys.len(), "key"),
        counted(account.spec.certificates.len(), "certificate"),
    ];
    let kinds: Vec<_> = kinds.into_iter().flatten().collect();
    if kinds.is_empty() {
        "None".to_owned()
    } else {
        kinds.join(", ")
    }
}

#[derive(Template)]
#[template(path = "accounts/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    accounts: Vec<Typed<Account>>,
    groups: Vec<Object>,
    next: Option<String>,
    is_filtered: bool,
}

async fn list(ctx: Context) -> Result {
    let mut list = objects::list(Kind::Account, ctx.paging(PAGE_SIZE));
    for name in ["group", "enabled"] {
        list.filters
            .extend(ctx.query.optional(name).map(|value| (name.to_owned(), value)));
    }
    let text = ctx.query.trimmed("q");
    let is_filtered = text.is_some() || !list.filters.is_empty() || list.page.after.is_some();
    let page = match (ctx.query.get("in"), text) {
        (_, None) => ctx.call(list).await?,
        (field @ ("description" | "email"), Some(text)) => {
            list.filters.insert(field.to_owned(), text);
            ctx.call(list).await?
        }
        (_, Some(text)) => ctx.search(list, &text, MAX_NAME_SCANS).await?,
    };
    render(&ListPage {
        ctx: &ctx,
        accounts: Typed::all(page.objects)?,
        groups: ctx.objects(Kind::Group, MAX_GROUPS).await?,
        next: page.next,
        is_filtered,
    })
}

/// Applies the form's `action` to each `account`, which is given as `REVISION:NAME`.
async fn change_selected(ctx: Context) -> Result {
    let parse = |field: &str| {
        let (revision, name) = field.split_once(':')?;
        Some((name.to_owned(), revision.parse::<u64>().ok()?))
    };
    let selected: Vec<_> = ctx.form.all("account").into_iter().filter_map(parse).collect();
    let subject = match selected.len() {
        1 => "1 account".to_owned(),
        count @ 2..=PAGE_SIZE => format!("{count} accounts"),
        _ => return Err(Error::invalid(format!("select from 1 to {PAGE_SIZE} accounts first"))),
    };
    let action = Action::parse(&ctx.form)?;
    let mut change = Change::new(action.title(&subject), "/console/accounts");
    let accounts = try_join_all(selected.iter().map(|(name, _)| ctx.read(name))).await?;
    for (account, (_, revision)) in accounts.iter().zip(&selected) {
        action.add_to(&mut change, account, *revision);
    }
    review::respond(&ctx, &change).await
}

/// A change to an account.
enum Action {
    Enable(bool),
    Delete,
    JoinGroup(String),
    AddKey(String),
    /// Removes the key with this fingerprint.
    RemoveKey(String),
    SetPassword {
        /// `None` removes the password.
        password: Option<String>,
        keep_credentials: bool,
    },
}

impl Action {
    fn parse(form: &Fields) -> Result<Self> {
        let action = form.get("action");
        Ok(match action.split_once(':').unwrap_or((action, "")) {
            ("enable", _) => Self::Enable(true),
            ("disable", _) => Self::Enable(false),
            ("delete", _) => Self::Delete,
            ("join", group) => Self::JoinGroup(group.to_owned()),
            ("add-key", _) => Self::AddKey(form.get("key").to_owned()),
            ("remove-key", fingerprint) => Self::RemoveKey(fingerprint.to_owned()),
            ("remove-password", _) => Self::set_password(None, form),
            _ => return Err(Error::invalid("choose an action")),
        })
    }

    fn set_password(password: Option<String>, form: &Fields) -> Self {
        Self::SetPassword {
            password,
            keep_credentials: !form.get("keep_credentials").is_empty(),
        }
    }

    fn title(&self, subject: &str) -> String {
        match self {
            Self::Enable(true) => format!("Enable {subject}"),
            Self::Enable(false) => format!("Disable {subject}"),
            Self::Delete => format!("Delete {subject} (files are kept)"),
            Self::JoinGroup(group) => format!("Add {subject} to {group}"),
            Self::AddKey(_) => format!("Add a key to {subject}"),
            Self::RemoveKey(_) => format!("Remove a key from {subject}"),
            Self::SetPassword { password: Some(_), .. } => format!("Generate a password for {subject}"),
            Self::SetPassword { password: None, .. } => format!("Remove the password of {subject}"),
        }
    }

    /// Adds the action on `account` to `change`. `revision` is the one that the administrator has seen.
    fn add_to(&self, change: &mut Change, account: &Typed<Account>, revision: u64) {
        let name = account.name.as_str();
        let mut spec = account.object.spec.clone();
        let add = |list: &mut Value, item: &str| {
            if let Value::Array(items) = list
                && !items.contains(&json!(item))
            {
                items.push(json!(item));
            }
        };
        match self {
            Self::Delete => return change.delete(Kind::Account, name, revision),
            Self::Enable(enabled) => spec[field!(Account, enabled)] = json!(enabled),
            Self::JoinGroup(group) => add(&mut spec[field!(Account, groups)], group),
            Self::AddKey(key) => add(&mut spec[field!(Account, keys)], key),
            Self::RemoveKey(fingerprint) => {
                let keys = account.spec.computed.keys.iter();
                spec[field!(Account, keys)] = json!(Vec::from_iter(keys.filter(|key| key.fingerprint != *fingerprint)));
            }
            Self::SetPassword {
                password,
                keep_credentials,
            } => {
                spec[field!(Account, password)] = json!(password);
                if *keep_credentials {
                    spec[field!(argosy_api::kinds::account::Input, keep_credentials)] = json!(true);
                }
            }
        }
        change.put(Kind::Account, name, spec, revision);
    }
}

#[derive(Template)]
#[template(path = "accounts/show.html")]
struct AccountPage<'a> {
    ctx: &'a Context,
    name: String,
    /// The URL of this page.
    href: String,
    account: &'a Typed<Account>,
    /// The home and the account's other mounts.
    mounts: Vec<&'a Mount>,
    /// A page of its share links, if the role may see them.
    shares: Option<SharePage>,
    activity: AccountActivity,
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let account = ctx.read::<Account>(&name).await?;
    let mut shares = None;
    if ctx.is_auditor() {
        let account = Some(account.name.to_string());
        let filter = ShareFilter { account };
        let page = ctx.paging(PAGE_SIZE);
        shares = Some(ctx.call(ListShares { filter, page }).await?);
    }
    let activity = AccountActivity::load(&ctx, &account).await?;
    render(&AccountPage {
        ctx: &ctx,
        href: account_url(&name),
        activity,
        name,
        account: &account,
        mounts: account.spec.home.iter().chain(&account.spec.mounts).collect(),
        shares,
    })
}

#[derive(Template)]
#[template(path = "accounts/credentials.html")]
struct CredentialsPage<'a> {
    ctx: &'a Context,
    name: String,
    /// The URL of the account's summary, which takes the forms.
    href: String,
    account: &'a Typed<Account>,
    has_second_factor: bool,
}

async fn show_credentials(ctx: Context, Path(name): Path<String>) -> Result {
    let account = ctx.read::<Account>(&name).await?;
    let has_second_factor = super::account_activity::second_factor(&ctx, &name).await.is_ok();
    render(&CredentialsPage {
        ctx: &ctx,
        href: account_url(&name),
        name,
        account: &account,
        has_second_factor,
    })
}

async fn change_one(ctx: Context, Path(name): Path<String>) -> Result {
    let credentials_url = format!("{}/credentials", account_url(&name));
    let action = match ctx.form.get("action") {
        "invite" => {
            let handover = Handover {
                invitation: Some(partners::invite(&ctx, &name).await?),
                ..Handover::default()
            };
            return partners::hand_over(&ctx, &name, handover).await;
        }
        "reset-second-factor" => {
            let factor = super::account_activity::second_factor(&ctx, &name).await?;
            let mut change = Change::new(format!("Reset the second factor of {name}"), credentials_url);
            change.notice = "The password alone is then enough to log in or enroll another app. Make sure that the \
                request is genuine.";
            change.delete(Kind::Totp, factor.name.as_str(), factor.revision);
            change.verb = "Reset";
            return review::respond(&ctx, &change).await;
        }
        "generate-password" => {
            let settings = partners::settings(&ctx).await?;
            Action::set_password(Some(partners::generate_password(&settings.spec, &name)?), &ctx.form)
        }
        _ => Action::parse(&ctx.form)?,
    };

    let done = match action {
        Action::Delete => "/console/accounts".to_owned(),
        Action::Enable(_) | Action::JoinGroup(_) => account_url(&name),
        Action::AddKey(_) | Action::RemoveKey(_) | Action::SetPassword { .. } => credentials_url,
    };

    let mut change = Change::new(action.title(&name), done);
    let revision = ctx
        .form
        .get("revision")
        .parse()
        .map_err(|_| Error::invalid("reload the page and try again"))?;
    action.add_to(&mut change, &ctx.read(&name).await?, revision);

    let Action::SetPassword {
        password: password @ Some(_),
        ..
    } = action
    else {
        let response = review::respond(&ctx, &change).await;
        return response.or_else(|error| review::reject(error, &[("spec.keys", "key")]));
    };

    match review::submit(&ctx, &change)
        .await
        .map_err(|error| error.with_password(&name, password.as_deref()))?
    {
        Step::Dialog(response) => Ok(response),
        Step::Applied(reply) => {
            let handover = Handover {
                result: format!("Changed the password. {}.", review::enforcement(&reply)),
                password,
                ..Handover::default()
            };
            partners::hand_over(&ctx, &name, handover).await
        }
    }
}
