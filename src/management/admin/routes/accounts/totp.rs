//! `POST /api/v1/totp-enrollments/{name}/enroll`: generates a second factor. `object` has the routes that list, import
//! and delete them.

use argosy_api::accounts::{EnrollTotp, TotpEnrollment};
use argosy_api::{Problem, ProblemCode};
use argosy_auth::totp::{RecoveryCodes, TotpSecret};
use argosy_model::catalog::tables::totp_usage::TotpOp;
use argosy_model::catalog::{Kind, ObjectKey, OperationalOp, Precondition, Secret, Totp, TotpOwner, Transaction};

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};

pub(super) fn routes() -> Vec<Route> {
    vec![route(enroll)]
}

async fn enroll(Call { api, caller, .. }: Call, EnrollTotp { name }: EnrollTotp) -> Result<TotpEnrollment, Problem> {
    let owner = TotpOwner::parse(&name).and_then(|owner| Some((owner.object_name()?, owner)));
    let (name, owner) = owner.ok_or_else(|| Problem::invalid("name", format!("must be {}", TotpOwner::FORMS)))?;

    let secret = TotpSecret::generate().map_err(Problem::internal)?;
    let codes = RecoveryCodes::generate().map_err(Problem::internal)?;
    let kind = Kind::Totp;
    let text = secret.to_base32();
    let sealed = api.node.seal(&Secret::context(kind, &name), text.as_bytes());

    let spec = Totp {
        secret: Secret::new(sealed.map_err(Problem::internal)?),
        id: secret.id(),
        ..Totp::default()
    };
    let transaction = Transaction {
        puts: vec![(name.clone(), spec.into())],
        operational: vec![OperationalOp::Totp {
            name: name.clone(),
            id: secret.id(),
            change: TotpOp::SetRecoveryCodes(codes.hashes()),
        }],
        expected: vec![(ObjectKey { kind, name }, Precondition::Absent)],
        ..Transaction::default()
    };

    let revision = propose::commit(&api, &caller, transaction)
        .await
        .map_err(|mut problem| {
            if problem.code == ProblemCode::PreconditionFailed {
                problem.detail = format!("`{owner}` is already enrolled");
                problem.hint = Some(format!("run `argosy {} delete {owner}` first", owner.command()));
            }
            problem
                .with_pending_secret("uri", Some(&secret.uri(&owner)))
                .with_pending_secret("recovery_codes", Some(&codes.0.join(" ")))
        })?;
    Ok(TotpEnrollment {
        revision,
        secret: text.to_string(),
        uri: secret.uri(&owner).to_string(),
        recovery_codes: codes.0.to_vec(),
    })
}
