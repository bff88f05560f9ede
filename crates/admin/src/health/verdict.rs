//! The judgment of one replica by itself, so that a working master is not blamed for a slave that is down.

use std::cmp::Reverse;

use mqcontainer_protocol::body::condition::Lack;
use mqcontainer_protocol::body::disk::DiskState;
use mqcontainer_protocol::headers::operations::{ArchiveFields, ArchiveSafetyFields, runtime_key};

use super::{BrokerReport, Finding, FindingKind, describe_lack, rules, store};
use crate::Error;
use crate::placement::Mode;

/// What is wrong with one replica.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The most severe finding. Warnings about the disk belong to the host.
    pub finding: Option<Finding>,
    /// Whether a slave has yet to catch up.
    pub is_behind: bool,
    pub(super) disk: Option<DiskState>,
    pub(super) rejects_sends: bool,
    /// Whether a send needs replicas that do not respond to the caller. They may still respond to their master.
    pub(super) needs_silent_replicas: bool,
    pub(super) rejects_reads: bool,
    pub(super) has_unreadable_messages: bool,
}

/// `replicas` are the reports of the broker name.
pub(super) fn judge(report: &BrokerReport, replicas: &[BrokerReport], lag_bytes: Option<i64>) -> Verdict {
    let broker = &report.broker;
    let of_store = store::check_store(report);
    let has_damaged_store = of_store.iter().any(|finding| finding.kind == FindingKind::Problem);
    let conditions = Vec::from_iter(replicas.iter().filter_map(BrokerReport::condition));
    let lack = report.condition().and_then(|own| own.lack(&conditions));
    let of_lack = lack.and_then(|lack| describe_lack(lack, report, &broker.name, &broker.address));
    let findings = rules::check_broker(report).into_iter().chain(of_store).chain(of_lack);
    let lag_max: Option<i64> = replicas.first().and_then(|master| master.setting("haMaxGapNotInSync"));
    Verdict {
        finding: findings.min_by_key(|finding| Reverse(finding.kind)),
        is_behind: report.statistic(runtime_key::IS_CATCHING_UP) == Some(true)
            || lag_bytes.zip(lag_max).is_some_and(|(lag, max)| lag > max),
        disk: report.disk(),
        rejects_sends: report.rejects_sends(),
        needs_silent_replicas: needs_silent_replicas(report, replicas),
        rejects_reads: rejects_reads(report),
        has_unreadable_messages: has_damaged_store
            // The consumers of a configured master skip what it lacks, so none of their requests fails.
            || lack == Some(Lack::OldMessages) && report.mode() != Mode::MasterSlave
            || report.awaits_replicas()
            || has_unreadable_archive(report),
    }
}

fn needs_silent_replicas(report: &BrokerReport, replicas: &[BrokerReport]) -> bool {
    let silent = replicas.iter().filter(|it| matches!(it.runtime, Err(Error::Unreachable { .. }))).count();
    let needed = report.replica_fields().replicas_needed.and_then(|needed| usize::try_from(needed).ok());
    silent > 0 && needed.is_some_and(|needed| needed > replicas.len() - silent)
}

fn rejects_reads(report: &BrokerReport) -> bool {
    let is_refused_by_role = match report.broker.is_master() {
        true => report.condition().is_some_and(|condition| condition.has_lost_tables),
        false => report.setting("slaveReadEnable") == Some(false),
    };
    is_refused_by_role || !report.has_read_permission()
}

fn has_unreadable_archive(report: &BrokerReport) -> bool {
    let Ok(runtime) = &report.runtime else { return false };
    let fields = runtime.fields();
    let Ok(archive) = ArchiveFields::decode(&fields) else { return false };
    let safety = ArchiveSafetyFields::decode(&fields).unwrap_or_default();
    archive.damaged_objects > 0 || archive.failure.is_some() && (safety.is_missing || safety.is_read_failure)
}
