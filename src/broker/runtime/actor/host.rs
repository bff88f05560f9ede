//! What the machine cannot do by itself: answers, reads, news for others, files.

use std::time::Duration;

use super::Shell;
use crate::broker::engine::action::Action;
use crate::broker::engine::core::Core;
use crate::broker::engine::event::Event;
use crate::broker::engine::machine::{Before, Host, Writing};
use crate::broker::engine::request::RequestId;
use crate::broker::metadata::persistence::ConfigFile;
use crate::protocol::command::Command;
use crate::remoting::{ConnectionId, Unbuilt};

impl Host for Shell {
    fn write<T>(&mut self, writing: Writing, work: impl FnOnce() -> T) -> (T, Duration) {
        let Writing::Messages { appends, busy_after, send_wait } = writing else {
            return (self.parts.env.tasks.wait_for_disk(work), Duration::ZERO);
        };
        let began = self.parts.env.clock.monotonic();
        self.parts.stages.write_begins(began + busy_after);
        let tasks = &self.parts.env.tasks;
        let result = match self.quiet.may_write_alone(began) {
            true => tasks.wait_for_disk_quietly(work),
            false => tasks.wait_for_disk(work),
        };
        self.parts.stages.write_ends();
        let took = self.parts.env.clock.monotonic().saturating_sub(began);
        self.standstills.wrote(began, took, send_wait);
        self.quiet.wrote(began, took);
        self.parts.stages.append.time(took);
        self.parts.stages.appends.size(appends);
        (result, took)
    }

    fn persist(&mut self, file: ConfigFile, content: Vec<u8>, before: Option<Before>) {
        self.write_table(file, content, before);
    }

    fn run(&mut self, job: crate::store::Job) {
        let job = self.pool_job(job);
        self.jobs.push_back(job);
    }

    fn acknowledge(&mut self, _: &Core, to: RequestId, answer: Box<dyn Unbuilt>) {
        match self.slots.remove(&to) {
            Some(slot) if self.quiet.is_quiet() => self.answer(slot, answer.build()),
            Some(slot) => slot.answer_unbuilt(answer),
            None => debug_assert!(false, "a request is answered once"),
        }
    }

    fn heard(&mut self) -> Option<Event> {
        self.quiet.news()
    }

    fn act(&mut self, core: &Core, action: Action) {
        match action {
            Action::Reply { to, response } => self.reply(to, response),
            Action::ChargeResponse { to, bytes } => self.charge_response(to, bytes),
            Action::Pull { pull } => {
                if let Some(slot) = self.slots.remove(&pull.to) {
                    self.pull(pull, slot);
                }
            }
            Action::Query { to, query } => {
                if let Some(slot) = self.slots.remove(&to) {
                    self.parts.readers.query(query, slot);
                }
            }
            Action::Assign { to, share } => self.assign(to, share),
            Action::ReadRecord { at, then } => self.parts.readers.record(at, then),
            Action::ReadDelayed { level, from } => self.parts.readers.delayed(level, from),
            Action::Scan(scan) => self.scan(scan),
            Action::FindOffsets { search } => self.parts.readers.find_offsets(search),
            Action::Push { to, command } => self.push(to, command),
            Action::Call { to, command, then } => self.call(to, command, then),
            Action::PushReply { to, command, reply } => self.push_reply(to, command, reply),
            Action::CallAll { clients, command, then } => self.call_all(clients, &command, then),
            Action::SaveEpochs { content } => self.save_epochs(content),
            Action::SaveSlaves { content } => self.save_slaves(content),
            Action::Announce => drop(self.parts.announce.send_replace(core.announcement())),
            Action::Present(presence) => drop(self.parts.presence.send_replace(presence)),
            Action::Follow(upstream) => self.follow_leader(upstream),
            Action::FollowMember { term, leader, requests } => self.follow_member(core, term, leader, requests),
            Action::FollowMaster { term, master } => self.follow_master(term, master),
            Action::SaveReplicaFile { file, path, content } => self.save_replica_file(file, path, content),
            Action::SaveState { hard } => self.save_state(hard),
            Action::Post { to, message } => self.post(core, to, message),
            Action::CallMember { address, command, timeout_millis, then } => {
                self.call_member(Some(address), command, timeout_millis, then);
            }
            Action::AskSource { command, then } => self.ask_source(command, then),
            Action::Escape { message, queues, then } => self.escape(*message, queues, then),
            Action::RewriteConfig { path, changes } => self.rewrite(path, changes),
            Action::Disconnect { connection, reason } => {
                if let Some(connection) = self.connections.get(&connection) {
                    connection.close(reason);
                }
            }
            Action::Append { .. }
            | Action::AppendPlain(_)
            | Action::Acknowledge { .. }
            | Action::Persist { .. }
            | Action::DeleteTopic { .. }
            | Action::Clean(_)
            | Action::FollowLog
            | Action::SyncLog
            | Action::Commit { .. }
            | Action::LearnEnds { .. }
            | Action::ForgetEnds
            | Action::Reconfigure { .. }
            | Action::Fail { .. } => unreachable!("the machine does it by itself"),
        }
    }
}

impl Shell {
    fn reply(&mut self, to: RequestId, response: Command) {
        let slot = self.slots.remove(&to);
        debug_assert!(slot.is_some(), "a request is answered once");
        let Some(slot) = slot else { return };
        self.answer(slot, response);
        self.backpressure.answered(to);
    }

    fn push(&self, to: ConnectionId, command: Command) {
        let Some(connection) = self.connections.get(&to) else { return };
        if let Err(error) = connection.push(command) {
            tracing::debug!(broker = %self.parts.owner, client = %connection.remote(), %error, "notification not sent");
        }
    }
}
