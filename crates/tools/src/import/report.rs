//! Formatting of the import's output for the operator. This module does no I/O.
//!
//! A member is one broker of the DLedger group. Its `Candidate` holds what decides which member is imported: its last
//! log entry, and the Raft votes that it received, which suggest whether it was the last leader. `ScanEnd` is the
//! position at which reading a log stopped.

use std::fmt::Write as _;
use std::path::Path;

use mqcontainer_protocol::ids::PhysicalOffset;

use super::scan::ScanEnd;
use super::selection::Candidate;
use super::stats::ImportStats;

/// One line of the members' table.
pub(super) struct MemberLine<'a> {
    /// The member's store directory.
    pub(super) root: &'a Path,
    pub(super) candidate: Candidate,
    pub(super) current_term: Option<i64>,
    /// Whether the broker exited without a graceful shutdown.
    pub(super) crashed: bool,
}

/// Formats the table of members and explains why the member at index `chosen` is imported.
pub(super) fn members_table(lines: &[MemberLine<'_>], chosen: usize) -> String {
    let width = lines.iter().map(|line| line.root.display().to_string().len()).max().unwrap_or(0).max(5);
    let mut text = format!("{:width$}  LAST TERM  LAST INDEX  COMMITTED  CURRENT TERM  ENDED BY\n", "STORE");
    for line in lines {
        let number = |number: Option<i64>| number.map_or("-".to_owned(), |number| number.to_string());
        let root = line.root.display().to_string();
        let (term, index) =
            (line.candidate.last_entry.map(|last| last.term), line.candidate.last_entry.map(|last| last.index));
        let _ = writeln!(
            text,
            "{root:width$}  {:>9}  {:>10}  {:>9}  {:>12}  {}",
            number(term),
            number(index),
            line.candidate.committed_index,
            number(line.current_term),
            if line.crashed { "a crash or kill" } else { "a graceful shutdown" }
        );
    }
    let imported = lines.get(chosen).map(|line| line.root.display().to_string()).unwrap_or_default();
    let explanation = match lines {
        [_] => "it is the only one given. It is certain to contain all acknowledged messages only if no other member \
             has a later term, or a higher index in the same term: compare them, or name all members with --from"
            .to_owned(),
        _ => format!("{}. An election also decides by term and index", selection_reason(lines, chosen)),
    };
    let _ = writeln!(text, "importing {imported}: {explanation}");
    text
}

/// Explains why the member at index `chosen` was preferred to the others.
fn selection_reason(lines: &[MemberLine<'_>], chosen: usize) -> &'static str {
    let candidate = |line: &MemberLine<'_>| line.candidate;
    let Some(chosen_candidate) = lines.get(chosen).map(candidate) else { return "" };
    let others = || lines.iter().enumerate().filter(|(index, _)| *index != chosen).map(|(_, line)| line.candidate);
    let term = chosen_candidate.last_entry.map(|last| last.term);
    let others_with_equal_log = || others().filter(|other| other.last_entry == chosen_candidate.last_entry);
    if others_with_equal_log().next().is_some() {
        match others_with_equal_log().all(|other| {
            (other.votes, other.self_vote_term) < (chosen_candidate.votes, chosen_candidate.self_vote_term)
        }) {
            true => "no other log is newer, and it led the group last, so its topics and offsets are the newest",
            false => "no other log is newer, and it was named first",
        }
    } else if others().all(|other| other.last_entry.map(|last| last.term) < term) {
        "its last term is the latest"
    } else {
        "it has the highest index among the logs with the latest term"
    }
}

/// The data for the final summary.
pub(super) struct ImportSummary<'a> {
    pub(super) from: &'a Path,
    pub(super) to: &'a Path,
    pub(super) end: &'a ScanEnd,
    /// The index of the last DLedger entry that the imported member knew to be committed, or negative if there is none.
    pub(super) committed_index: i64,
    /// Whether the imported member was not the last leader.
    pub(super) was_follower: bool,
    pub(super) stats: &'a ImportStats,
    /// Start and end offsets of the new log.
    pub(super) log_range: (PhysicalOffset, PhysicalOffset),
    /// Number of half messages for which no commit was seen. Some may have been rolled back.
    pub(super) open_transactions: usize,
    /// Number of committed transactions whose half message was not found.
    pub(super) missing_half_messages: u64,
    /// Topics that have messages but are missing from topics.json.
    pub(super) unknown_topics: &'a [String],
    /// Number of config files copied.
    pub(super) config_file_count: usize,
    /// Whether entries after a corruption were discarded because of `--cut-damaged`.
    pub(super) truncated: bool,
    /// The `[[broker]]` table that the operator must add to container.toml.
    pub(super) broker_toml: &'a str,
    /// Whether `broker_toml` has an `include` key for the broker's `.conf` file.
    pub(super) includes_conf_file: bool,
}

/// Formats the final summary and the operator's next steps.
pub(super) fn summary(import: &ImportSummary<'_>) -> String {
    let stats = import.stats;
    let (topics, queues) = stats.topic_and_queue_counts();
    let mut text = format!("imported       {}\ninto           {}\n", import.from.display(), import.to.display());
    let _ = writeln!(text, "messages       {} of {topics} topics in {queues} queues", stats.messages);
    let _ = writeln!(
        text,
        "bytes          {}, the log goes from {} to {}",
        stats.bytes, import.log_range.0, import.log_range.1
    );
    if let Some(last) = import.end.last_entry {
        let committed = if import.committed_index < 0 { "nothing" } else { &import.committed_index.to_string() };
        let _ = writeln!(text, "last entry     {} of term {}, known as committed: {committed}", last.index, last.term);
    }
    let _ = writeln!(text, "config files   {}", import.config_file_count);
    for note in notes(import) {
        let _ = writeln!(text, "note           {note}");
    }
    text.push_str("\nTo serve it as a master, add this to container.toml");
    text.push_str(if import.includes_conf_file {
        ":\n\n"
    } else {
        ", with the brokerName, brokerClusterName and ports it had:\n\n"
    });
    text.push_str(import.broker_toml);
    text.push_str("\nTo run it as a DLedger group instead, see docs/migration/from-dledger.md\n");
    text
}

fn notes(import: &ImportSummary<'_>) -> Vec<String> {
    let (stats, end) = (import.stats, import.end);
    let mut notes = Vec::new();
    if import.was_follower {
        notes.push(
            "this member was not the last leader: its topics, groups and offsets date from its last sync with the \
             leader (up to 10 s old if syncing worked); name the leader's directory too if you have it"
                .to_owned(),
        );
    }
    let uncommitted = end.last_entry.map_or(0, |last| last.index.saturating_sub(import.committed_index));
    if uncommitted > 0 && import.committed_index >= 0 {
        notes.push(format!(
            "{uncommitted} entries are newer than what this member knew to be committed; they are imported, since \
             they may have been acknowledged. A producer whose send failed may find its message"
        ));
    }
    let reason = end.corruption.as_ref().map(|corruption| format!(": {corruption}")).unwrap_or_default();
    if import.truncated {
        notes.push(format!(
            "everything from position {} on was discarded because of --cut-damaged{reason}",
            end.position
        ));
    } else if end.corruption.is_some() {
        notes.push(format!("the data at position {} is not a complete entry and was skipped{reason}", end.position));
    }
    let mut note = |count: u64, text: &str| {
        if count > 0 {
            notes.push(format!("{count} {text}"));
        }
    };
    note(stats.skipped_entries, "internal DLedger entries carry no message and were skipped");
    note(stats.missing_offsets, "queue offsets are missing within queues; consumers skip them");
    note(
        stats.offset_restarts,
        "times a queue's offsets restarted because its topic was deleted and recreated; the earlier messages are \
         not visible",
    );
    note(stats.pending_timers, "timer messages are not due yet; they will be delivered when due");
    note(
        import.open_transactions as u64,
        "half messages of transactions have not been committed (or were rolled back); the leader will check back \
         with the producers of those that are open",
    );
    note(
        import.missing_half_messages,
        "committed transactions no longer refer to their half message; this is harmless",
    );
    if !import.unknown_topics.is_empty() {
        notes.push(format!(
            "these topics are missing from topics.json because they were deleted, or created seconds before the \
             broker stopped; mqadmin updateTopic restores them: {}",
            import.unknown_topics.join(", ")
        ));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::dledger_entry::{EntryCorruption, EntryId};

    /// Returns a member whose last entry is `last`, given as (term, index).
    fn line(root: &'static str, last: Option<(i64, i64)>, crashed: bool) -> MemberLine<'static> {
        let last = last.map(|(term, index)| EntryId { term, index });
        let candidate = Candidate {
            last_entry: last,
            votes: 0,
            self_vote_term: None,
            committed_index: last.map_or(-1, |last| last.index - 2),
        };
        MemberLine { root: Path::new(root), candidate, current_term: last.map(|last| last.term + 1), crashed }
    }

    #[test]
    fn the_members_table_explains_which_member_is_imported() {
        let lines = [line("/n0", Some((2, 12)), false), line("/n1", None, true)];
        let expected = "STORE  LAST TERM  LAST INDEX  COMMITTED  CURRENT TERM  ENDED BY\n/n0            2          12         \
             10             3  a graceful shutdown\n/n1            -           -         -1             -  a crash \
             or kill\nimporting /n0: its last term is the latest. An election also decides by term and index\n";
        assert_eq!(members_table(&lines, 0), expected);
        assert!(members_table(&lines[..1], 0).contains("it is the only one given"));
        let reason = |others: &[(i64, i64)]| {
            let others = others.iter().map(|other| line("/n1", Some(*other), false));
            let lines: Vec<MemberLine<'_>> = others.chain([line("/n0", Some((2, 12)), false)]).collect();
            selection_reason(&lines, lines.len() - 1)
        };
        assert_eq!(reason(&[(2, 11), (1, 90)]), "it has the highest index among the logs with the latest term");
        assert_eq!(reason(&[(2, 12), (1, 90)]), "no other log is newer, and it was named first");
    }

    #[test]
    fn the_summary_lists_findings_and_next_steps() {
        let mut stats = ImportStats::default();
        (stats.messages, stats.bytes, stats.skipped_entries) = (3, 400, 1);
        let last_entry = Some(EntryId { term: 2, index: 12 });
        let end = ScanEnd { position: PhysicalOffset(700), last_entry, corruption: Some(EntryCorruption::Magic(7)) };
        let import = ImportSummary {
            from: Path::new("/n0"),
            to: Path::new("/new"),
            end: &end,
            committed_index: 10,
            was_follower: true,
            stats: &stats,
            log_range: (PhysicalOffset(0), PhysicalOffset(400)),
            open_transactions: 0,
            missing_half_messages: 0,
            unknown_topics: &["gone".to_owned()],
            config_file_count: 4,
            truncated: false,
            broker_toml: "[[broker]]\n",
            includes_conf_file: true,
        };
        let expected = "imported       /n0\ninto           /new\nmessages       3 of 0 topics in 0 queues\nbytes          400, \
             the log goes from 0 to 400\nlast entry     12 of term 2, known as committed: 10\nconfig files   \
             4\nnote           this member was not the last leader: its topics, groups and offsets date from its \
             last sync with the leader (up to 10 s old if syncing worked); name the leader's directory too if you \
             have it\nnote           2 entries are newer than what this member knew to be committed; they are \
             imported, since they may have been acknowledged. A producer whose send failed may find its \
             message\nnote           the data at position 700 is not a complete entry and was skipped: magic \
             0x00000007 is not that of a DLedger entry\nnote           1 internal DLedger entries carry no message \
             and were skipped\nnote           these topics are missing from topics.json because they were deleted, \
             or created seconds before the broker stopped; mqadmin updateTopic restores them: gone\n\nTo serve it as \
             a master, add this to container.toml:\n\n[[broker]]\n\nTo run it as a DLedger group instead, see \
             docs/migration/from-dledger.md\n";
        assert_eq!(summary(&import), expected);
    }
}
