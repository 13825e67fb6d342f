//! The place of each page, with its guide and the words by which the search finds it.

use argosy_api::objects::Object;
use argosy_model::catalog::Kind;
use argosy_util::percent::encode;

use crate::context::Context;

/// A group of links.
pub struct Section {
    /// The visible text.
    pub heading: &'static str,
    pages: &'static [Page],
}

/// A page that the navigation or the search leads to.
pub struct Page {
    /// The visible text.
    pub label: &'static str,
    /// The path below `/console`.
    pub path: &'static str,
    /// The page of the documentation, without `.md`.
    pub guide: &'static str,
    /// Other words for its subject, in lower case.
    pub keywords: &'static str,
    /// Its line in the index of settings.
    pub description: &'static str,
}

impl Page {
    const fn about(mut self, description: &'static str) -> Self {
        self.description = description;
        self
    }
}

const fn page(label: &'static str, path: &'static str, guide: &'static str, keywords: &'static str) -> Page {
    Page {
        label,
        path,
        guide,
        keywords,
        description: "",
    }
}

/// The entries of the sidebar. The pages of an entry are its tabs.
#[rustfmt::skip]
pub const ENTRIES: &[Section] = &[
    Section { heading: "Overview", pages: &[
        page("Overview", "", "how-to/console", "dashboard home today"),
    ] },
    Section { heading: "Files", pages: &[
        page("Files", "/files", "how-to/files", "tracking resend delivered"),
        page("Expected files", "/expected", "how-to/transfer-schedules", "deadline sla late missing"),
    ] },
    Section { heading: "Partners", pages: &[
        page("Partners", "/partners", "how-to/check-a-partner", "company customer supplier contacts as2 edi mdn receipt trading"),
    ] },
    Section { heading: "Transfers", pages: &[
        page("Transfers", "/transfers", "how-to/transfers", "push pull move dispatch schedule retention job"),
    ] },
    Section { heading: "Accounts", pages: &[
        page("Accounts", "/accounts", "how-to/partner-drop-box", "users password quota permissions invitation"),
        page("Groups", "/resources/groups", "how-to/shared-folder", "shared folder team"),
        page("Directory users", "/directory", "concepts/identity-providers", "external ldap sso"),
        page("Share links", "/links", "how-to/share-links", "upload request"),
        page("Access check", "/access", "concepts/accounts-and-permissions", "permissions failed login why"),
    ] },
    Section { heading: "Activity", pages: &[
        page("Activity", "/activity", "how-to/audit", "audit log events"),
        page("Changes", "/changes", "operations/history", "history undo rollback"),
        page("Sessions", "/sessions", "concepts/connections", "connections online disconnect"),
        page("Approvals", "/approvals", "how-to/approval", "change requests four eyes second person"),
    ] },
    Section { heading: "Reports", pages: &[
        page("Reports", "/reports", "how-to/reports", "volume compliance csv"),
        page("Report schedules", "/resources/report-schedules", "how-to/reports", "monthly"),
    ] },
    Section { heading: "Settings", pages: &[
        page("Settings", "/settings", "reference/console", "configuration options"),
    ] },
];

/// The groups of the index of settings.
#[rustfmt::skip]
pub const SETTINGS: &[Section] = &[
    Section { heading: "System", pages: &[
        page("Cluster", "/cluster", "operations/nodes", "nodes health drain disk memory")
            .about("The nodes and their health"),
        page("Doctor", "/doctor", "operations/doctor", "diagnose production checklist findings problems")
            .about("Find faults and risks, and how to fix them"),
        page("Storages", "/resources/storages", "how-to/object-storage", "s3 azure gcs bucket disk nfs remote location partner servers")
            .about("Disks, buckets and the servers of partners"),
        page("Services", "/resources/services", "concepts/connections", "sftp scp ftps https webdav port protocol branding logo")
            .about("Protocols, ports and the web client"),
        page("Gateways", "/resources/gateways", "how-to/dmz-gateway", "dmz load balancer reverse proxy firewall standby")
            .about("One address for partners in the DMZ"),
        page("Backup schedules", "/resources/backup-schedules", "operations/backup", "backups restore")
            .about("Copies of the configuration and the keys"),
        page("Join tokens", "/resources/join-tokens", "operations/nodes", "add node")
            .about("One-time tokens for new nodes"),
        page("Setup", "/setup", "how-to/console", "first run start")
            .about("The first steps for a new cluster"),
    ] },
    Section { heading: "Security", pages: &[
        page("Keys", "/keys", "concepts/tls", "expiry fingerprint")
            .about("Certificates, authorities, and SSH, OpenPGP and storage keys"),
        page("Second factors", "/resources/totp-enrollments", "how-to/mfa", "mfa 2fa totp authenticator")
            .about("Who has an authenticator app"),
        page("Bans", "/resources/bans", "concepts/authentication", "block ip lockout")
            .about("Blocked addresses and accounts"),
        page("Virus scanners", "/resources/scanners", "how-to/virus-scanning", "antivirus malware clamav icap quarantine")
            .about("Check uploads before they become visible"),
        page("Vault servers", "/resources/vault-servers", "reference/encryption", "openbao kms transit")
            .about("Protect storage keys outside the cluster"),
    ] },
    Section { heading: "Administration", pages: &[
        page("Administrators", "/resources/administrators", "how-to/administrator-sign-in", "roles")
            .about("Who manages Argosy, and in which role"),
        page("Tenants", "/resources/tenants", "how-to/tenants", "business units departments delegation")
            .about("Delegate a business unit to its own administrators"),
        page("Identity providers", "/resources/identity-providers", "how-to/ldap", "ldap sso openldap active directory single sign-on oidc entra okta radius nps duo")
            .about("LDAP, Active Directory, RADIUS and single sign-on"),
        page("API tokens", "/resources/api-tokens", "how-to/scripting", "rest")
            .about("Access for your own programs"),
    ] },
    Section { heading: "Automation", pages: &[
        page("Event handlers", "/handlers", "how-to/notifications", "email e-mail notification alert webhook siem syslog splunk")
            .about("Send e-mail, webhooks or logs when something happens"),
        page("Mail servers", "/resources/smtp-servers", "how-to/notifications", "email e-mail smtp")
            .about("For notifications, invitations and reports"),
        page("Scripts", "/resources/scripts", "how-to/run-scripts", "command hook")
            .about("Your own programs for events and transfers"),
        page("Calendars", "/resources/calendars", "how-to/transfer-schedules", "holidays")
            .about("Holidays that schedules skip"),
    ] },
];

/// The pages below Settings that have no line of their own in the index.
#[rustfmt::skip]
const UNLISTED: &[Page] = &[
    page("Cluster settings", "/resources/settings", "operations/production-checklist", ""),
    page("Certificates", "/resources/certificates", "how-to/replace-a-certificate", "tls ssl acme let's encrypt"),
    page("Authorities", "/resources/authorities", "concepts/tls", "ca crl client certificates"),
    page("Host keys", "/resources/host-keys", "how-to/rotate-a-host-key", "ssh fingerprint"),
    page("OpenPGP keys", "/resources/pgp-keys", "how-to/transfer-steps", "gpg encryption"),
    page("Storage keys", "/resources/storage-keys", "how-to/encryption", "encryption at rest rotate"),
];

/// The pages that read the audit log.
const FOR_AUDITORS: [&str; 5] = ["/activity", "/files", "/reports", "/directory", "/links"];
/// The pages of an administrator who is limited to tenants, besides the overview.
const FOR_TENANTS: &str = "/files /expected /activity /sessions /reports /partners /accounts /resources/groups /transfers /handlers /settings /keys \
    /resources/storages /changes /approvals /resources/tenants /access /links /resources/totp-enrollments /resources/pgp-keys";
/// Paths, and the page to which they belong.
const ALIASES: &[(&str, &str)] = &[
    ("/backup", "/resources/backup-schedules"),
    ("/tenant-setup", "/resources/tenants"),
    ("/signing-request", "/resources/certificates"),
    ("/resources/partners", "/partners"),
    ("/deleted-partners", "/partners"),
    ("/partner-import", "/partners"),
    ("/recipes", "/handlers"),
    ("/storages", "/resources/storages"),
    ("/services", "/resources/services"),
    ("/resources/accounts", "/accounts"),
    ("/resources/transfers", "/transfers"),
    ("/resources/event-handlers", "/handlers"),
    ("/resources/expected-files", "/expected"),
];

/// Iterates over all pages.
pub fn all_pages() -> impl Iterator<Item = &'static Page> {
    let sections = ENTRIES.iter().chain(SETTINGS);
    sections.flat_map(|section| section.pages).chain(UNLISTED)
}

/// Returns the page to which the path of a URL belongs.
pub fn page_of(path: &str) -> Option<&'static Page> {
    let is_within =
        |path: &str, parent: &str| path == parent || !parent.is_empty() && path.starts_with(&format!("{parent}/"));
    let path = path.replacen("/console/rotations/", "/console/resources/", 1);
    let path = path.strip_prefix("/console")?;
    let path = ALIASES
        .iter()
        .find(|(alias, _)| is_within(path, alias))
        .map_or(path, |(_, page)| page);
    all_pages().find(|page| is_within(path, page.path))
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
    /// Returns whether the administrator's role can use `page`.
    pub fn can_open(&self, page: &Page) -> bool {
        match page.path {
            "" => true,
            "/setup" => self.can_own(),
            path if FOR_AUDITORS.contains(&path) && !self.is_auditor() => false,
            path => !self.is_limited() || FOR_TENANTS.split(' ').any(|open| open == path),
        }
    }

    /// Returns whether the administrator's role can use the list of `kind`.
    pub fn can_list(&self, kind: Kind) -> bool {
        page_of(&collection_url(kind)).is_some_and(|page| self.can_open(page))
    }

    /// Returns the URL of the page that creates an object of `kind`.
    pub fn creation_url(&self, kind: Kind) -> String {
        match kind {
            Kind::Partner | Kind::Transfer => format!("{}/new", list_url(kind)),
            Kind::EventHandler => "/console/recipes".to_owned(),
            Kind::Tenant => "/console/tenant-setup".to_owned(),
            Kind::Storage if self.is_limited() => format!("{}/new?type=sftp", collection_url(kind)),
            _ => format!("{}/new", collection_url(kind)),
        }
    }

    /// Returns the pages of `section` to link to.
    pub fn pages(&self, section: &Section) -> Vec<&'static Page> {
        let is_offered = |page: &&Page| match page.path {
            "/approvals" => self.has_approval || self.is_on(page),
            // Activity has the changes for those who can read it.
            "/changes" => !self.is_auditor() || self.is_on(page),
            _ => self.can_open(page),
        };
        section.pages.iter().filter(is_offered).collect()
    }

    /// Returns the page that an entry of the sidebar opens.
    pub fn first_page(&self, entry: &Section) -> Option<&'static Page> {
        self.pages(entry).first().copied()
    }

    /// Returns the requested page and the others of its entry. The page of one object has none.
    pub fn sibling_pages(&self) -> Vec<&'static Page> {
        let path = match self.uri.path().trim_start_matches("/console") {
            "/access/logins" => "/access",
            path => path,
        };
        let mut entries = ENTRIES.iter().map(|entry| self.pages(entry));
        match entries.find(|pages| pages.iter().any(|page| page.path == path)) {
            Some(pages) if pages.len() > 1 && !self.query.has("of") => pages,
            _ => Vec::new(),
        }
    }

    /// Returns whether the index of settings leads to the requested page.
    pub fn is_below_settings(&self) -> bool {
        let mut pages = SETTINGS.iter().flat_map(|group| group.pages).chain(UNLISTED);
        self.current_page()
            .is_some_and(|current| pages.any(|page| page.path == current.path))
    }

    /// Returns the page to which the request belongs. The history of an object belongs to the list of its kind.
    fn current_page(&self) -> Option<&'static Page> {
        match Kind::parse(self.query.get("of")) {
            Some(kind) => page_of(&collection_url(kind)),
            None => page_of(self.uri.path()),
        }
    }

    /// Returns whether the requested page is `page` or belongs to it.
    pub fn is_on(&self, page: &Page) -> bool {
        self.current_page().is_some_and(|current| current.path == page.path)
    }

    /// Returns whether the requested page belongs to `section`.
    pub fn is_in(&self, section: &Section) -> bool {
        section
            .pages
            .iter()
            .any(|page| self.is_on(page) || (page.path == "/settings" && self.is_below_settings()))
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
        for page in all_pages() {
            assert!(
                crate::pages::docs::find(&format!("{}.md", page.guide)).is_some(),
                "{}",
                page.guide
            );
        }
    }
}
