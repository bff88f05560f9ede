//! Parcels, which carry a Raft message with its gossip, or the refusal of a duplicate member, from one member to another.
//!
//! ```text
//! frame  = length u32 | 0xFFFE u16 | count u16 | count x parcel
//! parcel = group (u16 + UTF-8) | from u32 | to u32 | kind u8 | content
//! kind 0, a refusal:               no content
//! kind 1, a message:               length u16 | message
//! kind 2, a message with gossip:   length u16 | message | marks | probe requests | reached
//! kind 3, with preferences:        the same | preferred | is last resort u8 | has caught up u8 | voters | learners
//! marks  = count u8 | count x (member u32 | starts u64 | held i64)      the other lists: count u8 | count x member u32
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::codec::Reader;
use super::framing::{put_group, read_group};
use super::{FramingError, MEMBERS_MAX, MemberId, Message, MessageError};
use crate::ids::PhysicalOffset;

/// The kind of a frame of parcels.
pub(super) const PARCELS_MARKER: u16 = 0xFFFE;

/// Maximum number of parcels in a frame. A parcel has less than 2 KiB, so they always fit.
pub const PARCELS_MAX: usize = 512;

/// How far a member's disk has advanced. A disk whose state is below a mark that it once reached has been set back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HighWaterMark {
    /// The number of the member's starts after which it caught up with a leader or was elected.
    pub starts: u64,
    /// The offset up to which the member has fsynced the committed log since the last of those starts.
    pub held: PhysicalOffset,
}

/// The highest known mark of each member.
pub type HighWaterMarks = BTreeMap<MemberId, HighWaterMark>;

/// What a member tells another along with each Raft message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gossip {
    /// The marks that the sender knows.
    pub marks: HighWaterMarks,
    /// From a leader: its possible successors, to which the recipient should try to connect.
    pub probe_requests: BTreeSet<MemberId>,
    /// The members to which the sender has recently been able to connect.
    pub reached: BTreeSet<MemberId>,
    /// The sender's `preferredLeaderId`.
    pub preferred: Vec<MemberId>,
    /// Whether only maintenance keeps the sender from leading.
    pub is_last_resort: bool,
    /// Whether the sender has caught up with a leader since its start.
    pub has_caught_up: bool,
    /// The members in the sender's configuration.
    pub configured: Option<Arc<ConfiguredMembers>>,
}

/// The members that a configuration gives its group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfiguredMembers {
    /// `dLegerPeers` without the learners. A valid configuration has at least one.
    pub voters: BTreeSet<MemberId>,
    /// `raft.learners`.
    pub learners: BTreeSet<MemberId>,
}

impl ConfiguredMembers {
    /// Returns whether `member` is a voter or a learner.
    pub fn contains(&self, member: MemberId) -> bool {
        self.voters.contains(&member) || self.learners.contains(&member)
    }
}

/// The content of a parcel.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "refusals are rare, so a box would only add an allocation per message")]
pub enum Content {
    /// A Raft message.
    Message {
        /// The message.
        message: Message,
        /// What the sender tells along with it.
        gossip: Option<Gossip>,
    },
    /// The sender drops the recipient's messages, because another running process has the recipient's id.
    Refusal,
}

/// Content for a member, with its group, sender and recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parcel {
    /// The name of the Raft group (`dLegerGroup`).
    pub group: Arc<str>,
    /// The sender.
    pub from: MemberId,
    /// The recipient.
    pub to: MemberId,
    /// The content.
    pub content: Content,
}

impl Parcel {
    /// Appends as many frames as `parcels` need. A parcel with an invalid group name is dropped.
    pub fn encode_frames(parcels: &[Parcel], out: &mut Vec<u8>) {
        for chunk in parcels.chunks(PARCELS_MAX) {
            let start = out.len();
            out.extend_from_slice(&[0; 8]);
            let count: u16 = chunk.iter().map(|parcel| u16::from(parcel.encode(out))).sum();
            let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
            out[start..start + 4].copy_from_slice(&length.to_be_bytes());
            out[start + 4..start + 6].copy_from_slice(&PARCELS_MARKER.to_be_bytes());
            out[start + 6..start + 8].copy_from_slice(&count.to_be_bytes());
        }
    }

    /// Decodes what follows the header of a frame of parcels.
    pub(super) fn decode_batch(reader: &mut Reader<'_>) -> Result<Vec<Parcel>, FramingError> {
        let count = reader.u16()?;
        if usize::from(count) > PARCELS_MAX {
            return Err(FramingError::Count(count));
        }
        let mut configured = ConfiguredDecoder::default();
        let mut parcels = Vec::with_capacity(count.into());
        for _ in 0..count {
            parcels.push(Parcel::decode(reader, &mut configured)?);
        }
        Ok(parcels)
    }

    /// Appends nothing and returns `false` if the group name is invalid.
    fn encode(&self, out: &mut Vec<u8>) -> bool {
        if !put_group(&self.group, out) {
            return false;
        }
        out.extend_from_slice(&self.from.0.to_be_bytes());
        out.extend_from_slice(&self.to.0.to_be_bytes());
        let Content::Message { message, gossip } = &self.content else {
            out.push(0);
            return true;
        };
        out.push(match gossip {
            None => 1,
            Some(gossip) if gossip.has_preferences() => 3,
            Some(_) => 2,
        });
        put_message(message, out);
        if let Some(gossip) = gossip {
            gossip.encode(out);
        }
        true
    }

    fn decode<'a>(reader: &mut Reader<'a>, configured: &mut ConfiguredDecoder<'a>) -> Result<Parcel, FramingError> {
        let group = read_group(reader)?.into();
        let from = reader.member()?;
        let to = reader.member()?;
        let content = match reader.u8()? {
            0 => Content::Refusal,
            kind @ 1..=3 => {
                let length = usize::from(reader.u16()?);
                let message = Message::decode(reader.slice(length)?)?;
                let mut gossip = (kind >= 2).then(|| Gossip::decode(reader)).transpose()?;
                if let Some(gossip) = gossip.as_mut().filter(|_| kind == 3) {
                    gossip.preferred = (0..read_count(reader)?).map(|_| reader.member()).collect::<Result<_, _>>()?;
                    gossip.is_last_resort = reader.u8()? != 0;
                    gossip.has_caught_up = reader.u8()? != 0;
                    gossip.configured = configured.decode(reader)?;
                }
                Content::Message { message, gossip }
            }
            other => return Err(MessageError::Kind(other).into()),
        };
        Ok(Parcel { group, from, to, content })
    }
}

impl Gossip {
    fn has_preferences(&self) -> bool {
        !self.preferred.is_empty() || self.is_last_resort || self.has_caught_up || self.configured.is_some()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let count = |len: usize| u8::try_from(len.min(MEMBERS_MAX)).unwrap_or(u8::MAX);
        out.push(count(self.marks.len()));
        for (member, mark) in self.marks.iter().take(MEMBERS_MAX) {
            out.extend_from_slice(&member.0.to_be_bytes());
            out.extend_from_slice(&mark.starts.to_be_bytes());
            out.extend_from_slice(&mark.held.0.to_be_bytes());
        }
        let put_members = |members: &BTreeSet<MemberId>, out: &mut Vec<u8>| {
            out.push(count(members.len()));
            out.extend(members.iter().take(MEMBERS_MAX).flat_map(|member| member.0.to_be_bytes()));
        };
        put_members(&self.probe_requests, out);
        put_members(&self.reached, out);
        if self.has_preferences() {
            out.push(count(self.preferred.len()));
            out.extend(self.preferred.iter().take(MEMBERS_MAX).flat_map(|member| member.0.to_be_bytes()));
            out.push(u8::from(self.is_last_resort));
            out.push(u8::from(self.has_caught_up));
            let unknown = ConfiguredMembers::default();
            let configured = self.configured.as_deref().unwrap_or(&unknown);
            put_members(&configured.voters, out);
            put_members(&configured.learners, out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Gossip, MessageError> {
        let mut gossip = Gossip::default();
        for _ in 0..read_count(reader)? {
            let member = reader.member()?;
            let starts = reader.take().map(u64::from_be_bytes)?;
            gossip.marks.insert(member, HighWaterMark { starts, held: reader.physical_offset()? });
        }
        gossip.probe_requests = read_members(reader)?;
        gossip.reached = read_members(reader)?;
        Ok(gossip)
    }
}

/// Decodes the configured members in one frame. Its groups usually have the same member ids, and then share one value.
#[derive(Default)]
struct ConfiguredDecoder<'a> {
    last_encoding: Option<&'a [u8]>,
    last_value: Option<Arc<ConfiguredMembers>>,
}

impl<'a> ConfiguredDecoder<'a> {
    fn decode(&mut self, reader: &mut Reader<'a>) -> Result<Option<Arc<ConfiguredMembers>>, MessageError> {
        let bytes = reader.0;
        if let Some(rest) = self.last_encoding.and_then(|encoding| bytes.strip_prefix(encoding)) {
            reader.0 = rest;
        } else {
            let members = ConfiguredMembers { voters: read_members(reader)?, learners: read_members(reader)? };
            self.last_value = Some(members).filter(|it| !it.voters.is_empty()).map(Arc::new);
            self.last_encoding = Some(&bytes[..bytes.len() - reader.0.len()]);
        }
        Ok(self.last_value.clone())
    }
}

/// Appends `message length u16 | message`.
fn put_message(message: &Message, out: &mut Vec<u8>) {
    let length_position = out.len();
    out.extend_from_slice(&[0; 2]);
    message.encode(out);
    // A group has at most `MEMBERS_MAX` members, which limits a message to about 200 bytes. The length therefore fits.
    let length = u16::try_from(out.len() - length_position - 2).unwrap_or(u16::MAX);
    out[length_position..length_position + 2].copy_from_slice(&length.to_be_bytes());
}

fn read_members(reader: &mut Reader<'_>) -> Result<BTreeSet<MemberId>, MessageError> {
    let count = read_count(reader)?;
    reader.members(count)
}

fn read_count(reader: &mut Reader<'_>) -> Result<usize, MessageError> {
    Some(usize::from(reader.u8()?)).filter(|count| *count <= MEMBERS_MAX).ok_or(MessageError::Members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{FRAME_BYTES_MAX, Frame, GROUP_BYTES_MAX, LogEnd, Membership, Term, frame_length};

    /// Returns the largest parcel, a parcel without gossip and a refusal.
    fn parcels() -> [Parcel; 3] {
        let members: BTreeSet<MemberId> = (0..).map(MemberId).take(MEMBERS_MAX).collect();
        let mark = HighWaterMark { starts: 7, held: PhysicalOffset(9) };
        let marks = members.iter().map(|member| (*member, mark)).collect();
        let membership = Membership::initial(members.clone());
        let message = Message::Vote { term: Term(3), log: LogEnd::default(), membership, takes_over: false };
        let preferred = members.iter().rev().copied().collect();
        let gossip = Gossip {
            marks,
            probe_requests: members.clone(),
            reached: members.clone(),
            preferred,
            is_last_resort: true,
            has_caught_up: true,
            configured: Some(Arc::new(ConfiguredMembers { voters: members, learners: [MemberId(99)].into() })),
        };
        let parcel =
            |content| Parcel { group: "g".repeat(GROUP_BYTES_MAX).into(), from: MemberId(1), to: MemberId(2), content };
        let with_gossip = Content::Message { message: message.clone(), gossip: Some(gossip) };
        [with_gossip, Content::Message { message, gossip: None }, Content::Refusal].map(parcel)
    }

    #[test]
    fn a_frame_round_trips_and_every_truncation_is_refused() {
        let mut frame = Vec::new();
        Parcel::encode_frames(&parcels(), &mut frame);
        assert_eq!(frame_length(&frame), Ok(Some(frame.len())));
        assert_eq!(Frame::decode(&frame), Ok(Frame::Parcels(parcels().to_vec())));
        for end in 6..frame.len() {
            assert!(Frame::decode(&frame[..end]).is_err(), "{end}");
        }
    }

    #[test]
    fn a_parcel_without_preferences_has_kind_2() {
        let content =
            Content::Message { message: Message::TakeOver { term: Term(7) }, gossip: Some(Gossip::default()) };
        let parcel = Parcel { content, ..parcels()[0].clone() };
        let mut bytes = Vec::new();
        parcel.encode(&mut bytes);
        let kind_at = 2 + GROUP_BYTES_MAX + 4 + 4;
        assert_eq!(bytes[kind_at], 2);
        assert_eq!(Parcel::decode(&mut Reader(&bytes), &mut ConfiguredDecoder::default()), Ok(parcel));
    }

    #[test]
    fn only_equal_member_lists_share_a_value() {
        // Voter 7 twice, the same with learner 8, and no members.
        let bytes = [1, 0, 0, 0, 7, 0, 1, 0, 0, 0, 7, 0, 1, 0, 0, 0, 7, 1, 0, 0, 0, 8, 0, 0];
        let mut reader = Reader(&bytes);
        let mut decoder = ConfiguredDecoder::default();
        let mut next = || decoder.decode(&mut reader).unwrap();
        assert!(Arc::ptr_eq(&next().unwrap(), &next().unwrap()));
        assert_eq!(next().unwrap().learners, BTreeSet::from([MemberId(8)]));
        assert_eq!(next(), None);
        assert!(reader.0.is_empty());
    }

    #[test]
    fn the_largest_parcels_fit_into_their_frames() {
        let mut frames = Vec::new();
        Parcel::encode_frames(&vec![parcels()[0].clone(); PARCELS_MAX + 1], &mut frames);
        let length = frame_length(&frames).unwrap().unwrap();
        assert!(length <= FRAME_BYTES_MAX);
        assert_eq!(Frame::decode(&frames[length..]), Ok(Frame::Parcels(parcels()[..1].to_vec())));
    }
}
