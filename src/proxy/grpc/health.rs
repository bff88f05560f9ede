//! `grpc.health.v1`: the Proxy serves when it knows of a master and does not stop.

use std::time::Duration;

use super::methods::MESSAGING;
use super::{Call, Failure};
use crate::proxy::Shared;
use crate::proxy::api::Code;
use crate::proxy::api::health::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus};

/// How often the status is looked at for who watches it.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn check(call: &mut Call) -> Result<Code, Failure> {
    let HealthCheckRequest { service } = call.requests.one().await?;
    match status(call.caller.shared(), &service).await {
        ServingStatus::ServiceUnknown => Err(Failure::NotFound(format!("there is no service {service}"))),
        status => call.responses.send(&HealthCheckResponse { status: status.into() }).await.map(|()| Code::Ok),
    }
}

pub(super) async fn watch(call: &mut Call) -> Result<Code, Failure> {
    let HealthCheckRequest { service } = call.requests.one().await?;
    let (shared, mut told) = (call.caller.shared(), None);
    loop {
        let stops = shared.env.tasks.is_cancelled();
        let status = status(shared, &service).await;
        if told.replace(status) != Some(status) {
            call.responses.send(&HealthCheckResponse { status: status.into() }).await?;
        }
        if stops {
            return Err(Failure::stopping());
        }
        tokio::select! {
            () = call.responses.cancelled() => return Err(Failure::Cancelled),
            _ = tokio::time::timeout(LOOK_EVERY, shared.env.tasks.cancelled()) => {}
        }
    }
}

async fn status(shared: &Shared, service: &str) -> ServingStatus {
    if !["", MESSAGING].contains(&service) {
        return ServingStatus::ServiceUnknown;
    }
    let serves = !shared.env.tasks.is_cancelled()
        && shared.routes.masters(&shared.options.cluster).await.is_ok_and(|masters| !masters.is_empty());
    if serves { ServingStatus::Serving } else { ServingStatus::NotServing }
}
