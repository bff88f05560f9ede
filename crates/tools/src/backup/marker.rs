//! The content of the restore marker, a file that keeps brokers out of a store until its restore has finished. It also
//! tells a repeated restore what an interrupted one has left. This module does no I/O.

/// What a store holds while it is being restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Marker {
    /// Old data, which is being moved to the quarantine directory with this name.
    Quarantining(String),
    /// A part of a backup, which can be deleted.
    PartialBackup,
    /// A part of what `archive restore` writes, and perhaps the only copy of an archive.
    PartialArchiveRestore,
}

impl Marker {
    pub(super) fn from_text(text: &str) -> Marker {
        match text {
            "" => Marker::PartialBackup,
            "archive" => Marker::PartialArchiveRestore,
            name => Marker::Quarantining(name.to_owned()),
        }
    }

    pub(super) fn as_text(&self) -> &str {
        match self {
            Marker::PartialBackup => "",
            Marker::PartialArchiveRestore => "archive",
            Marker::Quarantining(name) => name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_markers_of_earlier_releases_keep_their_meaning() {
        for (text, marker) in [
            ("", Marker::PartialBackup),
            ("archive", Marker::PartialArchiveRestore),
            ("20260102030405006-whole", Marker::Quarantining("20260102030405006-whole".to_owned())),
        ] {
            assert_eq!(marker.as_text(), text);
            assert_eq!(Marker::from_text(text), marker);
        }
    }
}
