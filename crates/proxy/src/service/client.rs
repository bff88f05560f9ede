//! Telemetry, Heartbeat and NotifyClientTermination: the calls that manage a session, which is the Proxy's state for
//! one gRPC client.

use std::sync::Arc;
use std::time::Duration;

use super::rights::RequiredRights;
use super::{lite, required_group, settings};
use crate::Error;
use crate::api::{self, ClientType, Code, TelemetryCommand, telemetry_command::Command};
use crate::grpc::{Call, Caller, GrpcFailure, Responses};
use crate::receipts::VisibilityChange;
use crate::session::{self, Session};

/// How long the telemetry stream stays open after its session has ended or access control has refused the client. The
/// delay lets a terminating client close the stream itself. If the Proxy closed it first, the client would open a new
/// one.
const STREAM_CLOSE_DELAY: Duration = Duration::from_secs(5);

/// How long the Proxy retries the handling of a client's settings while brokers are starting.
/// The Proxy must retry by itself, because some clients send their settings only once.
const SETTINGS_RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const SETTINGS_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long the unacknowledged messages of a terminating consumer stay invisible. As in Java, they are not released at
/// once, because the consumer's last acks may still be in transit.
const FINAL_ACK_GRACE_MILLIS: i64 = 1_000;

/// Handles the Telemetry call: a bidirectional stream on which the client sends its settings and receives commands.
pub(crate) async fn telemetry(call: &mut Call) -> Result<Code, GrpcFailure> {
    if let Err(error) = call.caller.authenticate::<TelemetryCommand>().await {
        return Box::pin(refuse(call, error)).await;
    }
    let session = call.caller.session()?;
    let stream_guard = session.open_stream();
    let outcome = run_telemetry(call, &session).await;
    if matches!(outcome, Err(GrpcFailure::Cancelled)) {
        let peer = &call.caller.peer;
        session.on_connection_lost(peer.remote, peer.last_call_started_at(), peer.shared.monotonic_now());
    }
    // End the client's lite topic subscriptions only if the client has gone. If the stream ended because this Proxy is
    // shutting down, the client still needs them, because it continues through another Proxy.
    if matches!(outcome, Err(GrpcFailure::Cancelled)) && !session.has_telemetry_stream() && !session.has_ended() {
        Box::pin(lite::unsubscribe(&call.caller, &session)).await;
    }
    // However the stream ended, unregister the client from its brokers as soon as it has no other open stream.
    stream_guard.close_and_unregister_when_idle();
    match outcome? {
        Some(refusal) => Box::pin(refuse(call, refusal)).await,
        None => Ok(Code::Ok),
    }
}

/// Sends an access control error as a `TelemetryCommand` that holds only a status, and ends the stream after a delay.
/// The delay keeps the client from reconnecting in a tight loop. The stream's gRPC status is OK, because an error
/// status crashes a Node.js client that is closing.
async fn refuse(Call { caller, requests, responses }: &mut Call, refusal: Error) -> Result<Code, GrpcFailure> {
    responses.send(&TelemetryCommand { status: Some(refusal.status()), command: None }).await?;
    tokio::select! {
        _ = tokio::time::timeout(STREAM_CLOSE_DELAY, requests.discard()) => {}
        () = caller.shared().env.tasks.cancelled() => {}
    }
    Ok(refusal.code())
}

/// Serves the telemetry stream. Returns `None` if the client closes the stream, or the error if access control ends it.
async fn run_telemetry(
    Call { caller, requests, responses }: &mut Call,
    session: &Arc<Session>,
) -> Result<Option<Error>, GrpcFailure> {
    // The outbox queues the commands to send over the telemetry stream.
    let outbox = session.open_outbox(&caller.peer.response_account);
    responses.open()?;
    loop {
        let outgoing = async {
            let outgoing = outbox.next(session).await;
            if outgoing.is_none() {
                Box::pin(tokio::time::sleep(STREAM_CLOSE_DELAY)).await;
            }
            outgoing.ok_or_else(|| GrpcFailure::Unavailable("the session has ended".to_owned()))
        };
        tokio::select! {
            // End the stream if its user loses the right to a topic or group in the client's latest settings.
            refusal = caller.shared().access.wait_until_revoked(&caller.requester, None) => return Ok(Some(refusal)),
            command = requests.next() => match command? {
                Some(command) => match Box::pin(on_client_command(caller, session, command, responses)).await? {
                    None => {}
                    refusal => return Ok(refusal),
                },
                None => return Ok(None),
            },
            frame = outgoing => Box::pin(responses.write(frame?)).await?,
            () = caller.shared().env.tasks.cancelled() => return Err(GrpcFailure::shutting_down()),
        }
    }
}

/// Handles a command from the client. Returns the refusal if access control does not allow it.
async fn on_client_command(
    caller: &mut Caller,
    session: &Arc<Session>,
    mut command: Box<TelemetryCommand>,
    responses: &mut Responses,
) -> Result<Option<Error>, GrpcFailure> {
    let requester = match caller.shared().access.authorize(&caller.requester, command.rights()).await {
        Ok(requester) => requester,
        Err(refusal) => return Ok(Some(refusal)),
    };
    let Some(Command::Settings(settings)) = &mut command.command else {
        session.on_client_response(&command);
        return Ok(None);
    };
    caller.requester = requester;
    let shared = caller.shared();
    let deadline = shared.monotonic_now() + SETTINGS_RETRY_TIMEOUT;
    let may_retry = || shared.monotonic_now() < deadline && !shared.env.tasks.is_cancelled();
    // `complete_settings` adds the server's values to the settings, which are then sent back. It returns the client's
    // profile: the group and topics that the settings name.
    loop {
        let outcome = match settings::complete_settings(shared, &caller.requester, settings).await {
            Ok(profile) => {
                session.set_profile(profile);
                Box::pin(session.register_expiring_group(shared, &caller.requester)).await
            }
            Err(error) => Err(error),
        };
        match outcome {
            Ok(()) => break,
            // The codes from `TooManyRequests` upwards mean overload or a server error, which may be temporary.
            Err(error) if error.code() >= Code::TooManyRequests && may_retry() => {
                tokio::time::sleep(SETTINGS_RETRY_INTERVAL).await
            }
            Err(error) => return Err(settings_error(error).into()),
        }
    }
    session.heartbeat_if_due(shared, shared.monotonic_now());
    command.status = Some(Code::Ok.into());
    responses.send(&*command).await.map(|()| None)
}

/// Adds the prefix that the Java Proxy puts on every settings error, except the error for empty settings.
fn settings_error(error: Error) -> Error {
    match error.code() {
        Code::UnrecognizedClientType => error,
        code => Error::Refused(code, format!("process client telemetryCommand failed. {}", error.message())),
    }
}

/// Handles a heartbeat. The client need not have sent its settings to this Proxy, but without a telemetry stream its
/// heartbeat must name its client type.
pub(crate) async fn heartbeat(
    caller: &Caller,
    request: &api::HeartbeatRequest,
) -> Result<api::HeartbeatResponse, Error> {
    let session = caller.session()?;
    match request.client_type() {
        ClientType::Unspecified if !session.has_telemetry_stream() => {
            return Err(Error::refused(
                Code::UnrecognizedClientType,
                "cannot find client settings for this client; it has no telemetry here, and its heartbeat names no \
                 type",
            ));
        }
        ClientType::Unspecified | ClientType::Producer => {}
        // Record the group, so that this Proxy registers the consumer with its brokers. The consumer may have received
        // its messages through another Proxy, which keeps renewing their invisible time as long as the brokers list the
        // consumer as registered.
        kind @ (ClientType::PushConsumer | ClientType::LitePushConsumer) => {
            session.set_group_if_unknown(required_group(&request.group)?, kind == ClientType::LitePushConsumer);
        }
        // For any other consumer, only validate the group.
        _ => _ = required_group(&request.group)?,
    }
    Ok(api::HeartbeatResponse::default())
}

/// Handles NotifyClientTermination: ends the client's lite topic subscriptions and its session.
pub(crate) async fn terminate(
    caller: &Caller,
    _: &api::NotifyClientTerminationRequest,
) -> Result<api::NotifyClientTerminationResponse, Error> {
    if let Some(session) = caller.existing_session()? {
        lite::unsubscribe(caller, &session).await;
        session::end_session(
            caller.shared(),
            &session,
            VisibilityChange { invisible_millis: FINAL_ACK_GRACE_MILLIS, ..VisibilityChange::RELEASE },
        );
    }
    Ok(api::NotifyClientTerminationResponse::default())
}
