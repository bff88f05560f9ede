//! Write scheduling for the broker's properties file (UPDATE_BROKER_CONFIG, code 25). Does no I/O.
//!
//! ```text
//! update -> unsaved -> one write at a time -> success: respond; the change is saved
//!                                          -> failure: respond with the error; the change stays unsaved
//! ```
//!
//! A change takes effect in memory even if the write fails. Unsaved changes are written with the next update, even one
//! that changes nothing, so an operator can repeat a failed request.

use std::path::PathBuf;

use mqcontainer_config::Change;
use mqcontainer_protocol::command::Command;

use super::MetadataEffect;
use crate::basics::effects::Effects;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, ok};

/// The remarks of the two possible responses to an update.
#[derive(Debug, Default)]
pub(crate) struct Remarks {
    /// The remark of a successful response.
    pub(crate) on_success: Option<String>,
    /// The start of the remark if the write fails. The reason for the failure is appended to it.
    pub(crate) on_failure: String,
}

impl Remarks {
    fn into_response(self, write_result: &Result<(), String>) -> Command {
        match write_result {
            Ok(()) => Command { remark: self.on_success, ..ok() },
            Err(reason) => Error::Failed { reason: format!("{}: {reason}", self.on_failure) }.to_response(),
        }
    }
}

/// Pending writes of the properties file, and the requests that wait for them.
#[derive(Debug, Default)]
pub(crate) struct BrokerConfWrites {
    /// The changes that are not yet in the file. Only the newest change of each key is kept.
    unsaved_changes: Vec<Change>,
    /// The changes that the current write is saving.
    changes_being_written: Option<Vec<Change>>,
    /// Requests that wait for the current write.
    waiting_for_current_write: Vec<(RequestId, Remarks)>,
    /// Requests that wait for the next write.
    waiting_for_next_write: Vec<(RequestId, Remarks)>,
}

impl BrokerConfWrites {
    /// Queues the changes of one request for writing. A change whose `file` is `None` applies in memory only. Responds
    /// immediately if there is nothing to write to the file.
    pub(crate) fn on_update(
        &mut self,
        request_id: RequestId,
        changes: Vec<Change>,
        remarks: Remarks,
        effects: &mut dyn Effects<MetadataEffect>,
    ) {
        for change in changes.into_iter().filter(|change| change.file.is_some()) {
            self.unsaved_changes.retain(|pending| pending.key != change.key);
            self.unsaved_changes.push(change);
        }
        if self.unsaved_changes.is_empty() {
            effects.push(MetadataEffect::Reply { to: request_id, response: remarks.into_response(&Ok(())) });
        } else {
            self.waiting_for_next_write.push((request_id, remarks));
            self.start_write(effects);
        }
    }

    /// Responds to the requests that waited for the finished write, and starts the next write if one is needed.
    pub(crate) fn on_written(&mut self, result: Result<(), String>, effects: &mut dyn Effects<MetadataEffect>) {
        let written = self.changes_being_written.take().unwrap_or_default();
        if result.is_ok() {
            self.unsaved_changes.retain(|change| !written.contains(change));
        }
        self.respond_to_waiting(&result, effects);
        if !self.waiting_for_next_write.is_empty() {
            self.start_write(effects);
        }
    }

    fn start_write(&mut self, effects: &mut dyn Effects<MetadataEffect>) {
        if self.changes_being_written.is_some() {
            return;
        }
        self.waiting_for_current_write = std::mem::take(&mut self.waiting_for_next_write);
        let Some(path) = self.path() else {
            // The previous write already saved every change.
            self.respond_to_waiting(&Ok(()), effects);
            return;
        };
        self.changes_being_written = Some(self.unsaved_changes.clone());
        effects.push(MetadataEffect::RewriteConfig { path, changes: self.unsaved_changes.clone() });
    }

    fn respond_to_waiting(&mut self, write_result: &Result<(), String>, effects: &mut dyn Effects<MetadataEffect>) {
        for (to, remarks) in self.waiting_for_current_write.drain(..) {
            effects.push(MetadataEffect::Reply { to, response: remarks.into_response(write_result) });
        }
    }

    fn path(&self) -> Option<PathBuf> {
        self.unsaved_changes.iter().find_map(|change| change.file.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::action::Action;

    fn change(key: &'static str, to: &str) -> Change {
        Change { key, from: String::new(), to: to.to_owned(), file: Some("b.conf".into()) }
    }

    /// Drains `actions` and asserts that it held these responses (request id, code) and file writes, each a list of
    /// (key, value). Code 0 is SUCCESS and 1 is SYSTEM_ERROR.
    fn assert_actions(actions: &mut Vec<Action>, responses: &[(u64, i32)], writes: &[&[(&str, &str)]]) {
        let (mut actual_responses, mut actual_writes) = (Vec::new(), Vec::new());
        for action in actions.drain(..) {
            match action {
                Action::Reply { to, response } => actual_responses.push((to.0, response.code)),
                Action::RewriteConfig { changes, .. } => {
                    actual_writes.push(changes.into_iter().map(|change| (change.key, change.to)).collect::<Vec<_>>());
                }
                other => panic!("{other:?}"),
            }
        }
        let writes: Vec<Vec<_>> =
            writes.iter().map(|write| write.iter().map(|(key, to)| (*key, (*to).to_owned())).collect()).collect();
        assert_eq!(actual_responses, responses);
        assert_eq!(format!("{:?}", actual_writes), format!("{writes:?}"));
    }

    #[test]
    fn writes_are_serialized_and_failed_changes_are_retried() {
        let (mut file_writes, mut actions) = (BrokerConfWrites::default(), Vec::<Action>::new());
        file_writes.on_update(RequestId(1), vec![change("a", "1")], Remarks::default(), &mut actions);
        file_writes.on_update(RequestId(2), vec![change("b", "1")], Remarks::default(), &mut actions);
        file_writes.on_update(RequestId(3), vec![change("a", "2")], Remarks::default(), &mut actions);
        assert_actions(&mut actions, &[], &[&[("a", "1")]]);
        file_writes.on_written(Ok(()), &mut actions);
        assert_actions(&mut actions, &[(1, 0)], &[&[("b", "1"), ("a", "2")]]);
        file_writes.on_written(Err("full".to_owned()), &mut actions);
        assert_actions(&mut actions, &[(2, 1), (3, 1)], &[]);
        file_writes.on_update(RequestId(4), Vec::new(), Remarks::default(), &mut actions);
        assert_actions(&mut actions, &[], &[&[("b", "1"), ("a", "2")]]);
        file_writes.on_update(RequestId(5), Vec::new(), Remarks::default(), &mut actions);
        file_writes.on_written(Ok(()), &mut actions);
        assert_actions(&mut actions, &[(4, 0), (5, 0)], &[]);
        file_writes.on_update(
            RequestId(6),
            vec![Change { file: None, ..change("a", "3") }],
            Remarks::default(),
            &mut actions,
        );
        assert_actions(&mut actions, &[(6, 0)], &[]);
    }
}
