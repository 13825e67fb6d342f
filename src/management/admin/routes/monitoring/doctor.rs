//! `GET /api/v1/doctor`: gathers the facts about the cluster, and checks them. Works without a quorum.

use std::collections::BTreeMap;

use argosy_api::Problem;
use argosy_api::doctor::{DoctorReport, RunDoctor};
use argosy_model::catalog::View;
use futures_util::FutureExt;

use crate::doctor::measurements::{MEASURE, RESPONSE_TIMEOUT};
use crate::doctor::{Facts, examine};
use crate::request::dispatch::{Call, Route, route};

pub(super) fn routes() -> Vec<Route> {
    vec![route(run)]
}

async fn run(call: Call, _: RunDoctor) -> Result<DoctorReport, Problem> {
    Ok(report(&call).boxed().await)
}

/// Runs every check.
pub(crate) async fn report(call: &Call) -> DoctorReport {
    let _permit = call.doctor_permits.acquire().await;
    let view = View::clone(&call.node.view());
    let (status, responses) = tokio::join!(
        super::status::of_cluster(call).boxed(),
        call.node.call_all(MEASURE, &(), RESPONSE_TIMEOUT)
    );
    let mut measurements = BTreeMap::new();
    for response in responses {
        match response.result {
            Ok(measured) => {
                measurements.insert(response.member.name, measured);
            }
            Err(error) => tracing::debug!(node = %response.member.name, %error, "no measurements for the doctor"),
        }
    }
    examine(&Facts {
        now: call.node.clock.now(),
        view,
        status,
        measurements,
    })
}
