//! Converts errors to problems, and problems to responses.

use ProblemCode::*;
use argosy_api::{Problem, ProblemCode};
use argosy_cluster::{ProposeError, ReadError};
use argosy_events::ReasonCode;
use argosy_model::catalog::{Denial, Kind, ObjectKey, Rejection, Violation};
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};

/// Returns the reason code of an event about a request that failed with `problem`.
pub fn reason_code(problem: &Problem) -> ReasonCode {
    match problem.code {
        Unauthorized | SignInFailed | SessionEnded | Forbidden => ReasonCode::Permission,
        CodeRequired | EnrollmentRequired => ReasonCode::SecondFactorRequired,
        Banned => ReasonCode::Banned,
        NotFound | Gone => ReasonCode::NotFound,
        InUse | PreconditionFailed | Conflict | RequestReused => ReasonCode::Conflict,
        TooLarge | TooManyFailures | TooManyWatchers | TooManySearches | TooManyConnections | OverBudget => {
            ReasonCode::Limit
        }
        Malformed | MethodNotAllowed | UnsupportedMediaType | Invalid | MissingReference | NestedHomes
        | OwnersOverlap | FilesExposed => ReasonCode::Invalid,
        BodyTimeout => ReasonCode::Interrupted,
        Internal => ReasonCode::Internal,
        Unavailable | NotConfirmed | NodeOperationFailed => ReasonCode::Unavailable,
        ApprovalPending | ReasonRequired => ReasonCode::Permission,
        OutcomeUnknown | Unknown => ReasonCode::OutcomeUnknown,
    }
}

/// Converts a rejection by the catalog.
pub fn from_rejection(rejection: &Rejection) -> Problem {
    let objects = rejection.objects();
    let problem = |code| Problem::from_error(code, rejection);

    let mut problem = match rejection.clone() {
        Rejection::PreconditionFailed { key, current } => match current {
            None => problem(ProblemCode::NotFound).with_object(key),
            Some(revision) => problem(ProblemCode::PreconditionFailed)
                .with_object(key)
                .with_revision(revision)
                .with_hint("reload it and retry"),
        },
        Rejection::MissingReference { from, to } => problem(ProblemCode::MissingReference)
            .with_object(from)
            .with_refers_to(to),
        Rejection::InUse { key, mut by, .. } => {
            by.retain(|user| objects.contains(user));
            problem(ProblemCode::InUse).with_object(key).with_used_by(by)
        }
        Rejection::Invalid(Violation::RemovalPending { .. }) => problem(ProblemCode::InUse),
        Rejection::Locked { .. } | Rejection::LeaseLost { .. } => problem(ProblemCode::InUse),
        Rejection::Forbidden(Denial::RoleTooLow { needed, .. }) => {
            problem(ProblemCode::Forbidden).with_role_needed(needed)
        }
        Rejection::Forbidden(Denial::ReasonRequired) => problem(ProblemCode::ReasonRequired),
        Rejection::Forbidden(Denial::NameOutsideTenant { .. }) | Rejection::Invalid(Violation::TenantName) => {
            problem(ProblemCode::Invalid).with_field("name")
        }
        Rejection::Forbidden(Denial::As2NameOutsideTenant { .. }) => problem(ProblemCode::Invalid),
        Rejection::Invalid(Violation::UnknownChangeRequest { .. }) => problem(ProblemCode::NotFound),
        Rejection::Invalid(Violation::ChangeRequestClosed { .. }) => problem(ProblemCode::PreconditionFailed),
        Rejection::Forbidden(_) => problem(ProblemCode::Forbidden),
        Rejection::Invalid(Violation::NestedHomes { .. }) => problem(ProblemCode::NestedHomes),
        Rejection::Invalid(Violation::OwnersOverlap { .. }) => problem(ProblemCode::OwnersOverlap),
        Rejection::Invalid(Violation::FilesCross { recipient, .. }) => {
            problem(ProblemCode::FilesExposed).with_object(ObjectKey::new(Kind::Partner, &recipient))
        }
        Rejection::Invalid(
            Violation::AccountOfOtherPartner { .. }
            | Violation::AccountOfDeletedPartner { .. }
            | Violation::FolderOfOtherPartner { .. }
            | Violation::PartnersCompete { .. }
            | Violation::ClearTextExposed { .. }
            | Violation::HeldFilesExposed { .. },
        ) => problem(ProblemCode::FilesExposed),
        Rejection::Invalid(_) => problem(ProblemCode::Invalid),
    };

    let members = &mut *problem.members;
    // A client must not offer a link or a command for a hidden object.
    for related in [&mut members.object, &mut members.refers_to] {
        related.take_if(|key| !objects.contains(key));
    }
    members.used_by.take_if(|users| users.is_empty());
    members.objects = (!objects.is_empty()).then_some(objects);

    problem
}

/// Converts the error of a failed proposal.
pub fn from_propose(error: &ProposeError) -> Problem {
    let problem = |code| Problem::from_error(code, error);
    match error {
        ProposeError::Unavailable { .. } => Problem::new(ProblemCode::Unavailable, error),
        ProposeError::OutcomeUnknown { request, .. } => {
            problem(ProblemCode::OutcomeUnknown).with_request(request.to_string())
        }
        ProposeError::RequestReused { request } => {
            problem(ProblemCode::RequestReused).with_request(request.to_string())
        }
        ProposeError::TooLarge { .. } => problem(ProblemCode::TooLarge),
    }
}

/// Converts the error of a failed linearizable read.
pub fn from_read(error: &ReadError) -> Problem {
    Problem::new(ProblemCode::NotConfirmed, error)
        .with_hint("use `consistency=local` to read the state that this node has applied")
        .with_alternative("consistency=local")
}

/// Builds the response for `problem`.
pub fn to_response(problem: Problem) -> Response {
    let status = StatusCode::from_u16(problem.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = [
        (header::CONTENT_TYPE, "application/problem+json"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    let advice = match status {
        StatusCode::UNAUTHORIZED => Some([(header::WWW_AUTHENTICATE, "Bearer realm=\"argosy\"")]),
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => Some([(header::RETRY_AFTER, "1")]),
        _ => None,
    };
    let mut response = (status, headers, advice, problem.to_json().to_string()).into_response();
    // For the middleware, which records denied requests.
    response.extensions_mut().insert(problem);
    response
}

#[cfg(test)]
mod tests {
    use argosy_cluster::RequestId;
    use argosy_model::catalog::{Kind, ObjectKey};
    use argosy_model::ids::Name;

    use super::*;

    fn key(kind: Kind, name: &str) -> ObjectKey {
        ObjectKey {
            kind,
            name: Name::parse(name).unwrap(),
        }
    }

    #[track_caller]
    fn check(problem: Problem, status: u16, code: &str, part: &str) {
        let json = problem.to_json();
        assert_eq!(json["status"], status, "{json}");
        assert_eq!(json["code"], code, "{json}");
        assert_eq!(json["type"], format!("urn:argosy:problem:{code}"), "{json}");
        assert!(problem.to_string().contains(part), "{json}");
        let response = to_response(problem);
        assert_eq!(response.status().as_u16(), status);
        assert_eq!(response.headers()["content-type"], "application/problem+json");
        assert_eq!(response.headers().contains_key("retry-after"), status == 503);
        assert_eq!(response.headers().contains_key("www-authenticate"), status == 401);
    }

    #[test]
    fn problem_lists_only_visible_objects() {
        let group = key(Kind::Group, "own");
        let rejection = Rejection::InUse {
            key: group.clone(),
            by: vec![key(Kind::Account, "secret"), key(Kind::Account, "secret-2")],
            has_more: false,
        };
        let problem = from_rejection(&rejection.redacted(&|key| *key == group));
        assert!(!problem.to_json().to_string().contains("secret"));
        assert_eq!(problem.hint.as_deref(), Some("remove that reference first"));
        assert_eq!(problem.members.used_by, None);
        assert_eq!(problem.members.objects, Some(vec![group]));
    }

    #[test]
    fn maps_rejections_and_proposal_errors() {
        let alice = key(Kind::Account, "alice");
        let disk = key(Kind::Storage, "disk");
        let rejected = |rejection: Rejection| from_rejection(&rejection);
        let stale = |current| Rejection::PreconditionFailed {
            key: alice.clone(),
            current,
        };
        check(
            rejected(stale(Some(7))),
            412,
            "precondition-failed",
            "now at revision 7",
        );
        check(
            rejected(stale(None)),
            404,
            "not-found",
            "account `alice` does not exist",
        );
        let from = alice.clone();
        let to = disk.clone();
        check(
            rejected(Rejection::MissingReference { from, to }),
            422,
            "missing-reference",
            "storage `disk`",
        );
        let key = disk;
        let by = vec![alice];
        check(
            rejected(Rejection::InUse {
                key,
                by,
                has_more: false,
            }),
            409,
            "in-use",
            "in use by account `alice`",
        );
        let denial = argosy_model::catalog::Denial::NotAdministrator;
        check(rejected(denial.into()), 403, "forbidden", "cannot administer");
        let violation = argosy_model::catalog::Violation::TooManySteps { steps: 22 };
        check(rejected(violation.into()), 422, "invalid", "22 changes");

        let failed = |error: ProposeError| from_propose(&error);
        let request = RequestId([0xab; 16]);
        let reason = || "no quorum: 1 of 3 voters is reachable".to_owned();
        check(
            failed(ProposeError::Unavailable { reason: reason() }),
            503,
            "unavailable",
            "no quorum",
        );
        let unknown = failed(ProposeError::OutcomeUnknown {
            request,
            reason: reason(),
        });
        assert_eq!(unknown.to_json()["outcome"], "unknown");
        assert_eq!(unknown.to_json()["request"], "ab".repeat(16));
        check(unknown, 504, "outcome-unknown", "outcome of the change is unknown");
        check(
            failed(ProposeError::RequestReused { request }),
            422,
            "request-reused",
            "already used",
        );
        check(
            failed(ProposeError::TooLarge { bytes: 5_000_000 }),
            413,
            "too-large",
            "5000000",
        );
        let read = from_read(&ReadError { reason: reason() });
        check(read, 503, "not-confirmed", "consistency=local");
        check(Problem::new(ProblemCode::Unauthorized, "x"), 401, "unauthorized", "x");
    }
}
