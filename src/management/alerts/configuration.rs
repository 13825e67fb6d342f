//! Finds the partners whose configuration does not let them exchange files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_api::partners::CheckResult;
use argosy_model::catalog::tables::alerts::{Alert, Cause};
use argosy_model::catalog::{Kind, ObjectKey, View};
use argosy_model::ids::Name;
use argosy_partners::health::Facts;
use argosy_partners::scope::Scopes;
use argosy_util::error::Message;

use crate::assess::Symptom;

/// Compares the configurations. The revision also changes with the state of every job.
pub fn has_same_objects(before: &View, after: &View) -> bool {
    Kind::ALL.into_iter().all(|kind| before.changed(after, kind).is_empty())
}

/// Returns the partners whose objects have changed, or `None` if an object has changed that belongs to no partner.
pub fn changed_partners(before: &View, after: &View) -> Option<BTreeSet<Name>> {
    let mut partners = BTreeSet::new();

    for kind in Kind::ALL {
        for (name, _) in before.changed(after, kind) {
            let old = before.partner_of(kind, name.as_str());
            let new = after.partner_of(kind, name.as_str());
            if old.is_none() && new.is_none() {
                return None;
            }
            partners.extend(old.into_iter().chain(new).map(|partner| partner.name.clone()));
        }
    }

    Some(partners)
}

/// The result of checking all partners.
#[derive(Clone, Default)]
pub struct Configuration {
    failures: Vec<Symptom>,
    /// The objects that could not be checked, such as an account outside its allowed hours, each with its partner.
    skipped: BTreeMap<ObjectKey, Name>,
}

impl Configuration {
    /// Replaces the results for `partners`, of which it checks the enabled ones. Takes time in proportion to their number.
    pub fn check(&self, facts: &Facts, partners: &BTreeSet<Name>) -> Self {
        let mut this = self.clone();
        this.failures
            .retain(|failure| failure.partner.as_ref().is_none_or(|name| !partners.contains(name)));
        this.skipped.retain(|_, name| !partners.contains(&*name));

        let view = &facts.view;
        let existing = partners.iter().filter_map(|name| view.partners.get(name));
        let enabled = existing.filter(|partner| partner.spec.enabled);
        let scopes = Scopes::find(view, enabled.map(|partner| partner.name.clone()).collect());

        for (name, scope) in &scopes.by_partner {
            let Some(partner) = view.partners.get(name) else {
                continue;
            };

            for check in facts.check_setup(partner, scope) {
                let subject = match check.object.known() {
                    Some(key) if matches!(key.kind, Kind::Account | Kind::Partner) => key.clone(),
                    _ => continue,
                };

                if check.result == CheckResult::Skipped {
                    this.skipped.insert(subject, name.clone());
                } else if check.result == CheckResult::Failed {
                    let detail = Message {
                        detail: check.detail,
                        hint: check.hint,
                    };
                    this.failures.push(Symptom {
                        partner: Some(name.clone()),
                        ..Symptom::new(Cause::Misconfigured, subject, detail)
                    });
                }
            }
        }

        this
    }

    /// Returns the failures. They need a person after `delay`, because a partner is often set up in several steps.
    pub fn symptoms(&self, delay: Duration) -> Vec<Symptom> {
        let delayed = |failure: &Symptom| Symptom {
            delay: Some(delay),
            ..failure.clone()
        };
        self.failures.iter().map(delayed).collect()
    }

    /// Returns whether the subject of `alert` could not be checked.
    pub fn is_unobserved(&self, alert: &Alert) -> bool {
        self.skipped.contains_key(&alert.subject)
    }
}
