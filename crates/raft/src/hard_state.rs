//! Persistent state of a Raft member, and its file format.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use mqcontainer_protocol::ids::PhysicalOffset;

use super::{HighWaterMark, HighWaterMarks, MEMBERS_MAX, MemberId, Membership, MembershipId, SuspectedLogLoss, Term};

/// Raft's persistent state, apart from the log. It must be on disk before any message that depends on it is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term that the member has seen (Raft's `currentTerm`).
    pub term: Term,
    /// The candidate that the member has voted for in that term (Raft's `votedFor`).
    pub voted_for: Option<MemberId>,
    /// The voters and learners of the group.
    pub membership: Membership,
    /// Set while the member may have lost log data that it had acknowledged.
    pub suspected_log_loss: Option<SuspectedLogLoss>,
    /// How far the disk of each member is known to have advanced (`marks.rs`). No message waits for a save of this
    /// field.
    pub marks: HighWaterMarks,
}

/// The file `raftState` cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("raftState is invalid: {0}")]
pub struct HardStateFileError(&'static str);

impl HardState {
    /// Returns the content of the `raftState` file: one line per field, then a CRC-32 of those lines.
    ///
    /// ```text
    /// term=7
    /// votedFor=n1                  empty if no vote was cast
    /// membership=7-3               the membership's term and version
    /// voters=n0;n1;n2
    /// learners=
    /// doubt=tail                   suspected log loss; omitted if there is none
    /// marks=n0-3-4096;n1-2-4096    each member's count of starts and held offset; omitted if there are none
    /// crc=1234567890
    /// ```
    ///
    /// The value of `doubt` is `tail` if the end of the log may be lost, `anything` if the extent of the loss is
    /// unknown, and `log` if the whole log will be discarded.
    #[must_use]
    pub fn to_file(&self) -> String {
        let list = |members: &BTreeSet<MemberId>| members.iter().map(ToString::to_string).collect::<Vec<_>>().join(";");
        let Membership { id, voters, learners } = &self.membership;
        let mut lines = String::new();
        // Writing to a string does not fail.
        let _write_result = write!(
            lines,
            "term={}\nvotedFor={}\nmembership={}-{}\nvoters={}\nlearners={}\n",
            self.term,
            self.voted_for.map(|member| member.to_string()).unwrap_or_default(),
            id.term,
            id.version,
            list(voters),
            list(learners)
        );
        lines.push_str(match self.suspected_log_loss {
            None => "",
            Some(SuspectedLogLoss::Tail) => "doubt=tail\n",
            Some(SuspectedLogLoss::AnyData) => "doubt=anything\n",
            Some(SuspectedLogLoss::DiscardPending) => "doubt=log\n",
        });
        if !self.marks.is_empty() {
            let _write_result = writeln!(lines, "marks={}", format_marks(&self.marks));
        }
        let crc = crc32fast::hash(lines.as_bytes());
        format!("{lines}crc={crc}\n")
    }

    /// Parses the content of the `raftState` file.
    ///
    /// # Errors
    /// Returns [`HardStateFileError`] if the content is invalid. The member then no longer knows how it voted and could
    /// vote twice in one term, so it must not participate. Without the file, it starts like a replaced member.
    pub fn from_file(text: &str) -> Result<HardState, HardStateFileError> {
        let error = HardStateFileError;
        let (lines, stored_crc) = text.rsplit_once("crc=").ok_or(error("no line with a CRC"))?;
        let stored_crc: u32 = stored_crc.trim_end().parse().map_err(|_| error("the CRC is not a number"))?;
        if stored_crc != crc32fast::hash(lines.as_bytes()) {
            return Err(error("the CRC does not match"));
        }
        let marks = parse_marks(lines.lines().find_map(|line| line.strip_prefix("marks=")).unwrap_or_default())?;
        let mut lines = lines.lines();
        let mut next_value = |key: &'static str| {
            lines.next().and_then(|line| line.strip_prefix(key)?.strip_prefix('=')).ok_or(error("a line is missing"))
        };
        let term = parse_term(next_value("term")?)?;
        let voted_for = match next_value("votedFor")? {
            "" => None,
            text => Some(parse_member(text)?),
        };
        let (term_text, version_text) =
            next_value("membership")?.split_once('-').ok_or(error("membership is not term-version"))?;
        let version = version_text.parse().map_err(|_| error("a version is not a number"))?;
        let id = MembershipId { term: parse_term(term_text)?, version };
        let (voters, learners) = (parse_members(next_value("voters")?)?, parse_members(next_value("learners")?)?);
        if voters.len() + learners.len() > MEMBERS_MAX || !voters.is_disjoint(&learners) {
            return Err(error("too many members, or a member is listed twice"));
        }
        let suspected_log_loss = match next_value("doubt") {
            Ok("tail") => Some(SuspectedLogLoss::Tail),
            Ok("log") => Some(SuspectedLogLoss::DiscardPending),
            Ok(_) => Some(SuspectedLogLoss::AnyData),
            Err(_) => None,
        };
        Ok(HardState { term, voted_for, membership: Membership { id, voters, learners }, suspected_log_loss, marks })
    }

    /// Returns whether both states agree in everything that a message may depend on.
    pub(super) fn has_same_promises(&self, other: &HardState) -> bool {
        let HardState { term, voted_for, membership, suspected_log_loss, marks: _ } = self;
        (term, voted_for, membership, suspected_log_loss)
            == (&other.term, &other.voted_for, &other.membership, &other.suspected_log_loss)
    }

    /// Records that any acknowledged data may be lost. A pending discard of the log already implies that.
    pub fn suspect_loss_of_any_data(&mut self) {
        if self.suspected_log_loss != Some(SuspectedLogLoss::DiscardPending) {
            self.suspected_log_loss = Some(SuspectedLogLoss::AnyData);
        }
    }
}

/// Formats marks as a list of `member-starts-held`, such as `n0-3-4096;n1-2-4096`.
#[must_use]
pub fn format_marks(marks: &HighWaterMarks) -> String {
    Vec::from_iter(marks.iter().map(|(member, mark)| format!("{member}-{}-{}", mark.starts, mark.held.0))).join(";")
}

/// Parses what [`format_marks`] returns.
///
/// # Errors
/// Returns [`HardStateFileError`] if the text is not such a list.
pub fn parse_marks(text: &str) -> Result<HighWaterMarks, HardStateFileError> {
    let parse_mark = |text: &str| {
        let (member, numbers) = text.split_once('-')?;
        let (starts, held) = numbers.split_once('-')?;
        let mark = HighWaterMark { starts: starts.parse().ok()?, held: PhysicalOffset(held.parse().ok()?) };
        Some((parse_member(member).ok()?, mark))
    };
    // A removed member keeps its own mark besides those of the group.
    let parts = text.split(';').filter(|part| !part.is_empty()).take(MEMBERS_MAX + 1);
    parts.map(parse_mark).collect::<Option<_>>().ok_or(HardStateFileError("a mark is not member-starts-held"))
}

fn parse_term(text: &str) -> Result<Term, HardStateFileError> {
    text.parse().ok().filter(|term| *term >= 0).map(Term).ok_or(HardStateFileError("a term is not a number"))
}

fn parse_member(text: &str) -> Result<MemberId, HardStateFileError> {
    text.strip_prefix('n')
        .and_then(|digits| digits.parse().ok())
        .map(MemberId)
        .ok_or(HardStateFileError("invalid member id"))
}

fn parse_members(text: &str) -> Result<BTreeSet<MemberId>, HardStateFileError> {
    text.split(';').filter(|part| !part.is_empty()).map(parse_member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_round_trip(hard_state: &HardState, text: &str) {
        let crc = crc32fast::hash(text.as_bytes());
        let file = format!("{text}crc={crc}\n");
        assert_eq!(hard_state.to_file(), file);
        assert_eq!(HardState::from_file(&file).as_ref(), Ok(hard_state));
    }

    #[test]
    fn file_round_trips() {
        assert_round_trip(&HardState::default(), "term=0\nvotedFor=\nmembership=0-0\nvoters=\nlearners=\n");
        let mut hard_state = HardState { term: Term(7), voted_for: Some(MemberId(1)), ..HardState::default() };
        hard_state.membership = Membership::initial([MemberId(0), MemberId(1), MemberId(12)]);
        hard_state.membership.learners.insert(MemberId(3));
        let text = "term=7\nvotedFor=n1\nmembership=0-1\nvoters=n0;n1;n12\nlearners=n3\n";
        assert_round_trip(&hard_state, text);
        for (suspected_log_loss, line) in [
            (SuspectedLogLoss::Tail, "doubt=tail\n"),
            (SuspectedLogLoss::AnyData, "doubt=anything\n"),
            (SuspectedLogLoss::DiscardPending, "doubt=log\n"),
        ] {
            assert_round_trip(
                &HardState { suspected_log_loss: Some(suspected_log_loss), ..hard_state.clone() },
                &format!("{text}{line}"),
            );
        }
        hard_state.marks.insert(MemberId(12), HighWaterMark { starts: 3, held: PhysicalOffset(4_096) });
        assert_round_trip(&hard_state, &format!("{text}marks=n12-3-4096\n"));
        hard_state.suspect_loss_of_any_data();
        assert_round_trip(&hard_state, &format!("{text}doubt=anything\nmarks=n12-3-4096\n"));
    }

    #[test]
    fn every_truncation_and_bit_flip_is_detected() {
        let membership = Membership::initial([MemberId(1)]);
        let suspected_log_loss = Some(SuspectedLogLoss::Tail);
        let file = HardState {
            term: Term(7),
            voted_for: Some(MemberId(1)),
            membership,
            suspected_log_loss,
            ..HardState::default()
        }
        .to_file();
        for end in 0..file.len() - 1 {
            assert!(HardState::from_file(&file[..end]).is_err(), "{end}");
        }
        for at in 0..file.len() - 1 {
            let mut bytes = file.clone().into_bytes();
            bytes[at] ^= 1;
            assert!(HardState::from_file(&String::from_utf8(bytes).unwrap()).is_err(), "{at}");
        }
    }
}
