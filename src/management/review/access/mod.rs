//! Compares what users may do in two views, and describes the difference in words.

mod safeguards;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_api::changes::{AccessChange, AccessReview, Effect, FolderChange};
use argosy_api::findings::FindingCode as Code;
use argosy_api::{Problem, ProblemCode, field};
use argosy_model::access::Access;
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::inherit::RuleSet;
use argosy_model::catalog::tables::shares::SharePolicy;
use argosy_model::catalog::{
    Account, AllowList, GrantScope, Hours, IdentityProvider, Kind, Network, Object, ObjectKey, Operation, Operations,
    Pattern, RequiredAuth, Restrictions, Rights, StaticDefault, StoragePath, TenantSet, USERNAME_PLACEHOLDER, View,
    inherit,
};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::ExternalIdentity;
use argosy_model::ids::Name;
use argosy_model::path::{VirtualPath, fold_case_fragment};
use argosy_util::text::enumerate;
use serde_json::json;

use crate::findings::{Subject, bounded};
use crate::mounts::others_in;
use crate::report::Report;

/// Maximum size of the effects of a change on access, in bytes of JSON. A larger review is refused, never shortened.
const MAX_REVIEW_BYTES: usize = 16 << 20;

impl Report<'_> {
    /// Compares what users may do, and reports what they lose and gain.
    pub fn access(&mut self) -> Result<AccessReview, Problem> {
        let mut comparison = compare([self.before, self.after], &self.change.keys);
        let losses = std::mem::take(&mut comparison.losses);
        let review = comparison.finish()?;

        for ((code, loss), users) in losses {
            let subjects = Vec::from_iter(users.into_iter().map(|user| match user {
                Affected::Account(name) => self.subject(Kind::Account, &name),
                Affected::Other(words) => Subject::phrase(words),
            }));
            self.say(code, subjects, loss);
        }

        for change in review.changes.iter().filter(|change| widens(&change.effects)) {
            let gains = change.effects.iter().filter(|effect| effect.widens);
            let gains = bounded(gains.map(|effect| effect.text.as_str()));

            let account = |user: &String| {
                Name::parse(user)
                    .ok()
                    .filter(|name| self.after.accounts.contains_key(name))
            };
            let subjects = Vec::from_iter(change.users.iter().map(|user| match account(user) {
                Some(name) => self.subject(Kind::Account, &name),
                None => Subject::phrase(user),
            }));
            self.findings
                .add(Code::WiderAccess, None, subjects, format!(": {gains}"));
        }

        Ok(review)
    }
}

/// The loss of a user who is disabled or deleted.
pub const NO_LOGIN: &str = "no longer be able to log in";

/// Who loses something.
enum Affected {
    /// The name of a local account.
    Account(Name),
    /// Other users, in words.
    Other(String),
}

/// The differences that have been found.
#[derive(Default)]
struct Comparison {
    /// What stops working, as it follows "will", and for whom.
    losses: BTreeMap<(Code, String), Vec<Affected>>,
    /// The number of local accounts whose access changes.
    accounts: usize,
    /// Each change, without its users, and those whom it affects.
    users: BTreeMap<AccessChange, Vec<String>>,
    /// The size of `users` as JSON.
    bytes: usize,
}

impl Comparison {
    fn is_too_large(&self) -> bool {
        self.bytes > MAX_REVIEW_BYTES
    }

    fn add(&mut self, change: AccessChange, user: String) {
        if change.effects.is_empty() || self.is_too_large() {
            return;
        }
        if !self.users.contains_key(&change) {
            self.bytes += json!(change).to_string().len();
        }
        self.bytes += user.len();
        self.users.entry(change).or_default().push(user);
    }

    fn finish(self) -> Result<AccessReview, Problem> {
        if self.is_too_large() {
            let detail = "the change has too many different effects on access to be reviewed";
            return Err(Problem::new(ProblemCode::TooLarge, detail).with_hint("split it into smaller changes"));
        }
        let entries = self.users.into_iter();
        let mut changes = Vec::from_iter(entries.map(|(change, users)| AccessChange { users, ..change }));
        // Sort the changes so that an exception is not overlooked behind what happens to many.
        changes.sort_by_cached_key(|change| {
            (
                !widens(&change.effects),
                change.users.len(),
                change.users.first().cloned(),
            )
        });
        Ok(AccessReview {
            accounts: self.accounts,
            widens: changes.iter().any(|change| widens(&change.effects)),
            changes,
        })
    }
}

/// Compares two views that differ only in the objects `changed`.
fn compare(views: [&Arc<View>; 2], changed: &[ObjectKey]) -> Comparison {
    let mut review = Comparison::default();

    let named = |kind| {
        BTreeSet::from_iter(
            changed
                .iter()
                .filter(|key| key.kind == kind)
                .map(|key| key.name.as_str()),
        )
    };
    let is_shared = changed.iter().any(|key| concerns_all_users(views, key));
    let candidates = |kind| {
        let mut names = named(kind);
        names.extend(views[1].objects(kind).names(None).take_while(|_| is_shared));
        names
    };

    for key in changed.iter().filter(|key| key.kind != Kind::Account) {
        let mut change = Difference::default();
        change.safeguards(views, key);
        if key.kind == Kind::ApiToken {
            change.role(views.map(|view| {
                let token = &view.api_tokens.get(&key.name)?.spec;
                let administrator = &view.administrators.get(token.administrator.name())?.spec;
                Some(administrator.rights().limited_to(&token.tenants))
            }));
            change.add_to(&mut review, format!("API token {}", key.name));
            continue;
        }
        change.add_to(&mut review, format!("{} {}", key.kind, key.name));
    }

    for name in named(Kind::Administrator) {
        let mut change = Difference::default();
        change.role(views.map(|view| {
            view.administrators
                .get(name)
                .filter(|object| object.spec.enabled)
                .map(|object| object.spec.rights())
        }));
        change.add_to(&mut review, format!("administrator {name}"));
    }

    for name in candidates(Kind::IdentityProvider) {
        compare_provider(&mut review, views, name);
    }

    let edited = named(Kind::Account);
    let partners = changed.iter().filter(|key| key.kind == Kind::Partner);
    let members = Vec::from_iter(partners.flat_map(|key| views[1].objects(Kind::Account).names_of_partner(&key.name)));
    let members = BTreeSet::from_iter(members.iter().map(Name::as_str));
    let mut accounts = members.clone();
    for name in candidates(Kind::Account) {
        accounts.insert(name);
    }

    for name in accounts {
        if review.is_too_large() {
            break;
        }
        let users = views.map(|view| Some(User::new(view, view.accounts.get(name)?, None)));
        let mut change = Difference {
            placeholder_for: (!edited.contains(name) && !members.contains(name)).then_some(name),
            is_account: true,
            is_initial: matches!(&users, [None, Some(new)] if !new.reaches_others(name, views[0])),
            ..Difference::default()
        };

        change.users(users);
        if edited.contains(name)
            && let Ok(name) = Name::parse(name)
        {
            change.safeguards(
                views,
                &ObjectKey {
                    kind: Kind::Account,
                    name,
                },
            );
        }

        review.accounts += usize::from(!change.effects.is_empty());
        change.add_to(&mut review, name.to_owned());
    }

    review
}

/// Returns whether the change to `key` can affect users who are not changed themselves.
fn concerns_all_users(views: [&Arc<View>; 2], key: &ObjectKey) -> bool {
    let name = &key.name;
    match key.kind {
        Kind::Group | Kind::Tenant => views.iter().all(|view| view.contains(key.kind, name)),
        Kind::Storage => match views.map(|view| view.storages.get(name).map(|storage| &storage.spec)) {
            [Some(old), Some(new)] => {
                let differs = old.location() != new.location()
                    || old.scanner != new.scanner
                    || old.read_only != new.read_only
                    || old.ignores_case() != new.ignores_case();
                differs && views.iter().any(|view| is_mounted(view, name))
            }
            _ => false,
        },
        Kind::Service => match views.map(|view| view.services.get(name).map(|service| &service.spec)) {
            [Some(old), Some(new)] => {
                old.enabled != new.enabled
                    || old.accounts != new.accounts
                    || old.groups != new.groups
                    || old.identity_providers != new.identity_providers
            }
            _ => true,
        },
        Kind::Settings => views[0].settings().mfa != views[1].settings().mfa,
        _ => false,
    }
}

/// Returns whether a home or a mount has files of `storage`. The server of a partner usually has none.
fn is_mounted(view: &View, storage: &Name) -> bool {
    let root = StoragePath::new(storage, &VirtualPath::root());
    view.folder_users(&root, Relation::ANY, Role::MOUNTED).next().is_some()
}

/// Compares a user in no mapped group, one in each of them, and one in all.
fn compare_provider(review: &mut Comparison, views: [&Arc<View>; 2], name: &str) {
    let (Ok(name), Ok(anyone)) = (Name::parse(name), Name::parse(USERNAME_PLACEHOLDER)) else {
        return;
    };

    let providers = views.map(|view| view.identity_providers.get(&name));
    let mappings = providers
        .iter()
        .flatten()
        .flat_map(|provider| &provider.spec.group_mappings);
    let all = Vec::from_iter(BTreeSet::from_iter(mappings.map(|mapping| mapping.external.clone())));

    let mut known = BTreeSet::new();
    for groups in [&[][..]]
        .into_iter()
        .chain(all.chunks(1))
        .chain((all.len() > 1).then_some(&all[..]))
    {
        let identity = ExternalIdentity {
            groups: groups.to_vec(),
            ..ExternalIdentity::new(name.clone(), anyone.clone(), UnixMillis(0))
        };

        let mut change = Difference::default();
        change.users(views.map(|view| {
            let provider = view
                .identity_providers
                .get(&name)
                .filter(|provider| provider.spec.second_factor().is_none());
            let account = Object::clone(provider?).map_spec(|spec| spec.account_template(&identity));
            Some(User::new(
                view,
                Arc::new(Object {
                    name: anyone.clone(),
                    ..account
                }),
                Some(&name),
            ))
        }));

        change.role(providers.map(|provider| {
            IdentityProvider {
                allowed_groups: AllowList::Any,
                ..provider?.spec.clone()
            }
            .admin_rights(&identity)
        }));
        if let [Some(old), Some(new)] = providers {
            let groups = [old, new].map(|provider| provider.spec.allowed_groups.listed());
            change.allow_list(groups, ["log in as members of", "any group"], String::eq, String::clone);
        }

        let which = match groups {
            [] => String::new(),
            [group] => format!(" in {group}"),
            _ => " in all mapped groups".to_owned(),
        };

        let is_news = change.effects.iter().any(|effect| !known.contains(effect));
        if groups.is_empty() {
            known.extend(change.effects.clone());
        }
        if is_news {
            change.add_to(review, format!("users of {name}{which}"));
        }
    }
}

fn widens(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| effect.widens)
}

/// A user in one view.
struct User {
    access: Access,
    /// What the user can do besides file operations, each as it follows "can".
    abilities: BTreeSet<String>,
    /// The same for what a rule prevents.
    limits: BTreeSet<String>,
}

impl User {
    fn new(view: &Arc<View>, object: Arc<Object<Account>>, provider: Option<&Name>) -> Self {
        let account = &object.spec;
        let groups = inherit::group_names(view, Some(object.clone()));
        let sharing = SharePolicy::of(view, account);
        let auth = inherit::required_auth(view, account);
        let has_password = provider.is_some() || account.password.is_some();

        let abilities = [
            (sharing.downloads, "share files with people who have no account"),
            (sharing.uploads, "request files from people who have no account"),
            (
                has_password && matches!(auth, RequiredAuth::Any | RequiredAuth::Password),
                "log in with a password alone",
            ),
            (
                matches!(auth, RequiredAuth::Any | RequiredAuth::Key),
                "log in with a key alone",
            ),
        ];

        let mut abilities = BTreeSet::from_iter(
            abilities
                .iter()
                .filter(|(has, _)| *has)
                .map(|(_, text)| text.to_string()),
        );

        abilities.extend(account.keys.iter().map(|key| {
            format!(
                "log in with the key {}",
                argosy_crypto::keys::line_fingerprint(&key.key)
            )
        }));
        abilities.extend(account.certificates.iter().map(|rule| {
            format!(
                "log in with the certificate {}",
                json!(rule).to_string().replace(['{', '}', '"'], "")
            )
        }));
        abilities.extend(
            account
                .principals
                .iter()
                .map(|name| format!("log in with an SSH certificate for {name}")),
        );

        for (name, service) in view.services.iter().map(|(name, service)| (name, &service.spec)) {
            let is_listed = service.admits(provider.is_none().then_some(&object.name), &groups)
                && view
                    .tenant(account.tenant.as_ref())
                    .is_none_or(|tenant| tenant.uses_service(name));
            if service.enabled && is_listed && provider.is_none_or(|provider| service.uses_provider(provider)) {
                abilities.insert(format!("use the service {name}"));
            }
        }

        let denied = inherit::rule_sets(view, account).flat_map(|rules| &rules.restrictions.files_denied);
        let mut limits = BTreeSet::from_iter(denied.map(|pattern| format!("use files named {pattern}")));
        for rule in view
            .settings
            .values()
            .flat_map(|settings| &settings.spec.mfa.required_for)
        {
            if rule.groups.is_empty() || rule.groups.iter().any(|group| groups.contains(group.name())) {
                let list = |word: &str, list| {
                    Some(list_text(&list))
                        .filter(|text| !text.is_empty())
                        .map(|text| format!(" {word} {text}"))
                        .unwrap_or_default()
                };
                limits.insert(format!(
                    "log in{}{} without a second factor{}",
                    list("over", json!(rule.protocols)),
                    list("from outside", json!(rule.except_networks)),
                    list("of", json!(Vec::from_iter(&rule.provider)))
                ));
            }
        }

        Self {
            access: Access::new(view.clone(), object),
            abilities,
            limits,
        }
    }

    /// Returns where `folder` is stored, as `STORAGE:PATH`, and where that storage is.
    fn location(&self, folder: &VirtualPath) -> Option<[String; 2]> {
        let place = self.access.mount_of(folder)?.locate(folder)?;
        let root = self
            .access
            .view()
            .storages
            .get(&place.storage)?
            .spec
            .location()
            .to_string();
        Some([format!("{}:{}", place.storage, place.path), root])
    }

    /// Returns whether the new account `name` has a folder that is not only its own, or that a transfer used `before`.
    fn reaches_others(&self, name: &str, before: &View) -> bool {
        let Ok(name) = Name::parse(name) else { return true };
        let key = ObjectKey::new(Kind::Account, &name);
        let view = self.access.view();
        let account = self.access.account();

        let mut recorded = view.personal_folders(&name, account);
        let partner = view.partner_of(key.kind, name.as_str());
        recorded.extend(partner.iter().flat_map(|partner| partner.spec.locations()));

        self.access.mounts().any(|mount| {
            let place = mount.location();
            let is_recorded = recorded.iter().any(|own| place.is_within(own));
            let is_in_home = account
                .home
                .as_ref()
                .is_some_and(|home| place.is_within(&home.location()));

            // A home or a transfer above many folders does not make one of them the property of others.
            let relations = if is_recorded { Relation::WITHIN } else { Relation::ANY };
            let mut homes = view.folder_users(&place, relations, &[Role::Home]);
            let mut transfers = before.folder_users(&place, relations, &[Role::Source, Role::Destination]);

            !(is_recorded || is_in_home)
                || mount.folder.is_root()
                || others_in(view, &key, &place).next().is_some()
                || homes.any(|home| home.key != key && home.key.kind == Kind::Account)
                || transfers.next().is_some()
        })
    }

    /// Returns whether `folder` is stored in a folder of the user's own partner, and no transfer uses it.
    fn is_partner_folder(&self, folder: &VirtualPath) -> bool {
        let view = self.access.view();
        let Some(place) = self.access.mount_of(folder).and_then(|mount| mount.locate(folder)) else {
            return false;
        };

        let own = self.access.account().partner.as_ref().map(|partner| partner.name());
        let is_own = view.partner_at(&place).is_some_and(|owner| Some(&owner.name) == own);
        let roles = &[Role::Source, Role::Destination];
        is_own && view.folder_users(&place, Relation::WITHIN, roles).next().is_none()
    }

    fn is_scanned(&self, folder: &VirtualPath) -> bool {
        self.access.mount_of(folder).is_some_and(|mount| {
            mount.scanner.is_some()
                || self
                    .access
                    .view()
                    .storages
                    .get(mount.storage.name())
                    .is_some_and(|storage| storage.spec.scanner.is_some())
        })
    }
}

fn list_text(list: &serde_json::Value) -> String {
    enumerate(list.as_array().into_iter().flatten().filter_map(|item| item.as_str()))
}

/// What changes for one user.
#[derive(Default)]
struct Difference<'a> {
    /// This name is replaced in locations, so that the members of a group have the same effects.
    placeholder_for: Option<&'a str>,
    is_account: bool,
    /// Whether the user is a new account that reaches only its own folders.
    is_initial: bool,
    /// What stops working, as it follows "will".
    losses: Vec<(Code, String)>,
    effects: Vec<Effect>,
    folders: Vec<FolderChange>,
}

impl Difference<'_> {
    fn add_to(mut self, review: &mut Comparison, user: String) {
        self.effects.sort_by_key(|effect| !effect.widens);
        for loss in self.losses {
            let affected = match Name::parse(&user) {
                Ok(name) if self.is_account => Affected::Account(name),
                _ => Affected::Other(user.clone()),
            };
            review.losses.entry(loss).or_default().push(affected);
        }
        let change = AccessChange {
            users: Vec::new(),
            effects: self.effects,
            folders: self.folders,
        };
        review.add(change, user);
    }

    fn say(&mut self, text: String, widens: bool) {
        self.effects.push(Effect {
            text,
            widens: widens && !self.is_initial,
            initial: self.is_initial,
        });
    }

    fn lose(&mut self, what: &str) {
        self.losses
            .push((Code::AccessLost, format!("no longer be able to {what}")));
    }

    fn can(&mut self, is_gained: bool, what: &str) {
        self.say(
            format!("can {} {what}", if is_gained { "now" } else { "no longer" }),
            is_gained,
        );
    }

    fn safeguards(&mut self, views: [&Arc<View>; 2], key: &ObjectKey) {
        for effect in safeguards::weakened(views.map(Arc::as_ref), key) {
            self.say(effect.to_owned(), true);
        }
    }

    fn role(&mut self, [old, new]: [Option<Rights>; 2]) {
        let includes = |outer: &Option<Rights>, inner: &Rights| {
            outer.as_ref().is_some_and(|outer| {
                let covers = |tenants: &TenantSet| tenants.iter().all(|tenant| outer.covers(Some(tenant)));
                outer.role >= inner.role && inner.tenants.as_ref().map_or(outer.covers(None), covers)
            })
        };

        for (is_gained, rights, other) in [(true, &new, &old), (false, &old, &new)] {
            let Some(rights) = rights.as_ref().filter(|rights| !includes(other, rights)) else {
                continue;
            };

            let subject = rights
                .tenants
                .as_ref()
                .map(|tenants| format!("the tenant {}", enumerate(tenants.iter().map(Name::as_str))));
            let what = format!(
                "administer {} as {}",
                subject.as_deref().unwrap_or("the cluster"),
                rights.role.as_str()
            );

            self.can(is_gained, &what);
            if !is_gained {
                self.lose(&what);
            }
        }
    }

    /// Compares lists of what is allowed, where `None` allows everything. `covers` tells whether its first entry includes the second.
    fn allow_list<T>(
        &mut self,
        [old, new]: [Option<&[T]>; 2],
        [verb, everything]: [&str; 2],
        covers: fn(&T, &T) -> bool,
        show: fn(&T) -> String,
    ) {
        let includes = |outer: Option<&[T]>, inner: Option<&[T]>| match (outer, inner) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(outer), Some(inner)) => inner.iter().all(|entry| outer.iter().any(|known| covers(known, entry))),
        };
        let describe = |list: Option<&[T]>| match list {
            None => everything.to_owned(),
            Some(entries) => enumerate(Vec::from_iter(entries.iter().map(show)).iter().map(String::as_str)),
        };

        match new {
            _ if includes(new, old) => {}
            Some([]) => self.lose(&format!("{verb} {everything}")),
            _ => self
                .losses
                .push((Code::AccessLost, format!("only be able to {verb} {}", describe(new)))),
        }

        if !includes(old, new) {
            self.say(format!("can now {verb} {}", describe(new)), true);
        } else if !includes(new, old) {
            match new {
                Some([]) => self.can(false, &format!("{verb} {everything}")),
                _ => self.say(format!("can now only {verb} {}", describe(new)), false),
            }
        }
    }

    fn users(&mut self, users: [Option<User>; 2]) {
        let mut users = users.each_ref().map(Option::as_ref);
        if let [Some(old), Some(new)] = users {
            self.rules(old, new);
        }

        // The changes to a user who stays disabled are shown as they will apply later.
        let enabled =
            users.map(|user| user.filter(|user| user.access.view().is_account_enabled(user.access.account())));
        if enabled[0].is_some() != enabled[1].is_some() {
            self.can(enabled[1].is_some(), "log in");
            users = enabled;
        }

        let mut folders = BTreeMap::<_, Vec<Pattern>>::new();
        for reach in users.iter().flatten().flat_map(|user| user.access.reach()) {
            let patterns = folders.entry(reach.path).or_default();
            for grant in reach.exceptions {
                if let GrantScope::Matching(pattern) = grant.scope
                    && !patterns.contains(&pattern)
                {
                    patterns.push(pattern);
                }
            }
        }

        for (folder, patterns) in &folders {
            self.folder(users, folder, patterns);
        }

        match enabled {
            [None, _] => self.losses.clear(),
            [Some(_), None] => self.losses = vec![(Code::AccessLost, NO_LOGIN.to_owned())],
            [Some(_), Some(_)] => {}
        }
    }

    fn expiry(&mut self, times: [Option<UnixMillis>; 2], verb: &str) {
        self.allow_list(
            times.each_ref().map(|time| time.as_ref().map(std::slice::from_ref)),
            [verb, "further notice"],
            UnixMillis::ge,
            |time| argosy_events::prose::format_time(*time),
        );
    }

    /// Compares everything but folders.
    fn rules(&mut self, old: &User, new: &User) {
        for (is_gained, from, to) in [(true, old, new), (false, new, old)] {
            for what in to
                .abilities
                .difference(&from.abilities)
                .chain(from.limits.difference(&to.limits))
            {
                self.can(is_gained, what);
                if !is_gained {
                    self.lose(what);
                }
            }
        }

        let [before, after] =
            [old, new].map(|user| SharePolicy::of(user.access.view(), user.access.account()).max_lifetime);
        if before != after {
            self.say(format!("can now keep links for up to {after}"), after > before);
        }

        let accounts = [old, new].map(|user| user.access.account());
        for key in &accounts[1].keys {
            if let Some(old) = accounts[0]
                .keys
                .iter()
                .find(|old| old.key == key.key && old.expires_at != key.expires_at)
            {
                let verb = format!("use the key {} until", argosy_crypto::keys::line_fingerprint(&key.key));
                self.expiry([old.expires_at, key.expires_at], &verb);
            }
        }
        self.expiry(accounts.map(|account| account.expires_at), "log in until");

        let sets = [old, new].map(|user| Vec::from_iter(inherit::rule_sets(user.access.view(), user.access.account())));
        for group in BTreeSet::from_iter(sets.iter().flatten().map(|rules| rules.group)) {
            let first = self.effects.len();
            self.rule_set(
                sets.each_ref()
                    .map(|sets| sets.iter().find(|rules| rules.group == group)),
            );
            for (effect, group) in self.effects[first..].iter_mut().zip(group.into_iter().cycle()) {
                effect.text += &format!(", as far as group {group} is concerned");
            }
        }
    }

    /// Compares the rules of the account, or of a group that it joins, leaves or stays in.
    fn rule_set(&mut self, sets: [Option<&RuleSet<'_>>; 2]) {
        let networks = sets.map(|rules| rules?.allowed_networks.listed());
        let restrictions = sets.map(|rules| rules.map_or(Restrictions::static_default(), |rules| rules.restrictions));

        self.allow_list(
            networks,
            ["log in from", "any address"],
            |outer: &Network, inner| outer.contains(&**inner),
            Network::to_string,
        );
        self.allow_list(
            restrictions.map(|all| all.files_allowed.listed()),
            ["use files named", "anything"],
            Pattern::eq,
            Pattern::to_string,
        );

        let show = |hours: &Hours| {
            let hours = json!(hours);
            format!(
                "from {} to {} {} on {}",
                hours["from"],
                hours["to"],
                hours[field!(Hours, time_zone)],
                list_text(&hours[field!(Hours, days)])
            )
            .replace('"', "")
        };
        self.allow_list(
            restrictions.map(|all| all.hours.listed()),
            ["log in", "at any time"],
            Hours::eq,
            show,
        );

        self.allow_list(
            restrictions.map(|all| all.max_upload_size.as_ref().map(std::slice::from_ref)),
            ["upload files up to", "any size"],
            |outer, inner| outer.0 >= inner.0,
            ToString::to_string,
        );
    }

    fn folder(&mut self, mut users: [Option<&User>; 2], folder: &VirtualPath, patterns: &[Pattern]) {
        let mounts = users.map(|user| user?.access.mount_of(folder));
        let [was_mounted, is_mounted] = mounts.map(|mount| mount.is_some_and(|mount| mount.path == *folder));
        let [old, mut new] = users.map(|user| user?.location(folder));

        // A mount that is removed leaves a folder of the home, which usually does not exist.
        let is_uncovered = was_mounted && !is_mounted && old != new;
        if is_uncovered && users[1].is_some_and(|user| user.is_partner_folder(folder)) {
            users[1] = None;
            new = None;
        }

        // The earlier permissions say nothing about files that were out of reach.
        let first = if old == new || new.is_none() { users[0] } else { None };
        let compared = [first, users[1]];

        let granted = |matches: &dyn Fn(&Pattern, bool) -> bool| {
            compared.map(|user| user.map_or(Operations::NONE, |user| user.access.granted_in(folder, matches)))
        };
        let steps = |[old, new]: [Operations; 2]| [new.without(old), old.without(new)];
        let usual = granted(&|_, _| false);

        if let Some([place, root]) = new.as_ref()
            && (was_mounted || is_mounted)
            && old != new
        {
            if old.is_some() {
                self.can(false, &format!("reach the files that were in {folder}"));
                let loss = format!("no longer see the files that were in {folder} before, if there are any");
                self.losses.push((Code::AccessLost, loss));
            }

            let place = if old.is_some_and(|[same, _]| same == *place) {
                root
            } else {
                place
            };
            let place = Vec::from_iter(place.split('/').map(|part| {
                if Some(part) == self.placeholder_for {
                    USERNAME_PLACEHOLDER
                } else {
                    part
                }
            }));
            let condition = if is_uncovered { ", if that exists" } else { "" };
            self.can(true, &format!("reach {} through {folder}{condition}", place.join("/")));
        }

        if let [Some(old), Some(new)] = users
            && usual.iter().all(|all| all.contains(Operation::Write))
            && old.is_scanned(folder) != new.is_scanned(folder)
        {
            self.can(
                old.is_scanned(folder),
                &format!("upload to {folder} without a virus scan"),
            );
            if old.is_scanned(folder) {
                self.losses
                    .push((Code::ProtectionLost, "be able to upload files unscanned".to_owned()));
            }
        }

        self.permissions(folder.to_string(), usual);
        for pattern in patterns {
            let alone = granted(&|other, _| other == pattern);
            // A denial can matter only for the files that another pattern allows.
            let combined = granted(&|other, denies| other == pattern || !denies);
            let differs_alone = steps(alone) != steps(usual);
            let gained_together = steps(combined)[0]
                .without(steps(alone)[0])
                .without(steps(granted(&|_, denies| !denies))[0]);
            if !differs_alone && gained_together == Operations::NONE || !may_match(pattern, folder) {
                continue;
            }

            if differs_alone {
                self.permissions(format!("{folder} (paths that match {})", pattern.source()), alone);
            }
            if gained_together != Operations::NONE {
                self.permissions(
                    format!("{folder} (some paths that match {})", pattern.source()),
                    combined,
                );
            }
        }
    }

    fn permissions(&mut self, folder: String, [old, new]: [Operations; 2]) {
        let lost = old.without(new);
        match [Operation::Read, Operation::Write].map(|operation| lost.contains(operation)) {
            [true, true] => self.lose(&format!("download from or upload to {folder}")),
            [true, false] => self.lose(&format!("download from {folder}")),
            [false, true] => self.lose(&format!("upload to {folder}")),
            _ if lost != Operations::NONE => self.lose(&format!("{} in {folder}", lost.describe())),
            _ => {}
        }

        for (is_gained, operations) in [(true, new.without(old)), (false, old.without(new))] {
            let phrases = [(Operation::Read, "download from"), (Operation::Write, "upload to")];
            for (_, phrase) in phrases.iter().filter(|(operation, _)| operations.contains(*operation)) {
                self.can(is_gained, &format!("{phrase} {folder}"));
            }
            let others = operations.without(phrases.iter().map(|(operation, _)| *operation).collect());
            if others != Operations::NONE {
                self.can(is_gained, &format!("{} in {folder}", others.describe()));
            }
        }

        if old != new {
            self.folders.push(FolderChange {
                folder,
                before: old.describe(),
                after: new.describe(),
            });
        }
    }
}

/// Returns `false` if `pattern` matches neither `folder` nor anything in it, in any case.
fn may_match(pattern: &Pattern, folder: &VirtualPath) -> bool {
    let path = folder.as_bytes();
    let prefix = [path.strip_suffix(b"/").unwrap_or(path), b"/"].concat();
    let is_dead_end = |prefix: &[u8], is_folded| pattern.states_after([prefix], is_folded) == Some([None]);

    pattern.denies(path) || !is_dead_end(&prefix, false) || !is_dead_end(&fold_case_fragment(&prefix), true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn review_that_is_too_large_is_refused() {
        let mut comparison = Comparison {
            bytes: MAX_REVIEW_BYTES,
            ..Comparison::default()
        };
        let mut change = Difference::default();
        change.can(true, "log in");
        change.add_to(&mut comparison, "acme".to_owned());
        assert_eq!(comparison.finish().unwrap_err().code, ProblemCode::TooLarge);
    }
}
