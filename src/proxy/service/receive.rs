//! ReceiveMessage: messages from one broker. The responses are a status, the messages, and the time.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::SemaphorePermit;

use super::{filter, group_of, invisible_millis, lite, no_queue_to_use, popped, topic_of};
use crate::config::Proxy as Options;
use crate::protocol::body::heartbeat::SubscriptionData;
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::headers::lite::PopLiteRequest;
use crate::protocol::headers::pop::{LeaseTime, NotificationRequest, NotificationResponse, PopRequest, init_mode};
use crate::protocol::ids::{QueueId, millis};
use crate::protocol::pop::{BATCH_MAX, LATE_POP_REMARK};
use crate::protocol::properties::key;
use crate::protocol::record::RecordView;
use crate::protocol::topic_name;
use crate::proxy::api::receive_message_response::Content;
use crate::proxy::api::{self, Code, ReceiveMessageRequest, ReceiveMessageResponse, Resource};
use crate::proxy::brokers::{command, success};
use crate::proxy::catalogue::{self, Group};
use crate::proxy::error::require;
use crate::proxy::grpc::{Call, Caller, Failure, Responses, frames};
use crate::proxy::receipts::{Change, Delivery, Receipt};
use crate::proxy::routes::{AGE, Master};
use crate::proxy::session::{self, Presence, Session};
use crate::proxy::{Error, Shared, message};

/// A poll ends so long before its client gives up.
const DEADLINE_MARGIN: Duration = Duration::from_millis(500);

/// How long after the end of a poll its answer is waited for. Generous, as messages in an answer that nobody reads stay hidden.
const POP_PATIENCE: Duration = Duration::from_secs(15);

/// How long a broker may take to say whether it has messages.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the link of a client that has left stays open for an answer that is on its way.
const LINGER: Duration = Duration::from_millis(200);

/// Nothing is popped for a connection with so many bytes that it has not read.
const UNREAD_MAX: usize = 16 << 20;

/// Nor for a push consumer that holds so many messages; clients stop at 1,024 by default.
const LEASES_MAX: usize = 65_536;

/// A request that has passed its checks.
struct Poll<'a> {
    caller: &'a Caller,
    session: Arc<Session>,
    topic: Resource,
    wanted: SubscriptionData,
    group: Arc<Group>,
    master: Master,
    /// The topic's other masters, for a simple consumer. A push consumer has a poll at each master.
    others: Vec<Master>,
    is_abandoned: AtomicBool,
    wait: Duration,
    invisible_time: i64,
    batch_size: i32,
    auto_renew: bool,
    attempt_id: Option<String>,
    _places: [SemaphorePermit<'a>; 2],
}

/// A broker's response to a pop that found messages.
type Found<'a> = (&'a Master, Command);

type Taken<'a> = (RecordView<'a>, Delivery<'a>);

pub(in crate::proxy) async fn receive(Call { caller, requests, responses }: &mut Call) -> Result<Code, Failure> {
    let (request, shared) = (requests.one().await?, caller.shared());
    // What comes before and after the wait is boxed, so that a poll that waits is small.
    let poll = match Box::pin(Poll::check(caller, request)).await {
        Ok(poll) => poll,
        Err(error) => return refuse(shared, responses, error).await,
    };
    let presence = poll.session.open_stream();
    let mut pop = pin!(poll.pop());
    let rest: BoxFuture<'_, _> = tokio::select! {
        biased;
        answer = &mut pop => Box::pin(poll.deliver(answer, responses)),
        () = responses.cancelled() => Box::pin(poll.abandon(pop, presence, responses)),
        () = shared.env.tasks.cancelled() => Box::pin(poll.abandon(pop, presence, responses)),
    };
    rest.await
}

impl<'a> Poll<'a> {
    async fn check(caller: &'a Caller, request: ReceiveMessageRequest) -> Result<Box<Poll<'a>>, Error> {
        let (shared, session) = (caller.shared(), caller.session()?);
        let queue = request.message_queue.as_ref();
        let resource = queue.and_then(|queue| queue.topic.clone());
        let (topic, group_name) = (topic_of(&resource)?, group_of(&request.group)?);
        let wanted = filter::subscription(topic, request.filter_expression.as_ref(), shared.wall())?;
        filter::yield_after(request.filter_expression.as_ref()).await;
        let asked = || invisible_millis(shared, request.invisible_duration, shared.options.invisible_min);
        let asked = (!request.auto_renew).then(asked).transpose()?;
        require!(request.batch_size > 0, BadRequest, "the batch size is {}", request.batch_size);
        let places = places(caller)?;
        let route = shared.routes.topic(topic).await?;
        let broker = queue.and_then(|queue| queue.broker.as_ref()).map_or("", |broker| &broker.name);
        let mut master = route.to_read(broker).ok_or_else(|| no_queue_to_use(shared, topic, "readable"))?;
        let group = catalogue::group(shared, group_name, Some(&route), AGE).await?;
        let is_lite = group.lite_parent().is_some();
        if is_lite {
            lite::check_parent(&group, topic)?;
        }
        check_leases(caller, &session, is_lite).await?;
        require!(
            caller.peer.responses.held() < UNREAD_MAX,
            TooManyRequests,
            "flow limit; the client has not read the messages that it got"
        );
        session.observe(Some(group_name), is_lite, &wanted);
        let mut wait = wait(&shared.options, request.long_polling_timeout, caller.time_left())?;
        if is_lite && !request.auto_renew {
            // Such clients always name the first broker, and their lite topics may be on any.
            let brokers = route.readable().count();
            master = route.readable().nth(session.next_turn() % brokers).map_or(master, |share| &share.master);
            wait /= brokers as u32;
        }
        let others = route.readable().map(|share| &share.master).filter(|other| other.name != master.name);
        let others = if is_lite || request.auto_renew { Vec::new() } else { others.cloned().collect() };
        // A push consumer names none and gets the `consumeTimeoutMinute` of its group.
        let invisible_time = asked.unwrap_or(group.consume_millis());
        let (topic, master) = (resource.unwrap_or_default(), master.clone());
        let ReceiveMessageRequest { batch_size, auto_renew, attempt_id, .. } = request;
        Ok(Box::new(Poll {
            caller,
            batch_size,
            auto_renew,
            attempt_id,
            session,
            topic,
            wanted,
            group,
            master,
            others,
            is_abandoned: AtomicBool::new(false),
            wait,
            invisible_time,
            _places: places,
        }))
    }

    async fn pop(&self) -> Result<Found<'_>, Error> {
        match self.others.is_empty() {
            true => self.pop_at(&self.master, self.wait).await,
            false => Box::pin(self.pop_anywhere()).await,
        }
    }

    /// Waits at the master that the client named only when no master has a message now.
    async fn pop_anywhere(&self) -> Result<Found<'_>, Error> {
        let shared = self.caller.shared();
        let until = shared.steady() + self.wait;
        let failure = match self.pop_at(&self.master, Duration::ZERO).await {
            Err(failure) if !self.is_abandoned.load(Relaxed) => failure,
            outcome => return outcome,
        };
        let mut probes: FuturesUnordered<_> = self.others.iter().map(|master| self.probe(master)).collect();
        while let Some(probed) = probes.next().await {
            if let Some(master) = probed
                && let Ok(found) = self.pop_at(master, Duration::ZERO).await
            {
                return Ok(found);
            }
        }
        match until.saturating_sub(shared.steady()) {
            left if failure.code() == Code::MessageNotFound && !left.is_zero() => self.pop_at(&self.master, left).await,
            _ => Err(failure),
        }
    }

    /// Returns `master` if it has messages. Unlike a pop this hides none, so it is safe to give up on a hung broker.
    async fn probe<'m>(&self, master: &'m Master) -> Option<&'m Master> {
        let header = NotificationRequest {
            consumer_group: &self.group.0.group_name,
            topic: &self.topic.name,
            queue_id: QueueId(-1),
            order: self.group.0.consume_message_orderly,
            exp_type: Some(&self.wanted.expression_type),
            exp: Some(&self.wanted.sub_string),
            ..NotificationRequest::default()
        };
        let question = command(request::NOTIFICATION, |ext| header.encode(ext));
        let call = self.session.call(self.caller.shared(), master, question, PROBE_TIMEOUT);
        // The call's own timeout does not cover connecting.
        let answer = tokio::time::timeout(PROBE_TIMEOUT, call).await.ok()?.ok()?;
        NotificationResponse::decode(&answer.ext).ok()?.has_msg.then_some(master)
    }

    async fn pop_at<'m>(&self, master: &'m Master, wait: Duration) -> Result<Found<'m>, Error> {
        if self.is_abandoned.load(Relaxed) {
            return Err(nothing());
        }
        let link = self.session.link(self.caller.shared(), master).await?;
        let explained = |error| match error {
            error if is_late(&error) => error,
            Error::Broker { code: response::PULL_NOT_FOUND | response::POLLING_TIMEOUT, .. } => nothing(),
            _ if self.session.has_ended() => {
                let id = self.caller.id().unwrap_or_default();
                Error::Refused(
                    Code::MessageNotFound,
                    format!("The client [{id}] is disconnected.; its session has ended"),
                )
            }
            other => other,
        };
        // Zero is now by the broker's clock, except in a lite pop at Java's broker.
        let omits_time = wait.is_zero() && self.group.lite_parent().is_none();
        let mut born_time = if omits_time { 0 } else { self.caller.shared().wall().0 };
        loop {
            let call = link.begin_call(self.question(wait, born_time)?, wait + POP_PATIENCE);
            let call = call.map_err(Error::from).map_err(explained)?;
            match call.await.map_err(Error::from).and_then(success) {
                // The client still waits, so it is the Proxy's clock that is behind the broker's.
                Err(error) if is_late(&error) && born_time != 0 && !self.is_abandoned.load(Relaxed) => born_time = 0,
                answer => return Ok((master, answer.map_err(explained)?)),
            }
        }
    }

    /// What our brokers take in the place of a push consumer's invisible time. Java's do not know the field, and the time in the
    /// answer shows which it was, so the two always differ.
    fn lease_time(&self) -> Option<i64> {
        let time = millis(self.caller.shared().options.lease_time);
        self.auto_renew.then_some(time + i64::from(time == self.invisible_time))
    }

    fn question(&self, wait: Duration, born_time: i64) -> Result<Command, Error> {
        let pop = PopRequest {
            consumer_group: &self.group.0.group_name,
            topic: &self.topic.name,
            queue_id: QueueId(-1),
            max_msg_nums: self.batch_size.min(BATCH_MAX as i32),
            invisible_time: self.invisible_time,
            poll_time: millis(wait),
            born_time,
            init_mode: init_mode::MAX,
            exp_type: Some(&self.wanted.expression_type),
            exp: Some(&self.wanted.sub_string),
            order: self.group.0.consume_message_orderly,
            attempt_id: self.attempt_id.as_deref().filter(|id| !id.is_empty()),
        };
        let mut question = if self.group.lite_parent().is_some() {
            let PopRequest { consumer_group, topic, invisible_time, poll_time, born_time, attempt_id, .. } = pop;
            let (client_id, max_msg_num) = (self.caller.id()?, pop.max_msg_nums);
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
        LeaseTime { lease_time: self.lease_time() }.encode(&mut question.ext);
        Ok(question)
    }

    fn taken<'t>(&'t self, (master, answer): &Found<'t>, body: &'t [u8]) -> Result<Vec<Taken<'t>>, Error> {
        let is_lite = self.group.lite_parent().is_some();
        let read = if is_lite { popped::of_lite_topics } else { popped::of_queues };
        let taken = read(&answer.ext, body, &master.name)?.into_iter().map(|(record, handle)| {
            let is_renewed = self.lease_time() == Some(handle.invisible_time);
            let receipt = Receipt { handle, place: record.physical_offset, is_renewed };
            let lite_topic = if is_lite { record.property(key::LITE_TOPIC) } else { None };
            (record, Delivery { group: &self.group.0.group_name, topic: &self.topic.name, lite_topic, receipt })
        });
        Ok(taken.collect())
    }

    /// The client has cancelled the call, or the Proxy stops. The broker still has the poll, and may hide messages for it.
    async fn abandon<'p>(
        &'p self,
        mut pop: impl Future<Output = Result<Found<'p>, Error>> + Unpin,
        presence: Presence<'_>,
        responses: &mut Responses,
    ) -> Result<Code, Failure> {
        self.is_abandoned.store(true, Relaxed);
        let shared = self.caller.shared();
        let outcome = match shared.env.tasks.is_cancelled() {
            true => refuse(shared, responses, nothing()).await,
            false => Err(Failure::Cancelled),
        };
        responses.end(outcome.as_ref().err());
        let early = tokio::time::timeout(LINGER, &mut pop).await;
        presence.break_off();
        let answer = match early {
            Ok(answer) => answer,
            Err(_) => pop.await,
        };
        if let Ok(answer) = answer {
            let body = answer.1.body.to_bytes();
            self.give_back(&self.taken(&answer, &body)?).await;
        }
        outcome
    }

    async fn deliver(&self, answer: Result<Found<'_>, Error>, responses: &mut Responses) -> Result<Code, Failure> {
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => return refuse(self.caller.shared(), responses, error).await,
        };
        let (shared, body) = (self.caller.shared(), answer.1.body.to_bytes());
        let taken = match self.taken(&answer, &body) {
            Ok(taken) => self.sift(taken).await,
            Err(error) => return refuse(shared, responses, error).await,
        };
        let (count, written) = self.encode(&taken, &body);
        let (fitting, others) = taken.split_at(count);
        self.give_back(others).await;
        let outcome = match written {
            Ok(frames) => responses.write(frames).await.map(|()| Code::Ok),
            Err(error) => refuse(shared, responses, error).await,
        };
        if outcome.is_err() {
            self.give_back(fitting).await;
        }
        outcome
    }

    /// Deals with the messages that the consumer is not to see, and returns the others.
    async fn sift<'t>(&self, taken: Vec<Taken<'t>>) -> Vec<Taken<'t>> {
        let (shared, mut kept) = (self.caller.shared(), Vec::with_capacity(taken.len()));
        // A dead letter keeps the attempts that it has used up, so they say nothing about the group that reads it.
        let limits_attempts = !topic_name::is_dlq(&self.topic.name);
        for (record, delivery) in taken {
            if !filter::has_wanted_tag(&self.wanted, &record) {
                comes_again(delivery.acknowledge(shared).await.err());
            } else if limits_attempts && record.reconsume_times >= self.group.attempts() {
                comes_again(delivery.dead_letter(shared, &message::id_of(&record)).await.err());
            } else {
                kept.push((record, delivery));
            }
        }
        kept
    }

    /// How many of the messages the connection has room for, and all responses of the call if that is any.
    fn encode(&self, taken: &[Taken<'_>], body: &Bytes) -> (usize, Result<Bytes, Error>) {
        let shared = self.caller.shared();
        let (mut out, mut charge) =
            (Vec::with_capacity(body.len() + 256 * taken.len()), self.caller.peer.responses.charge());
        append(Content::Status(Code::Ok.into()), &mut out);
        let (mut count, mut why_none) = (0, None);
        for (record, delivery) in taken {
            let mut message = message::delivered(record, body, self.topic.clone(), self.caller.language);
            let system = message.system_properties.get_or_insert_default();
            system.receipt_handle = Some(delivery.receipt.text());
            system.invisible_duration = Some(api::Duration::of_millis(delivery.receipt.handle.invisible_time));
            if let Err(error) = charge.grow(record.bytes.len().max(message.body.len())) {
                why_none = Some(error);
                break;
            }
            if self.auto_renew && !self.session.lease(delivery, self.caller.peer.remote, shared.steady()) {
                break;
            }
            append(Content::Message(message), &mut out);
            count += 1;
        }
        append(Content::DeliveryTimestamp(shared.wall().into()), &mut out);
        let no_match =
            || Error::refused(Code::MessageNotFound, "no match message; the broker had none for this consumer");
        (count, if count > 0 { Ok(charge.attach(out)) } else { Err(why_none.unwrap_or_else(no_match)) })
    }

    async fn give_back(&self, taken: &[Taken<'_>]) {
        for (_, delivery) in taken {
            self.session.release(delivery);
            comes_again(delivery.change(self.caller.shared(), Change::GIVE_BACK).await.err());
        }
    }
}

/// Refuses a push consumer that holds too many messages.
async fn check_leases(caller: &Caller, session: &Arc<Session>, is_lite: bool) -> Result<(), Error> {
    let shared = caller.shared();
    let check = || {
        let held = session.leased();
        require!(
            !is_lite || held <= shared.options.lite_unacknowledged,
            Forbidden,
            "The client [{}] has too many unacked messages. Unacked count: {held}; the limit is maxLiteRenewNumPerChannel",
            caller.id()?
        );
        require!(
            held < LEASES_MAX,
            TooManyRequests,
            "flow limit; the client holds {held} messages that it has not acknowledged"
        );
        Ok(())
    };
    if check().is_ok() {
        return Ok(());
    }
    session::forget_finished(shared, session).await;
    check()
}

/// One among the polls of the connection, and one among all.
fn places(caller: &Caller) -> Result<[SemaphorePermit<'_>; 2], Error> {
    Ok([
        caller.peer.long_polls.try_acquire().map_err(|_| Error::Busy("half of grpcMaxConcurrentCallsPerConnection"))?,
        caller.shared().long_polls.try_acquire().map_err(|_| Error::Busy("limits.long_polls"))?,
    ])
}

/// How long the broker is to hold the poll. The configured minimum applies only if the deadline leaves room for it.
fn wait(options: &Options, asked: Option<api::Duration>, left: Option<Duration>) -> Result<Duration, Error> {
    let left = left.unwrap_or(Duration::MAX);
    require!(
        !left.is_zero(),
        IllegalPollingTime,
        "The deadline time remaining is not enough for polling, please check network condition; the deadline has passed"
    );
    let longest = left.saturating_sub(DEADLINE_MARGIN).min(options.poll_max);
    let shortest = Some(options.poll_min.min(options.poll_max)).filter(|min| *min <= longest).unwrap_or_default();
    let asked = asked.map_or(longest, |asked| Duration::from_millis(asked.millis().max(0).unsigned_abs()));
    Ok(asked.clamp(shortest, longest))
}

/// Whether a broker has refused a pop because its poll time was over, and not because there are no messages.
fn is_late(error: &Error) -> bool {
    matches!(error, Error::Broker { code: response::POLLING_TIMEOUT, remark } if remark.contains(LATE_POP_REMARK))
}

fn nothing() -> Error {
    Error::refused(Code::MessageNotFound, "no new message")
}

fn comes_again(failure: Option<Error>) {
    if let Some(error) = failure {
        tracing::debug!(%error, "a message that no consumer has got stays hidden for its time");
    }
}

fn append(content: Content, out: &mut Vec<u8>) {
    frames::append(&ReceiveMessageResponse { content: Some(content) }, out);
}

async fn refuse(shared: &Shared, responses: &mut Responses, error: Error) -> Result<Code, Failure> {
    let mut out = Vec::new();
    append(Content::Status(error.status()), &mut out);
    append(Content::DeliveryTimestamp(shared.wall().into()), &mut out);
    responses.write(out.into()).await.map(|()| error.code())
}
