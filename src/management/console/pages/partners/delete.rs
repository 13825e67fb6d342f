//! The review of a partner's deletion, and the list of deleted partners whose files are kept.

use argosy_api::findings::Finding;
use argosy_api::options::DryRun;
use argosy_api::partner_removal::{
    DeletePartner, DeletedPartner, DeletionFolder, DeletionOptions, ListDeletedPartners, PartnerDeletion, PurgePartner,
    RemovalState,
};
use argosy_api::review::Irreversible;
use argosy_model::ids::Name;

use crate::api::write_options;
use crate::prelude::*;
use crate::review::{self, Change, ObjectLink, Review};
use crate::safeguard::Safeguard;

const DELETED: &str = "/console/deleted-partners";

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/partners/{name}/delete", get(show).post(delete))
        .route(DELETED, get(list).post(purge))
}

#[derive(Template)]
#[template(path = "partners/delete.html")]
struct DeletePage<'a> {
    ctx: &'a Context,
    partner: &'a str,
    back: String,
    deleted: Vec<ObjectLink>,
    kept: Vec<(ObjectLink, String)>,
    going: Vec<DeletionFolder>,
    staying: Vec<DeletionFolder>,
    findings: Vec<Finding>,
    deletion: PartnerDeletion,
}

fn request(name: &str, dry_run: bool, options: DeletionOptions) -> Result<DeletePartner> {
    Ok(DeletePartner {
        name: Name::parse(name)?,
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
        options,
    })
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let planned = ctx.call(request(&name, true, DeletionOptions::default())?).await?;
    let deletion = planned.details;
    let (going, staying) = deletion
        .folders
        .iter()
        .cloned()
        .partition(|entry| entry.stays_because.is_none());
    let kept = deletion
        .kept
        .iter()
        .filter_map(|kept| Some((ObjectLink::new(kept.object.known()?), kept.effect.clone())));
    render(&DeletePage {
        ctx: &ctx,
        partner: &name,
        back: crate::navigation::object_url(Kind::Partner, &name),
        deleted: deletion
            .deleted
            .iter()
            .filter_map(Open::known)
            .map(ObjectLink::new)
            .collect(),
        kept: kept.collect(),
        going,
        staying,
        findings: PartnerDeletion::further_findings(&planned.findings).cloned().collect(),
        deletion,
    })
}

async fn delete(ctx: Context, Path(name): Path<String>) -> Result {
    let options = DeletionOptions {
        delete_files: ctx.form.is("files", "delete"),
        digest: Some(ctx.form.get("digest").to_owned()),
    };
    if options.delete_files && ctx.form.get("typed_name").trim() != name {
        return Err(Error::invalid("to delete the files, type the name of the partner"));
    }
    let reply = ctx.call(request(&name, false, options)?).await?;
    if reply.warnings.is_empty() {
        return Ok(ctx.redirect("/console/partners", &format!("Partner {name} was deleted")));
    }
    Ok(ctx.redirect(DELETED, &format!("Partner {name} was deleted")))
}

#[derive(Template)]
#[template(path = "partners/deleted.html")]
struct DeletedPage<'a> {
    ctx: &'a Context,
    partners: Vec<DeletedPartner>,
    is_working: bool,
}

async fn list(ctx: Context) -> Result {
    let read = Default::default();
    let partners = ctx.call(ListDeletedPartners { read }).await?.partners;
    render(&DeletedPage {
        ctx: &ctx,
        is_working: partners
            .iter()
            .any(|partner| partner.state != RemovalState::Kept && partner.error.is_none()),
        partners,
    })
}

async fn purge(ctx: Context) -> Result {
    let name = Name::parse(ctx.form.get("partner"))?;
    let request = |dry_run| PurgePartner {
        name: name.clone(),
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
    };
    let planned = ctx.call(request(true)).await?.details;
    let confirmation = review::confirmation(&json!(planned.plan));
    let safeguard = Safeguard::check(&ctx, Irreversible::new(&name)).await?;
    if ctx.form.get("confirm") == confirmation && safeguard.is_met() {
        ctx.call(request(false)).await?;
        return Ok(ctx.redirect(DELETED, ""));
    }
    let mut change = Change::new(format!("Delete the kept files of {name}"), DELETED);
    change.verb = "Delete";
    let mut review = Review::of_action(&change, &confirmation, planned);
    review.safeguard = Some(safeguard);
    render(&review)
}
