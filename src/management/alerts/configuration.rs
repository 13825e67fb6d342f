//! Finds the partners whose configuration does not let them exchange files.

use std::collections::BTreeSet;
use std::time::Duration;

use argosy_api::partners::CheckResult;
use argosy_model::catalog::tables::alerts::{Alert, Cause};
use argosy_model::catalog::{Kind, ObjectKey};
use argosy_partners::health::Facts;
use argosy_partners::scope::Scopes;
use argosy_util::error::Message;

use crate::assess::Symptom;

/// The result of checking all partners.
#[derive(Default)]
pub struct Configuration {
    failures: Vec<Symptom>,
    /// The objects that could not be checked, such as an account outside its allowed hours.
    skipped: BTreeSet<ObjectKey>,
}

impl Configuration {
    /// Checks the enabled partners and their accounts. Takes time in proportion to their number.
    pub fn check(facts: &Facts) -> Self {
        let view = &facts.view;
        let enabled = view.partners.values().filter(|partner| partner.spec.enabled);
        let scopes = Scopes::find(view, enabled.map(|partner| partner.name.clone()).collect());
        let mut this = Self::default();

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
                    this.skipped.insert(subject);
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
        self.skipped.contains(&alert.subject)
    }
}
