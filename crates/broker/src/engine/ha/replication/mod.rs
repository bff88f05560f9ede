//! Passes the events of replication links to the HA state, Raft, the waiting responses, pulls and POP, in an order that
//! matters. "Leader" means a master or a DLedger leader, and "follower" means any broker that replicates from it.

pub mod slave;

use mqcontainer_protocol::ids::Millis;
use mqcontainer_replication::LinkEvent;

use crate::engine::core::Core;
use crate::handlers::pull::on_master_online;
use crate::handlers::responses::DurabilityAdvanced;
use crate::messages::action::Action;

impl Core {
    /// Handles an event from a replication link.
    pub(crate) fn on_replication(&mut self, now: Millis, link_event: LinkEvent, actions: &mut Vec<Action>) {
        match link_event {
            LinkEvent::SlaveHandshake { slave, address, end } => {
                self.ha.repair.on_slave_handshake(slave, address.as_deref());
                self.ha.query_slave_log(&self.context, slave, address.as_deref(), actions);
                self.ha.on_slave_handshake(&self.context, slave, address, end);
                self.ha.check_handshake_for_divergence(&self.context, slave, end);
            }
            LinkEvent::FollowerSessionOpened { session, info, traffic } => {
                self.ha.on_follower_connected(&self.context, info.replica);
                self.ha.links.traffic.insert(session, traffic);
                let (replica, term) = (info.replica, info.term);
                self.ha.links.on_opened(replica);
                self.ha.log.progress.on_opened(session, info);
                self.report_link_opened_to_raft(now, replica, term, actions);
                self.responder().on_durability_advanced(DurabilityAdvanced::Replicated, actions);
                self.on_follower_ack(now, session, actions);
            }
            LinkEvent::FollowerAcked { session, end } => {
                self.ha.log.progress.on_report(session, end);
                self.responder().on_durability_advanced(DurabilityAdvanced::Replicated, actions);
                self.on_follower_ack(now, session, actions);
            }
            LinkEvent::FollowerClosed { session } => self.ha.links.on_closed(session, &mut self.ha.log.progress),
            // Ignore a link of a past term, which is already being closed.
            LinkEvent::LeaderConnected { leader_info, .. }
                if !self.ha.is_following_in(leader_info.map(|leader_info| leader_info.term)) => {}
            LinkEvent::LeaderConnected { leader, dialect, leader_info } => {
                self.ha.on_leader_connected(&self.context, now, leader, dialect);
                if let (Some(leader_info), Some(member)) = (leader_info, &self.ha.log.raft_member) {
                    let (term, leader) = (leader_info.term, member.raft().leader());
                    // `requests` is the address at which the leader serves remoting requests.
                    actions.push(Action::FollowMember { term, leader, request_address: Some(leader_info.requests) });
                }
                // With `enableSlaveActingMaster`, a connected master may still be pre-online and serve no consumers. It
                // counts as online only when the NameServers report it.
                if !self.context.config.group.acting_master {
                    on_master_online(&mut self.consumer_state, &self.context, actions);
                }
            }
            LinkEvent::LeaderDisconnected { leader, reason, leader_changed } => {
                self.ha.on_leader_disconnected(&self.context, &leader, &reason, leader_changed)
            }
            LinkEvent::AdoptEpochs { term, .. } if !self.ha.is_following_in(term) => {}
            LinkEvent::AdoptEpochs { epochs, term } if self.ha.may_adopt_epochs() => {
                // A follower with an empty log fetches the max offsets of the leader's queues. Discard those offsets if
                // the epochs have changed, because the offsets may belong to another log.
                let own_epochs = self.ha.log.epoch_log.epochs();
                self.ha.queue_ends_fetcher.on_epochs_adopted(&self.context, own_epochs, &epochs, actions);
                self.ha.log.epoch_log.adopt(epochs);
                self.report_log_match_to_raft(now, term, actions);
            }
            LinkEvent::Confirmed { term, end } => self.ha.on_master_confirm_offset(term, end, actions),
            LinkEvent::LogGap { leader_start, .. } if self.ha.controller_replica().is_some() => {
                self.ha.on_log_gap(&self.context, leader_start)
            }
            LinkEvent::LogGap { term, leader_start } => {
                self.handle_raft_event(now, mqcontainer_raft::Event::LogGap { term, leader_start }, actions);
            }
            LinkEvent::Backlog { end } => self.ha.catch_up.on_backlog(end),
            LinkEvent::UnrelatedLog { term } => self.ha.on_unrelated_log(&self.context, term),
            LinkEvent::LeaderRestored { from } => self.ha.on_master_restored(&self.context, from),
            LinkEvent::LogsCompared { term, leader_end } => self.on_log_compared(now, term, leader_end, actions),
            // A master accepts a slave's epochs only while it is pre-online and catches up from that slave.
            LinkEvent::AdoptEpochs { .. } => {
                tracing::warn!(broker = %self.context.label, "ignoring the epochs of a slave, because this master already leads");
            }
            LinkEvent::Heartbeat => self.ha.on_logs_match(now),
            LinkEvent::Received { bytes, term, .. } => {
                self.ha.on_logs_match(now);
                self.ha.links.receive_rate.add(self.context.time.steady, bytes.len());
                self.report_log_match_to_raft(now, term, actions);
            }
            LinkEvent::Truncate { to, .. } => {
                self.ha.log.epoch_log.truncate(to);
                self.ha.repair.schedule.on_truncated(to);
                // Discard the POP state, because its offsets may now refer to different messages in the master's log.
                self.pop.stop_service(&self.context, actions);
                self.consumer_state.offsets.set_log_position(self.consumer_state.offsets.log_position().min(Some(to)));
            }
        }
    }
}
