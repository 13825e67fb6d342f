//! Turns what has been observed into changes to the table of alerts. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_model::catalog::tables::alerts::{Alert, AlertFile, AlertOp, AlertState, Cause};
use argosy_model::catalog::{ObjectId, ObjectKey, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::error::Message;
use argosy_util::text::excerpt;

/// How long a file may be in trouble before it is shown as waiting. Most clients rename or retry within this time.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// Maximum number of files and of transfers that an alert names.
const MAX_NAMED: usize = 10;
/// Maximum length of the path of a file that an alert names.
const MAX_PATH_BYTES: usize = 1024;
/// Maximum length of an error and of its hint.
const MAX_DETAIL_CHARS: usize = 600;

/// One sign that files do not move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Symptom {
    /// What is wrong.
    pub cause: Cause,
    /// The object at which it is wrong.
    pub subject: ObjectKey,
    /// The partner whose file or server it concerns.
    pub partner: Option<Name>,
    /// The transfer that has reported it.
    pub transfer: Option<Name>,
    /// When it happened, which must be the same whenever it is observed. `None` for a condition, such as an outage.
    pub time: Option<UnixMillis>,
    /// How long after that it needs a person. `None` if time alone never has that effect, as for a file that is being retried.
    pub delay: Option<Duration>,
    /// The error.
    pub detail: Message,
    /// The next attempt, if that is not soon.
    pub retry_at: Option<UnixMillis>,
    /// The file, if it is about one.
    pub file: Option<AlertFile>,
    /// The number of files that it stands for.
    pub count: u64,
}

impl Symptom {
    /// Returns a condition that needs a person at once, and is about no file.
    pub fn new(cause: Cause, subject: ObjectKey, detail: Message) -> Self {
        Self {
            cause,
            subject,
            partner: None,
            transfer: None,
            time: None,
            delay: Some(Duration::ZERO),
            detail,
            retry_at: None,
            file: None,
            count: 0,
        }
    }
}

/// Returns the changes that make the alerts of `view` agree with `symptoms`, by the ID of each alert.
///
/// An alert for which `is_unobserved` holds does not end, because whatever reported it could not be asked. A disabled
/// partner has no alerts.
pub fn assess(
    view: &View,
    symptoms: Vec<Symptom>,
    is_unobserved: impl Fn(&Alert) -> bool,
    now: UnixMillis,
) -> BTreeMap<String, AlertOp> {
    let mut groups = BTreeMap::<String, (ObjectId, Vec<Symptom>)>::new();
    for symptom in symptoms {
        if let Some(subject) = view.id_of(&symptom.subject)
            && is_in_use(view, &symptom.subject, symptom.partner.as_ref())
        {
            let id = Alert::id_of(symptom.cause, subject, symptom.partner.as_ref());
            groups.entry(id).or_insert((subject, Vec::new())).1.push(symptom);
        }
    }

    let mut changes = BTreeMap::new();
    for (id, known) in view.operational.alerts.iter() {
        let has_subject = view.id_of(&known.subject) == Some(known.subject_id);
        let is_current = has_subject && is_in_use(view, &known.subject, known.partner.as_ref());
        let is_kept = groups.contains_key(id) || is_current && is_unobserved(known);
        if !is_kept {
            changes.insert(id.clone(), AlertOp::End);
        }
    }

    for (id, (subject, symptoms)) in groups {
        let known = view.operational.alerts.get(&id).map(|known| known.as_ref());
        if let Some(alert) = combine(subject, symptoms, known, now)
            && known != Some(&alert)
        {
            changes.insert(id, AlertOp::Put(Box::new(alert)));
        }
    }

    changes
}

/// Returns whether `partner` exists, and neither it nor the partner of `subject` is disabled.
fn is_in_use(view: &View, subject: &ObjectKey, partner: Option<&Name>) -> bool {
    let is_enabled = |name: &Name| view.partners.get(name).is_some_and(|partner| partner.spec.enabled);
    partner.is_none_or(is_enabled) && view.disabled_partner_of(subject.kind, &subject.name).is_none()
}

/// Returns the alert for the symptoms of one ID, or `None` if they give no reason to create or change it.
fn combine(subject_id: ObjectId, mut symptoms: Vec<Symptom>, known: Option<&Alert>, now: UnixMillis) -> Option<Alert> {
    let ongoing = known.filter(|known| known.state() != AlertState::Dismissed);

    // A condition has no time of its own. After a dismissal, it begins again when it affects further files.
    let conditions = symptoms.iter().filter(|symptom| symptom.time.is_none());
    let affected: u64 = conditions.map(|symptom| symptom.count).sum();
    let start = match known {
        Some(known) if ongoing.is_some() || affected <= known.count => known.since,
        _ => now,
    };
    let time = |symptom: &Symptom| symptom.time.unwrap_or(start);

    // An alert that has opened again returns to its dismissal when only the dismissed files are left.
    let dismissed_until = known.and_then(|known| known.dismissed_until);
    let is_new = |symptom: &Symptom| Some(time(symptom)) > dismissed_until;
    let has_new = symptoms.iter().any(is_new);
    if has_new {
        symptoms.retain(is_new);
    } else if ongoing.is_none() {
        return None;
    }

    let new = symptoms.iter().filter(|symptom| is_new(symptom));
    let opens_at = new.filter_map(|symptom| Some(time(symptom) + symptom.delay?)).min();
    let is_due = opens_at.is_some_and(|time| time <= now);

    let has_settled = |symptom: &Symptom| symptom.time.is_none_or(|time| time + SETTLE_TIME <= now);
    if ongoing.is_none() && !is_due && !symptoms.iter().any(has_settled) {
        return None;
    }

    // The first one describes the alert: of the most urgent cause, the latest that needs a person.
    symptoms.sort_by_key(|symptom| (symptom.cause, symptom.delay.is_none(), std::cmp::Reverse(time(symptom))));
    let first = symptoms.first()?;
    let times = || symptoms.iter().map(time);

    let transfers = BTreeSet::from_iter(symptoms.iter().filter_map(|symptom| symptom.transfer.clone()));
    let files = symptoms.iter().filter_map(|symptom| symptom.file.clone());
    let files = files.filter(|file| file.location.path.as_bytes().len() <= MAX_PATH_BYTES);
    let has_opened = is_due || has_new && ongoing.is_some_and(|known| known.has_opened);

    Some(Alert {
        cause: first.cause,
        subject: first.subject.clone(),
        subject_id,
        partner: first.partner.clone(),
        transfers: transfers.into_iter().take(MAX_NAMED).collect(),
        since: times().chain(ongoing.map(|known| known.since)).min()?,
        latest: times().max()?,
        opens_at: if has_opened { None } else { opens_at },
        has_opened,
        dismissed_until,
        detail: Message {
            detail: excerpt(&first.detail.detail, MAX_DETAIL_CHARS),
            hint: first.detail.hint.as_ref().map(|hint| excerpt(hint, MAX_DETAIL_CHARS)),
        },
        retry_at: first.retry_at,
        count: symptoms.iter().map(|symptom| symptom.count).sum(),
        files: files.take(MAX_NAMED).collect(),
    })
}
