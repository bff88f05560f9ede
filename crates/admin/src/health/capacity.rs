//! The rules for a replica that rejects sends, whose disk is filling up, or whose space unread messages use up.

use std::collections::BTreeMap;
use std::fmt::Display;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::disk::{DiskLevel, DiskState, DiskThresholds, SpaceHolder};
use mqcontainer_protocol::headers::operations::runtime_key;
use mqcontainer_protocol::topic_name;

use super::archive::count;
use super::{BrokerReport, Finding, Subject};

// RocketMQ's default thresholds, for a broker that does not show its configuration.
const FILLING_PERCENT: u8 = 75;
const NEARLY_FULL_PERCENT: u8 = 85;
const FULL_PERCENT: u8 = 90;

impl BrokerReport {
    /// Returns the broker's own verdict. Java has none, so the same rule is applied here.
    pub(super) fn disk(&self) -> Option<DiskState> {
        let runtime = self.runtime.as_ref().ok()?;
        let reported = runtime.0.get(runtime_key::DISK_STATE).and_then(|json| serde_json::from_str(json).ok());
        reported.or_else(|| {
            let thresholds = DiskThresholds {
                filling: self.setting("diskMaxUsedSpaceRatio").unwrap_or(FILLING_PERCENT),
                nearly_full: (self.setting("cleanFileForciblyEnable") != Some(false))
                    .then(|| self.setting("diskSpaceCleanForciblyRatio").unwrap_or(NEARLY_FULL_PERCENT)),
                full: self.setting("diskSpaceWarningLevelRatio").unwrap_or(FULL_PERCENT),
            };
            let used_ratio = runtime.disk_used_ratio()?.max(runtime.get("consumeQueueDiskRatio").unwrap_or(0.0));
            Some(thresholds.judge(used_ratio, runtime.get(runtime_key::IS_WITHIN_DISK_SHARE) == Some(true)))
        })
    }

    fn space_holder(&self) -> Option<SpaceHolder> {
        serde_json::from_str(self.runtime.as_ref().ok()?.0.get(runtime_key::SPACE_HOLDER)?).ok()
    }

    /// Returns why a master says that it rejects sends.
    fn send_refusal(&self) -> Option<&str> {
        let reason = self.runtime.as_ref().ok()?.0.get(runtime_key::SEND_REFUSAL)?;
        (self.broker.is_master() && !reason.is_empty()).then_some(reason)
    }

    pub(super) fn rejects_sends(&self) -> bool {
        self.send_refusal().is_some() || self.disk().is_some_and(|disk| disk.rejects_sends())
    }

    pub(super) fn check_capacity(&self) -> Option<Finding> {
        describe_capacity(self.disk(), self.send_refusal(), self, Subject::from(&self.broker))
    }
}

/// Warns of disks that are filling up. Replicas on one host that report the same share one warning.
pub(super) fn disk_warnings(reports: &[BrokerReport]) -> Vec<Finding> {
    let mut by_disk: BTreeMap<_, Vec<&BrokerReport>> = BTreeMap::new();
    for report in reports.iter().filter(|report| !report.rejects_sends()) {
        let Some(disk) = report.disk() else { continue };
        by_disk.entry((report.broker.host(), describe_usage(disk))).or_default().push(report);
    }
    let warn = |reports: Vec<&BrokerReport>| match reports.split_first()? {
        (only, []) => only.check_capacity(),
        (first, others) => {
            let replicas = format!("{first} and {}", count(others.len() as u64, "other replica"));
            let host = first.cluster_host.as_ref().map_or(first.broker.host(), |host| &host.name);
            let finding = describe_capacity(first.disk(), None, &replicas, Subject::Machine(host.to_owned()))?;
            Some(Finding { next_step: advise_on_largest_store(&reports), ..finding })
        }
    };
    space_holder_warnings(reports).into_iter().chain(by_disk.into_values().filter_map(warn)).collect()
}

/// Names the groups that hold space. Replicas of one broker that name the same share one warning.
fn space_holder_warnings(reports: &[BrokerReport]) -> Vec<Finding> {
    let mut warnings = BTreeMap::new();
    let has_several_clusters = reports.windows(2).any(|pair| pair[0].broker.cluster != pair[1].broker.cluster);
    for (report, holder) in reports.iter().filter_map(|report| Some((report, report.space_holder()?))) {
        let cluster = has_several_clusters.then_some(report.broker.cluster.as_str());
        let warning = Finding {
            next_step: Some(advise_on_space_holder(&holder, cluster)),
            ..describe_space_holder(&holder, report, Subject::from(&report.broker))
        };
        warnings.entry((&report.broker.name, holder.topic, holder.group)).or_insert(warning);
    }
    warnings.into_values().collect()
}

/// Says whose unread messages use up the space of `replica`, and how to free it.
pub fn describe_space_holder(holder: &SpaceHolder, replica: &dyn Display, subject: Subject) -> Finding {
    let topic = &holder.topic;
    let cause = match (&holder.group, topic.strip_prefix(topic_name::DLQ_PREFIX)) {
        (Some(group), _) if holder.is_broadcasting => {
            format!("the broadcasting group {group} does not report its progress in {topic}")
        }
        (Some(group), _) => format!("the group {group} has unread messages in {topic}"),
        (None, Some(group)) => format!("the group {group} has dead letters"),
        (None, None) => pending_work(topic).map_or_else(|| format!("no group has read {topic}"), str::to_owned),
    };
    let description = format!(
        "{cause}, so {replica} must keep {} MiB of its commit log, and refuses sends once its space is used up",
        holder.bytes.div_ceil(1 << 20)
    );
    let next_step = Some(advise_on_space_holder(holder, None));
    Finding { next_step, is_disk_warning: true, ..Finding::warning(subject, description) }
}

/// Describes the pending work that a system topic holds.
fn pending_work(topic: &str) -> Option<&'static str> {
    match topic {
        topic_name::WHEEL_TIMER | topic_name::SCHEDULE => Some("delayed messages are waiting"),
        topic_name::TRANSACTION_HALF => Some("transactions are open"),
        _ => None,
    }
}

fn advise_on_space_holder(holder: &SpaceHolder, cluster: Option<&str>) -> String {
    let topic = &holder.topic;
    let purge = Advice::purge_older(topic).in_cluster(cluster);
    match (&holder.group, topic.strip_prefix(topic_name::DLQ_PREFIX)) {
        (Some(_), _) if holder.is_broadcasting && holder.may_purge => {
            format!(
                "Remove the older messages with {purge}, or regularly with {}.",
                Advice::set_retention(topic).in_cluster(cluster)
            )
        }
        (Some(group), _) if topic_name::is_retry(topic) => {
            format!(
                "Let the group catch up, or skip its retries with {}.",
                Advice::skip_topic(group, topic).in_cluster(cluster)
            )
        }
        (Some(group), _) if !topic_name::is_lmq(topic) => format!(
            "Let the group catch up, or skip its messages with {}. If it no longer reads the topic, run {}.",
            Advice::skip_topic(group, topic).in_cluster(cluster),
            Advice::forget_topic(group, topic).in_cluster(cluster)
        ),
        (None, Some(group)) => {
            format!(
                "Resend them with {}, or remove them with {purge}.",
                Advice::resend_dead_letters(group).in_cluster(cluster)
            )
        }
        _ if pending_work(topic).is_some() => "Wait until they are delivered, or add space.".to_owned(),
        _ if holder.may_purge => format!("Consume the topic, or remove its older messages with {purge}."),
        _ => "Consume the messages, lower fileReservedTime, or add space.".to_owned(),
    }
}

fn advise_on_largest_store(reports: &[&BrokerReport]) -> Option<String> {
    let sizes = reports.iter().filter_map(|it| Some((it.statistic::<u64>(runtime_key::STORE_USED_BYTES)?, it)));
    let (_, largest) = sizes.max_by_key(|(bytes, _)| *bytes)?;
    Some(format!(
        "The largest user is {largest}. Set or lower its limits.max_store_size, lower fileReservedTime, or add space."
    ))
}

/// Describes why `replica` rejects sends, or else warns of its disk. Only a master has a `send_refusal`.
pub fn describe_capacity(
    disk: Option<DiskState>,
    send_refusal: Option<&str>,
    replica: &dyn Display,
    subject: Subject,
) -> Option<Finding> {
    let description = disk.and_then(describe_usage).map(|usage| format!("the disk of {replica} is {usage}"));
    Some(if disk.is_some_and(|disk| disk.rejects_sends()) {
        Finding::problem(subject, description?).with_next_step("Add space, or lower fileReservedTime.")
    } else if let Some(reason) = send_refusal {
        let next_step = match reason.contains("limits.max_store_size") {
            true => "Let its consumers catch up, or raise limits.max_store_size and reload.",
            false => {
                "Start or unblock any replica that is down or behind. Otherwise check its disk, and read its /readyz."
            }
        };
        Finding::problem(subject, format!("{replica} acknowledges no messages, because {reason}"))
            .with_next_step(next_step)
    } else {
        Finding { is_disk_warning: true, ..Finding::warning(subject, description?) }
    })
}

fn describe_usage(disk: DiskState) -> Option<String> {
    let consequence = match disk.level {
        DiskLevel::Normal => return None,
        DiskLevel::Filling => "which is above diskMaxUsedSpaceRatio",
        _ if disk.is_within_share => "although this broker is within its share",
        DiskLevel::NearlyFull => "so messages are deleted before they expire",
        DiskLevel::Full => "so it accepts no messages",
    };
    Some(format!("{:.0}% full, {consequence}", 100.0 * disk.used_ratio))
}
