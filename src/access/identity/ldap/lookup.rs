//! The operations of one login or recheck on one server.

use argosy_auth::provider::{DirectoryEntry, ExternalIdentity, ProviderError, ReasonCode, Trace};
use argosy_model::catalog::USERNAME_PLACEHOLDER;
use argosy_model::ids::Name;
use argosy_util::crypto::sha256;
use ldap3::{dn_escape, ldap_escape};

use super::account::{self, Refusal};
use super::connection::{Connection, Entry, LdapError, Search, code};
use super::dn::Dn;
use super::pool::{Purpose, Server};
use super::{Failure, LdapClient, Request};

/// Maximum number of password policies that are read to find out whether a lock has ended.
const MAX_POLICIES: u16 = 100;
/// Maximum length of an e-mail address (RFC 5321).
const MAX_EMAIL_BYTES: usize = 254;
/// Maximum length of a subject, as for `sub` in an ID token.
const MAX_SUBJECT_BYTES: usize = 255;

/// One request in progress.
pub(super) struct Lookup<'a> {
    pub client: &'a LdapClient,
    pub server: &'a Server,
    /// The connection for searches.
    pub connection: Connection,
    pub trace: &'a Trace,
}

/// A user's entry and canonical name.
pub(super) struct User {
    pub entry: Entry,
    /// The name as the directory spells it.
    pub stored_name: String,
    pub name: Name,
}

impl User {
    pub fn deny(&self, (code, reason): Refusal) -> Failure {
        ProviderError::denied(code, reason, Some(self.name.clone())).into()
    }
}

fn invalid_name(reason: impl std::fmt::Display) -> Failure {
    ProviderError::denied(ReasonCode::InvalidName, reason, None).into()
}

impl<'a> Lookup<'a> {
    /// Finds the user, verifies the password if there is one, checks the account's state and reads its groups.
    pub async fn run(&mut self, request: Request<'_>) -> Result<DirectoryEntry, Failure> {
        let client = self.client;
        let bound_dn = self.bind_by_template(request).await?;
        let user = self.find_user(request.login).await?;

        let refusal = match request.password {
            // A template such as `{username}@domain` may have named another entry than the search found.
            Some(password) if bound_dn != Some(Dn::parse(&user.entry.dn)) => {
                self.bind_user(&user.entry.dn, password).await?
            }
            _ => None,
        };

        // The entry says more than OpenLDAP's "invalid credentials".
        let now = client.context.clock.now();
        let expires_at = account::check(client.spec.preset, &user.entry, now).map_err(|refusal| user.deny(refusal))?;

        // After a successful bind, the directory has already decided that a temporary lock is over.
        let has_bound = request.password.is_some() && refusal.is_none();
        if !has_bound && self.is_locked(&user.entry).await? {
            return Err(user.deny(account::LOCKED));
        }

        // Active Directory says this only if the password is correct.
        let can_change = refusal == Some(account::MUST_CHANGE) && client.can_change_passwords(self.server);
        if let Some(refusal) = refusal
            && !can_change
        {
            return Err(user.deny(refusal));
        }
        if has_bound && account::is_true(&user.entry, "pwdReset") {
            return Err(user.deny(account::MUST_CHANGE));
        }

        self.trace.step("the account is not disabled, locked or expired");
        let groups = self.mentioned_groups(&user).await?;

        let entry = &user.entry;
        let guid = entry.values("objectGUID").first().map(hex::encode);
        let subject = guid.or_else(|| entry.text("entryUUID").map(str::to_owned));
        let email = entry.text("mail").filter(|email| email.len() <= MAX_EMAIL_BYTES);
        let identity = ExternalIdentity {
            subject: bounded_subject(subject.as_deref().unwrap_or(&entry.dn)),
            groups,
            email: email.map(str::to_owned),
            expires_at,
            ..ExternalIdentity::new(client.context.name.clone(), user.name.clone(), now)
        };

        if can_change {
            return Err(ProviderError::PasswordExpired(Box::new(identity)).into());
        }

        let keys = entry.texts(self.key_attribute()).into_iter();
        let keys: Vec<_> = keys.map(|key| key.trim().to_owned()).collect();
        let attribute = self.key_attribute();
        match keys.len() {
            0 => self.trace.step(format_args!(
                "no SSH keys: the attribute {attribute} is empty or not readable"
            )),
            count => self
                .trace
                .step(format_args!("{count} SSH key(s) in the attribute {attribute}")),
        }

        Ok(DirectoryEntry { identity, keys })
    }

    /// Replaces a user's password. Returns `false` if the password policy refuses the new one.
    pub async fn change_password(&mut self, login: &str, old: &str, new: &str) -> Result<bool, Failure> {
        let user = self.find_user(login).await?;
        let outcome = self.connection.change_password(&user.entry.dn, old, new).await?;
        match outcome.code {
            0 => Ok(true),
            // The Windows error ERROR_PASSWORD_RESTRICTION.
            code::CONSTRAINT_VIOLATION if outcome.message.starts_with("0000052D") => Ok(false),
            _ => Err(ProviderError::unavailable(format!("the change of the password failed: {outcome}")).into()),
        }
    }

    fn name_attribute(&self) -> &'a str {
        let default = if self.client.is_active_directory() {
            "sAMAccountName"
        } else {
            "uid"
        };
        self.client.spec.username_attribute.as_deref().unwrap_or(default)
    }

    fn key_attribute(&self) -> &'a str {
        self.client.spec.ssh_key_attribute.as_deref().unwrap_or("sshPublicKey")
    }

    /// If there is no service account, binds the search connection as the user, and returns the name that it used.
    async fn bind_by_template(&mut self, request: Request<'_>) -> Result<Option<Dn>, Failure> {
        let client = self.client;
        let login = request.login;
        let Some(template) = &client.spec.bind_template else {
            return Ok(None);
        };

        let name = if client.is_active_directory() && login.contains(['\\', '@']) {
            login.to_owned()
        } else if template.contains('=') {
            template.replace(USERNAME_PLACEHOLDER, &dn_escape(login))
        } else {
            template.replace(USERNAME_PLACEHOLDER, login)
        };

        match bind(
            &mut self.connection,
            &name,
            request.password.unwrap_or_default(),
            self.trace,
        )
        .await?
        {
            None => Ok(Some(Dn::parse(&name))),
            Some((code, reason)) => Err(ProviderError::denied(code, reason, None).into()),
        }
    }

    /// Verifies a password on a connection that the service account does not use.
    async fn bind_user(&mut self, dn: &str, password: &str) -> Result<Option<Refusal>, LdapError> {
        if self.client.spec.bind_dn.is_none() {
            return bind(&mut self.connection, dn, password, self.trace).await;
        }
        let mut connection = self.client.connect(self.server, Purpose::User, self.trace).await?;
        let refusal = bind(&mut connection, dn, password, self.trace).await?;
        self.server.put(Purpose::User, connection);
        Ok(refusal)
    }

    /// Finds the one entry that `login` names.
    async fn find_user(&mut self, login: &str) -> Result<User, Failure> {
        let client = self.client;
        let attribute = self.name_attribute();
        let by_name = |name: &str| format!("({attribute}={})", ldap_escape(name));
        let by_principal_name = format!("(userPrincipalName={})", ldap_escape(login));

        let (short_name, filter) = match (login.split_once('\\'), login.rsplit_once('@')) {
            _ if !client.is_active_directory() => (login, by_name(login)),
            (Some((domain, name)), _) => {
                if !self.is_own_domain(domain).await? {
                    self.trace
                        .step(format_args!("{domain} is not the domain {}", client.dns_domain));
                    return Err(ProviderError::UnknownUser.into());
                }
                (name, by_name(name))
            }
            // Every user also has the implicit principal name `name@domain`.
            (None, Some((name, domain))) if domain.eq_ignore_ascii_case(&client.dns_domain) => (
                name,
                format!("(|{by_principal_name}{}{})", by_name(name), by_name(login)),
            ),
            (None, Some(_)) => (login, format!("(|{by_principal_name}{})", by_name(login))),
            (None, None) => (login, by_name(login)),
        };

        let entry = self.search_user(&filter).await?;
        let stored_name = match entry.texts(attribute)[..] {
            [name] => name.to_owned(),
            // Of several names, the one in the DN is canonical.
            ref names => {
                let dn = Dn::parse(&entry.dn);
                let is_in_dn = |name: &&&str| dn.starts_with(&Dn::parse(&format!("{attribute}={}", dn_escape(**name))));
                let name = names.iter().find(is_in_dn);
                let name =
                    name.ok_or_else(|| invalid_name(format!("the entry must have one readable value of {attribute}")))?;
                (*name).to_owned()
            }
        };

        let name = Name::parse(&stored_name.to_lowercase()).map_err(invalid_name)?;
        // The canonical name selects the home folder, so it must not belong to another entry too.
        if !short_name.eq_ignore_ascii_case(name.as_str())
            && self.search_user(&by_name(name.as_str())).await?.dn != entry.dn
        {
            return Err(invalid_name("the canonical name belongs to another entry"));
        }

        Ok(User {
            entry,
            stored_name,
            name,
        })
    }

    async fn search_user(&mut self, name_filter: &str) -> Result<Entry, Failure> {
        let spec = &self.client.spec;
        // Computers and trusts are also of the class `user`, but have other account types.
        let users = if self.client.is_active_directory() {
            "(sAMAccountType=805306368)"
        } else {
            ""
        };
        let filter = format!(
            "(&{name_filter}{users}{})",
            spec.user_filter.as_deref().unwrap_or_default()
        );

        let attributes = [
            account::attributes(spec.preset),
            &[self.name_attribute(), self.key_attribute()],
        ]
        .concat();

        self.trace.step(format_args!("searched {} for {filter}", spec.base_dn));
        let found = self
            .connection
            .search(Search::below(&spec.base_dn, &filter, &attributes, 1))
            .await?;
        let mut found = found.ok_or_else(|| invalid_name("several entries in the directory match the name"))?;
        let entry = found.pop().ok_or(ProviderError::UnknownUser)?;

        self.trace.step(format_args!("found {}", entry.dn));
        Ok(entry)
    }

    /// Returns whether `domain` is the DNS name or the NetBIOS name of the domain of `base_dn`.
    async fn is_own_domain(&mut self, domain: &str) -> Result<bool, LdapError> {
        let client = self.client;
        if domain.eq_ignore_ascii_case(&client.dns_domain) {
            return Ok(true);
        }

        if client.netbios_domain.get().is_none() {
            let root = self
                .connection
                .search(Search::entry("", &["configurationNamingContext"]))
                .await?;
            let configuration = first_text(root, "configurationNamingContext").ok_or(LdapError::Malformed)?;

            let base = format!("CN=Partitions,{configuration}");
            let filter = format!("(nCName={})", ldap_escape(&client.root_dn));
            let partition = self
                .connection
                .search(Search::below(&base, &filter, &["nETBIOSName"], 1))
                .await?;
            if let Some(name) = first_text(partition, "nETBIOSName") {
                client.netbios_domain.get_or_init(|| name);
            }
        }

        Ok(client
            .netbios_domain
            .get()
            .is_some_and(|own| own.eq_ignore_ascii_case(domain)))
    }

    /// Returns whether OpenLDAP has locked the account after wrong passwords, and the lock has not ended.
    async fn is_locked(&mut self, user: &Entry) -> Result<bool, LdapError> {
        let Some(locked_at) = user.text("pwdAccountLockedTime") else {
            return Ok(false);
        };
        // Only the server's configuration says which policy is the default, so all of them are considered.
        let base = user.text("pwdPolicySubentry").unwrap_or(&self.client.root_dn);
        let search = Search::below(base, "(objectClass=pwdPolicy)", &["pwdLockoutDuration"], MAX_POLICIES);
        let policies = match self.connection.search(search).await {
            Err(LdapError::Rejected { outcome, .. }) if outcome.code == code::NO_SUCH_OBJECT => None,
            result => result?,
        };
        Ok(account::is_locked(
            locked_at,
            &policies.unwrap_or_default(),
            self.client.context.clock.now(),
        ))
    }
}

/// Replaces a long identifier with its digest. Truncating it could give two users the same subject.
fn bounded_subject(identifier: &str) -> String {
    if identifier.len() <= MAX_SUBJECT_BYTES {
        return identifier.to_owned();
    }
    format!("sha256:{}", hex::encode(sha256(identifier.as_bytes())))
}

fn first_text(entries: Option<Vec<Entry>>, attribute: &str) -> Option<String> {
    Some(entries?.first()?.text(attribute)?.to_owned())
}

/// Binds as a user, and returns the reason if the directory refuses.
async fn bind(
    connection: &mut Connection,
    name: &str,
    password: &str,
    trace: &Trace,
) -> Result<Option<Refusal>, LdapError> {
    let outcome = connection.bind(name, password).await?;
    if outcome.code == 0 {
        trace.step(format_args!("bound as {name}"));
        return Ok(None);
    }
    trace.step(format_args!("cannot bind as {name}: {outcome}"));
    let operation = "the bind of the user".to_owned();
    account::bind_refusal(&outcome)
        .map(Some)
        .ok_or(LdapError::Rejected { operation, outcome })
}

#[cfg(test)]
mod tests {
    use super::{MAX_SUBJECT_BYTES, bounded_subject};

    #[test]
    fn long_subjects_are_bounded_and_stay_distinct() {
        let longest = "a".repeat(MAX_SUBJECT_BYTES);
        assert_eq!(bounded_subject(&longest), longest);
        let first = bounded_subject(&format!("{longest}1"));
        assert!(first.len() <= MAX_SUBJECT_BYTES);
        assert_ne!(first, bounded_subject(&format!("{longest}2")));
    }
}
