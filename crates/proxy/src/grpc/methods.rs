//! Dispatch of gRPC calls to their handlers by request path. A `Peer` is the client connection that carries a call.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use h2::RecvStream;
use h2::server::SendResponse;
use http::Request;
use prost::Message;

use super::call::{REQUEST_BYTES_MAX, SMALL_MESSAGE_BYTES};
use super::frames::{encode_frame, length_delimited_fields};
use super::listener::Peer;
use super::metadata::CallMetadata;
use super::{Call, GrpcFailure, Responses, health, reflection};
use crate::Error;
use crate::api::{self, Code};
use crate::service::{self, MESSAGES_PER_REQUEST_MAX};

// The full names of the gRPC services.
pub(super) const MESSAGING: &str = "apache.rocketmq.v2.MessagingService";
pub(super) const HEALTH: &str = "grpc.health.v1.Health";
pub(super) const REFLECTION: &str = "grpc.reflection.v1.ServerReflection";

/// The name under which older tools know the reflection service. Its messages are the same.
const REFLECTION_ALPHA: &str = "grpc.reflection.v1alpha.ServerReflection";

/// A function that serves a call and returns the RocketMQ status code of its response.
type Handler = for<'c> fn(&'c mut Call) -> Pin<Box<dyn Future<Output = Result<Code, GrpcFailure>> + Send + 'c>>;

/// Reads a request, checks that the caller is authorized and has sent a client id, and serves the request. An error is
/// sent as the response's status, and a response without a status gets OK. `$read` is the future that reads the
/// request, and `$serve` is the function that serves it.
macro_rules! serve_unary {
    ($serve:path, $call:ident, $read:expr) => {{
        let request = $read.await?;
        let served = match $call.caller.authenticate_and_authorize(&request).await.and_then(|()| $call.caller.id()) {
            Ok(_) => $serve(&$call.caller, &request).await,
            Err(error) => Err(error),
        };
        let outcome = served.map(|mut response| {
            (response.status.get_or_insert_with(|| Code::Ok.into()).code(), encode_frame(&response))
        });
        respond(&mut $call.responses, outcome).await
    }};
}

/// Builds the handler of a method with one request and one response.
macro_rules! unary {
    ($serve:path) => {
        |call| Box::pin(async move { serve_unary!($serve, call, call.requests.single()) })
    };
}

/// Sends the encoded response in `result`, or a response that holds only the status of the error. Returns the RocketMQ
/// status code that was sent.
async fn respond(responses: &mut Responses, result: Result<(Code, Vec<u8>), Error>) -> Result<Code, GrpcFailure> {
    // All response types have their status in the same protobuf field, so any type can carry the error.
    let error_response =
        |error: Error| (error.code(), encode_frame(&api::HeartbeatResponse { status: Some(error.status()) }));
    let (code, frame) = result.unwrap_or_else(error_response);
    responses.charge_and_write(frame).await.map(|()| code)
}

/// The service name, method name and handler of each method.
#[rustfmt::skip]
const METHODS: &[(&str, &str, Handler)] = &[
    (MESSAGING, "SendMessage", |call| Box::pin(send(call))),
    (MESSAGING, "AckMessage", unary!(service::acknowledge)),
    (MESSAGING, "ReceiveMessage", |call| Box::pin(service::receive(call))),
    (MESSAGING, "ChangeInvisibleDuration", unary!(service::change_invisible_duration)),
    (MESSAGING, "ForwardMessageToDeadLetterQueue", unary!(service::forward_to_dead_letter_queue)),
    (MESSAGING, "EndTransaction", unary!(service::end_transaction)),
    (MESSAGING, "RecallMessage", unary!(service::recall)),
    (MESSAGING, "QueryRoute", unary!(service::route)),
    (MESSAGING, "QueryAssignment", unary!(service::assignment)),
    (MESSAGING, "Heartbeat", unary!(service::heartbeat)),
    (MESSAGING, "Telemetry", |call| Box::pin(service::telemetry(call))),
    (MESSAGING, "NotifyClientTermination", unary!(service::terminate)),
    (MESSAGING, "SyncLiteSubscription", unary!(service::sync_lite_subscription)),
    (HEALTH, "Check", |call| Box::pin(health::check(call))),
    (HEALTH, "Watch", |call| Box::pin(health::watch(call))),
    (REFLECTION, "ServerReflectionInfo", |call| Box::pin(reflection::serve(call))),
    (REFLECTION_ALPHA, "ServerReflectionInfo", |call| Box::pin(reflection::serve(call))),
];

/// Serves a call to completion. A panic fails only this call.
pub(super) fn serve(
    peer: &Arc<Peer>,
    metadata: CallMetadata,
    request: Request<RecvStream>,
    response_sender: SendResponse<Bytes>,
) -> impl Future<Output = ()> + use<> {
    let path = request.uri().path();
    let requested = path.trim_start_matches('/').split_once('/');
    let method_entry = METHODS.iter().find(|(service, method, _)| requested == Some((service, method)));
    let method_entry = method_entry.ok_or_else(|| GrpcFailure::Unimplemented(format!("{path} is not served")));
    let mut call = Call::new(peer, metadata, request, response_sender);
    async move {
        let panic_to_failure =
            |_| Err(GrpcFailure::Unavailable("the call has panicked, see the log of the Proxy".to_owned()));
        let (method, outcome) = match method_entry {
            Ok((_, method, handler)) => {
                (*method, AssertUnwindSafe(handler(&mut call)).catch_unwind().await.unwrap_or_else(panic_to_failure))
            }
            Err(failure) => ("unknown", Err(failure)),
        };
        let code_name = outcome.as_ref().map_or_else(|failure| failure.status().1, Code::as_str_name);
        let shared = call.caller.shared();
        shared.metrics.record(method, code_name, shared.monotonic_now().saturating_sub(call.caller.started_at));
        call.responses.end(outcome.as_ref().err());
    }
}

/// Serves `SendMessage`. The caller is authenticated first, so that an unauthenticated request is never buffered.
async fn send(call: &mut Call) -> Result<Code, GrpcFailure> {
    if let Err(refusal) = call.caller.authenticate::<api::SendMessageRequest>().await {
        Box::pin(call.requests.discard()).await?;
        return respond(&mut call.responses, Err(refusal)).await;
    }
    serve_unary!(service::send, call, read_send_request(call))
}

/// Reads a `SendMessage` request. Before decoding it, checks the number of messages and the total size of all fields
/// other than the message bodies. Once decoded, those fields take many times their encoded size in memory.
async fn read_send_request(call: &mut Call) -> Result<api::SendMessageRequest, GrpcFailure> {
    // The protobuf field numbers of `SendMessageRequest.messages` and `Message.body`.
    const MESSAGES_FIELD: u32 = 1;
    const BODY_FIELD: u32 = 4;
    let send_bytes_max = call.caller.shared().options.send_bytes;
    let request = call.requests.single_frame(send_bytes_max).await?;
    if request.len() > SMALL_MESSAGE_BYTES {
        let messages = || length_delimited_fields(&request, MESSAGES_FIELD);
        let bodies =
            messages().filter_map(|message| length_delimited_fields(message, BODY_FIELD).next()).map(<[u8]>::len);
        if messages().nth(MESSAGES_PER_REQUEST_MAX).is_some()
            || request.len() - bodies.sum::<usize>() > REQUEST_BYTES_MAX
        {
            let reason = format!(
                "a send has at most {MESSAGES_PER_REQUEST_MAX} messages, and {REQUEST_BYTES_MAX} bytes besides their bodies"
            );
            return Err(GrpcFailure::ResourceExhausted(reason));
        }
    }
    // Most sends have one message. An empty vector would grow to a capacity of four on the first push, and `malloc` is
    // much slower for a block of that size.
    let mut send = api::SendMessageRequest { messages: Vec::with_capacity(1) };
    send.merge(request).map_err(|error| GrpcFailure::InvalidArgument(error.to_string()))?;
    Ok(send)
}
