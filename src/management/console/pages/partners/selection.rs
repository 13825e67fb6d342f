//! The actions on the partners that are selected in the list.

use std::collections::BTreeSet;

use argosy_api::alerts::{AlertFilter, AlertSelection, DismissAlerts, ListAlerts, MAX_ALERTS};
use argosy_api::changes::Planned;
use argosy_api::field;
use argosy_model::catalog::Partner;
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_util::text::plural;

use super::list::PAGE_SIZE;
use crate::navigation::list_url;
use crate::pages::resources::back;
use crate::pages::{partner_export, pause};
use crate::prelude::*;
use crate::review::{self, Change, Review};

/// Returns the partners that the fields named `partner` select.
pub fn selected(fields: &Fields) -> Result<Vec<Name>> {
    let mut names = BTreeSet::new();
    for name in fields.all("partner") {
        names.insert(Name::parse(name)?);
    }

    if !(1..=PAGE_SIZE).contains(&names.len()) {
        return Err(Error::invalid(format!("select from 1 to {PAGE_SIZE} partners first")));
    }
    Ok(Vec::from_iter(names))
}

/// Reviews or carries out the action that the form names.
pub(super) async fn submit(ctx: Context) -> Result {
    let names = selected(&ctx.form)?;
    let edit = match ctx.form.get("action") {
        "export" => return Ok(ctx.redirect(&partner_export::href(&names), "")),
        "dismiss" => return dismiss_alerts(&ctx, &names).await,
        "connect" => return super::routes::connect_selected(&ctx, &names, return_url(&ctx)).await,
        "enable" => Edit::enabled("Enable", true),
        "disable" => Edit::enabled("Disable", false),
        "pause" => Edit::pause(&ctx)?,
        "resume" => Edit::resume(),
        _ => return Err(Error::invalid("choose an action")),
    };

    let title = format!("{} {}", edit.verb, plural(names.len() as u64, "partner"));
    let mut change = Change::new(title, return_url(&ctx));
    for name in &names {
        let mut partner = ctx.object(Kind::Partner, name.as_str()).await?;
        for (field, value) in &edit.fields {
            partner.spec[*field] = value.clone();
        }
        change.put(Kind::Partner, name.as_str(), partner.spec, partner.revision);
    }

    review::respond(&ctx, &change).await
}

/// Returns the list with the filters that it had.
fn return_url(ctx: &Context) -> String {
    let page = back(&ctx.form);
    if page.is_empty() { list_url(Kind::Partner) } else { page }
}

/// The fields that an action sets in each partner. All are saved, approved and undone as one change.
struct Edit {
    verb: &'static str,
    fields: Vec<(&'static str, Value)>,
}

impl Edit {
    fn enabled(verb: &'static str, enabled: bool) -> Self {
        let fields = vec![(field!(Partner, enabled), json!(enabled))];
        Self { verb, fields }
    }

    fn pause(ctx: &Context) -> Result<Self> {
        let until = pause::end(ctx)?.until;
        if until.is_some_and(|until| until <= Clock::system().now()) {
            return Err(Error::invalid("the end of the pause must be in the future"));
        }

        Ok(Self {
            verb: "Pause the deliveries to",
            fields: vec![
                (field!(Partner, paused), json!(until.is_none())),
                (field!(Partner, paused_until), json!(until)),
            ],
        })
    }

    fn resume() -> Self {
        Self {
            verb: "Resume the deliveries to",
            fields: vec![
                (field!(Partner, paused), json!(false)),
                (field!(Partner, paused_until), Value::Null),
            ],
        }
    }
}

/// Asks for confirmation, and dismisses the alerts unless they have changed since.
async fn dismiss_alerts(ctx: &Context, names: &[Name]) -> Result {
    let mut unique = BTreeSet::new();
    for name in names {
        let filter = AlertFilter {
            partner: Some(name.clone()),
            state: None,
        };
        let alerts = ctx.call(ListAlerts { filter }).await?.alerts;
        unique.extend(alerts.into_iter().map(|alert| alert.id));
    }

    let ids = Vec::from_iter(unique.into_iter().take(MAX_ALERTS));
    let done = return_url(ctx);
    if ids.is_empty() {
        return Ok(ctx.redirect(&done, "The selected partners have no alerts"));
    }

    let confirmation = review::confirmation(&json!(ids));
    if !ctx.form.is("confirm", &confirmation) {
        let mut change = Change::new(format!("Dismiss {}", plural(ids.len() as u64, "alert")), done);
        change.verb = "Dismiss";
        change.notice = "The files stay where they are. An alert that also affects other partners is dismissed for \
            them too. It opens again if a further file is affected.";

        let mut dialog = Review::of_action(&change, &confirmation, Planned::default());
        dialog.count = ids.len();
        return render(&dialog);
    }

    let selection = AlertSelection { ids };
    let dismissed = ctx.call(DismissAlerts { selection }).await?;
    Ok(ctx.redirect(&done, &format!("Dismissed {}", plural(dismissed.count, "alert"))))
}
