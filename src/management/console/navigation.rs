//! The links of the sidebar, which are also the pages that the search finds.

use argosy_model::catalog::Kind;
use argosy_util::percent::encode;

use crate::context::Context;
use crate::html::label;

/// The heading of each section, and the label and path of its links.
const SECTIONS: &[(&str, &[(&str, &str)])] = &[
    (
        "",
        &[
            ("Overview", ""),
            ("Files", "/files"),
            ("Expected files", "/expected"),
            ("Activity", "/activity"),
            ("Sessions", "/sessions"),
            ("Reports", "/reports"),
        ],
    ),
    (
        "Access",
        &[
            ("Accounts", "/accounts"),
            ("Groups", "/resources/groups"),
            ("Access check", "/access"),
        ],
    ),
    (
        "Automation",
        &[("Transfers", "/transfers"), ("Event handlers", "/handlers")],
    ),
    (
        "System",
        &[
            ("Cluster", "/cluster"),
            ("Storages", "/resources/storages"),
            ("Services", "/resources/services"),
            ("Changes", "/changes"),
            ("Settings", "/resources/settings"),
        ],
    ),
];

/// A link to a page.
pub struct Link {
    /// The visible text.
    pub label: String,
    /// The URL.
    pub href: String,
    /// Whether the requested page is this one or below it.
    pub is_current: bool,
}

/// Returns the URL of the page that lists the objects of `kind`.
pub fn list_url(kind: Kind) -> String {
    match kind {
        Kind::Account => "/console/accounts".to_owned(),
        Kind::Transfer => "/console/transfers".to_owned(),
        Kind::EventHandler => "/console/handlers".to_owned(),
        _ => format!("/console/resources/{}", kind.metadata().plural),
    }
}

/// Returns the URL of the page of an object.
pub fn object_url(kind: Kind, name: &str) -> String {
    format!("{}/{}", list_url(kind), encode(name))
}

impl Context {
    /// Returns the headings and links that the administrator's role can use.
    pub fn sections(&self) -> Vec<(&'static str, Vec<Link>)> {
        let links = |links: &[(&str, &str)]| -> Vec<Link> {
            let allowed = links
                .iter()
                .filter(|(_, path)| !["/activity", "/files", "/reports"].contains(path) || self.is_auditor());
            allowed
                .map(|(label, path)| self.link((*label).to_owned(), format!("/console{path}")))
                .collect()
        };
        SECTIONS.iter().map(|(heading, all)| (*heading, links(all))).collect()
    }

    /// Returns links to the kinds that are in no section, in alphabetical order.
    pub fn other_kinds(&self) -> Vec<Link> {
        let listed = || SECTIONS.iter().flat_map(|(_, links)| links.iter());
        let mut links = Vec::from(Kind::ALL.map(|kind| self.link(label(kind.metadata().plural), list_url(kind))));
        links.retain(|link| !listed().any(|(_, path)| link.href.strip_prefix("/console") == Some(*path)));
        links.retain(|link| link.href != list_url(Kind::ExpectedFile));
        links.sort_by_key(|link| link.label.to_lowercase());
        links
    }

    /// Returns whether the requested page belongs to one of [`Self::other_kinds`].
    pub fn is_in_other_kinds(&self) -> bool {
        self.other_kinds().iter().any(|link| link.is_current)
    }

    fn link(&self, label: String, href: String) -> Link {
        let path = self.uri.path();
        let plural = path
            .strip_prefix("/console/resources/")
            .and_then(|rest| rest.split('/').next());
        let kind = Kind::ALL
            .into_iter()
            .find(|kind| Some(kind.metadata().plural) == plural);
        let page = kind
            .map_or_else(|| path.replace("/partners", "/accounts"), list_url)
            .replace(&list_url(Kind::ExpectedFile), "/console/expected");
        let is_below = href != "/console" && page.starts_with(&format!("{href}/"));
        let is_current = page == href || is_below;
        Link {
            label,
            href,
            is_current,
        }
    }
}
