//! The metrics that have the label `partner`.

use std::collections::BTreeMap;

use argosy_model::catalog::{ObjectId, ObjectMap, Partner, View};
use argosy_model::ids::Name;
use parking_lot::Mutex;

use super::PartnerRole;
use crate::metrics::{OVERFLOW_LABEL, Samples};
use crate::{Attribution, Event, EventOutcome, FileVerb};

/// Maximum number of partners that have their own series. The oldest partners get them.
const MAX_PARTNER_LABELS: usize = 500;
/// Maximum number of those that belong to one tenant.
pub(super) const MAX_PARTNER_LABELS_PER_TENANT: usize = 100;

/// What an event counts as. Sizes are in bytes.
#[derive(Clone, Copy)]
enum Activity {
    Received(u64),
    Sent(u64),
    Failed,
    Late,
    FailedLogin,
}

#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    files_in: f64,
    bytes_in: f64,
    files_out: f64,
    bytes_out: f64,
    failed: f64,
    late: f64,
    failed_logins: f64,
}

impl Totals {
    fn add(&mut self, activity: Activity) {
        match activity {
            Activity::Received(size) => {
                self.files_in += 1.0;
                self.bytes_in += size as f64;
            }
            Activity::Sent(size) => {
                self.files_out += 1.0;
                self.bytes_out += size as f64;
            }
            Activity::Failed => self.failed += 1.0,
            Activity::Late => self.late += 1.0,
            Activity::FailedLogin => self.failed_logins += 1.0,
        }
    }

    fn report(&self, partner: &str, samples: &mut Samples) {
        for (direction, files, bytes) in [
            ("in", self.files_in, self.bytes_in),
            ("out", self.files_out, self.bytes_out),
        ] {
            samples.counter(
                "argosy_partner_files_total",
                "Files that a partner sent or that were pulled from it (in), and that it downloaded or that were \
                 delivered to it (out).",
                &[("direction", direction), ("partner", partner)],
                files,
            );
            samples.counter(
                "argosy_partner_bytes_total",
                "Bytes in the files from (in) and to (out) a partner.",
                &[("direction", direction), ("partner", partner)],
                bytes,
            );
        }

        samples.counter(
            "argosy_partner_failed_files_total",
            "Failed uploads and rejected AS2 messages of a partner, and its files that a transfer gave up on.",
            &[("partner", partner)],
            self.failed,
        );
        samples.counter(
            "argosy_partner_missed_deadlines_total",
            "Due times at which the expected files of a partner had not arrived.",
            &[("partner", partner)],
            self.late,
        );
        samples.counter(
            "argosy_partner_failed_logins_total",
            "Failed logins of the accounts of a partner.",
            &[("partner", partner)],
            self.failed_logins,
        );
    }
}

#[derive(Debug, Clone, Default)]
struct Series {
    /// The revision of the latest view.
    revision: Option<u64>,
    /// The partners from which `labeled` was chosen.
    partners: ObjectMap<Partner>,
    labeled: BTreeMap<ObjectId, (Name, Totals)>,
    overflow: Option<Totals>,
}

impl Series {
    /// Chooses the partners that have their own series, in the same way on every node.
    fn update(&mut self, view: &View) {
        if self.revision >= Some(view.revision) {
            return;
        }
        self.revision = Some(view.revision);

        if self.partners.ptr_eq(&view.partners) {
            return;
        }
        self.partners = view.partners.clone();

        let previous = std::mem::take(&mut self.labeled);
        let mut partners = Vec::from_iter(view.partners.values());
        partners.sort_unstable_by_key(|partner| partner.id);
        let mut used = BTreeMap::<Option<&Name>, usize>::new();
        for partner in partners {
            let tenant = partner.spec.tenant.as_deref();
            let count = used.entry(tenant).or_default();
            *count += 1;
            let has_share = tenant.is_none() || *count <= MAX_PARTNER_LABELS_PER_TENANT;
            if has_share && self.labeled.len() < MAX_PARTNER_LABELS {
                let totals = previous.get(&partner.id).map(|(_, totals)| *totals).unwrap_or_default();
                self.labeled.insert(partner.id, (partner.name.clone(), totals));
            } else {
                self.overflow.get_or_insert_default();
            }
        }
    }

    fn add(&mut self, partner: ObjectId, activity: Activity) {
        let own = self.labeled.get_mut(&partner).map(|(_, totals)| totals);
        if let Some(totals) = own.or(self.overflow.as_mut()) {
            totals.add(activity);
        }
    }
}

/// Returns what `event` counts as, and for which partners.
fn activity(event: &Event, attribution: &Attribution, view: &View) -> Option<(Activity, Vec<ObjectId>)> {
    let main = |activity: Activity| Some((activity, vec![attribution.partner_id?]));
    let in_role = |activity: Activity, role: PartnerRole| Some((activity, vec![attribution.partner_in_role(role)?.id]));

    match event {
        Event::FileOperation(operation) if operation.is_complete_download() => main(Activity::Sent(operation.bytes)),
        Event::FileOperation(operation) => match (operation.verb, &operation.outcome) {
            (_, EventOutcome::Success) if operation.is_published_upload() && !operation.details.copied => {
                main(Activity::Received(operation.details.size.unwrap_or(operation.bytes)))
            }
            (FileVerb::UploadAborted, EventOutcome::Failed(..)) => main(Activity::Failed),
            // Only an upload has a tracking ID before its file is open.
            (FileVerb::OpenFailed, _) if operation.details.tracking.is_some() => main(Activity::Failed),
            _ => None,
        },
        Event::As2Received {
            size, repeated: false, ..
        } => in_role(Activity::Received(*size), PartnerRole::Sender),
        Event::FileFound { file } => in_role(Activity::Received(file.size), PartnerRole::Sender),
        Event::TransferDelivered { file } if !file.marker => {
            // A file in a home counts when the partner downloads it.
            let storage = view.storages.get(file.target_storage.as_ref()?);
            if storage.is_some_and(|storage| storage.spec.partner.is_none()) {
                return None;
            }
            in_role(Activity::Sent(file.size), PartnerRole::Recipient)
        }
        Event::TransferFailed { .. } => {
            let partners = attribution.partners().into_iter().map(|partner| partner.id);
            Some((Activity::Failed, partners.collect()))
        }
        Event::As2Rejected { .. } => main(Activity::Failed),
        Event::DeadlineMissed { .. } => main(Activity::Late),
        Event::LoginFailed { .. } => main(Activity::FailedLogin),
        _ => None,
    }
}

/// Counts the activity of each partner on this node. A partner's series start at zero, and end with its deletion.
#[derive(Debug, Default)]
pub(crate) struct PartnerCounters(Mutex<Series>);

impl PartnerCounters {
    pub fn count(&self, event: &Event, attribution: &Attribution, view: &View) {
        if view.partners.is_empty() {
            return;
        }
        let Some((activity, partners)) = activity(event, attribution, view) else {
            return;
        };
        let mut series = self.0.lock();
        series.update(view);
        for partner in partners {
            series.add(partner, activity);
        }
    }

    pub fn report(&self, view: &View, samples: &mut Samples) {
        let series = {
            let mut series = self.0.lock();
            series.update(view);
            series.clone()
        };
        for (name, totals) in series.labeled.values() {
            totals.report(name.as_str(), samples);
        }
        if let Some(totals) = &series.overflow {
            totals.report(OVERFLOW_LABEL, samples);
        }
    }
}
