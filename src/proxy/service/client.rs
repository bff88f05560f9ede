//! Clients that come, stay and go: Telemetry, Heartbeat, NotifyClientTermination.

use std::sync::Arc;
use std::time::Duration;

use super::{group_of, lite, settings};
use crate::proxy::Error;
use crate::proxy::api::{self, ClientType, Code, TelemetryCommand, telemetry_command::Command};
use crate::proxy::grpc::{Call, Caller, Failure, Responses};
use crate::proxy::receipts::Change;
use crate::proxy::session::{self, Session};

/// How long the stream of a session that has ended stays open. A client that says goodbye closes it itself, and opens another if we are faster.
const GOODBYE_PATIENCE: Duration = Duration::from_secs(5);

/// How long, and at which pauses, settings wait for brokers that are starting. Some clients send theirs only once.
const BROKERS_PATIENCE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_millis(500));

/// How long a consumer that has said goodbye keeps its messages, as in Java: its last acks may be on their way.
const LAST_ACKS_MILLIS: i64 = 1_000;

pub(in crate::proxy) async fn telemetry(call: &mut Call) -> Result<Code, Failure> {
    let session = call.caller.session()?;
    let presence = session.open_stream();
    let outcome = converse(call, &session).await;
    if matches!(outcome, Err(Failure::Cancelled)) {
        let peer = &call.caller.peer;
        session.connection_broke(peer.remote, peer.last_call(), peer.shared.steady());
    }
    // Not when the Proxy stops: then the client goes on through another.
    if matches!(outcome, Err(Failure::Cancelled)) && !session.is_listening() && !session.has_ended() {
        Box::pin(lite::unsubscribe(&call.caller, &session)).await;
    }
    presence.break_off();
    outcome
}

async fn converse(Call { caller, requests, responses }: &mut Call, session: &Arc<Session>) -> Result<Code, Failure> {
    let outlet = session.listen(&caller.peer.responses);
    responses.open()?;
    loop {
        let told = async {
            let told = outlet.next(session).await;
            if told.is_none() {
                Box::pin(tokio::time::sleep(GOODBYE_PATIENCE)).await;
            }
            told.ok_or_else(|| Failure::Unavailable("the session has ended".to_owned()))
        };
        tokio::select! {
            said = requests.next() => match said? {
                Some(said) => Box::pin(hear(caller, session, said, responses)).await?,
                None => return Ok(Code::Ok),
            },
            told = told => Box::pin(responses.write(told?)).await?,
            () = caller.shared().env.tasks.cancelled() => return Err(Failure::stopping()),
        }
    }
}

async fn hear(
    caller: &Caller,
    session: &Arc<Session>,
    mut said: Box<TelemetryCommand>,
    responses: &mut Responses,
) -> Result<(), Failure> {
    let shared = caller.shared();
    let Some(Command::Settings(settings)) = &mut said.command else {
        session.answered(&said);
        return Ok(());
    };
    let (patience, pause) = BROKERS_PATIENCE;
    let until = shared.steady() + patience;
    let may_wait = || shared.steady() < until && !shared.env.tasks.is_cancelled();
    session.declare(loop {
        match settings::complete(shared, settings).await {
            Err(error) if error.code() >= Code::TooManyRequests && may_wait() => tokio::time::sleep(pause).await,
            outcome => break outcome.map_err(settings_refused)?,
        }
    });
    session.announce(shared, shared.steady());
    said.status = Some(Code::Ok.into());
    responses.send(&*said).await
}

/// Java's Proxy has one prefix for every failure of settings, except for those that have no content.
fn settings_refused(error: Error) -> Error {
    match error.code() {
        Code::UnrecognizedClientType => error,
        code => Error::Refused(code, format!("process client telemetryCommand failed. {}", error.message())),
    }
}

/// Succeeds whether or not the client has sent its settings to this Proxy.
pub(in crate::proxy) async fn heartbeat(
    caller: &Caller,
    request: &api::HeartbeatRequest,
) -> Result<api::HeartbeatResponse, Error> {
    let session = caller.session()?;
    match request.client_type() {
        ClientType::Unspecified if !session.is_listening() => {
            return Err(Error::refused(
                Code::UnrecognizedClientType,
                "cannot find client settings for this client; it has no telemetry here, and its heartbeat names no type",
            ));
        }
        ClientType::Unspecified | ClientType::Producer => {}
        // Another Proxy may be renewing its messages, and asks the brokers whether it is alive.
        kind @ (ClientType::PushConsumer | ClientType::LitePushConsumer) => {
            session.observe_group(group_of(&request.group)?, kind == ClientType::LitePushConsumer);
        }
        _ => _ = group_of(&request.group)?,
    }
    Ok(api::HeartbeatResponse::default())
}

pub(in crate::proxy) async fn terminate(
    caller: &Caller,
    _: &api::NotifyClientTerminationRequest,
) -> Result<api::NotifyClientTerminationResponse, Error> {
    if let Some(session) = caller.shared().sessions.find(caller.id()?) {
        lite::unsubscribe(caller, &session).await;
        session::end(caller.shared(), &session, Change { millis: LAST_ACKS_MILLIS, ..Change::GIVE_BACK });
    }
    Ok(api::NotifyClientTerminationResponse::default())
}
