//! `/api/v1/KINDS/NAME/rotation`: the rotation of a key, who must be notified of it, and the text for them.

use std::collections::BTreeSet;

use argosy_api::Problem;
use argosy_api::changes::{Changed, Planned};
use argosy_api::rotation::{GetRotation, KeyUser, KeyUsers, RotateKey, RotationStatus};
use argosy_model::catalog::{Kind, ObjectKey, ServiceKind, Spec, View, inherit};
use argosy_model::endpoints;

use super::object::write;
use crate::changes::build::DesiredSpec;
use crate::dto::{Action, Pinned};
use crate::request::dispatch::{Call, Route, change_route, route};
use crate::request::options::read_view;

/// Maximum number of partners in a response, and of accounts.
const MAX_USERS: usize = 2000;

pub(super) fn routes() -> Vec<Route> {
    vec![route(show), change_route(rotate).optimistic()]
}

async fn rotate(call: Call, request: RotateKey) -> Result<Changed<Planned>, Problem> {
    let key = ObjectKey::new(request.kind, &request.name);
    let desired = DesiredSpec::Action(Action::RotateKey(Box::new(request.options)));
    write(&call, key, desired, &request.write, request.dry_run).await
}

async fn show(call: Call, GetRotation { kind, name, read }: GetRotation) -> Result<RotationStatus, Problem> {
    let view = read_view(&call, &read).await?;
    // This can decode every account.
    let status = argosy_util::task::blocking(move || status(&view, &ObjectKey { kind, name })).await;
    status.map_err(|_| Problem::internal("failed to list the users of a key"))?
}

fn status(view: &View, key: &ObjectKey) -> Result<RotationStatus, Problem> {
    match view.object(key).map(|object| object.spec) {
        Some(Spec::HostKey(spec)) => {
            let mut status = describe(view, key, &spec);
            if spec.certificate.is_some() && spec.rotation.next.is_some_and(|next| next.certificate.is_none()) {
                let warning = "the new key has no host certificate; install one with `argosy service host-key set`";
                status.warnings.push(warning.to_owned());
            }
            Ok(status)
        }
        Some(Spec::Certificate(spec)) => Ok(describe(view, key, &spec)),
        Some(Spec::PgpKey(spec)) => Ok(describe(view, key, &spec)),
        _ => Err(Problem::not_found(key.kind, &key.name)),
    }
}

fn describe<T: Pinned>(view: &View, key: &ObjectKey, spec: &T) -> RotationStatus {
    let rotation = spec.rotation();
    let mut status = RotationStatus {
        revision: view.revision_of(key).unwrap_or_default(),
        current: spec.public(),
        next: rotation.next.as_deref().map(T::public),
        switch_at: rotation.switch_at,
        previous: rotation.previous.as_deref().map(T::public),
        users: users(view, key),
        announcement: None,
        warnings: Vec::new(),
    };

    status.announcement = announcement(view, key, T::NOUN, &status);
    if status
        .current
        .expires_at
        .zip(status.switch_at)
        .is_some_and(|(expiry, switch)| expiry < switch)
    {
        status
            .warnings
            .push(format!("the current {} expires before the switch", T::NOUN));
    }

    status
}

fn users(view: &View, key: &ObjectKey) -> KeyUsers {
    let mut users = KeyUsers::default();

    // The objects whose partners are concerned.
    let mut related = vec![key.clone()];
    for referrer in view.referrers(key) {
        if referrer.kind == Kind::Service {
            users.services.push(referrer.name.clone());
        } else if referrer.kind == Kind::Transfer {
            users.transfers.push(referrer.name.clone());
            related.extend(
                view.object(&referrer)
                    .iter()
                    .flat_map(|object| object.spec.references()),
            );
        }
        related.push(referrer);
    }

    let owners = related
        .iter()
        .filter_map(|key| view.partner_of(key.kind, key.name.as_str()));
    let mut partners = BTreeSet::from_iter(owners.map(|partner| partner.name.clone()));

    let services = Vec::from_iter(users.services.iter().filter_map(|name| view.services.get(name)));
    if services
        .iter()
        .any(|service| service.spec.kind == ServiceKind::Https && service.spec.http.as2)
    {
        partners.extend(view.partners_with_as2().map(|(partner, _)| partner.name.clone()));
    }

    if !services.is_empty() {
        for account in view.accounts.iter() {
            let groups = inherit::group_names(view, Some(account.clone()));
            if !endpoints::services(view, &account.name, &groups).any(|service| users.services.contains(&service.name))
            {
                continue;
            }
            if let Some(partner) = &account.spec.partner {
                partners.insert(partner.name().clone());
            } else if users.accounts.len() < MAX_USERS {
                users.accounts.push(KeyUser {
                    name: account.name.clone(),
                    contacts: Vec::from_iter(account.spec.email.clone()),
                });
            } else {
                users.omitted += 1;
            }
        }
    }

    users.omitted += partners.len().saturating_sub(MAX_USERS);
    for partner in partners
        .iter()
        .take(MAX_USERS)
        .filter_map(|name| view.partners.get(name))
    {
        users.partners.push(KeyUser {
            name: partner.name.clone(),
            contacts: partner
                .spec
                .contacts
                .iter()
                .map(|contact| contact.email.clone())
                .collect(),
        });
    }

    users
}

fn announcement(view: &View, key: &ObjectKey, noun: &str, status: &RotationStatus) -> Option<String> {
    status.next.as_ref().or(status.previous.as_ref())?;
    let old = status.previous.as_ref().unwrap_or(&status.current);
    let new = status.next.as_ref().unwrap_or(&status.current);

    let mut lines = vec![match status.switch_at {
        Some(time) => format!(
            "We will replace our {noun} on {}.",
            time.to_timestamp().strftime("%Y-%m-%d at %H:%M UTC")
        ),
        None if status.next.is_some() => format!("We will replace our {noun} soon."),
        None => format!("We have replaced our {noun}."),
    }];

    let mut advice = vec![if status.next.is_some() {
        "Please add the new one now, and keep the old one until then."
    } else {
        "Please install the new one, and remove the old one."
    }];
    if key.kind == Kind::HostKey && status.next.is_some() {
        advice.push("OpenSSH clients with UpdateHostKeys add it by themselves when they connect before then.");
    }
    if key.kind == Kind::PgpKey || view.referrers(key).any(|user| user.kind == Kind::Partner) {
        advice.push("You can already encrypt to the new one. Our signatures use it from the time of the change.");
    }
    advice.push("");
    lines.extend(advice.into_iter().map(str::to_owned));

    let services = status.users.services.iter().filter_map(|name| view.services.get(name));
    let urls = services.filter_map(|service| endpoints::web_url(view, &service.spec));
    lines.extend(urls.map(|url| format!("Server: {url}")));
    lines.push(format!("Old fingerprint: {}", old.fingerprint));
    lines.push(format!("New fingerprint: {}", new.fingerprint));
    lines.push(format!("\n{}", new.text.trim_end()));

    Some(lines.join("\n"))
}
