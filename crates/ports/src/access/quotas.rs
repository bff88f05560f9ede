//! The quotas of one broker or Proxy, shared by all its connections.
//!
//! A quota limits the rate of one user or topic with a token bucket. To "charge" is to take tokens from it. A fetch is
//! a pull, POP, peek or query of messages; its size is known only from its response, so it is charged afterwards.
//!
//! A user's traffic is counted even without a limit, so that it can be billed.
//!
//! Some clients ignore a refused send-back and commit an offset past its message. The first send-back of a message is
//! therefore stored even above the quota. Only a repetition is refused, because its copy is stored already. Send-backs
//! do not draw on the buckets of sends: an application that sends while it consumes would otherwise lose more of its
//! quota with each refusal.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mqcontainer_auth::quota::{
    Amount, Direction, DirectionLimits, QuotaBuckets, QuotaExceeded, QuotaLimits, Scope, Usage, UserQuotas,
};
use mqcontainer_env::Clock;
use mqcontainer_observe::catalogue as series;
use mqcontainer_observe::exposition::{Exposition, OwnerLabels, to_sample};
use mqcontainer_protocol::batch;
use mqcontainer_protocol::codes::{OVER_QUOTA, request, response};
use mqcontainer_protocol::command::{Body, Command};
use mqcontainer_protocol::headers::send::{SendBackRequest, SendBackResponse, SendRequest};
use mqcontainer_protocol::topic_name;
use parking_lot::{Mutex, MutexGuard};

/// How many stored send-backs are remembered, and for how long.
const RECENT_SEND_BACKS_MAX: usize = 16_384;
const RECENT_SEND_BACK_AGE_MAX: Duration = Duration::from_secs(30);

/// The quotas of one broker or Proxy. In every method, `user` is `None` for a client to which no user quota applies.
pub struct Quotas {
    send: DirectionQuotas,
    receive: DirectionQuotas,
    send_back: DirectionQuotas,
    limits: Mutex<QuotaLimits>,
    recent_send_backs: Mutex<RecentSendBacks>,
    /// Computes the keys of `recent_send_backs`.
    hasher: RandomState,
    clock: Arc<dyn Clock>,
}

/// The buckets of one direction.
struct DirectionQuotas {
    /// Spares the requests without a user the lock while the direction is unlimited.
    is_limited: AtomicBool,
    buckets: Mutex<QuotaBuckets>,
}

impl DirectionQuotas {
    fn new(direction: Direction, limits: &DirectionLimits) -> DirectionQuotas {
        let is_limited = AtomicBool::new(!limits.is_unlimited());
        DirectionQuotas { is_limited, buckets: Mutex::new(QuotaBuckets::new(direction, limits)) }
    }

    fn replace(&self, direction: Direction, limits: &DirectionLimits) {
        *self.buckets.lock() = QuotaBuckets::new(direction, limits);
        self.is_limited.store(!limits.is_unlimited(), Ordering::Relaxed);
    }

    fn is_limited(&self) -> bool {
        self.is_limited.load(Ordering::Relaxed)
    }

    fn counts(&self, user: Option<&str>) -> bool {
        user.is_some() || self.is_limited()
    }
}

/// The keys of the send-backs that were stored recently.
#[derive(Default)]
struct RecentSendBacks {
    keys: HashSet<u64>,
    /// Each key with the time at which it is forgotten, oldest first.
    by_age: VecDeque<(Duration, u64)>,
}

impl RecentSendBacks {
    fn contains(&mut self, now: Duration, key: u64) -> bool {
        self.forget_old(now);
        self.keys.contains(&key)
    }

    fn insert(&mut self, now: Duration, key: u64) {
        if self.keys.insert(key) {
            self.by_age.push_back((now + RECENT_SEND_BACK_AGE_MAX, key));
        }
        self.forget_old(now);
    }

    fn forget_old(&mut self, now: Duration) {
        while let Some(&(end, key)) = self.by_age.front()
            && (end <= now || self.by_age.len() > RECENT_SEND_BACKS_MAX)
        {
            self.by_age.pop_front();
            self.keys.remove(&key);
        }
    }
}

impl Quotas {
    /// Creates quotas with full buckets.
    #[must_use]
    pub fn new(limits: &QuotaLimits, clock: Arc<dyn Clock>) -> Arc<Quotas> {
        Arc::new(Quotas {
            send: DirectionQuotas::new(Direction::Send, &limits.send),
            receive: DirectionQuotas::new(Direction::Receive, &limits.receive),
            send_back: DirectionQuotas::new(Direction::SendBack, &limits.send),
            limits: Mutex::new(limits.clone()),
            recent_send_backs: Mutex::default(),
            hasher: RandomState::new(),
            clock,
        })
    }

    /// Changes the limits. A direction whose limits change begins with full buckets, and counts its usage from zero.
    pub fn set_limits(&self, new: &QuotaLimits) {
        let mut limits = self.limits.lock();
        if limits.send != new.send {
            self.send.replace(Direction::Send, &new.send);
            self.send_back.replace(Direction::SendBack, &new.send);
        }
        if limits.receive != new.receive {
            self.receive.replace(Direction::Receive, &new.receive);
        }
        limits.clone_from(new);
    }

    /// Returns whether any quota is set.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.send.is_limited() || self.receive.is_limited()
    }

    /// Returns the limits and the totals of one user.
    pub(super) fn of_user(&self, user: &str) -> UserQuotas {
        let [send, receive] = [&self.send, &self.receive].map(|quotas| quotas.buckets.lock().of_user(user));
        UserQuotas { send, receive }
    }

    /// Admits a send and charges it.
    ///
    /// # Errors
    /// A quota is used up. Nothing is charged.
    pub(crate) fn admit_send(&self, user: Option<&str>, topic: &str, amount: Amount) -> Result<(), QuotaExceeded> {
        let Some(mut buckets) = self.buckets(Direction::Send, user) else { return Ok(()) };
        let now = self.clock.monotonic();
        buckets.check(now, user, topic)?;
        buckets.charge(now, user, topic, amount);
        Ok(())
    }

    fn check(&self, direction: Direction, user: Option<&str>, topic: &str) -> Result<(), QuotaExceeded> {
        self.buckets(direction, user).map_or(Ok(()), |mut buckets| buckets.check(self.clock.monotonic(), user, topic))
    }

    /// Admits a remoting request. For a fetch or send-back that is subject to a quota, it returns a `PendingCharge`, to
    /// which the caller must pass the response. `destination` is the address of the broker to which a Proxy sends the
    /// request, and `None` at the broker itself.
    ///
    /// # Errors
    /// A quota is used up. The error is the response: `FLOW_CONTROL` for a fetch, and otherwise `SYSTEM_BUSY`.
    pub fn admit(
        self: &Arc<Self>,
        user: Option<&str>,
        destination: Option<&str>,
        command: &Command,
    ) -> Result<Option<PendingCharge>, Box<Command>> {
        use request::*;
        match command.code {
            SEND_MESSAGE | SEND_MESSAGE_V2 | SEND_BATCH_MESSAGE | SEND_REPLY_MESSAGE | SEND_REPLY_MESSAGE_V2
                if self.send.counts(user) =>
            {
                // Admit a send with an undecodable header without charging it, because the broker rejects it anyway.
                let Ok(header) = SendRequest::decode(&command.ext) else { return Ok(None) };
                let messages = if header.batch { batch::messages(&command.body.to_bytes()).count().max(1) } else { 1 };
                let bytes = command.body.len() + header.properties.map_or(0, str::len);
                let amount = Amount { messages: messages as u64, bytes: bytes as u64 };
                self.admit_send(user, header.topic, amount)
                    .map_err(|exceeded| refusal(response::SYSTEM_BUSY, &exceeded))?;
                Ok(None)
            }
            RECALL_MESSAGE => {
                let field = |name| command.ext.get(name).unwrap_or_default();
                let amount = Amount { messages: 1, bytes: field("recallHandle").len() as u64 };
                self.admit_send(user, field("topic"), amount)
                    .map_err(|exceeded| refusal(response::SYSTEM_BUSY, &exceeded))?;
                Ok(None)
            }
            CONSUMER_SEND_MSG_BACK if self.send_back.counts(user) => self
                .admit_send_back(user, destination, command)
                .map_err(|exceeded| refusal(response::SYSTEM_BUSY, &exceeded)),
            PULL_MESSAGE | LITE_PULL_MESSAGE | POP_MESSAGE | POP_LITE_MESSAGE | PEEK_MESSAGE | QUERY_MESSAGE
                if self.receive.counts(user) =>
            {
                let topic = command.ext.get("topic").unwrap_or_default();
                self.check(Direction::Receive, user, topic)
                    .map_err(|exceeded| refusal(response::FLOW_CONTROL, &exceeded))?;
                Ok(Some(self.pending_charge(user, topic, ChargedRequest::Fetch)))
            }
            // A Proxy views a message to verify an acknowledgement. That is no delivery, and must not be refused.
            VIEW_MESSAGE_BY_ID if user.is_some() => {
                let topic = command.ext.get("topic").unwrap_or_default();
                Ok(Some(self.pending_charge(user, topic, ChargedRequest::Fetch)))
            }
            _ => Ok(None),
        }
    }

    fn admit_send_back(
        self: &Arc<Self>,
        user: Option<&str>,
        destination: Option<&str>,
        command: &Command,
    ) -> Result<Option<PendingCharge>, QuotaExceeded> {
        let Ok(header) = SendBackRequest::decode(&command.ext) else { return Ok(None) };
        let topic = match header.delay_level < 0 {
            true => topic_name::dlq_topic(header.group),
            false => topic_name::retry_topic(header.group),
        };
        // The key has only what selects the message and its copy's topic, so that no other field hides a repetition.
        let key = self.hasher.hash_one((destination, header.offset.0, &topic));
        let is_repeated = self.recent_send_backs.lock().contains(self.clock.monotonic(), key);
        if is_repeated {
            self.check(Direction::SendBack, user, &topic)?;
        }
        Ok(Some(self.pending_charge(user, &topic, ChargedRequest::SendBack { key })))
    }

    fn pending_charge(self: &Arc<Self>, user: Option<&str>, topic: &str, request: ChargedRequest) -> PendingCharge {
        PendingCharge { quotas: Arc::clone(self), user: user.map(Box::from), topic: topic.into(), request }
    }

    /// Adds the usage of the users, and of the topics that have a quota, to a `/metrics` response.
    pub fn add_metrics(&self, out: &mut Exposition, owner: &OwnerLabels) {
        if !out.wants(&[&series::QUOTA_MESSAGES, &series::QUOTA_BYTES, &series::QUOTA_REFUSED]) {
            return;
        }
        for direction in [Direction::Send, Direction::Receive, Direction::SendBack] {
            let usage: Vec<(Scope, String, Usage)> = self.of_direction(direction).buckets.lock().usage();
            for (scope, name, Usage { charged, refused }) in usage {
                let labels = [direction.label(), scope.label(), &name];
                out.add(&series::QUOTA_MESSAGES, Some(owner), &labels, to_sample(charged.messages));
                out.add(&series::QUOTA_BYTES, Some(owner), &labels, to_sample(charged.bytes));
                out.add(&series::QUOTA_REFUSED, Some(owner), &labels, to_sample(refused));
            }
        }
    }

    fn of_direction(&self, direction: Direction) -> &DirectionQuotas {
        match direction {
            Direction::Send => &self.send,
            Direction::Receive => &self.receive,
            Direction::SendBack => &self.send_back,
        }
    }

    /// Returns the buckets, unless nothing counts a request of `user`.
    fn buckets(&self, direction: Direction, user: Option<&str>) -> Option<MutexGuard<'_, QuotaBuckets>> {
        let quotas = self.of_direction(direction);
        quotas.counts(user).then(|| quotas.buckets.lock())
    }
}

/// The user and topic to which an admitted request is charged, once its response shows its size.
#[must_use = "the request is charged with its response"]
pub struct PendingCharge {
    quotas: Arc<Quotas>,
    user: Option<Box<str>>,
    topic: Box<str>,
    request: ChargedRequest,
}

enum ChargedRequest {
    Fetch,
    SendBack { key: u64 },
}

impl PendingCharge {
    /// Charges the messages that the request has delivered or stored.
    pub fn charge(self, response: &Command) {
        if response.code != response::SUCCESS {
            return;
        }
        let now = self.quotas.clock.monotonic();
        let (direction, amount) = match self.request {
            ChargedRequest::Fetch => (
                Direction::Receive,
                Amount { messages: count_records(&response.body), bytes: response.body.len() as u64 },
            ),
            ChargedRequest::SendBack { key } => {
                self.quotas.recent_send_backs.lock().insert(now, key);
                let bytes = SendBackResponse::decode(&response.ext).map_or(0, |header| header.stored_bytes);
                (Direction::SendBack, Amount { messages: 1, bytes: bytes.unsigned_abs() })
            }
        };
        if let Some(mut buckets) = self.quotas.buckets(direction, self.user.as_deref()) {
            buckets.charge(now, self.user.as_deref(), &self.topic, amount);
        }
    }
}

fn refusal(code: i32, exceeded: &QuotaExceeded) -> Box<Command> {
    let remark = Some(format!("{OVER_QUOTA}: {exceeded}"));
    Box::new(Command { code, remark, ..Command::default() })
}

/// Counts the stored records in a body without copying its buffers (pieces) into one. Each record starts with its size,
/// and may span pieces.
fn count_records(body: &Body) -> u64 {
    let (mut count, mut to_skip) = (0, 0);
    let (mut size, mut size_bytes_read) = (0_usize, 0);
    for mut piece in body.pieces().iter().map(|piece| &piece[..]) {
        loop {
            let skipped = to_skip.min(piece.len());
            to_skip -= skipped;
            let Some((byte, rest)) = piece[skipped..].split_first() else { break };
            (piece, size, size_bytes_read) = (rest, size << 8 | usize::from(*byte), size_bytes_read + 1);
            if size_bytes_read == size_of::<i32>() {
                count += 1;
                (to_skip, size, size_bytes_read) = (size.saturating_sub(size_bytes_read), 0, 0);
            }
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn records_are_counted_however_the_body_is_divided() {
        let record = |size: u32| [&size.to_be_bytes()[..], &vec![7; size as usize - 4]].concat();
        let bytes = [record(91), record(300), record(100)].concat();
        for piece_bytes in 1..=bytes.len() {
            let body = Body::Many(bytes.chunks(piece_bytes).map(Bytes::copy_from_slice).collect());
            assert_eq!(count_records(&body), 3, "pieces of {piece_bytes} bytes");
        }
    }

    #[test]
    fn send_backs_are_forgotten_by_age_and_by_number() {
        let mut recent = RecentSendBacks::default();
        (0..=RECENT_SEND_BACKS_MAX as u64).for_each(|key| recent.insert(Duration::ZERO, key));
        assert_eq!([0, 1].map(|key| recent.contains(Duration::ZERO, key)), [false, true]);
        assert!(!recent.contains(RECENT_SEND_BACK_AGE_MAX, 1));
    }
}
