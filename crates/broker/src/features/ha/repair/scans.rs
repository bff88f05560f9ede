//! The reads of the log for a verification, and for another replica's READ_LOG.

use std::ops::Range;

use mqcontainer_protocol::body::log_copy::{Digest, LogCopy};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::{Compared, ReadError, ReadMode, View};

use crate::basics::error::Error;
use crate::basics::request::{RequestId, ok};
use crate::basics::scan::Scan;

/// The result of work that a repair has started outside the core.
#[derive(Debug)]
pub struct RepairEvent(pub(crate) Completed);

#[derive(Debug)]
pub(crate) enum Completed {
    Inspection(Result<InspectedWindow, String>),
    Comparison(Result<Compared, String>),
    Response { to: RequestId, response: Command },
}

#[derive(Debug)]
pub(crate) struct InspectedWindow {
    pub(crate) range: Range<PhysicalOffset>,
    pub(crate) digest: Digest,
}

/// Checks the next window of a verification.
#[derive(Debug)]
pub(crate) struct InspectionScan(pub(crate) Range<PhysicalOffset>);

impl<E: From<Completed>> Scan<E> for InspectionScan {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let start = self.0.start;
        let inspected = match view.inspect_log(self.0.clone()) {
            // The window is inspected again after the repair.
            Err(error) if error.is_awaiting_repair() && view.file_faults().is_progressing => None,
            inspected => inspected?,
        };
        let window = match inspected {
            Some(copy) => InspectedWindow { range: start..copy.end, digest: Digest::of(&copy.bytes) },
            // Retention or a truncation has intervened, which the schedule takes into account.
            None => InspectedWindow { range: start..start, digest: Digest::of(&[]) },
        };
        Ok(Completed::Inspection(Ok(window)).into())
    }

    fn failure_event(&self, reason: String) -> E {
        Completed::Inspection(Err(reason)).into()
    }
}

/// Reads a range for another replica.
#[derive(Debug)]
pub(crate) struct CopyScan {
    pub(crate) to: RequestId,
    pub(crate) range: Range<PhysicalOffset>,
    pub(crate) digest: Option<Digest>,
    pub(crate) is_master: bool,
    /// The log's truncation count when the common history was proved.
    pub(crate) truncations: u64,
}

impl<E: From<Completed>> Scan<E> for CopyScan {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let own_bytes = self.digest.map(|digest| view.read_log_bytes(self.range.start, digest.len, read_mode));
        let is_equal = own_bytes.transpose()?.flatten().is_some_and(|bytes| Some(Digest::of(&bytes)) == self.digest);
        let copy = if is_equal { None } else { view.inspect_log_for_replica(self.range.clone())? };
        if view.truncations() != self.truncations {
            return Ok(self.failure_event("the commit log was truncated during the read".to_owned()));
        }
        let body = copy.map(|copy| LogCopy { is_master: self.is_master, ..copy }.encode()).unwrap_or_default();
        Ok(Completed::Response { to: self.to, response: Command { body: body.into(), ..ok() } }.into())
    }

    fn failure_event(&self, reason: String) -> E {
        Completed::Response { to: self.to, response: Error::Failed { reason }.to_response() }.into()
    }
}
