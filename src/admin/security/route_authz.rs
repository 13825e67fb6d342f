//! The golden table: which role each route needs. A route that is missing here is refused, and a test fails.
//!
//! Finding out who asks is left to `authn`; the catalog judges each change again when it is applied.

use std::sync::LazyLock;

use argosy_model::catalog::AdminRole::{self, Operator, Owner, Viewer};
use argosy_model::catalog::Kind;

/// Who may use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Anybody, without a token.
    Nothing,
    /// An administrator with this role or one above it.
    Role(AdminRole),
}

const fn role(role: AdminRole) -> Needs {
    Needs::Role(role)
}

/// Method, path and requirement of each route that does not belong to a resource kind.
const FIXED: &[(&str, &str, Needs)] = &[
    ("GET", "/health/live", Needs::Nothing),
    ("GET", "/health/ready", Needs::Nothing),
    ("GET", "/health/cluster", Needs::Nothing),
    ("GET", "/metrics", Needs::Nothing),
    // Each object in it is judged by its own kind as well.
    ("POST", "/api/v1/apply", role(Operator)),
    ("POST", "/api/v1/rollback", role(Operator)),
    // With credentials, for owners alone.
    ("GET", "/api/v1/export", role(Viewer)),
    ("GET", "/api/v1/history", role(Viewer)),
    ("GET", "/api/v1/history/diff", role(Viewer)),
    ("GET", "/api/v1/history/{revision}", role(Viewer)),
    ("GET", "/api/v1/status", role(Viewer)),
    ("GET", "/api/v1/watch", role(Viewer)),
    ("GET", "/api/v1/openapi.json", role(Viewer)),
    ("GET", "/api/v1/sessions", role(Viewer)),
    ("POST", "/api/v1/sessions/{id}/close", role(Operator)),
    ("GET", "/api/v1/nodes", role(Viewer)),
    ("DELETE", "/api/v1/nodes/{id}", role(Owner)),
    ("POST", "/api/v1/nodes/{id}/transfer-leader", role(Owner)),
    ("POST", "/api/v1/join-tokens", role(Owner)),
];

/// Returns the method, path and requirement of every route. Viewers read all kinds; writing needs the kind's role.
pub fn table() -> &'static [(&'static str, String, Needs)] {
    static TABLE: LazyLock<Vec<(&str, String, Needs)>> = LazyLock::new(|| {
        let fixed = FIXED
            .iter()
            .map(|&(method, path, needs)| (method, path.to_owned(), needs));
        let mut table: Vec<_> = fixed.collect();
        for metadata in Kind::ALL.map(Kind::metadata) {
            let object = format!("/api/v1/{}/{{name}}", metadata.plural);
            table.push(("GET", format!("/api/v1/{}", metadata.plural), role(Viewer)));
            table.push(("GET", object.clone(), role(Viewer)));
            table.extend(["PUT", "PATCH", "DELETE"].map(|method| (method, object.clone(), role(metadata.write_role))));
        }
        table
    });
    &TABLE
}

/// What the route `path` (as it was registered) needs for `method`; `None`: there is no such row.
pub fn needs(method: &str, path: &str) -> Option<Needs> {
    let method = if method == "HEAD" { "GET" } else { method };
    table()
        .iter()
        .find(|row| row.0 == method && row.1 == path)
        .map(|row| row.2)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_route_has_a_row_and_every_row_a_route() {
        let rows: BTreeSet<_> = table().iter().map(|row| (row.0, row.1.clone())).collect();
        assert_eq!(rows.len(), table().len(), "a row stands twice");
        let routes: BTreeSet<_> = crate::routes::all()
            .into_iter()
            .map(|route| (route.method, route.path))
            .collect();
        assert_eq!(routes, rows);
    }

    #[test]
    fn operators_write_accounts_groups_and_bans_and_only_owners_write_other_kinds() {
        for plural in Kind::ALL.map(|kind| kind.metadata().plural) {
            let by_operators = ["accounts", "groups", "bans"].contains(&plural);
            let expected = role(if by_operators { Operator } else { Owner });
            for method in ["PUT", "PATCH", "DELETE"] {
                assert_eq!(
                    needs(method, &format!("/api/v1/{plural}/{{name}}")),
                    Some(expected),
                    "{plural}"
                );
            }
        }
    }

    #[test]
    fn only_health_and_metrics_need_no_token() {
        for (method, path, needs) in table() {
            let open = path.starts_with("/health/") || *path == "/metrics";
            assert_eq!(*needs == Needs::Nothing, open && *method == "GET", "{method} {path}");
        }
        assert_eq!(needs("PATCH", "/api/v1/accounts"), None);
    }
}
