//! Finds delayed messages that were already *copied forward*: rewritten as timer messages at the end of the commit log,
//! because retention is about to delete their file.
//!
//! A delay level's delivery offset is saved only after the copies are written, so after a restart or a failover the
//! broker may read messages again that it has already copied. Copying them twice could use up the last free space of a
//! nearly full disk, and that space would stay in use until the duplicates are delivered.

use std::collections::BTreeSet;

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name::WHEEL_TIMER;
use mqcontainer_store::{ReadError, ReadMode, View, timers};

/// One search reads at most this many of the newest timers. A message whose copy is older is copied again.
const SEARCHED_TIMERS_MAX: usize = 4_096;
/// One search ends after it has read this many bytes of timer records.
const SEARCHED_BYTES_MAX: usize = 64 << 20;

/// Returns the commit log offsets of a delay level's messages that already have a flushed timer copy. The search covers
/// messages from commit log offset `search_start` on. It reads only the newest timers (`SEARCHED_TIMERS_MAX`,
/// `SEARCHED_BYTES_MAX`), so it may miss older copies.
///
/// # Errors
/// Returns a [`ReadError`] if the store cannot be read.
pub(crate) fn find_copied_originals(
    view: &View,
    level: usize,
    search_start: PhysicalOffset,
    read_mode: ReadMode,
) -> Result<BTreeSet<PhysicalOffset>, ReadError> {
    let (range, flushed) = (view.queue_range(WHEEL_TIMER, QueueId(0)), view.flushed());
    let (mut originals, mut bytes_read) = (BTreeSet::new(), 0);
    for offset in (range.min.0..range.max.0).rev().take(SEARCHED_TIMERS_MAX) {
        let Some(entry) = view.queue_entry(WHEEL_TIMER, QueueId(0), QueueOffset(offset), read_mode)? else { continue };
        if entry.physical_offset < search_start || bytes_read > SEARCHED_BYTES_MAX {
            break;
        }
        let Some(bytes) = view.record_at(entry.physical_offset, read_mode)? else { continue };
        bytes_read += bytes.len();
        let Ok(timer) = RecordView::parse(&bytes, BodyCrc::Trust) else { continue };
        // A copy stores the commit log offset of its original in `prepared_transaction_offset`, and `decode_backlink`
        // decodes it. For a timer that is not a copy, the result is negative.
        let original = timers::decode_backlink(timer.prepared_transaction_offset);
        let timer_level = timer.property(key::DELAY_TIME_LEVEL).and_then(|text| text.parse::<usize>().ok());
        if original.0 < 0 || timer_level != Some(level) {
            continue;
        }
        // This loop runs from the newest copy to the oldest, and a level's messages are copied in log order. After one
        // original below `search_start`, all further ones are below it too. The exception is a copy whose original is
        // itself a timer, because timers are not copied in log order.
        if original < search_start && !is_timer(view, original, read_mode)? {
            break;
        }
        if entry.physical_offset + i64::from(entry.size) <= flushed {
            originals.insert(original);
        }
    }
    Ok(originals)
}

fn is_timer(view: &View, position: PhysicalOffset, read_mode: ReadMode) -> Result<bool, ReadError> {
    let bytes = view.record_at(position, read_mode)?.unwrap_or_default();
    Ok(RecordView::parse(&bytes, BodyCrc::Trust).is_ok_and(|record| record.topic == WHEEL_TIMER))
}
