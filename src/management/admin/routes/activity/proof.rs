//! The proof of delivery: what the audit log says about one file, signed with a host key that partners already know.

use std::sync::Arc;

use argosy_api::files::{Delivery, GetProof, Proof, TrackedFile, TrackingState};
use argosy_api::{Problem, ProblemCode};
use argosy_crypto::host_key::sign;
use argosy_crypto::keys::line_fingerprint;
use argosy_events::partners::{PartnerFilter, PartnerRole, RelatedPartner};
use argosy_events::prose::format_time;
use argosy_events::tracking::Download;
use argosy_model::catalog::{HostKey, Kind, Object, ObjectKey, Secret, View};
use argosy_model::ids::Name;
use argosy_util::text::visible;

use super::events::record;
use super::file::{self, is_for};
use crate::request::dispatch::{Call, Route, route};

/// Keeps the signature from being valid for any other purpose.
const NAMESPACE: &str = "argosy-proof";

pub(super) fn routes() -> Vec<Route> {
    vec![route(issue)]
}

async fn issue(call: Call, GetProof { id, filter }: GetProof) -> Result<Proof, Problem> {
    let gaps = file::gaps(&call).await?;
    let found = file::find(&call, &id).await;
    record(&call, "file", &found);

    let view = call.node.view();
    let key = signing_key(&view).ok_or_else(|| {
        let problem = Problem::new(
            ProblemCode::PreconditionFailed,
            "the cluster has no host key to sign with",
        );
        problem.with_hint("run `argosy service host-key create main`")
    })?;

    let mut lines = statement(&view, &found?, filter.partner.as_ref())?;
    lines.extend(gaps.iter().map(|gap| line("Incomplete", gap)));
    lines.push(line("Issued", format_time(call.node.clock.now())));
    lines.push(line("Host key", line_fingerprint(&key.spec.public_key)));

    let settings = view.settings();
    let issuer = settings.organization.as_deref().or(settings.public_host.as_deref());
    let text = format!(
        "Proof of delivery from {}\n\n{}\n\n\
         The size and the hash are those of the file as we received it, before any step such as encryption. Where a file\n\
         became several, the last one is named.\n\n\
         To verify this page, save it as proof.txt and run these commands. The result must name the host key above, and\n\
         that must be the key of our SFTP server.\n\n  \
         sed -n '/^-----BEGIN/,$p' proof.txt > proof.sig\n  \
         sed '/^-----BEGIN/,$d' proof.txt | ssh-keygen -Y check-novalidate -n {NAMESPACE} -s proof.sig\n\n",
        visible(issuer.unwrap_or("Argosy")),
        lines.join("\n"),
    );

    let context = Secret::context(Kind::HostKey, &key.name);
    let private_key = call.node.unseal(&context, &key.spec.private_key.sealed).await;
    let signature = sign(&private_key.map_err(Problem::internal)?, NAMESPACE, text.as_bytes());
    Ok(Proof {
        text: text + &signature.map_err(Problem::internal)?,
    })
}

/// Prefers a key that a service presents, and then the algorithm that clients prefer.
fn signing_key(view: &View) -> Option<&Arc<Object<HostKey>>> {
    view.host_keys.values().min_by_key(|key| {
        let reference = ObjectKey::new(Kind::HostKey, &key.name);
        let is_unused = view.services.referring_to(&reference).next().is_none();
        (is_unused, key.spec.algorithm != "ssh-ed25519", key.id)
    })
}

/// A sender chooses the names in `value`, so they must not start a line.
fn line(label: &str, value: impl std::fmt::Display) -> String {
    format!("{:<14}{}", format!("{label}:"), visible(value))
}

/// Says whether `delivery` has reached its destination.
fn result(file: &TrackedFile, delivery: &Delivery) -> String {
    let Some(time) = delivery.delivered_at.map(format_time) else {
        return line("Delivered", format!("no ({})", delivery.state));
    };
    let takes_over = |next: &Delivery| delivery.target.as_ref() == Some(&next.source.location);

    // A reason remains where an administrator's rule has counted a delivery that was in doubt.
    let is_done = matches!(delivery.state, TrackingState::Delivered | TrackingState::Collected);
    match &delivery.reason {
        Some(doubt) if is_done && delivery.resend_given_up_at.is_none() => {
            line("Delivered", format!("not confirmed; sent {time} ({doubt})"))
        }
        _ if file.deliveries.iter().any(takes_over) => {
            line("Handed on", format!("{time}, to another of our transfers"))
        }
        _ => line("Delivered", time),
    }
}

/// The partner for which a proof is issued. The events determine its deliveries, because objects may have been deleted.
struct Party<'a> {
    view: &'a View,
    name: &'a Name,
    /// Selects no earlier partner of that name.
    filter: PartnerFilter,
}

impl<'a> Party<'a> {
    fn new(view: &'a View, name: &'a Name) -> Self {
        let filter = PartnerFilter::new(name.as_str(), view);
        Self { view, name, filter }
    }

    fn is(&self, partner: &RelatedPartner) -> bool {
        self.filter.matches(partner.id, partner.name.as_str())
    }

    fn has_received(&self, delivery: &Delivery) -> bool {
        let Some(recorded) = &delivery.partner else {
            return is_for(self.view, delivery, self.name);
        };
        // The outgoing folder of a partner need not be its own.
        if let Some(recipient) = delivery.recipient.as_ref().filter(|name| **name != recorded.name) {
            return recipient == self.name;
        }

        // The event of a transfer without a partner names the sender, who need not learn where its file went.
        let transfer = self.view.transfers.get(&delivery.transfer);
        let is_ours = transfer.is_some_and(|transfer| transfer.spec.partner.is_none());
        self.is(recorded)
            && (recorded.role == PartnerRole::Recipient || !is_ours || is_for(self.view, delivery, self.name))
    }

    fn has_made(&self, download: &Download) -> bool {
        match &download.partner {
            Some(partner) => self.is(partner),
            None => (self.view.partner_at(&download.location)).is_some_and(|owner| owner.name == *self.name),
        }
    }
}

/// Describes `file`, and its deliveries to `partner` or to all.
fn statement(view: &View, file: &TrackedFile, partner: Option<&Name>) -> Result<Vec<String>, Problem> {
    let is_sender = partner.is_none() || partner == file.from_partner.as_ref();
    let mut deliveries = Vec::from_iter(&file.deliveries);
    let mut downloads = Vec::from_iter(&file.downloads);

    if let Some(partner) = partner {
        let party = Party::new(view, partner);
        deliveries.retain(|delivery| party.has_received(delivery));
        downloads.retain(|download| party.has_made(download));

        if deliveries.is_empty() && downloads.is_empty() && !is_sender {
            let detail = format!("the file neither came from partner `{partner}` nor went to it");
            return Err(Problem::new(ProblemCode::NotFound, detail));
        }
    }

    let mut lines = vec![
        line("File", &file.name),
        line("Size", format!("{} bytes", file.size)),
        line("SHA-256", file.sha256.as_deref().unwrap_or("not recorded")),
        line("Tracking ID", &file.id),
    ];
    // One partner does not learn of another.
    if is_sender || file.from_partner.is_none() {
        lines.extend(file.sender.iter().map(|sender| line("Sender", sender)));
    }
    lines.push(line("Received", format_time(file.arrived_at)));
    if file.state == TrackingState::Rejected {
        lines.push(line("State", file.state));
    }

    for delivery in deliveries {
        lines.extend([String::new(), line("Destination", &delivery.destination)]);
        lines.extend(delivery.target.iter().map(|target| line("Stored as", target)));
        lines.push(result(file, delivery));

        for download in downloads.extract_if(.., |download| Some(&download.location) == delivery.target.as_ref()) {
            lines.push(line(
                "Collected",
                format!("{} by {}", format_time(download.time), download.account),
            ));
        }
    }

    lines.push(String::new());
    for download in downloads {
        let time = format_time(download.time);
        lines.push(line(
            "Collected",
            format!("{time} by {} from {}", download.account, download.location),
        ));
    }
    Ok(lines)
}
