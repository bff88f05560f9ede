//! Decides what a step does about the backlog: whether it waits for a file, and when it uploads one. This module does no
//! I/O.

use mqcontainer_protocol::ids::PhysicalOffset;

/// What a follower knows after it has listed the bucket, and still misses the upload of a file.
pub(super) struct MissingUpload {
    pub(super) file: PhysicalOffset,
    /// The master uploads no file before this offset any more. It is 0 unless this step has asked the master.
    pub(super) master_log_start: PhysicalOffset,
    /// The end of the files that a Java or 0.1.0 master may have deleted without archiving them.
    pub(super) older_master_end: PhysicalOffset,
    /// The end of the files that are full, flushed and dispatched.
    pub(super) closed_end: PhysicalOffset,
}

impl MissingUpload {
    /// Returns the offset before which the follower stops waiting for uploads, because the master has released those
    /// files. A Java master deletes files without a release, so the follower may have their only copy.
    pub(super) fn stop_waiting_before(&self) -> Option<PhysicalOffset> {
        (self.file >= self.older_master_end).then(|| self.master_log_start.min(self.closed_end))
    }
}

/// When the writer uploads the file that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UploadTime {
    Now,
    /// A release reaches the store only with the step's result, so a new one does not wait for an upload.
    NextStep,
    /// The file has been dropped, and the store is about to delete it.
    Never,
}

/// `released_end` is the end of this step's release, and `has_released_more` is whether the store has yet to learn of it.
pub(super) fn upload_time(file: PhysicalOffset, released_end: PhysicalOffset, has_released_more: bool) -> UploadTime {
    if has_released_more {
        UploadTime::NextStep
    } else if file < released_end {
        UploadTime::Never
    } else {
        UploadTime::Now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_stops_waiting_only_for_closed_files_that_an_archiving_master_has_deleted() {
        for (master_log_start, older_master_end, expected) in
            [(0, 0, Some(0)), (200, 0, Some(200)), (500, 0, Some(300)), (200, 100, Some(200)), (200, 200, None)]
        {
            let missing = MissingUpload {
                file: PhysicalOffset(100),
                master_log_start: PhysicalOffset(master_log_start),
                older_master_end: PhysicalOffset(older_master_end),
                closed_end: PhysicalOffset(300),
            };
            let expected = expected.map(PhysicalOffset);
            assert_eq!(missing.stop_waiting_before(), expected, "{master_log_start}, {older_master_end}");
        }
    }

    #[test]
    fn an_upload_follows_a_new_release_and_omits_a_released_file() {
        for (released_end, has_released_more, expected) in [
            (0, false, UploadTime::Now),
            (100, false, UploadTime::Now),
            (100, true, UploadTime::NextStep),
            (200, true, UploadTime::NextStep),
            (200, false, UploadTime::Never),
        ] {
            let time = upload_time(PhysicalOffset(100), PhysicalOffset(released_end), has_released_more);
            assert_eq!(time, expected, "{released_end}, {has_released_more}");
        }
    }
}
