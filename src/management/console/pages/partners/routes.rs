//! Gives routes to logins that exist, for an import and for the partners that are selected in the list.

use argosy_api::changes::{Changed, Planned};
use argosy_api::onboarding::{Answers, OnboardPartner, Onboarded};
use argosy_api::options::DryRun;
use argosy_model::ids::Name;
use argosy_util::text::plural;

use super::wizard::name_in;
use crate::api::write_options;
use crate::objects::list;
use crate::prelude::*;
use crate::review::{self, Change, Review};

/// Maximum number of logins of one partner that get a route.
const MAX_LOGINS: usize = 20;

pub(super) async fn exists(ctx: &Context, kind: Kind, name: &str) -> Result<bool> {
    match ctx.object(kind, name).await {
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(false),
        found => found.map(|_| true),
    }
}

/// Gives the route that `answers` describe to the `login` of `partner`.
pub(super) async fn connect(
    ctx: &Context,
    partner: &Name,
    login: Name,
    answers: &Answers,
    dry_run: bool,
) -> Result<Changed<Onboarded>> {
    let operation = OnboardPartner {
        name: partner.clone(),
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        query: Default::default(),
        idempotency: Default::default(),
        answers: Answers {
            account: Some(login),
            ..answers.clone()
        },
    };
    Box::pin(ctx.call(operation)).await
}

/// Reviews or creates a route for each login of `partners`. Nothing is created unless the review has accepted all.
pub(super) async fn connect_selected(ctx: &Context, partners: &[Name], done: String) -> Result {
    let answers = Answers {
        our_account: name_in(&ctx.form, "our_account")?,
        upload_folder: ctx.form.trimmed("upload_folder"),
        download_folder: ctx.form.trimmed("download_folder"),
        ..Answers::default()
    };
    let dry_run = !ctx.form.has("confirm");

    let mut count = 0;
    let mut remarks = Vec::new();
    for partner in partners {
        let mut logins = list(Kind::Account, first(MAX_LOGINS));
        logins.filters.insert("partner".to_owned(), partner.to_string());

        for login in ctx.call(logins).await?.objects {
            let [inbound, outbound] = ["in", "out"].map(|way| format!("{}-{way}", login.name));
            if exists(ctx, Kind::Transfer, &inbound).await? || exists(ctx, Kind::Transfer, &outbound).await? {
                remarks.push(format!("the login `{}` already has a route", login.name));
                continue;
            }

            let reply = connect(ctx, partner, login.name.clone(), &answers, dry_run).await;
            let before = if dry_run { 0 } else { count };
            let reply = reply.map_err(|error| {
                Error::invalid(format!(
                    "login `{}`: {error} ({} created)",
                    login.name,
                    plural(before, "route")
                ))
            })?;

            count += 1;
            remarks.extend(
                reply
                    .details
                    .summary
                    .first()
                    .map(|first| first.trim_end_matches('.').to_owned()),
            );
            remarks.extend(reply.warnings);
        }
    }

    if !dry_run {
        return Ok(ctx.redirect(&done, &format!("Created {}", plural(count, "route"))));
    }
    let mut change = Change::new(format!("Give a route to {}", plural(count, "login")), done);
    change.verb = "Create";

    let mut dialog = Review::of_action(&change, &review::confirmation(&json!(partners)), Planned::default());
    dialog.count = count as usize;
    dialog.warnings.extend(remarks);
    render(&dialog)
}
