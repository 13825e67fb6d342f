//! The pages of the sidebar, with their guides and the words by which the search finds them.

use argosy_api::objects::Object;
use argosy_model::catalog::Kind;
use argosy_util::percent::encode;

use crate::context::Context;

/// A group of links.
pub struct Section {
    /// Empty for the first one.
    pub heading: &'static str,
    /// Whether it is closed unless it has the current page.
    pub is_folded: bool,
    pages: &'static [Page],
}

/// A page of the sidebar.
pub struct Page {
    /// The visible text.
    pub label: &'static str,
    /// The path below `/console`.
    pub path: &'static str,
    /// The page of the documentation, without `.md`.
    pub guide: &'static str,
    /// Other words for its subject, in lower case.
    pub keywords: &'static str,
}

const fn page(label: &'static str, path: &'static str, guide: &'static str, keywords: &'static str) -> Page {
    Page {
        label,
        path,
        guide,
        keywords,
    }
}

/// The sections of the sidebar.
#[rustfmt::skip]
pub const SECTIONS: &[Section] = &[
    Section { heading: "", is_folded: false, pages: &[
        page("Overview", "", "how-to/console", "dashboard home today"),
        page("Files", "/files", "how-to/files", "tracking resend delivered"),
        page("Expected files", "/expected", "how-to/files", "deadline sla late missing"),
        page("Activity", "/activity", "how-to/audit", "audit log events"),
        page("Sessions", "/sessions", "concepts/connections", "connections online disconnect"),
        page("Reports", "/reports", "how-to/reports", "volume compliance csv"),
    ] },
    Section { heading: "Exchange", is_folded: false, pages: &[
        page("Partners", "/partners", "how-to/check-a-partner", "company customer supplier contacts as2 edi mdn receipt trading"),
        page("Accounts", "/accounts", "how-to/partner-drop-box", "users password quota permissions invitation"),
        page("Groups", "/resources/groups", "how-to/shared-folder", "shared folder team"),
        page("Transfers", "/transfers", "how-to/transfers", "push pull move dispatch schedule retention job"),
        page("Event handlers", "/handlers", "how-to/email-on-arrival", "email e-mail notification alert webhook siem syslog splunk"),
    ] },
    Section { heading: "System", is_folded: false, pages: &[
        page("Cluster", "/cluster", "operations/nodes", "nodes health drain disk memory"),
        page("Storages", "/resources/storages", "how-to/object-storage", "s3 azure gcs bucket disk nfs remote location partner servers"),
        page("Services", "/resources/services", "concepts/connections", "sftp scp ftps https webdav port protocol branding logo"),
        page("Gateways", "/resources/gateways", "how-to/dmz-gateway", "dmz load balancer reverse proxy firewall standby"),
        page("Changes", "/changes", "operations/history", "history undo rollback"),
        page("Approvals", "/approvals", "how-to/approval", "change requests four eyes second person"),
        page("Tenants", "/resources/tenants", "how-to/tenants", "business units departments delegation"),
        page("Settings", "/resources/settings", "operations/production-checklist", "mfa 2fa password policy organization time zone lockout"),
    ] },
    Section { heading: "Security", is_folded: true, pages: &[
        page("Access check", "/access", "concepts/accounts-and-permissions", "permissions failed login why"),
        page("Directory users", "/directory", "concepts/identity-providers", "external ldap sso"),
        page("Share links", "/links", "how-to/share-links", "upload request"),
        page("Second factors", "/resources/totp-enrollments", "how-to/mfa", "mfa 2fa totp authenticator"),
        page("Bans", "/resources/bans", "concepts/authentication", "block ip lockout"),
        page("Administrators", "/resources/administrators", "how-to/administrator-sign-in", "roles"),
        page("API tokens", "/resources/api-tokens", "how-to/scripting", "rest"),
        page("Certificates", "/resources/certificates", "how-to/acme", "tls ssl acme let's encrypt"),
        page("Authorities", "/resources/authorities", "concepts/tls", "ca crl client certificates"),
        page("Host keys", "/resources/host-keys", "reference/sftp", "ssh fingerprint"),
        page("OpenPGP keys", "/resources/pgp-keys", "how-to/pgp-keys", "gpg encryption"),
        page("Storage keys", "/resources/storage-keys", "how-to/encryption", "encryption at rest rotate"),
        page("Join tokens", "/resources/join-tokens", "operations/nodes", "add node"),
    ] },
    Section { heading: "Integrations", is_folded: true, pages: &[
        page("Identity providers", "/resources/identity-providers", "how-to/ldap", "ldap sso openldap active directory single sign-on oidc entra okta radius nps duo"),
        page("Mail servers", "/resources/smtp-servers", "how-to/email-on-arrival", "email e-mail smtp"),
        page("Virus scanners", "/resources/scanners", "how-to/virus-scanning", "antivirus malware clamav icap quarantine"),
        page("Vault servers", "/resources/vault-servers", "how-to/vault", "openbao kms transit"),
        page("Scripts", "/resources/scripts", "how-to/run-scripts", "command hook"),
    ] },
    Section { heading: "Schedules", is_folded: true, pages: &[
        page("Backup schedules", "/resources/backup-schedules", "operations/backup", "backups restore"),
        page("Report schedules", "/resources/report-schedules", "how-to/reports", "monthly"),
        page("Calendars", "/resources/calendars", "how-to/transfer-schedules", "holidays"),
    ] },
];

/// The pages that read the audit log.
const FOR_AUDITORS: [&str; 5] = ["/activity", "/files", "/reports", "/directory", "/links"];
/// The pages of an administrator who is limited to tenants, besides those of the first two sections.
const FOR_TENANTS: &str = "/resources/storages /changes /approvals /resources/tenants /access /links /resources/totp-enrollments /resources/pgp-keys";
/// Paths, and the page of the sidebar to which they belong.
const ALIASES: [(&str, &str); 10] = [
    ("/signing-request", "/resources/certificates"),
    ("/resources/partners", "/partners"),
    ("/deleted-partners", "/partners"),
    ("/recipes", "/handlers"),
    ("/storages", "/resources/storages"),
    ("/services", "/resources/services"),
    ("/resources/accounts", "/accounts"),
    ("/resources/transfers", "/transfers"),
    ("/resources/event-handlers", "/handlers"),
    ("/resources/expected-files", "/expected"),
];

/// Returns the page of the sidebar to which the path of a URL belongs.
pub fn page_of(path: &str) -> Option<&'static Page> {
    let is_within =
        |path: &str, parent: &str| path == parent || !parent.is_empty() && path.starts_with(&format!("{parent}/"));
    let path = path.replacen("/console/rotations/", "/console/resources/", 1);
    let path = path.strip_prefix("/console")?;
    let path = ALIASES
        .iter()
        .find(|(alias, _)| is_within(path, alias))
        .map_or(path, |(_, page)| page);
    SECTIONS
        .iter()
        .flat_map(|section| section.pages)
        .find(|page| is_within(path, page.path))
}

/// Returns the URL of the generated list of `kind`, to which its forms are posted.
pub fn collection_url(kind: Kind) -> String {
    format!("/console/resources/{}", kind.metadata().plural)
}

/// Returns the URL of the page that lists the objects of `kind`.
pub fn list_url(kind: Kind) -> String {
    match kind {
        Kind::Account | Kind::Partner | Kind::Transfer => format!("/console/{}", kind.metadata().plural),
        Kind::EventHandler => "/console/handlers".to_owned(),
        _ => collection_url(kind),
    }
}

/// Returns the URL of the page that shows an object, which is its form unless the kind has its own page.
pub fn object_url(kind: Kind, name: &str) -> String {
    match kind {
        Kind::Storage | Kind::Service => format!("/console/{}/{}", kind.metadata().plural, segment(name)),
        _ => format!("{}/{}", list_url(kind), segment(name)),
    }
}

/// Returns the URL of the form for an object.
pub fn form_url(kind: Kind, name: &str) -> String {
    format!("{}/{}", collection_url(kind), segment(name))
}

/// Returns the name of the partner that an object belongs to.
pub fn partner_of(object: &Object) -> Option<&str> {
    if !object.kind.metadata().allows_partner {
        return None;
    }
    object.spec["partner"].as_str()
}

/// Encodes a name so that it cannot be taken for the page `new`.
fn segment(name: &str) -> String {
    if name == "new" {
        "%6Eew".to_owned()
    } else {
        encode(name)
    }
}

impl Context {
    /// Returns the pages of `section` that the administrator's role can use.
    pub fn pages(&self, section: &Section) -> Vec<&'static Page> {
        let is_for_everyone = matches!(section.heading, "" | "Exchange") || !self.is_limited();
        let is_offered = |page: &&Page| match page.path {
            "/approvals" => self.has_approval,
            "/resources/tenants" => self.has_tenants,
            path if FOR_AUDITORS.contains(&path) && !self.is_auditor() => false,
            path => is_for_everyone || FOR_TENANTS.split(' ').any(|open| open == path),
        };
        section.pages.iter().filter(is_offered).collect()
    }

    /// Returns whether the requested page is `page` or belongs to it.
    pub fn is_on(&self, page: &Page) -> bool {
        page_of(self.uri.path()).is_some_and(|current| current.path == page.path)
    }

    /// Returns whether the requested page belongs to `section`.
    pub fn is_in(&self, section: &Section) -> bool {
        section.pages.iter().any(|page| self.is_on(page))
    }

    /// Returns the URL of the guide for the requested page.
    pub fn guide(&self) -> Option<String> {
        page_of(self.uri.path()).map(|page| format!("/console/docs/{}.md", page.guide))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_a_page_and_every_page_a_guide() {
        for kind in Kind::ALL {
            assert!(page_of(&collection_url(kind)).is_some(), "{kind}");
        }
        for page in SECTIONS.iter().flat_map(|section| section.pages) {
            assert!(
                crate::pages::docs::find(&format!("{}.md", page.guide)).is_some(),
                "{}",
                page.guide
            );
        }
    }
}
