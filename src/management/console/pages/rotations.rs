//! The page on which a host key, a certificate or an OpenPGP key is rotated.

use argosy_api::options::DryRun;
use argosy_api::rotation::{
    GetRotation, NewKey, PublicKey, RotateKey, RotationOptions, RotationStatus, RotationStep, algorithms,
};
use argosy_model::units::TimeSpan;

use super::credentials::{is_dry_run, respond};
use crate::api::write_options;
use crate::form::drop_zone::CertificateFiles;
use crate::navigation::object_url;
use crate::prelude::*;
use crate::review::{self, Change};

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route("/console/rotations/{plural}/{name}", get(show).post(take_step))
}

fn page_url(kind: Kind, name: &str) -> String {
    format!("/console/rotations/{}/{}", kind.metadata().plural, encode(name))
}

fn rotatable_kind(plural: &str) -> Result<Kind> {
    let mut kinds = Kind::ALL.into_iter().filter(|kind| kind.is_rotatable());
    kinds
        .find(|kind| kind.metadata().plural == plural)
        .ok_or_else(Error::not_found)
}

#[derive(Template)]
#[template(path = "resources/rotation.html")]
struct RotationPage<'a> {
    ctx: &'a Context,
    kind: Kind,
    name: &'a str,
    action: String,
    back: String,
    can_change: bool,
    status: &'a RotationStatus,
    /// The keys, each with its state.
    keys: Vec<(&'static str, &'a PublicKey)>,
    algorithms: Vec<&'static str>,
    /// The e-mail addresses of all users.
    recipients: String,
    /// The value of the input for the date.
    switch_at: String,
}

async fn show(ctx: Context, Path((plural, name)): Path<(String, String)>) -> Result {
    let kind = rotatable_kind(&plural)?;
    let object = ctx.object(kind, &name).await?;

    let query = GetRotation {
        kind,
        name: name.parse()?,
        read: Default::default(),
    };
    let status = ctx.call(query).await?;

    let mut keys = vec![("In use", &status.current)];
    keys.extend(status.next.as_ref().map(|key| ("Prepared", key)));
    keys.extend(status.previous.as_ref().map(|key| ("Old", key)));

    let users = status.users.partners.iter().chain(&status.users.accounts);
    let mut recipients = Vec::from_iter(users.flat_map(|user| &user.contacts).map(String::as_str));
    recipients.sort_unstable();
    recipients.dedup();

    let switch_at = status.switch_at.map(|time| ctx.time_input(time));
    render(&RotationPage {
        ctx: &ctx,
        kind,
        name: &name,
        action: page_url(kind, &name),
        back: object_url(kind, &name),
        can_change: ctx.can_change(kind, &object.spec),
        status: &status,
        keys,
        algorithms: algorithms(kind),
        recipients: recipients.join(", "),
        switch_at: switch_at.unwrap_or_default(),
    })
}

/// Reads the fields of the chosen source. The form also submits those that it hides.
fn new_key(kind: Kind, form: &Fields) -> Result<NewKey> {
    let mut key = NewKey::default();
    if form.is("source", "generate") {
        let names = form.get("names").split([',', ' ']).filter(|name| !name.is_empty());
        let valid_for = form.trimmed("valid_for").map(|span| span.parse::<TimeSpan>());
        key.algorithm = form.trimmed("algorithm");
        key.subject = form.trimmed("subject");
        key.names = names.map(str::to_owned).collect();
        key.valid_for = valid_for.transpose().map_err(Error::invalid)?;
    } else if form.has("source") {
        if kind == Kind::Certificate {
            let files = CertificateFiles::split(form.get("files"));
            key.chain = files.chain;
            key.private_key = files.private_key;
            key.pkcs12 = files.pkcs12;
        } else {
            key.private_key = form.optional("files");
        }
        if key == NewKey::default() {
            return Err(Error::invalid("choose the file to import"));
        }
        key.password = form.optional("password");
    }

    Ok(key)
}

async fn take_step(ctx: Context, Path((plural, name)): Path<(String, String)>) -> Result {
    let kind = rotatable_kind(&plural)?;
    let dry_run = is_dry_run(&ctx);
    let step: RotationStep = ctx.form.choice("step")?.unwrap_or_default();
    let switch_at = ctx.submitted_time("switch_at")?;

    let (title, verb, notice) = match step {
        RotationStep::Prepare => ("Prepare a new key for", "Prepare", ""),
        RotationStep::Switch if switch_at.is_some() => ("Schedule the switch of", "Schedule", ""),
        RotationStep::Switch => (
            "Switch to the new key of",
            "Switch",
            "Partners who know only the old key will refuse connections and signatures.",
        ),
        RotationStep::Cancel => (
            "Keep the old key of",
            "Keep the old key",
            "Partners who already use the new key must return to the old one.",
        ),
        RotationStep::Retire if kind == Kind::HostKey => ("Retire the old key of", "Retire", ""),
        RotationStep::Retire => (
            "Retire the old key of",
            "Retire",
            "Files and messages that are encrypted to the old key can no longer be read.",
        ),
    };

    let mut change = Change::new(format!("{title} {name}"), page_url(kind, &name));
    change.verb = verb;
    change.notice = notice;

    let operation = RotateKey {
        kind,
        name: name.parse()?,
        write: write_options(dry_run),
        dry_run: DryRun { dry_run },
        idempotency: Default::default(),
        // What a step means depends on the state that the page has shown.
        preconditions: argosy_api::objects::Preconditions {
            if_match: ctx.form.trimmed("revision").map(|revision| format!("\"{revision}\"")),
            if_none_match: None,
        },
        options: RotationOptions {
            step,
            switch_at,
            key: new_key(kind, &ctx.form)?,
        },
    };

    match ctx.call(operation).await {
        Ok(reply) => respond(&change, reply),
        Err(error) => review::reject(
            error,
            &[
                ("switch_at", "switch_at"),
                ("key.private_key", "files"),
                ("key.chain", "files"),
                ("key.pkcs12", "files"),
            ],
        ),
    }
}
