//! Holds the response to a deletion or an offset reset until its effects on POP consumers are safe in the commit log.

use super::answer_when;
use super::goal;
use super::reached;
use crate::broker::engine::action::Action;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::RequestId;
use crate::broker::error::Error;
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::pop::admin_responses::{Expected, Held};
use crate::broker::pop::revive_log_reader::ReviveLog;
use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::protocol::ids::PhysicalOffset;

/// How long a response waits for its records to be appended. Tools give up after 5 s.
const APPEND_MILLIS: i64 = 1_500;

/// The response to this request is to pass through [`hold`].
///
/// # Errors
/// [`Error::Busy`] at a master that cannot end leases now, because it is joining its group or is fenced.
pub fn expect(core: &mut Core, to: RequestId) -> Result<(), Error> {
    if !core.leadership.delivers(&core.turn) {
        if !core.turn.is_slave()
            && ReviveLog::new(&core.turn).has_unfinished(&core.turn.view, &core.consumption.offsets)
        {
            let reason = "this broker does not serve consumers now, and messages may be in flight; try again";
            return Err(Error::Busy { reason: reason.to_owned() });
        }
        return Ok(());
    }
    let tenure = core.pops.tenures + u64::from(core.pops.tenure.is_none());
    let files = match core.leadership.in_group() {
        Some(_) => Vec::new(),
        None => vec![ConfigFile::offsets(&core.turn.config.store), ConfigFile::Topics],
    };
    core.pops.admin_answers.expect(to, Expected { tenure, files });
    // The offsets are due now, so that they are written together with the other tables.
    core.answers.files.save_offsets_now(core.turn.time.steady, &core.turn.config);
    Ok(())
}

/// Takes an expected response that the rest of the broker would send now. Returns it if it is a refusal, which promises nothing.
pub fn hold(core: &mut Core, to: RequestId, response: Command) -> Option<Command> {
    let expected = core.pops.admin_answers.take_expected(to).filter(|_| response.code == response::SUCCESS);
    let Some(Expected { tenure, mut files }) = expected else { return Some(response) };
    while let Some(file) = files.pop() {
        if !core.is_saved(file) {
            core.answers.files.answer_after(file, to, response);
            core.pops.admin_answers.expect(to, Expected { tenure, files });
            return None;
        }
    }
    let since = core.turn.time.steady;
    core.leadership.offsets_at = since;
    core.pops.admin_answers.hold(Held { to, response, tenure, since, due: since });
    None
}

/// Passes on the responses whose records are in the log. Runs at the end of a turn, after its last append.
pub fn release(core: &mut Core, actions: &mut Vec<Action>) {
    for held in core.pops.admin_answers.take_held() {
        let has_offsets = !core.consumption.offsets.is_unlogged() || core.leadership.offsets_at > held.since;
        let tenure = core.pops.tenure.as_ref().filter(|tenure| tenure.number == held.tenure && tenure.is_loaded);
        let applied = tenure.filter(|_| core.pops.notices.is_empty() && has_offsets);
        let due = held.since.plus(APPEND_MILLIS);
        match applied.map(|tenure| tenure.journal.end) {
            Some(journal_end) => answer_when_safe(core, held, journal_end, actions),
            None if core.turn.time.steady < due => core.pops.admin_answers.hold(Held { due, ..held }),
            None => {
                let reason = "the change may not apply to messages in flight yet, repeat the request".to_owned();
                actions.push(Action::Reply { to: held.to, response: Error::Busy { reason }.to_response() });
            }
        }
    }
}

/// The records of POP end at `journal_end`. Those with the offsets of a DLedger group may be anywhere in the log.
fn answer_when_safe(core: &mut Core, held: Held, journal_end: PhysicalOffset, actions: &mut Vec<Action>) {
    let (mut goal, log_end) = (goal(core), core.turn.view.log_range().1);
    let own_end = journal_end.max(core.catalogue.tombstones.end().min(log_end));
    let needed = if core.leadership.in_group().is_some() { log_end } else { own_end };
    // Also with ASYNC_FLUSH, because the tables are on disk already.
    if !goal.commit && core.turn.view.flushed() < needed {
        goal.flush = true;
        actions.push(Action::SyncLog);
    }
    // Responses wait in the order of the log.
    let end = if reached(core, goal) >= needed { PhysicalOffset(0) } else { log_end };
    answer_when(core, vec![(held.to, held.response)], (goal, end), actions);
}
