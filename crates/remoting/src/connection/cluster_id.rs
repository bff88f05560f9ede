//! The comparison of cluster ids, once per connection.
//!
//! The side that has connected announces its id in the remark of its first request. That costs no round trip, no
//! signature covers the remark, and Java ignores it. If the ids differ, the other side executes no request, announces
//! its own id so that both can report the cause, and closes the connection.

use std::sync::Arc;

use mqcontainer_env::OtherCluster;
use mqcontainer_protocol::command::{Command, FLAG_ONEWAY};
use mqcontainer_protocol::frame::MAX_FRAME;

use super::{Connection, Outbox};
use crate::CloseReason;
use crate::command_size::frame_length_upper_bound;
use crate::outgoing::Outgoing;

const REMARK_PREFIX: &str = "cluster.id=";

/// The code of a one-way request that carries nothing but an announcement. RocketMQ assigns no negative codes.
const ANNOUNCEMENT_CODE: i32 = -1;

/// What this side of a connection has done about the ids.
#[derive(Default)]
pub(super) enum IdExchange {
    /// This side has accepted the connection, or has no id.
    #[default]
    Passive,
    /// The next request announces the id.
    Due,
    Announced,
    Refused(Arc<OtherCluster>),
}

/// What becomes of a received frame.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Screening {
    Deliver,
    /// The frame was only an announcement.
    Skip,
    /// The connection is closing, and no further frame may be delivered.
    Refuse,
}

impl Connection {
    /// Makes the first request on this outgoing connection announce the cluster id, if this process has one.
    pub(crate) fn announce_cluster_id(&self) {
        if self.transport().security.cluster_id().is_some() {
            self.shared.outbox.lock().id_exchange = IdExchange::Due;
        }
    }

    /// Returns the reason if the connection was closed because its peer belongs to another cluster.
    pub(crate) fn other_cluster(&self) -> Option<Arc<OtherCluster>> {
        match &self.shared.outbox.lock().id_exchange {
            IdExchange::Refused(error) => Some(Arc::clone(error)),
            _ => None,
        }
    }

    /// Queues a call or a push.
    pub(super) fn enqueue_request(&self, outbox: &mut Outbox, mut request: Command) {
        let is_throttled = false;
        if matches!(outbox.id_exchange, IdExchange::Due) {
            outbox.id_exchange = IdExchange::Announced;
            let announcement = self.announcement();
            if request.remark.is_none() && has_room_for(&request, &announcement) {
                request.remark = announcement.remark;
            } else {
                // The remark may restrict a relayed request, so the recipient must find it unchanged.
                self.enqueue(outbox, Outgoing::Built(announcement), is_throttled);
            }
        }
        self.enqueue(outbox, Outgoing::Built(request), is_throttled);
    }

    /// Compares the id that `command` announces, if any. Removes the announcement, so that it is never passed on.
    #[inline]
    pub(crate) fn screen(&self, command: &mut Command) -> Screening {
        if command.remark.is_none() || command.is_response() { Screening::Deliver } else { self.screen_remark(command) }
    }

    #[cold]
    fn screen_remark(&self, request: &mut Command) -> Screening {
        let Some(remark) = request.remark.take_if(|remark| remark.starts_with(REMARK_PREFIX)) else {
            return Screening::Deliver;
        };
        let theirs = &remark.as_bytes()[REMARK_PREFIX.len()..];
        if let Some(Err(error)) = self.transport().security.cluster_id().map(|id| id.check(self.remote(), theirs)) {
            self.refuse_other_cluster(error);
            return Screening::Refuse;
        }
        if request.code == ANNOUNCEMENT_CODE { Screening::Skip } else { Screening::Deliver }
    }

    fn refuse_other_cluster(&self, error: OtherCluster) {
        let refused = IdExchange::Refused(Arc::new(error));
        let before = std::mem::replace(&mut self.shared.outbox.lock().id_exchange, refused);
        if matches!(before, IdExchange::Passive) && self.push(self.announcement()).is_ok() {
            self.drain();
        } else {
            self.close_with_reason(CloseReason::Asked);
        }
    }

    fn announcement(&self) -> Command {
        let remark = self.transport().security.cluster_id().map(|id| format!("{REMARK_PREFIX}{}", id.as_str()));
        Command { code: ANNOUNCEMENT_CODE, flag: FLAG_ONEWAY, remark, ..Command::default() }
    }
}

fn has_room_for(request: &Command, announcement: &Command) -> bool {
    frame_length_upper_bound(request) + frame_length_upper_bound(announcement) <= MAX_FRAME
}
