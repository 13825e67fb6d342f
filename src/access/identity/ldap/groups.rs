//! A user's groups, including nested ones.

use argosy_auth::provider::ReasonCode;
use ldap3::{dn_escape, ldap_escape};

use super::Failure;
use super::account::Refusal;
use super::connection::{Entry, Search};
use super::dn::Dn;
use super::lookup::{Lookup, User};

/// Maximum number of groups of one user. Active Directory returns no more without paging.
const MAX_GROUPS: u16 = 1_000;
/// Maximum number of levels of groups in an OpenLDAP directory.
const MAX_DEPTH: usize = 10;
/// Maximum size of the DNs on all levels, each of which can take 24 times as much memory when it is parsed.
const MAX_TOTAL_DN_BYTES: usize = 1 << 20;
/// A group can deny access, so a login with only some of the user's groups is not safe.
const TOO_MANY: Refusal = (
    ReasonCode::Limit,
    "the user has too many groups, or they are nested too deeply; narrow group_base_dn",
);
/// Matches the groups that contain a DN at any depth (`LDAP_MATCHING_RULE_IN_CHAIN`).
const MEMBER_IN_CHAIN: &str = "member:1.2.840.113556.1.4.1941:";
/// Excludes distribution groups, which users can often create and join themselves.
const SECURITY_GROUPS: &str = "(groupType:1.2.840.113556.1.4.803:=2147483648)";

impl Lookup<'_> {
    /// Returns the groups in the provider's spec that `user` is a member of, as the spec spells them.
    pub async fn mentioned_groups(&mut self, user: &User) -> Result<Vec<String>, Failure> {
        let client = self.client;
        let provider = &client.context.spec;
        if provider.mentioned_groups().next().is_none() {
            return Ok(Vec::new());
        }

        let groups = if client.is_active_directory() {
            self.active_directory_groups(user).await?
        } else {
            self.walk_groups(user).await?
        };
        for group in &groups {
            self.trace.step(format_args!("member of {}", group.dn));
        }

        let dns: Vec<_> = groups.iter().map(|group| Dn::parse(&group.dn)).collect();
        // Anybody who can create a group somewhere can choose its `cn`, so a short name never matches a `cn` alone.
        let container = client.spec.group_base_dn.clone();
        let container = container.unwrap_or_else(|| format!("ou=groups,{}", client.root_dn));

        let is_member = |name: &&String| {
            let mut meaning = String::new();
            let is_member = if name.contains('=') {
                dns.contains(&Dn::parse(name))
            } else if client.is_active_directory() {
                let mut own_names = groups.iter().filter_map(|group| group.text("sAMAccountName"));
                own_names.any(|own| own.eq_ignore_ascii_case(name))
            } else {
                let dn = format!("cn={},{container}", dn_escape(name.as_str()));
                meaning = format!(" ({dn})");
                dns.contains(&Dn::parse(&dn))
            };

            let verdict = if is_member { "matches" } else { "does not match" };
            self.trace
                .step(format_args!("the external group {name}{meaning} {verdict}"));
            is_member
        };

        Ok(provider.relevant_groups(provider.mentioned_groups().filter(is_member)))
    }

    async fn search_groups(&mut self, user: &User, filter: &str) -> Result<Vec<Entry>, Failure> {
        let base = self.client.spec.group_base_dn.as_ref().unwrap_or(&self.client.root_dn);
        let search = Search::below(base, filter, &["sAMAccountName"], MAX_GROUPS);
        self.connection.search(search).await?.ok_or_else(|| user.deny(TOO_MANY))
    }

    async fn active_directory_groups(&mut self, user: &User) -> Result<Vec<Entry>, Failure> {
        let mut filter = format!("({MEMBER_IN_CHAIN}={})", ldap_escape(&user.entry.dn));
        // The primary group, usually Domain Users, does not list its members.
        if let Some(by_sid) = primary_group_filter(&user.entry) {
            let search = Search::below(&self.client.root_dn, &by_sid, &["1.1"], 1);
            for group in self.connection.search(search).await?.unwrap_or_default() {
                filter += &format!("{by_sid}({MEMBER_IN_CHAIN}={})", ldap_escape(&group.dn));
            }
        }
        self.search_groups(user, &format!("(&{SECURITY_GROUPS}(|{filter}))"))
            .await
    }

    /// Searches for the groups of the user, then for the groups of those groups, and so on.
    async fn walk_groups(&mut self, user: &User) -> Result<Vec<Entry>, Failure> {
        let containing = |dn: &str| format!("(member={0})(uniqueMember={0})", ldap_escape(dn));
        let mut filter = format!(
            "{}(memberUid={})",
            containing(&user.entry.dn),
            ldap_escape(&user.stored_name)
        );

        let mut groups: Vec<Entry> = Vec::new();
        for _ in 0..=MAX_DEPTH {
            let mut level = self.search_groups(user, &format!("(|{filter})")).await?;
            level.retain(|group| groups.iter().all(|known| known.dn != group.dn));
            if level.is_empty() {
                return Ok(groups);
            }

            filter = level.iter().map(|group| containing(&group.dn)).collect();
            // Only the DNs are needed, so the attributes of all levels do not accumulate.
            groups.extend(level.into_iter().map(|group| Entry {
                dn: group.dn,
                attributes: Vec::new(),
            }));

            let dn_bytes: usize = groups.iter().map(|group| group.dn.len()).sum();
            if groups.len() > MAX_GROUPS.into() || dn_bytes > MAX_TOTAL_DN_BYTES {
                break;
            }
        }

        Err(user.deny(TOO_MANY))
    }
}

/// Returns a filter for the SID of the user's primary group: the user's SID with another last component.
fn primary_group_filter(user: &Entry) -> Option<String> {
    let (domain, _) = user.values("objectSid").first()?.split_last_chunk::<4>()?;
    let group = u32::try_from(user.number("primaryGroupID")?).ok()?.to_le_bytes();
    let sid: String = domain
        .iter()
        .chain(&group)
        .map(|byte| format!("\\{byte:02x}"))
        .collect();
    Some(format!("(objectSid={sid})"))
}
