//! The rules that keep the archive of a partner: its legal holds and its period.

use argosy_model::catalog::{AdminRole, Command, Denial, Kind, Partner, Rejection, View, Violation, actor_rights};

use crate::apply::Touched;

/// Checks that only an owner changes a hold or shortens a period, and that no partner is deleted while it has one.
pub(crate) fn check(before: &View, next: &View, command: &Command, touched: &Touched) -> Result<(), Rejection> {
    for key in touched.keys().filter(|key| key.kind == Kind::Partner) {
        let old = before.partners.get(&key.name);
        let new = next.partners.get(&key.name);
        let old_holds = old.map_or(&[][..], |old| &old.spec.legal_holds);
        let partner = key.name.clone();

        if !old_holds.is_empty() && old.map(|old| old.id) != new.map(|new| new.id) {
            return Err(Violation::LegalHold { partner }.into());
        }

        let period =
            |view: &View, partner: &Partner| partner.archive_period.unwrap_or(view.settings().archive_period).0;
        let is_shortened = new.is_some_and(|new| {
            let earlier = old.map_or(next.settings().archive_period.0, |old| period(next, &old.spec));
            period(next, &new.spec) < earlier
        });
        if (is_shortened || old_holds != new.map_or(&[][..], |new| &new.spec.legal_holds))
            && actor_rights(before, &command.actor, command.at)?.role < AdminRole::Owner
        {
            return Err(Denial::HoldByOperator { partner }.into());
        }
    }
    Ok(())
}
