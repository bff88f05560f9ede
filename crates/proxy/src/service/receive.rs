//! The ReceiveMessage call, which pops messages from one broker. The response stream consists of a status, the messages
//! and the delivery timestamp.
//!
//! A session is the Proxy's state for one gRPC client, and a link is a broker connection dedicated to that client. A
//! lease is the Proxy's record of a message that a push consumer has not acknowledged yet. The Proxy keeps renewing the
//! invisible time of such a message (`session/leases.rs`). To release a message is to make it visible again at once.
//!
//! An ordered push consumer's pop asks for a single queue of the broker's choice (`singleQueue`). Unlike the queue id
//! of its assignment, that also covers lite topics, retry topics and queues that were added or removed since.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use mqcontainer_auth::WaitingRead;
use mqcontainer_protocol::body::heartbeat::SubscriptionData;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::lite::PopLiteRequest;
use mqcontainer_protocol::headers::pop::{
    LeaseTime, NotificationRequest, NotificationResponse, PopRequest, SingleQueue, init_mode,
};
use mqcontainer_protocol::ids::{QueueId, millis};
use mqcontainer_protocol::pop::{BATCH_MAX, LATE_POP_REMARK};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::topic_name;
use mqcontainer_remoting::{CallError, CloseReason};
use tokio::sync::SemaphorePermit;

use super::poll_limits::{DEADLINE_MARGIN, acquire_permits, choose_poll_time, enforce_lease_limits};
use super::{
    checked_invisible_millis, filter, lite, no_queue_error_with_java_prefix, pop_response, required_group,
    required_topic,
};
use crate::access::Requester;
use crate::api::receive_message_response::Content;
use crate::api::{self, Code, ReceiveMessageRequest, ReceiveMessageResponse, Resource};
use crate::brokers::command;
use crate::error::require;
use crate::failures::Health;
use crate::grpc::{Call, Caller, GrpcFailure, Responses, frames};
use crate::metadata::{self, Group};
use crate::receipts::{Delivery, Receipt, VisibilityChange};
use crate::routes::{CACHE_MAX_AGE, Master};
use crate::session::{Session, StreamGuard};
use crate::{Error, Shared, message};

/// How long the Proxy waits for the broker's response beyond the poll time. This is generous, because if the Proxy gave
/// up on a response, its messages would stay invisible without reaching any consumer.
const POP_RESPONSE_GRACE: Duration = Duration::from_secs(15);

/// How long a broker may take to report whether it has messages.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an abandoned poll keeps its link active, in case a response is already in transit from a broker that cannot
/// end polls (see `Link::end_polls`).
const LATE_RESPONSE_WAIT: Duration = Duration::from_millis(200);

/// No messages are popped for a connection that has this many bytes of unread responses.
const UNREAD_BYTES_MAX: usize = 16 << 20;

/// The queue id with which a request addresses all queues of a topic on a broker.
const ALL_QUEUES: QueueId = QueueId(-1);

/// A validated ReceiveMessage request.
struct ReceivePoll<'a> {
    caller: &'a Caller,
    session: Arc<Session>,
    topic: Resource,
    subscription: SubscriptionData,
    group: Arc<Group>,
    master: Master,
    /// The topic's other masters, which a simple consumer's poll also checks. Empty for a push consumer, which polls
    /// each master separately, and for a consumer of lite topics.
    other_masters: Vec<Master>,
    /// Set if the topic is a retry topic. Only a poll of `master` waits.
    waiting_read: Option<WaitingRead>,
    /// Set once the call has ended early (see `abandon`), after which no further pop is started.
    is_abandoned: AtomicBool,
    poll_time: Duration,
    /// In milliseconds.
    invisible_time: i64,
    batch_size: i32,
    /// Whether the Proxy renews the invisible time. Push consumers request this, and simple consumers do not.
    auto_renew: bool,
    attempt_id: Option<String>,
    /// Held until the call ends, so that it counts against the long-poll limits (see `acquire_permits`).
    _permits: [SemaphorePermit<'a>; 2],
}

/// The master at which a pop found messages, and its response.
type PopResult<'a> = (&'a Master, Command);

/// A popped message, and the data needed to acknowledge or release it.
type PoppedDelivery<'a> = (RecordView<'a>, Delivery<'a>);

pub(crate) async fn receive(Call { caller, requests, responses }: &mut Call) -> Result<Code, GrpcFailure> {
    let request: ReceiveMessageRequest = requests.single().await?;
    if let Err(error) = caller.authenticate_and_authorize(&request).await {
        return respond_with_error(caller.shared(), responses, error).await;
    }
    let shared = caller.shared();
    // The steps before and after the wait are boxed, to keep the future of a waiting poll small.
    let poll = match Box::pin(ReceivePoll::validate(caller, request)).await {
        Ok(poll) => poll,
        Err(error) => return respond_with_error(shared, responses, error).await,
    };
    let stream_guard = poll.session.open_stream();
    let mut pop = pin!(poll.pop());
    let completion: BoxFuture<'_, _> = tokio::select! {
        biased;
        result = &mut pop => Box::pin(poll.deliver(result, responses)),
        () = responses.cancelled() => Box::pin(poll.abandon(pop, stream_guard, responses, None)),
        () = shared.env.tasks.cancelled() => Box::pin(poll.abandon(pop, stream_guard, responses, None)),
        refusal = shared.access.wait_until_revoked(&caller.requester, Some(&poll.master)) => {
            Box::pin(poll.abandon(pop, stream_guard, responses, Some(refusal)))
        }
    };
    completion.await
}

impl<'a> ReceivePoll<'a> {
    async fn validate(caller: &'a Caller, request: ReceiveMessageRequest) -> Result<Box<ReceivePoll<'a>>, Error> {
        let (shared, session) = (caller.shared(), caller.session()?);
        let queue = request.message_queue.as_ref();
        let resource = queue.and_then(|queue| queue.topic.clone());
        let (topic, group_name) = (required_topic(&resource)?, required_group(&request.group)?);
        let subscription = filter::to_subscription(topic, request.filter_expression.as_ref(), shared.wall_now())?;
        filter::yield_after_long_expression(request.filter_expression.as_ref()).await;
        let check_invisible_time =
            || checked_invisible_millis(shared, request.invisible_duration, shared.options.invisible_min);
        let requested_invisible_millis = (!request.auto_renew).then(check_invisible_time).transpose()?;
        require!(
            request.batch_size > 0,
            BadRequest,
            "the batch size must be positive, but it is {}",
            request.batch_size
        );
        let permits = acquire_permits(caller)?;
        let route = shared.routes.topic(topic).await?;
        let broker = queue.and_then(|queue| queue.broker.as_ref()).map_or("", |broker| &broker.name);
        let mut master =
            route.readable_master(broker).ok_or_else(|| no_queue_error_with_java_prefix(shared, topic, "readable"))?;
        let group = metadata::group(shared, &caller.requester, group_name, Some(&route), CACHE_MAX_AGE).await?;
        let is_lite = group.lite_parent().is_some();
        if is_lite {
            lite::check_parent_topic(&group, topic)?;
        }
        enforce_lease_limits(caller, &session, is_lite).await?;
        require!(
            caller.peer.response_account.held_bytes() < UNREAD_BYTES_MAX,
            TooManyRequests,
            "flow limit; the client has not yet read the messages that were sent to it, the limit is \
             {UNREAD_BYTES_MAX} bytes"
        );
        // The session may not know the topic, because the client may have sent its settings only to another Proxy.
        session.add_topic_to_profile(Some(group_name), is_lite, &subscription);
        let mut poll_time = choose_poll_time(&shared.options, request.long_polling_timeout, caller.time_left())?;
        if is_lite && !request.auto_renew {
            // A simple consumer of lite topics always names the first broker. Its lite topics may be on any broker, so
            // the polls rotate over all brokers.
            let broker_count = route.readable_brokers().count();
            master = route
                .readable_brokers()
                .nth(session.next_round_robin() % broker_count)
                .map_or(master, |broker_queues| &broker_queues.master);
            poll_time /= broker_count as u32;
        }
        let responds = |master: &Master| shared.brokers.health(master) != Health::Unresponsive;
        if !request.auto_renew && !responds(master) {
            // A simple consumer takes messages from any broker.
            master =
                route.readable_brokers().map(|queues| &queues.master).find(|other| responds(other)).unwrap_or(master);
        }
        let others = route
            .readable_brokers()
            .map(|broker_queues| &broker_queues.master)
            .filter(|other| other.name != master.name);
        let others = if is_lite || request.auto_renew { Vec::new() } else { others.cloned().collect() };
        // A push consumer specifies no invisible time, and gets the `consumeTimeoutMinute` of its group.
        let invisible_time = requested_invisible_millis.unwrap_or(group.consume_timeout_millis());
        let waiting_read = shared.access.waiting_read(&caller.requester, master, topic);
        let (topic, master) = (resource.unwrap_or_default(), master.clone());
        let ReceiveMessageRequest { batch_size, auto_renew, attempt_id, .. } = request;
        Ok(Box::new(ReceivePoll {
            caller,
            batch_size,
            auto_renew,
            attempt_id,
            session,
            topic,
            subscription,
            group,
            master,
            other_masters: others,
            waiting_read,
            is_abandoned: AtomicBool::new(false),
            poll_time,
            invisible_time,
            _permits: permits,
        }))
    }

    async fn pop(&self) -> Result<PopResult<'_>, Error> {
        match self.other_masters.is_empty() {
            true => self.pop_at(&self.master, self.poll_time).await,
            false => Box::pin(self.pop_anywhere()).await,
        }
    }

    /// Pops from any master that has messages now. If none has any, long-polls the master that the client named.
    async fn pop_anywhere(&self) -> Result<PopResult<'_>, Error> {
        let shared = self.caller.shared();
        let until = shared.monotonic_now() + self.poll_time;
        let failure = match self.pop_at(&self.master, Duration::ZERO).await {
            Err(failure) if !self.is_abandoned.load(Relaxed) => failure,
            outcome => return outcome,
        };
        let mut probes: FuturesUnordered<_> = self.other_masters.iter().map(|master| self.probe(master)).collect();
        while let Some(probed) = probes.next().await {
            let Some(master) = probed else { continue };
            if let Ok(found) = self.pop_at(master, Duration::ZERO).await {
                return Ok(found);
            }
            // A broker briefly holds even this pop if the group has used up its rate, and such waits add up.
            if self.caller.time_left().is_some_and(|time_left| time_left < DEADLINE_MARGIN) {
                break;
            }
        }
        // A broker that cannot read one queue responds with SYSTEM_ERROR, but still holds a poll for its other queues.
        let may_get_messages = failure.code() == Code::MessageNotFound
            || matches!(failure, Error::Broker { code: response::SYSTEM_ERROR, .. });
        match until.saturating_sub(shared.monotonic_now()) {
            time_left if may_get_messages && !time_left.is_zero() => self.pop_at(&self.master, time_left).await,
            _ => Err(failure),
        }
    }

    /// Returns `master` if it has messages. Unlike a pop, this makes no message invisible, so abandoning the request
    /// after a short timeout delays no message.
    async fn probe<'m>(&self, master: &'m Master) -> Option<&'m Master> {
        let header = NotificationRequest {
            consumer_group: &self.group.config.group_name,
            topic: &self.topic.name,
            queue_id: ALL_QUEUES,
            order: self.group.config.consume_message_orderly,
            exp_type: Some(&self.subscription.expression_type),
            exp: Some(&self.subscription.sub_string),
            ..NotificationRequest::default()
        };
        let request = command(request::NOTIFICATION, |ext| header.encode(ext));
        let call = self.session.call(self.caller.shared(), &self.caller.requester, master, request, PROBE_TIMEOUT);
        // The call's own timeout does not cover connecting.
        let response = tokio::time::timeout(PROBE_TIMEOUT, call).await.ok()?.ok()?;
        NotificationResponse::decode(&response.ext).ok()?.has_msg.then_some(master)
    }

    async fn pop_at<'m>(&self, master: &'m Master, poll_time: Duration) -> Result<PopResult<'m>, Error> {
        if self.is_abandoned.load(Relaxed) {
            return Err(no_new_message());
        }
        let (access, requester) = (&self.caller.shared().access, &self.caller.requester);
        access.check(requester, master).await?;
        let link = self.session.link(self.caller.shared(), master).await?;
        let map_error = |error| match error {
            error if is_late_pop(&error) => error,
            _ if self.session.has_ended() => {
                let id = self.caller.id().unwrap_or_default();
                Error::Refused(
                    Code::MessageNotFound,
                    format!("The client [{id}] is disconnected.; its session has ended"),
                )
            }
            Error::Broker { code: response::PULL_NOT_FOUND | response::POLLING_TIMEOUT, .. } => no_new_message(),
            other => other,
        };
        // The broker rejects a pop that arrives after `born_time + poll_time`. A pop with a poll time of 0 could always
        // be too late, so it is sent with a `born_time` of 0, which the broker replaces with its current time. A lite
        // pop still carries the real time, because Java brokers do not treat 0 specially in lite pops.
        let omits_born_time = poll_time.is_zero() && self.group.lite_parent().is_none();
        let mut born_time = if omits_born_time { 0 } else { self.caller.shared().wall_now().0 };
        loop {
            // `charges` counts the popped messages against the user's quotas once the response has arrived.
            let (charges, call) = {
                let mut request = self.pop_request(poll_time, born_time);
                (
                    access.authorize_and_sign_from_cache(requester, master, &mut request)?,
                    link.connection.begin_call(request, poll_time + POP_RESPONSE_GRACE),
                )
            };
            let mut call = pin!(call.map_err(Error::from).map_err(map_error)?);
            // Once the broker has ended the link's polls, this pop's response is on its way and may carry messages.
            let must_give_up = async {
                link.retired().await;
                let (client_id, group) = (self.session.broker_client_id(), &self.group.config.group_name);
                !Box::pin(link.end_polls(self.caller.shared(), master, client_id, group)).await
            };
            let response = tokio::select! {
                biased;
                response = &mut call => response,
                true = must_give_up => Err(CallError::Closed(CloseReason::Asked)),
            };
            let response = response.inspect(|response| charges.charge(response)).map_err(Error::from);
            let brokers = &self.caller.shared().brokers;
            match brokers.record_outcome(master, response.and_then(|response| brokers.accept(master, response))) {
                // The broker considers the pop expired although the client is still waiting, so the Proxy's clock must
                // be behind the broker's. Retry without a timestamp.
                Err(error) if is_late_pop(&error) && born_time != 0 && !self.is_abandoned.load(Relaxed) => {
                    born_time = 0
                }
                response => return Ok((master, response.map_err(map_error)?)),
            }
        }
    }

    /// For a push consumer, returns the short invisible time in milliseconds that the Proxy will keep renewing. A pop
    /// carries both this value and `invisible_time`: mqcontainer brokers apply this one, and Java brokers the other.
    /// The response shows which value was applied. The two must therefore differ, so 1 ms is added if they are equal.
    fn lease_time(&self) -> Option<i64> {
        let time = millis(self.caller.shared().options.lease_time);
        self.auto_renew.then_some(time + i64::from(time == self.invisible_time))
    }

    /// Builds the POP request. `born_time` is the Unix time in milliseconds from which the broker counts `poll_time`.
    fn pop_request(&self, poll_time: Duration, born_time: i64) -> Command {
        let pop = PopRequest {
            consumer_group: &self.group.config.group_name,
            topic: &self.topic.name,
            queue_id: ALL_QUEUES,
            max_msg_nums: self.batch_size.min(BATCH_MAX as i32),
            invisible_time: self.invisible_time,
            poll_time: millis(poll_time),
            born_time,
            init_mode: init_mode::MAX,
            exp_type: Some(&self.subscription.expression_type),
            exp: Some(&self.subscription.sub_string),
            order: self.group.config.consume_message_orderly,
            attempt_id: self.attempt_id.as_deref().filter(|id| !id.is_empty()),
        };
        let mut request = if self.group.lite_parent().is_some() {
            let PopRequest { consumer_group, topic, invisible_time, poll_time, born_time, attempt_id, .. } = pop;
            let (client_id, max_msg_num) = (self.session.broker_client_id(), pop.max_msg_nums);
            let lite = PopLiteRequest {
                client_id,
                consumer_group,
                topic,
                max_msg_num,
                invisible_time,
                poll_time,
                born_time,
                attempt_id,
            };
            command(request::POP_LITE_MESSAGE, |ext| lite.encode(ext))
        } else {
            command(request::POP_MESSAGE, |ext| pop.encode(ext))
        };
        LeaseTime { lease_time: self.lease_time() }.encode(&mut request.ext);
        // A push consumer works through a response in order, so a stuck message would hold every queue in it. A simple
        // consumer that stops there costs the other queues one attempt, which a group without retries cannot spare.
        if self.group.config.consume_message_orderly && (self.auto_renew || self.group.max_attempts() == 1) {
            SingleQueue { single_queue: true }.encode(&mut request.ext);
        }
        request
    }

    fn decode_deliveries<'t>(
        &'t self,
        (master, response): &PopResult<'t>,
        body: &'t [u8],
    ) -> Result<Vec<PoppedDelivery<'t>>, Error> {
        let is_lite = self.group.lite_parent().is_some();
        let decode = if is_lite { pop_response::decode_lite_pop } else { pop_response::decode_pop };
        let deliveries = decode(&response.ext, body, &master.name)?.into_iter().map(|(record, handle)| {
            let is_auto_renewed = self.lease_time() == Some(handle.invisible_time);
            let receipt = Receipt { handle, physical_offset: record.physical_offset, is_auto_renewed };
            let lite_topic = if is_lite { record.property(key::LITE_TOPIC) } else { None };
            let (group, topic) = (&self.group.config.group_name, &self.topic.name);
            (record, Delivery { group, topic, lite_topic, receipt, requester: &self.caller.requester })
        });
        Ok(deliveries.collect())
    }

    /// Ends the call after the client has cancelled it or lost an access right, or the Proxy has begun to shut down.
    /// `refusal` is the error for a lost right. The broker still holds the poll and may yet respond with messages.
    /// Those are made visible again.
    async fn abandon<'p>(
        &'p self,
        mut pop: impl Future<Output = Result<PopResult<'p>, Error>> + Unpin,
        stream_guard: StreamGuard<'_>,
        responses: &mut Responses,
        refusal: Option<Error>,
    ) -> Result<Code, GrpcFailure> {
        self.is_abandoned.store(true, Relaxed);
        let shared = self.caller.shared();
        let outcome = match refusal.or_else(|| shared.env.tasks.is_cancelled().then(no_new_message)) {
            Some(error) => respond_with_error(shared, responses, error).await,
            None => Err(GrpcFailure::Cancelled),
        };
        responses.end(outcome.as_ref().err());
        let early_result = tokio::time::timeout(LATE_RESPONSE_WAIT, &mut pop).await;
        // Have the session's links retired as soon as it has no other open call, so that the broker ends the poll.
        stream_guard.close_and_unregister_when_idle();
        let response = match early_result {
            Ok(response) => response,
            Err(_) => pop.await,
        };
        if let Ok(response) = response {
            let body = response.1.body.to_bytes();
            self.release_messages(&self.decode_deliveries(&response, &body)?).await;
        }
        outcome
    }

    async fn deliver(
        &self,
        response: Result<PopResult<'_>, Error>,
        responses: &mut Responses,
    ) -> Result<Code, GrpcFailure> {
        let response = match response {
            Ok(response) => response,
            Err(error) => return respond_with_error(self.caller.shared(), responses, error).await,
        };
        let (shared, body) = (self.caller.shared(), response.1.body.to_bytes());
        let deliveries = match self.decode_deliveries(&response, &body) {
            Ok(deliveries) => deliveries,
            Err(error) => return respond_with_error(shared, responses, error).await,
        };
        // An access right may have been revoked just before the messages arrived.
        let requester = &self.caller.requester;
        let waiting_read = self.waiting_read.as_ref().filter(|_| response.0.name == self.master.name);
        let check_messages = |()| shared.access.check_waiting_read(requester, response.0, waiting_read, &response.1);
        if let Err(refusal) = shared.access.check(requester, response.0).await.and_then(check_messages) {
            self.release_messages(&deliveries).await;
            return respond_with_error(shared, responses, refusal).await;
        }
        let deliveries = self.keep_deliverable(deliveries).await;
        let (count, encoded) = self.encode(&deliveries, &body);
        let (encoded_deliveries, excess_deliveries) = deliveries.split_at(count);
        self.release_messages(excess_deliveries).await;
        let outcome = match encoded {
            Ok(frames) => responses.write(frames).await.map(|()| Code::Ok),
            Err(error) => respond_with_error(shared, responses, error).await,
        };
        if outcome.is_err() {
            self.release_messages(encoded_deliveries).await;
        } else if let Some(tracer) = shared.tracer(&self.topic.name) {
            encoded_deliveries.iter().for_each(|(record, delivery)| tracer.delivered(record, delivery));
        }
        outcome
    }

    /// Returns the messages to deliver. Messages whose tag does not match are acknowledged, and those that have used up
    /// their attempts go to the dead-letter queue. In an ordered group, only the first message of each queue can become
    /// a dead letter. A Java broker counts attempts for the later ones too, although they only waited for the first.
    async fn keep_deliverable<'t>(&self, deliveries: Vec<PoppedDelivery<'t>>) -> Vec<PoppedDelivery<'t>> {
        let (shared, mut deliverable) = (self.caller.shared(), Vec::with_capacity(deliveries.len()));
        // A dead letter keeps its exhausted attempt count. Ignore the count when a group reads a dead-letter queue, or
        // the message would be dead-lettered again instead of delivered.
        let enforces_max_attempts = !topic_name::is_dlq(&self.topic.name);
        let mut previous_queue = None;
        for (record, delivery) in deliveries {
            if !filter::matches_tags(&self.subscription, &record) {
                log_if_failed(delivery.acknowledge(shared).await.err());
                continue;
            }
            let queue = (delivery.receipt.handle.source, delivery.receipt.handle.queue, delivery.lite_topic);
            let has_waited = self.group.config.consume_message_orderly && previous_queue.replace(queue) == Some(queue);
            if enforces_max_attempts && !has_waited && record.reconsume_times >= self.group.max_attempts() {
                log_if_failed(delivery.dead_letter(shared, &message::message_id(&record)).await.err());
            } else {
                deliverable.push((record, delivery));
            }
        }
        deliverable
    }

    /// Encodes as many messages as fit into the connection's memory budget. Returns their number and all response
    /// frames of the call, or an error if there is no message to send.
    fn encode(&self, deliveries: &[PoppedDelivery<'_>], body: &Bytes) -> (usize, Result<Bytes, Error>) {
        let shared = self.caller.shared();
        let (mut out, mut charge) =
            (Vec::with_capacity(body.len() + 256 * deliveries.len()), self.caller.peer.response_account.new_charge());
        append_response(Content::Status(Code::Ok.into()), &mut out);
        let (mut count, mut budget_error) = (0, None);
        for (record, delivery) in deliveries {
            let mut message = message::to_grpc_message(record, body, self.topic.clone(), self.caller.language);
            let system = message.system_properties.get_or_insert_default();
            system.receipt_handle = Some(delivery.receipt.encode());
            system.invisible_duration = Some(api::Duration::from_millis(delivery.receipt.handle.invisible_time));
            if let Err(error) = charge.grow(record.bytes.len().max(message.body.len())) {
                budget_error = Some(error);
                break;
            }
            if self.auto_renew && !self.session.add_lease(delivery, self.caller.peer.remote, shared.monotonic_now()) {
                break;
            }
            append_response(Content::Message(message), &mut out);
            count += 1;
        }
        append_response(Content::DeliveryTimestamp(shared.wall_now().into()), &mut out);
        let no_match =
            || Error::refused(Code::MessageNotFound, "no match message; the broker had none for this consumer");
        (count, if count > 0 { Ok(charge.attach(out)) } else { Err(budget_error.unwrap_or_else(no_match)) })
    }

    /// Releases the messages concurrently, because each release waits for replication and a shutdown has a time limit.
    async fn release_messages(&self, deliveries: &[PoppedDelivery<'_>]) {
        let releases: Vec<_> = deliveries.iter().map(|(_, delivery)| self.release_message(delivery)).collect();
        join_all(releases).await;
    }

    async fn release_message(&self, delivery: &Delivery<'_>) {
        self.session.remove_lease(delivery);
        let delivery = Delivery { requester: &Requester::Proxy, ..*delivery };
        log_if_failed(delivery.change_visibility(self.caller.shared(), VisibilityChange::RELEASE).await.err());
    }
}

/// Returns whether a broker rejected a pop because its poll time had already elapsed, rather than because there were no
/// messages.
fn is_late_pop(error: &Error) -> bool {
    matches!(error, Error::Broker { code: response::POLLING_TIMEOUT, remark } if remark.contains(LATE_POP_REMARK))
}

fn no_new_message() -> Error {
    Error::refused(Code::MessageNotFound, "no new message")
}

fn log_if_failed(failure: Option<Error>) {
    if let Some(error) = failure {
        tracing::debug!(%error, "cannot ack, release or dead-letter an undelivered message; it reappears when its invisible time expires");
    }
}

fn append_response(content: Content, out: &mut Vec<u8>) {
    frames::append_frame(&ReceiveMessageResponse { content: Some(content) }, out);
}

async fn respond_with_error(shared: &Shared, responses: &mut Responses, error: Error) -> Result<Code, GrpcFailure> {
    let mut out = Vec::new();
    append_response(Content::Status(error.status()), &mut out);
    append_response(Content::DeliveryTimestamp(shared.wall_now().into()), &mut out);
    responses.write(out.into()).await.map(|()| error.code())
}
