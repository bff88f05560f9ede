//! The judgment of one replica by itself, so that a working master is not blamed for a slave that is down.

use std::cmp::Reverse;

use mqcontainer_protocol::body::condition::Lack;
use mqcontainer_protocol::body::disk::DiskState;
use mqcontainer_protocol::headers::operations::{ArchiveFields, ArchiveSafetyFields, runtime_key};

use super::{BrokerReport, Finding, FindingKind, describe_lack, rules, store};

/// What is wrong with one replica.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The most severe finding. Warnings about the disk belong to the host.
    pub finding: Option<Finding>,
    /// Whether a slave has yet to catch up.
    pub is_behind: bool,
    pub(super) disk: Option<DiskState>,
    pub(super) rejects_sends: bool,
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
        has_unreadable_messages: has_damaged_store || lack == Some(Lack::OldMessages) || has_unreadable_archive(report),
    }
}

fn has_unreadable_archive(report: &BrokerReport) -> bool {
    let Ok(runtime) = &report.runtime else { return false };
    let fields = runtime.fields();
    let Ok(archive) = ArchiveFields::decode(&fields) else { return false };
    let safety = ArchiveSafetyFields::decode(&fields).unwrap_or_default();
    archive.damaged_objects > 0 || archive.failure.is_some() && (safety.is_missing || safety.is_read_failure)
}
