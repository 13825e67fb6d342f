//! The tabs of an account, a partner or a transfer.

use crate::navigation::object_url;
use crate::prelude::*;

/// A link to one of the pages of an object.
pub struct Tab {
    pub label: &'static str,
    pub url: String,
    pub is_current: bool,
}

/// Returns the tabs that the administrator may open. `kind` is `account`, `partner` or `transfer`; other kinds have none.
pub fn for_object(ctx: &Context, kind: impl ToString, name: impl ToString) -> Vec<Tab> {
    let kind = kind.to_string();
    let name = name.to_string();
    let kinds = [Kind::Account, Kind::Partner, Kind::Transfer];
    let Some(known) = kinds.into_iter().find(|known| known.to_string() == kind) else {
        return Vec::new();
    };

    let page = object_url(known, &name);
    let mut links = vec![("Summary", page.clone())];
    if known == Kind::Account {
        links.push(("Credentials", format!("{page}/credentials")));
    }
    if ctx.is_auditor() {
        let query = [(kind.as_str(), name.as_str()), ("of", kind.as_str())];
        if known == Kind::Account {
            links.push(("Logins", url("/console/access/logins", &query)));
        }
        links.push(("Files", url("/console/files", &query)));
        links.push(("Activity", url("/console/activity", &query)));
    }

    let current = links
        .iter()
        .position(|(_, link)| link.split('?').next() == Some(ctx.uri.path()))
        .unwrap_or(0);
    links
        .into_iter()
        .enumerate()
        .map(|(index, (label, url))| Tab {
            label,
            url,
            is_current: index == current,
        })
        .collect()
}
