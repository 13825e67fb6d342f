//! The table of roles that the operations declare. A route that is missing from it cannot be used.
//!
//! `authn` identifies the caller and enforces the table. The catalog authorizes each change again when it is applied.

use std::sync::LazyLock;

use argosy_api::operation::Requirement;

/// Returns the method, path and requirement of every route.
pub fn table() -> &'static [(&'static str, String, Requirement)] {
    static TABLE: LazyLock<Vec<(&str, String, Requirement)>> = LazyLock::new(|| {
        let rows = argosy_api::declarations().flat_map(|operation| {
            let row = move |kind| {
                (
                    operation.method,
                    operation.path_for(kind),
                    (operation.requirement)(kind),
                )
            };
            operation.kinds().into_iter().map(row)
        });
        rows.collect()
    });
    &TABLE
}

/// Returns the requirement for `method` on the route pattern `path`, or `None` if the table has no such entry.
pub fn requirement(method: &str, path: &str) -> Option<Requirement> {
    let method = if method == "HEAD" { "GET" } else { method };
    table()
        .iter()
        .find(|row| row.0 == method && row.1 == path)
        .map(|row| row.2)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use argosy_model::catalog::{AdminRole, Kind};

    use super::*;

    #[test]
    fn table_matches_routes() {
        let rows: BTreeSet<_> = table().iter().map(|row| (row.0, row.1.clone())).collect();
        assert_eq!(rows.len(), table().len(), "the table has a duplicate entry");
        let routes: BTreeSet<_> = crate::routes::all()
            .into_iter()
            .map(|route| route.declaration)
            .flat_map(|operation| {
                operation
                    .kinds()
                    .into_iter()
                    .map(|kind| (operation.method, operation.path_for(kind)))
            })
            .collect();
        assert_eq!(routes, rows);
    }

    #[test]
    fn operators_write_only_what_concerns_accounts() {
        for plural in Kind::ALL.map(|kind| kind.metadata().plural) {
            let by_operators = [
                "partners",
                "accounts",
                "groups",
                "bans",
                "totp-enrollments",
                "expected-files",
            ]
            .contains(&plural);
            let expected = Requirement::Role(if by_operators {
                AdminRole::Operator
            } else {
                AdminRole::Owner
            });
            for method in ["PUT", "PATCH", "DELETE"] {
                assert_eq!(
                    requirement(method, &format!("/api/v1/{plural}/{{name}}")),
                    (!matches!(plural, "join-tokens" | "storage-keys") || method == "DELETE").then_some(expected),
                    "{plural}"
                );
            }
        }
    }

    #[test]
    fn only_health_metrics_and_sign_in_are_public() {
        for (method, path, required) in table() {
            let open = path.starts_with("/health/") || *path == "/metrics";
            assert_eq!(
                *required == Requirement::Public,
                (open && *method == "GET") || path.starts_with("/api/v1/login") || path == "/api/v1/logout",
                "{method} {path}"
            );
        }
        assert_eq!(requirement("PATCH", "/api/v1/accounts"), None);
    }
}
