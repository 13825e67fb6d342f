//! Resolves the groups that an account inherits, in order of precedence.
//!
//! The `access` module derives permissions from them.

use std::sync::Arc;

use super::limits::MAX_INHERITED;
use super::{
    Account, AllowList, Group, Network, Object, PasswordRules, Ref, RequiredAuth, Restrictions, SETTINGS_NAME, View,
};
use crate::ids::Name;

/// More than [`MAX_INHERITED`] groups are inherited. The caller must deny access, because one of the
/// omitted ones could contain a denial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InheritanceLimitError;

/// Returns the groups of `account` without duplicates: its direct groups in the order listed, then their ancestors,
/// breadth first. Does not allocate if the account has no groups.
pub fn groups<'a>(view: &'a View, account: &Account) -> Result<Vec<&'a Arc<Object<Group>>>, InheritanceLimitError> {
    groups_from(view, account.groups.iter())
}

/// Returns the `direct` groups and their ancestors, like [`groups`].
pub fn groups_from<'a, 'n>(
    view: &'a View,
    direct: impl Iterator<Item = &'n Ref<Group>>,
) -> Result<Vec<&'a Arc<Object<Group>>>, InheritanceLimitError> {
    let mut found: Vec<&'a Arc<Object<Group>>> = Vec::new();

    let add = |found: &mut Vec<&'a Arc<Object<Group>>>, name: &Name| {
        // The catalog enforces referential integrity, so a group can be missing only if it was just deleted along
        // with its referrer.
        let Some(group) = view.groups.get(name) else {
            return Ok(());
        };
        if found.iter().any(|known| Arc::ptr_eq(known, group)) {
            return Ok(());
        }
        if found.len() >= MAX_INHERITED {
            return Err(InheritanceLimitError);
        }

        found.push(group);
        Ok(())
    };

    for name in direct {
        add(&mut found, name)?;
    }

    let mut next = 0;
    while let Some(group) = found.get(next).copied() {
        for name in &group.spec.groups {
            add(&mut found, name)?;
        }
        next += 1;
    }

    Ok(found)
}

/// Iterates over the direct and inherited groups of `account`. An account that has too many is denied all access.
fn inherited<'a>(view: &'a View, account: &Account) -> impl Iterator<Item = &'a Arc<Object<Group>>> + use<'a> {
    groups(view, account).into_iter().flatten()
}

/// The rules for logins and files that an account or one of its groups sets. All of them apply.
#[derive(Debug, Clone, Copy)]
pub struct RuleSet<'a> {
    /// The group, or `None` for the account itself.
    pub group: Option<&'a Name>,
    /// The networks from which logins are allowed.
    pub allowed_networks: &'a AllowList<Network>,
    /// The credentials that a login needs.
    pub required_auth: RequiredAuth,
    /// File names, sizes, hours and rates.
    pub restrictions: &'a Restrictions,
}

/// Iterates over the rules of `account`, and then over those of its groups.
pub fn rule_sets<'a>(view: &'a View, account: &'a Account) -> impl Iterator<Item = RuleSet<'a>> {
    let own = RuleSet {
        group: None,
        allowed_networks: &account.allowed_networks,
        required_auth: account.required_auth,
        restrictions: &account.restrictions,
    };
    std::iter::once(own).chain(inherited(view, account).map(|group| RuleSet {
        group: Some(&group.name),
        allowed_networks: &group.spec.allowed_networks,
        required_auth: group.spec.required_auth,
        restrictions: &group.spec.restrictions,
    }))
}

/// Returns the credentials that `account` and its groups require together.
pub fn required_auth(view: &View, account: &Account) -> RequiredAuth {
    rule_sets(view, account).fold(RequiredAuth::Any, |all, rules| match (all, rules.required_auth) {
        (RequiredAuth::Any, only) | (only, RequiredAuth::Any) => only,
        (first, second) if first == second => first,
        _ => RequiredAuth::PasswordAndKey,
    })
}

/// Returns the strictest of the password rules of the settings and of the groups of `account`.
pub fn password_rules(view: &View, account: &Account) -> PasswordRules {
    let settings = view.settings.get(SETTINGS_NAME);
    let base = settings
        .map(|settings| settings.spec.passwords.clone())
        .unwrap_or_default();
    inherited(view, account)
        .map(|group| &group.spec.passwords)
        .fold(base, |rules, group| PasswordRules {
            min_length: rules.min_length.max(group.min_length.unwrap_or(0)),
            min_entropy: rules.min_entropy,
            max_age: rules.max_age.into_iter().chain(group.max_age).min(),
            history_count: rules.history_count.max(group.history_count.unwrap_or(0)),
        })
}

/// Returns the names of the direct and inherited groups of `account`, for events.
pub fn group_names(view: &View, account: Option<Arc<Object<Account>>>) -> Vec<Name> {
    let found = account.and_then(|account| groups(view, &account.spec).ok());
    found.into_iter().flatten().map(|group| group.name.clone()).collect()
}

/// Returns whether `account` is within the inheritance limit.
///
/// The state machine rejects changes that exceed the limit. As a safeguard, authorization also denies such an account.
pub fn is_within_limit(view: &View, account: &Account) -> bool {
    groups(view, account).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::UnixMillis;

    fn name(text: &str) -> Name {
        Name::parse(text).unwrap()
    }

    fn view(groups: &[(&str, &[&str])]) -> View {
        let mut view = View::default();
        for (group, parents) in groups {
            let spec = Group {
                groups: parents.iter().map(|parent| name(parent).into()).collect(),
                ..Group::default()
            };
            let object = Object {
                name: name(group),
                spec,
                revision: 1,
                id: Default::default(),
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            };
            view.groups.insert(name(group), Arc::new(object));
        }
        view
    }

    fn member_of(names: &[&str]) -> Account {
        Account {
            groups: names.iter().map(|group| name(group).into()).collect(),
            ..Account::default()
        }
    }

    #[test]
    fn groups_are_breadth_first_in_listed_order() {
        let view = view(&[
            ("a", &["c", "d"]),
            ("b", &["c", "e"]),
            ("c", &["a"]),
            ("d", &[]),
            ("e", &[]),
        ]);
        let found = groups(&view, &member_of(&["b", "a"])).unwrap();
        let names: Vec<&str> = found.iter().map(|group| group.name.as_str()).collect();
        assert_eq!(names, ["b", "a", "c", "e", "d"]);
        assert!(groups(&view, &member_of(&[])).unwrap().is_empty());
    }

    #[test]
    fn inheritance_limit_is_inclusive() {
        let names: Vec<String> = (0..=MAX_INHERITED).map(|number| format!("g{number}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let rows: Vec<(&str, &[&str])> = names.iter().map(|name| (*name, &[][..])).collect();
        let view = view(&rows);
        assert!(is_within_limit(&view, &member_of(&names[..MAX_INHERITED])));
        assert!(!is_within_limit(&view, &member_of(&names)));
    }
}
