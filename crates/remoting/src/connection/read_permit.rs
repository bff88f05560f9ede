//! Backpressure for store reads, so that messages are read for a peer only while there is memory for the response. This
//! module serves code that does not hold the request's [`ReplySlot`](crate::ReplySlot), the handle for
//! sending the response.
//!
//! ```text
//! ReadPermit (an estimate) --read--> OutboundCharge (the bytes read) --dropped--> the response is in the outbox
//! ```
//!
//! The outbox is the connection's queue of commands to write, and its `throttle` tracks the peer's reserved and charged
//! bytes. Permits and charges count against the same limits as the store reads of pull requests: the peer's own limit
//! and the process-wide `Limits::outbound_bytes`.

use super::{Connection, wake};

/// Permission for one store read for a peer. It reserves the estimated size of the response until it is dropped.
#[derive(Debug)]
pub struct ReadPermit {
    connection: Connection,
    /// The number of bytes read, once known. When the permit is dropped, this becomes the estimate for the next read.
    bytes_read: Option<usize>,
}

/// Accounts for bytes that are held in memory for a peer's response, until this value is dropped.
#[derive(Debug)]
pub struct OutboundCharge {
    connection: Connection,
    bytes: usize,
}

impl Connection {
    /// Returns a permit if one is available without waiting.
    pub fn try_acquire_read_permit(&self) -> Option<ReadPermit> {
        self.try_begin_store_read().then(|| ReadPermit { connection: self.clone(), bytes_read: None })
    }

    /// Waits for a permit. Returns `None` if the peer has disconnected.
    pub async fn acquire_read_permit(&self) -> Option<ReadPermit> {
        self.begin_store_read().await.then(|| ReadPermit { connection: self.clone(), bytes_read: None })
    }

    /// Charges bytes that are already in memory to this peer. The charge always succeeds, even if it exceeds the
    /// limits.
    pub fn charge(&self, bytes: usize) -> OutboundCharge {
        self.shared.outbox.lock().throttle.charge(bytes, self.outbound_budget());
        OutboundCharge { connection: self.clone(), bytes }
    }

    /// Returns whether the process holds far more unsent responses than `Limits::outbound_bytes`. Permits are granted
    /// for an estimated size, so this happens when many reads turn out larger. Reads that have a permit but have not
    /// begun should then wait for a new permit.
    pub fn is_outbound_overcommitted(&self) -> bool {
        self.shared.transport.outbound_budget.is_overdrawn()
    }

    /// Returns whether the process holds `Limits::outbound_bytes` of unsent responses, or more.
    pub fn is_outbound_exhausted(&self) -> bool {
        self.shared.transport.outbound_budget.is_exhausted()
    }

    /// Returns whether there is memory for the response of `bytes` that the holder of a permit has read. If not, the
    /// caller must discard the response, and read it again with a new permit.
    pub fn admit_response(&self, bytes: usize) -> bool {
        self.shared.outbox.lock().throttle.admit(bytes, &self.shared.transport.outbound_budget)
    }

    /// Ends a store read. `bytes_read` is the size of its response, if it has one.
    pub(crate) fn end_store_read(&self, bytes_read: Option<usize>) {
        self.shared.outbox.lock().throttle.end(bytes_read, self.outbound_budget());
        self.wake_waiting_reads();
    }

    fn wake_waiting_reads(&self) {
        let mut outbox = self.shared.outbox.lock();
        let has_waiters = outbox.throttle.has_waiters();
        let waker = outbox.take_waker_if(|_| has_waiters);
        drop(outbox);
        wake(waker);
    }
}

impl ReadPermit {
    /// Returns the connection to which the read is charged.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Releases the permit's reserved estimate, and charges the `bytes` that were actually read instead.
    pub fn into_charge(mut self, bytes: usize) -> OutboundCharge {
        self.bytes_read = (bytes > 0).then_some(bytes);
        self.connection.charge(bytes)
    }
}

impl Drop for ReadPermit {
    fn drop(&mut self) {
        self.connection.end_store_read(self.bytes_read);
    }
}

impl Drop for OutboundCharge {
    fn drop(&mut self) {
        let connection = &self.connection;
        connection.shared.outbox.lock().throttle.refund(self.bytes, connection.outbound_budget());
        connection.wake_waiting_reads();
    }
}
