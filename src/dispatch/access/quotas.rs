//! The quotas of one broker or Proxy, shared by all its connections.
//!
//! A quota limits the rate of one user or topic with a token bucket. To "charge" is to take tokens from it. A fetch is
//! a pull, POP or peek request; its size is known only from its response, so it is charged afterwards.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::auth::quota::{Amount, Direction, DirectionLimits, QuotaBuckets, QuotaExceeded, QuotaLimits, Scope, Usage};
use crate::env::Clock;
use crate::observe::catalogue as series;
use crate::observe::exposition::{Exposition, OwnerLabels, to_sample};
use crate::protocol::batch;
use crate::protocol::codes::{request, response};
use crate::protocol::command::{Body, Command};
use crate::protocol::headers::send::SendRequest;

/// The quotas of one broker or Proxy. In every method, `user` is `None` for a client to which no user quota applies.
pub struct Quotas {
    /// `None` if the direction is unlimited.
    send: Option<Mutex<QuotaBuckets>>,
    receive: Option<Mutex<QuotaBuckets>>,
    clock: Arc<dyn Clock>,
}

impl Quotas {
    /// Creates quotas with full buckets.
    #[must_use]
    pub fn new(limits: &QuotaLimits, clock: Arc<dyn Clock>) -> Arc<Quotas> {
        let buckets = |direction, limits: &DirectionLimits| {
            (!limits.is_unlimited()).then(|| Mutex::new(QuotaBuckets::new(direction, limits)))
        };
        let (send, receive) = (buckets(Direction::Send, &limits.send), buckets(Direction::Receive, &limits.receive));
        Arc::new(Quotas { send, receive, clock })
    }

    /// Admits a send and charges it.
    ///
    /// # Errors
    /// A quota is used up. Nothing is charged.
    pub fn admit_send(&self, user: Option<&str>, topic: &str, amount: Amount) -> Result<(), QuotaExceeded> {
        let Some(mut buckets) = self.buckets(Direction::Send) else { return Ok(()) };
        let now = self.clock.monotonic();
        buckets.check(now, user, topic)?;
        buckets.charge(now, user, topic, amount);
        Ok(())
    }

    /// Admits a fetch. The caller must report what the fetch delivers to [`Quotas::charge_received`].
    ///
    /// # Errors
    /// A quota is used up.
    pub fn admit_receive(&self, user: Option<&str>, topic: &str) -> Result<(), QuotaExceeded> {
        self.buckets(Direction::Receive)
            .map_or(Ok(()), |mut buckets| buckets.check(self.clock.monotonic(), user, topic))
    }

    /// Charges the messages that a fetch has delivered.
    pub fn charge_received(&self, user: Option<&str>, topic: &str, amount: Amount) {
        if let Some(mut buckets) = self.buckets(Direction::Receive) {
            buckets.charge(self.clock.monotonic(), user, topic, amount);
        }
    }

    /// Admits a remoting request. For a fetch that is subject to a quota, it returns a `FetchCharge`, to which the
    /// caller must pass the response.
    ///
    /// # Errors
    /// A quota is used up. The error is the response: `SYSTEM_BUSY` for a send and `FLOW_CONTROL` for a fetch.
    pub fn admit(self: &Arc<Self>, user: Option<&str>, command: &Command) -> Result<Option<FetchCharge>, Box<Command>> {
        use request::*;
        match command.code {
            SEND_MESSAGE | SEND_MESSAGE_V2 | SEND_BATCH_MESSAGE | SEND_REPLY_MESSAGE | SEND_REPLY_MESSAGE_V2
                if self.send.is_some() =>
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
            PULL_MESSAGE | LITE_PULL_MESSAGE | POP_MESSAGE | POP_LITE_MESSAGE | PEEK_MESSAGE
                if self.receive.is_some() =>
            {
                let topic = command.ext.get("topic").unwrap_or_default();
                self.admit_receive(user, topic).map_err(|exceeded| refusal(response::FLOW_CONTROL, &exceeded))?;
                Ok(Some(FetchCharge { quotas: Arc::clone(self), user: user.map(Box::from), topic: topic.into() }))
            }
            _ => Ok(None),
        }
    }

    /// Adds the usage of the users and topics that have a quota to a `/metrics` response.
    pub fn add_metrics(&self, out: &mut Exposition, owner: &OwnerLabels) {
        if !out.wants(&[&series::QUOTA_MESSAGES, &series::QUOTA_BYTES, &series::QUOTA_REFUSED]) {
            return;
        }
        for direction in [Direction::Send, Direction::Receive] {
            let usage: Vec<(Scope, String, Usage)> =
                self.buckets(direction).map_or_else(Vec::new, |buckets| buckets.usage());
            for (scope, name, Usage { charged, refused }) in usage {
                let labels = [direction.label(), scope.label(), &name];
                out.add(&series::QUOTA_MESSAGES, Some(owner), &labels, to_sample(charged.messages));
                out.add(&series::QUOTA_BYTES, Some(owner), &labels, to_sample(charged.bytes));
                out.add(&series::QUOTA_REFUSED, Some(owner), &labels, to_sample(refused));
            }
        }
    }

    fn buckets(&self, direction: Direction) -> Option<MutexGuard<'_, QuotaBuckets>> {
        let buckets = match direction {
            Direction::Send => &self.send,
            Direction::Receive => &self.receive,
        };
        buckets.as_ref().map(|buckets| buckets.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The user and topic to which the response to an admitted fetch is charged.
#[must_use = "a fetch is charged with its response"]
pub struct FetchCharge {
    quotas: Arc<Quotas>,
    user: Option<Box<str>>,
    topic: Box<str>,
}

impl FetchCharge {
    /// Charges the messages in the response.
    pub fn charge(self, response: &Command) {
        if response.code == response::SUCCESS && !response.body.is_empty() {
            let amount = Amount { messages: count_records(&response.body), bytes: response.body.len() as u64 };
            self.quotas.charge_received(self.user.as_deref(), &self.topic, amount);
        }
    }
}

fn refusal(code: i32, exceeded: &QuotaExceeded) -> Box<Command> {
    let remark = Some(format!("[QUOTA]start flow control for a while: {exceeded}"));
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
}
