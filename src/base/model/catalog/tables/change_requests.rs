//! The changes that wait for a second administrator, and what is needed to tell that this is another person.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_state_machine::{Change, CodecError};
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::{
    Actor, AdminUser, EncodedCommand, Kind, ObjectKey, OperationalOp, Precondition, ProviderSource, Rights, TenantSet,
    View,
};
use crate::clock::UnixMillis;
use crate::identity::ExternalIdentity;
use crate::ids::Name;

/// Stands for everyone who uses the local socket of a node. No administrator can have this name.
const SOCKET_USER: &str = "/socket";
/// Starts the tracking sender of a file that an administrator has uploaded.
pub const ADMINISTRATOR_SENDER: &str = "administrator:";

/// The change requests, and the issuers of administrators' credentials. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeRequests {
    /// The requests by their IDs.
    pub all: Table<ChangeRequest, Arc<ChangeRequest>>,
    issuers: Table<Issuers>,
    token_origins: Table<TokenOrigin>,
}

impl ChangeRequests {
    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        Ok(self.all.restore(key, row)? || self.issuers.restore(key, row)? || self.token_origins.restore(key, row)?)
    }

    /// Records that `issuer` has got the secret of the API token `token`. `None` forgets where the token came from.
    pub fn set_token_origin(&mut self, token: &Name, issuer: Option<&Person>) -> Option<Change> {
        match issuer.and_then(|issuer| issuer.password_of.clone()) {
            Some(administrator) => Some(self.token_origins.put(token.clone(), TokenOrigin(administrator))),
            None if self.token_origins.contains_key(token) => Some(self.token_origins.delete(token)),
            None => None,
        }
    }

    /// Iterates over the API tokens that were issued with the password of `administrator`, or with such a token.
    pub fn tokens_from_password<'a>(&'a self, administrator: &'a Name) -> impl Iterator<Item = &'a Name> {
        let origins = self.token_origins.iter();
        origins
            .filter(move |(_, origin)| origin.0 == *administrator)
            .map(|(token, _)| token)
    }

    /// Records that `person` has created the administrator, token or provider `key`, or has set its secret or server.
    pub fn add_issuer(&mut self, key: &ObjectKey, person: &Person, issuance: Issuance) -> Change {
        let mut issuers = self.issuers_of(key);
        for (alias, inherited) in &person.issuers.0 {
            issuers.add(alias, issuance.min(*inherited));
        }
        for alias in &person.aliases {
            issuers.add(alias, issuance);
        }
        self.issuers.put(Issuers::key(key), issuers)
    }

    /// Moves the issuers of `key` from one level of trust to another. Returns the row if it has changed.
    pub fn reclassify(&mut self, key: &ObjectKey, from: Issuance, to: Issuance) -> Option<Change> {
        let mut issuers = self.issuers_of(key);
        let mut is_changed = false;
        for issuance in issuers.0.values_mut() {
            if *issuance == from {
                *issuance = to;
                is_changed = true;
            }
        }
        is_changed.then(|| self.issuers.put(Issuers::key(key), issuers))
    }

    /// Forgets the issuers of an object that has been deleted.
    pub fn remove_issuers(&mut self, key: &ObjectKey) -> Option<Change> {
        let key = Issuers::key(key);
        self.issuers.contains_key(&key).then(|| self.issuers.delete(&key))
    }

    fn issuers_of(&self, key: &ObjectKey) -> Issuers {
        self.issuers.get(&Issuers::key(key)).cloned().unwrap_or_default()
    }
}

/// The administrator with whose password an API token was obtained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TokenOrigin(Name);

impl Row for TokenOrigin {
    type Key = Name;
    const PREFIX: &str = "token-origin/";
}

/// How a credential was issued, from the most to the least trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Issuance {
    /// The server of a provider was chosen in a change that needed approval.
    Reviewed,
    /// Before approval was turned on, the issuer chose the server of a provider, created an administrator without a
    /// password, or set a password that its holder then replaced.
    SetUp,
    /// The issuer may be able to sign in with it.
    Known,
}

/// The aliases of the people who may know a credential, because they or an administrator of their making issued it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Issuers(BTreeMap<String, Issuance>);

impl Row for Issuers {
    type Key = String;
    const PREFIX: &str = "issuers/";
}

impl Issuers {
    fn key(object: &ObjectKey) -> String {
        format!("{}/{}", object.kind, object.name)
    }

    fn add(&mut self, alias: &str, issuance: Issuance) {
        let recorded = self.0.entry(alias.to_owned()).or_insert(issuance);
        *recorded = issuance.max(*recorded);
    }

    fn merge(&mut self, other: &Self) {
        for (alias, issuance) in &other.0 {
            self.add(alias, *issuance);
        }
    }

    fn includes(&self, person: &Person) -> bool {
        person.aliases.iter().any(|alias| self.0.contains_key(alias))
    }
}

impl Actor {
    /// Returns the administrator, token and provider from which the actor has its rights.
    pub fn credential_objects(&self) -> Vec<ObjectKey> {
        match self {
            Self::Root { .. } | Self::Account { .. } => Vec::new(),
            Self::Administrator { name, token, .. } => vec![
                ObjectKey::new(Kind::Administrator, name),
                ObjectKey::new(Kind::ApiToken, token),
            ],
            Self::Session(session) => match &session.user {
                AdminUser::Local { name, .. } => vec![ObjectKey::new(Kind::Administrator, name)],
                AdminUser::Link { issuer, .. } => issuer.credential_objects(),
                AdminUser::External(identity) => vec![ObjectKey::new(Kind::IdentityProvider, &identity.provider)],
            },
        }
    }
}

/// Who is, or may be, behind a credential.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Person {
    /// The name of a local administrator, or the stable subject of an external one with the scope in which it is unique.
    id: String,
    /// The name, subject and e-mail address, in lower case and without a provider, because one person may be a local
    /// administrator and a user of several providers.
    aliases: BTreeSet<String>,
    /// The `administrator` object, if there is one.
    pub administrator: Option<Name>,
    /// The provider of an external administrator.
    provider: Option<Name>,
    issuers: Issuers,
    /// The administrator with whose password the credential was obtained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    password_of: Option<Name>,
}

impl Person {
    /// Identifies the person behind `actor`.
    pub fn of(view: &View, actor: &Actor) -> Self {
        let mut person = match actor {
            Actor::Root { .. } | Actor::Account { .. } => Self::named(SOCKET_USER),
            Actor::Administrator { name, .. } => Self::administrator(view, name),
            Actor::Session(session) => match &session.user {
                AdminUser::Local { name, .. } => Self {
                    password_of: Some(name.clone()),
                    ..Self::administrator(view, name)
                },
                AdminUser::Link { issuer, .. } => Self::of(view, issuer),
                AdminUser::External(identity) => Self::external(view, identity),
            },
        };
        if let Actor::Administrator { token, .. } = actor {
            let origin = view.change_requests.token_origins.get(token);
            person.password_of = origin.map(|origin| origin.0.clone());

            person
                .issuers
                .merge(&view.change_requests.issuers_of(&ObjectKey::new(Kind::ApiToken, token)));
        }
        person
    }

    /// Identifies the administrator `name`, who has signed in with a password.
    pub fn administrator(view: &View, name: &Name) -> Self {
        Self {
            administrator: Some(name.clone()),
            issuers: view
                .change_requests
                .issuers_of(&ObjectKey::new(Kind::Administrator, name)),
            ..Self::named(name.as_str())
        }
    }

    fn external(view: &View, identity: &ExternalIdentity) -> Self {
        let subject = &identity.subject;
        let provider = view.identity_providers.get(&identity.provider);
        let mut person = Self::named(identity.username.as_str());
        person.id = match provider.map(|provider| &provider.spec.source) {
            Some(ProviderSource::Oidc(oidc)) => format!("oidc/{} {subject}", oidc.issuer),
            Some(ProviderSource::Ldap(_)) => format!("ldap/{subject}"),
            // The subject is a user name, which the server may accept in any case.
            _ => format!("provider/{}/{}", identity.provider, subject.to_lowercase()),
        };
        let further = identity.email.iter().chain(&identity.aliases).chain([subject]);
        let further = further.filter(|alias| !alias.is_empty());
        person.aliases.extend(further.map(|alias| alias.to_lowercase()));
        let key = ObjectKey::new(Kind::IdentityProvider, &identity.provider);
        person.issuers = view.change_requests.issuers_of(&key);
        person.provider = Some(identity.provider.clone());
        person
    }

    fn named(name: &str) -> Self {
        // A server may accept one user as `NAME` and as `NAME@DOMAIN`.
        let short = name.split_once('@').map_or(name, |(user, _)| user);
        Self {
            id: name.to_owned(),
            aliases: BTreeSet::from([name.to_lowercase(), short.to_lowercase()]),
            administrator: None,
            provider: None,
            issuers: Issuers::default(),
            password_of: None,
        }
    }

    /// Returns whether both are certainly the same person, whatever they are called now.
    pub fn is(&self, other: &Self) -> bool {
        self.id == other.id
    }

    /// Returns whether both have a name, subject or e-mail address in common.
    pub fn may_be(&self, other: &Self) -> bool {
        !self.aliases.is_disjoint(&other.aliases)
    }

    /// Returns whether this person may have sent a file whose tracking names `sender`.
    ///
    /// The user of the local socket has no identity, and so may be any administrator.
    pub fn may_have_sent(&self, view: &View, sender: &str) -> bool {
        let own = self.clone().with_email(view);

        let Some(administrator) = sender.strip_prefix(ADMINISTRATOR_SENDER) else {
            let mut account = Self::without_provider(sender);
            let email = view.account(sender).and_then(|account| account.spec.email.clone());
            account.aliases.extend(email.map(|email| email.to_lowercase()));
            return own.may_be(&account);
        };

        let uploader = match view.administrators.get(administrator) {
            Some(local) => Self::administrator(view, &local.name).with_email(view),
            None => Self::without_provider(administrator),
        };
        self.id == SOCKET_USER || own.may_be(&uploader) || view.has_approval() && own.is_related_to(&uploader)
    }

    /// Identifies the user `NAME` or `PROVIDER/NAME`.
    fn without_provider(user: &str) -> Self {
        Self::named(user.split_once('/').map_or(user, |(_, name)| name))
    }

    /// Adds the e-mail address of a local administrator to the aliases.
    fn with_email(mut self, view: &View) -> Self {
        let local = self
            .administrator
            .as_ref()
            .and_then(|name| view.administrators.get(name));
        let email = local.and_then(|local| local.spec.email.as_ref());
        self.aliases.extend(email.map(|email| email.to_lowercase()));
        self
    }

    /// Returns whether another administrator may know the credential.
    pub fn has_issued_credential(&self) -> bool {
        self.issuers.0.iter().any(|(alias, issuance)| {
            *issuance == Issuance::Known && alias != SOCKET_USER && !self.aliases.contains(alias)
        })
    }

    /// Returns whether both may be the same person, or one has issued the other's credential.
    pub fn is_related_to(&self, other: &Self) -> bool {
        // A user who maintains the servers of her own provider has not thereby issued her colleagues' credentials.
        let are_colleagues = self.provider.is_some() && self.provider == other.provider;
        let has_issued = !are_colleagues && (self.issuers.includes(other) || other.issuers.includes(self));
        self.may_be(other) || has_issued
    }

    /// Returns whether neither has issued the other's credential, and no issuer of both may still know one of them.
    ///
    /// The user of the local socket does not count as a common issuer, because that user can override approval.
    pub fn is_independent_of(&self, other: &Self) -> bool {
        let own = &self.issuers.0;
        let theirs = &other.issuers.0;
        let is_common = |(alias, issuance): (&String, &Issuance)| {
            let counts = |also: &Issuance| [*also, *issuance].contains(&Issuance::Known);
            alias != SOCKET_USER && theirs.get(alias).is_some_and(counts)
        };
        !self.is_related_to(other) && !own.iter().any(is_common)
    }
}

/// The state of a change request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RequestState {
    /// It waits for a decision.
    Pending,
    /// It was approved and applied.
    Approved,
    /// Another administrator has rejected it.
    Rejected,
    /// The requester has taken it back.
    Withdrawn,
    /// Nobody has decided in time.
    Expired,
    /// One of its objects, or one that they refer to, has changed; or the requester's administrator object, token or provider has.
    Outdated,
}

impl std::fmt::Display for RequestState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// How a change request was decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Verdict {
    /// The administrator who decided.
    pub by: String,
    /// The time of the decision.
    pub at: UnixMillis,
    /// The reason that the administrator gave.
    pub reason: Option<String>,
    /// The revision of the decision. After an approval, the history has the change under it.
    pub revision: u64,
}

/// A change that needs approval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// The revision at which it was stored.
    pub id: u64,
    /// The requester, as the history names them.
    pub requested_by: String,
    /// Who may be behind the requester's credential.
    pub requester: Person,
    /// When it was made.
    pub requested_at: UnixMillis,
    /// It cannot be approved from this time on.
    pub expires_at: UnixMillis,
    /// Why the change is wanted.
    pub reason: String,
    /// The first of the objects that it changes.
    pub objects: Vec<ObjectKey>,
    /// The number of all of them.
    pub object_count: usize,
    /// Its operations that need approval.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<OperationalOp>,
    /// The tenants of those objects, or `None` if one of them belongs to no tenant.
    pub tenants: Option<TenantSet>,
    /// The tenants towards whose budgets it counts. Empty if an administrator of the whole cluster has made it.
    #[serde(default, skip_serializing_if = "TenantSet::is_empty")]
    pub charged_to: TenantSet,
    /// The state as it was last stored. See [`Self::state`].
    pub stored_state: RequestState,
    /// The decision, if there is one.
    pub verdict: Option<Verdict>,
    /// The objects that were reviewed, as they must still be.
    pub reviewed: Vec<(ObjectKey, Precondition)>,
    /// The encoded command, with its secrets sealed. It is emptied when the request is closed.
    pub command: String,
}

impl Row for ChangeRequest {
    type Key = u64;
    const PREFIX: &str = "change-request/";
}

impl ChangeRequest {
    /// Returns the state in `view` at the time `now`.
    pub fn state(&self, view: &View, now: UnixMillis) -> RequestState {
        if self.stored_state != RequestState::Pending {
            self.stored_state
        } else if self.expires_at <= now {
            RequestState::Expired
        } else if self.changed_object(view).is_some() {
            RequestState::Outdated
        } else {
            RequestState::Pending
        }
    }

    /// Returns an object that is no longer as it was when the request was made.
    pub fn changed_object(&self, view: &View) -> Option<&ObjectKey> {
        let changed = self
            .reviewed
            .iter()
            .find(|(key, expected)| !expected.is_met_by(view.revision_of(key)));
        changed.map(|(key, _)| key)
    }

    /// Returns the requested command, unless the request has been closed.
    pub fn command(&self) -> Option<EncodedCommand> {
        EncodedCommand::from_bytes(self.command.as_bytes()).ok()
    }

    /// Returns whether an administrator with `rights` may see every object of the request.
    pub fn is_visible_to(&self, rights: &Rights) -> bool {
        match &self.tenants {
            Some(tenants) => tenants.iter().all(|tenant| rights.covers(Some(tenant))),
            None => rights.covers(None),
        }
    }

    /// Returns the request in a final state, without its content.
    pub fn close(&self, stored_state: RequestState, verdict: Option<Verdict>) -> Self {
        Self {
            stored_state,
            verdict,
            reviewed: Vec::new(),
            command: String::new(),
            ..self.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sender_is_recognized_by_name_and_by_address() {
        let name = |text: &str| Name::parse(text).unwrap();
        let mut view = View::default();
        for (kind, object, spec) in [
            (
                Kind::Administrator,
                "olga",
                json!({"role": "operator", "email": "Olga@example.org"}),
            ),
            (Kind::Account, "treasury", json!({"email": "olga@example.org"})),
            (Kind::Account, "acme", json!({"email": "olga@acme.example"})),
        ] {
            let spec = kind.deserialize_spec(&spec).unwrap();
            view.substitute(&ObjectKey::new(kind, &name(object)), Some(spec))
                .unwrap();
        }

        let olga = Person::administrator(&view, &name("olga"));
        let socket = Person::named(SOCKET_USER);
        for (sender, expected) in [
            ("administrator:olga", [true, true]),
            ("administrator:sso/Olga", [true, true]),
            ("administrator:bert", [false, true]),
            ("administrator:root@node-1", [false, true]),
            ("olga", [true, false]),
            ("ldap/olga@example.org", [true, false]),
            ("treasury", [true, false]),
            ("acme", [false, false]),
        ] {
            let found = [&olga, &socket].map(|person| person.may_have_sent(&view, sender));
            assert_eq!(found, expected, "{sender}");
        }
    }
}
