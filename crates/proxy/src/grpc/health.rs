//! The `grpc.health.v1` service. The Proxy reports SERVING if it knows a master or an acting master and is not
//! shutting down.

use std::time::Duration;

use super::methods::MESSAGING;
use super::{Call, GrpcFailure};
use crate::Shared;
use crate::api::Code;
use crate::api::health::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus};

/// How often a `Watch` call rechecks the status.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn check(call: &mut Call) -> Result<Code, GrpcFailure> {
    let HealthCheckRequest { service } = call.requests.single().await?;
    match status(call.caller.shared(), &service).await {
        ServingStatus::ServiceUnknown => Err(GrpcFailure::NotFound(format!("there is no service {service}"))),
        status => call.responses.send(&HealthCheckResponse { status: status.into() }).await.map(|()| Code::Ok),
    }
}

pub(super) async fn watch(call: &mut Call) -> Result<Code, GrpcFailure> {
    let HealthCheckRequest { service } = call.requests.single().await?;
    let (shared, mut last_sent) = (call.caller.shared(), None);
    loop {
        let is_stopping = shared.env.tasks.is_cancelled();
        let status = status(shared, &service).await;
        if last_sent.replace(status) != Some(status) {
            call.responses.send(&HealthCheckResponse { status: status.into() }).await?;
        }
        if is_stopping {
            return Err(GrpcFailure::shutting_down());
        }
        tokio::select! {
            () = call.responses.cancelled() => return Err(GrpcFailure::Cancelled),
            _ = tokio::time::timeout(WATCH_INTERVAL, shared.env.tasks.cancelled()) => {}
        }
    }
}

/// Returns the status of `service`. An empty name stands for the whole server.
async fn status(shared: &Shared, service: &str) -> ServingStatus {
    if !["", MESSAGING].contains(&service) {
        return ServingStatus::ServiceUnknown;
    }
    let is_serving = !shared.env.tasks.is_cancelled()
        && shared
            .routes
            .fetch_masters_preferring(&shared.options.cluster)
            .await
            .is_ok_and(|masters| !masters.is_empty());
    if is_serving { ServingStatus::Serving } else { ServingStatus::NotServing }
}
