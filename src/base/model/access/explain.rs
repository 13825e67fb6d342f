//! Names the rule behind a decision, for administrators.

use super::{Access, Decision, EffectiveMount, FileFilterError, evaluate_tier};
use crate::catalog::{Grant, GrantScope, Kind, Mount, ObjectKey, Operation};
use crate::ids::Name;
use crate::path::VirtualPath;

/// A decision, and the rule that made it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// Whether the operation is allowed.
    pub allowed: bool,
    /// The rule, as a sentence without a final period.
    pub rule: String,
    /// The object that has the rule, or that would need one.
    pub object: ObjectKey,
}

impl Access {
    /// Returns the result of [`decide`](Self::decide) together with the rule that it follows from.
    pub fn explain(&self, operation: Operation, path: &VirtualPath) -> Explanation {
        let decision = self.decide(operation, path);
        let allowed = decision == Decision::Allow;
        let name = operation.as_str();

        let (effective, match_path) = self.locate(path);
        let mut object = key(Kind::Account, &self.account.name);

        let rule = match effective {
            _ if decision == Decision::OutsideTokenScope => "the token's scope does not include it".to_owned(),
            None => format!("no home or mount of the account contains {path}"),
            Some(_) if !self.is_valid => "the account inherits from too many groups".to_owned(),
            Some(EffectiveMount { mount, .. }) if self.is_read_only_for(mount, operation) => {
                object = key(Kind::Storage, mount.storage.name());
                format!("{object} is read-only")
            }
            Some(EffectiveMount { mount, .. }) if self.breaks_route(mount, operation, path) => {
                "a partner's folders keep their layout, and take only uploads that a transfer sends".to_owned()
            }
            Some(effective) => {
                let covers = |scope: &GrantScope, denies| match_path.is_covered_by(scope, denies);
                // The deciding tier is the first with a grant that applies, so its grants are found first.
                let grants = self.account_grants(effective).chain(self.group_grants(effective));
                let mut grants = grants.chain(effective.whole_home_grants());
                match grants.find(|grant| evaluate_tier([*grant].into_iter(), operation, covers) == Some(allowed)) {
                    Some(grant) => {
                        object = self.owner_of(grant).unwrap_or(object);
                        let verb = if allowed { "allows" } else { "denies" };
                        let scope = match &grant.scope {
                            GrantScope::Below(path) => format!("in {path}"),
                            GrantScope::Matching(pattern) => format!("on paths that match `{}`", pattern.source()),
                        };
                        format!("a grant of {object} {verb} `{name}` {scope}")
                    }
                    None => format!("no grant of the account or its groups allows `{name}` on {path}"),
                }
            }
        };

        Explanation { allowed, rule, object }
    }

    /// Returns the account, group or service whose file filters reject the name of `path`, and the reason.
    pub fn rejecting_filter(&self, service: &Name, path: &VirtualPath) -> Option<(ObjectKey, FileFilterError)> {
        let groups = self.groups.iter().map(|group| key(Kind::Group, &group.name));
        let owners = [key(Kind::Account, &self.account.name)]
            .into_iter()
            .chain(groups)
            .chain([key(Kind::Service, service)]);
        let mut filters = owners.zip(self.restrictions(service));
        filters.find_map(|(owner, filters)| Some((owner, self.check_filters_of([filters].into_iter(), path).err()?)))
    }

    /// Returns the group that has `grant`, or `None` if it is the account's own.
    fn owner_of(&self, grant: &Grant) -> Option<ObjectKey> {
        let has = |grants: &[Grant]| grants.iter().any(|other| std::ptr::eq(other, grant));
        let mount_has = |mount: &Mount| has(&mount.grants);
        let mut groups = self.groups.iter();
        let group = groups.find(|group| has(&group.spec.grants) || group.spec.mounts.iter().any(mount_has))?;
        Some(key(Kind::Group, &group.name))
    }
}

fn key(kind: Kind, name: &Name) -> ObjectKey {
    let name = name.clone();
    ObjectKey { kind, name }
}
