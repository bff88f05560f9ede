//! The file that holds the list of damaged ranges (`<storePathRootDir>/lostMessages`).
//!
//! Its first line is the list as JSON. Each further line is the position of a record that recovery has given up.
//! A file from a release before 0.1.3 has only those lines.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;
use serde::{Deserialize, Serialize};

use super::{Attention, DamageKind, DamageList, DamagedRange, FINDINGS_MAX, Stage, State};
use crate::error::Error;
use crate::files::faults::read_if_exists;

#[derive(Default, Serialize, Deserialize)]
struct Saved {
    findings: Vec<SavedRange>,
    repaired: u64,
}

/// A finding in the file. Earlier releases discard the whole list if one of these fields is missing.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedRange {
    range: Range<PhysicalOffset>,
    kind: DamageKind,
    is_skipped: bool,
    is_acknowledged: bool,
    is_cleared: bool,
    is_confirmed: bool,
}

impl SavedRange {
    fn new(finding: &DamagedRange) -> SavedRange {
        SavedRange {
            range: finding.range.clone(),
            kind: finding.kind,
            is_skipped: finding.stage == Stage::Skipped,
            is_acknowledged: finding.attention != Attention::New,
            is_cleared: finding.attention == Attention::Cleared,
            is_confirmed: finding.is_confirmed,
        }
    }

    fn into_finding(self) -> DamagedRange {
        let stage = if self.is_skipped { Stage::Skipped } else { Stage::AwaitingRepair };
        let attention = match (self.is_acknowledged, self.is_cleared) {
            (false, _) => Attention::New,
            (true, false) => Attention::Inherited,
            (true, true) => Attention::Cleared,
        };
        DamagedRange { stage, attention, is_confirmed: self.is_confirmed, ..DamagedRange::new(self.kind, self.range) }
    }
}

impl DamageList {
    pub(crate) fn load(&self, disk: &dyn Disk, path: &Path) -> Result<(), Error> {
        let content = read_if_exists(disk, path)?.unwrap_or_default();
        self.update(|state| {
            state.parse(&String::from_utf8_lossy(&content));
            state.findings.iter_mut().for_each(|finding| finding.is_from_earlier_run = true);
            if !self.has_replicas.load(Ordering::Relaxed) {
                state.findings.retain(|finding| finding.kind != DamageKind::Suspect);
                state.findings.iter_mut().for_each(|finding| finding.stage = Stage::Skipped);
            }
        });
        Ok(())
    }

    /// Saves the list if it has changed. Only recovery and maintenance jobs may call this, which never overlap.
    pub(crate) fn save(&self, disk: &dyn Disk, path: &Path) -> Result<(), Error> {
        let changed = self.update(|state| std::mem::take(&mut state.is_dirty).then(|| state.to_text()));
        let Some(text) = changed else { return Ok(()) };
        disk.replace(path, text.as_bytes(), None).map_err(|error| {
            self.update(|state| state.is_dirty = true);
            Error::io("write", path)(error)
        })
    }
}

/// Resets the number of repaired records in the list at `path`, and keeps its findings. The store must be closed.
///
/// # Errors
/// The file cannot be read or written.
pub fn reset_repaired_records(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    let mut state = State::default();
    state.parse(&String::from_utf8_lossy(&read_if_exists(disk, path)?.unwrap_or_default()));
    if std::mem::take(&mut state.repaired) == 0 {
        return Ok(());
    }
    disk.replace(path, state.to_text().as_bytes(), None).map_err(Error::io("write", path))
}

impl State {
    /// Ignores what it cannot parse. The damage is then listed again when it is next read.
    pub(super) fn parse(&mut self, text: &str) {
        let saved: Saved = text.lines().next().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_default();
        self.repaired = saved.repaired;
        saved.findings.into_iter().take(FINDINGS_MAX).for_each(|saved| self.push(saved.into_finding()));
        for position in text.lines().filter_map(|line| line.parse().ok().map(PhysicalOffset)) {
            if let Some(finding) = self.findings.iter_mut().find(|finding| finding.concerns(position)) {
                finding.is_lost_in_recovery = true;
            } else if self.findings.len() < FINDINGS_MAX {
                let old = DamagedRange::new(DamageKind::Unidentified, position..position + 1).inherited();
                self.push(DamagedRange { is_lost_in_recovery: true, ..old });
            }
        }
    }

    pub(super) fn to_text(&self) -> String {
        let findings = self.findings.iter().chain(&self.resolved).map(SavedRange::new).collect();
        let saved = Saved { findings, repaired: self.repaired };
        let lost = self.findings.iter().filter(|finding| finding.is_lost_in_recovery);
        let lines = serde_json::to_string(&saved).into_iter().chain(lost.map(|it| it.range.start.to_string()));
        lines.map(|line| line + "\n").collect()
    }
}
