//! Audit records, their JSON lines, and the summaries that replace repeated records.
//!
//! A record is written when it first occurs. Repeats are counted, and `AuditDeduplicator::take_summaries` turns each
//! count into one line. Refusals and allowed requests are counted in separate tables of limited size, so that a flood
//! of refusals cannot hide what an administrator did.

use std::collections::BTreeMap;
use std::net::IpAddr;

use chrono::{DateTime, SecondsFormat};
use mqcontainer_protocol::safe_text::SafeJson;
use serde::Serialize;

/// Maximum number of distinct records that each table remembers between two summaries.
pub(crate) const DISTINCT_RECORDS_MAX: usize = 1_000;

/// Maximum length of one text field in a record, in bytes.
pub(crate) const TEXT_BYTES_MAX: usize = 300;

/// Maximum number of resources in a record.
pub(crate) const RESOURCES_MAX: usize = 8;

/// What access control did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditVerdict {
    /// The request was permitted and passed to its handler.
    Allowed,
    /// The request was refused.
    Refused,
    /// The connection was closed.
    Disconnected,
}

/// One event of the audit log. No field may hold a secret or a signature.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct AuditRecord {
    /// The component that made the decision: a broker's name, `namesrv`, `controller`, `container`, `proxy` or `http`.
    pub server: String,
    /// The user that the request named, if any.
    pub user: Option<String>,
    /// Whether the caller proved to be that user.
    pub authenticated: bool,
    /// The caller's address. The port is omitted, so that requests on a new connection count as repeats of the same
    /// record.
    pub source: IpAddr,
    /// The name of the request code, gRPC method or HTTP route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// What the request concerns, such as `Topic:orders` or `User:ann`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// What access control did.
    pub verdict: AuditVerdict,
    /// The cause of a refusal or disconnection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The name of the response code of an allowed request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response: Option<&'static str>,
}

impl AuditRecord {
    /// Creates a record of an anonymous caller, without details.
    #[must_use]
    pub fn new(server: &str, source: IpAddr, verdict: AuditVerdict) -> AuditRecord {
        AuditRecord {
            server: server.to_owned(),
            user: None,
            authenticated: false,
            source: source.to_canonical(),
            request: None,
            resources: Vec::new(),
            verdict,
            reason: None,
            response: None,
        }
    }

    /// Truncates the fields whose size the sender of the request controls.
    fn truncate(&mut self) {
        if self.resources.len() > RESOURCES_MAX {
            let omitted = self.resources.len() - (RESOURCES_MAX - 1);
            self.resources.truncate(RESOURCES_MAX - 1);
            self.resources.push(format!("({omitted} more)"));
            self.resources.shrink_to_fit();
        }
        let texts = [&mut self.user, &mut self.request, &mut self.reason].into_iter().flatten();
        for text in texts.chain(&mut self.resources).filter(|text| text.len() > TEXT_BYTES_MAX) {
            *text = truncate_text(text);
        }
    }
}

/// Returns `text`, or its start followed by `...` if it is longer than `TEXT_BYTES_MAX`.
#[must_use]
pub fn truncate_text(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let end = (0..=TEXT_BYTES_MAX - 3).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    format!("{}...", &text[..end])
}

/// One JSON line of the audit log: a record, a record with its repeat count, or the number of refusals that were not
/// logged individually because the table of refusals was full.
#[derive(Serialize)]
struct Line<'a> {
    time: &'a str,
    #[serde(flatten)]
    record: Option<&'a AuditRecord>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repeats: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unlisted_refusals: Option<u64>,
}

impl Line<'_> {
    /// Plain JSON would leave some control characters as they are, and the process's log would replace those with
    /// escapes that are not JSON.
    fn to_json(&self) -> String {
        let mut json = Vec::new();
        // Serializing strings and numbers cannot fail.
        let _serialize_result = self.serialize(&mut serde_json::Serializer::with_formatter(&mut json, SafeJson));
        String::from_utf8_lossy(&json).into_owned() + "\n"
    }
}

fn format_time(now_millis: i64) -> String {
    DateTime::from_timestamp_millis(now_millis).unwrap_or_default().to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// The records that were written recently, each with the number of its repeats since then.
#[derive(Debug, Default)]
pub struct AuditDeduplicator {
    allowed: BTreeMap<AuditRecord, u64>,
    /// The table of refusals, which also holds disconnections.
    refused: BTreeMap<AuditRecord, u64>,
    /// Number of refusals that were only counted, because their table was full.
    unlisted_refusals: u64,
}

impl AuditDeduplicator {
    /// Adds a record and returns the JSON line to write, or `None` if it is counted for the next summaries instead. The
    /// first occurrence of an allowed request always gets a line, even if the table is full.
    pub fn record(&mut self, now_millis: i64, mut record: AuditRecord) -> Option<String> {
        record.truncate();
        let is_allowed = record.verdict == AuditVerdict::Allowed;
        let table = if is_allowed { &mut self.allowed } else { &mut self.refused };
        if let Some(repeats) = table.get_mut(&record) {
            *repeats += 1;
            return None;
        }
        let has_capacity = table.len() < DISTINCT_RECORDS_MAX;
        if !has_capacity && !is_allowed {
            self.unlisted_refusals += 1;
            return None;
        }
        let time = &format_time(now_millis);
        let line = Line { time, record: Some(&record), repeats: None, unlisted_refusals: None }.to_json();
        if has_capacity {
            table.insert(record, 0);
        }
        Some(line)
    }

    /// Returns a line for each record that was repeated since the last call, and forgets the other records.
    pub fn take_summaries(&mut self, now_millis: i64) -> Vec<String> {
        let time = &format_time(now_millis);
        let mut lines = Vec::new();
        for table in [&mut self.allowed, &mut self.refused] {
            table.retain(|_, repeats| *repeats > 0);
            for (record, repeats) in table {
                let repeats = Some(std::mem::take(repeats));
                lines.push(Line { time, record: Some(record), repeats, unlisted_refusals: None }.to_json());
            }
        }
        if self.unlisted_refusals > 0 {
            let unlisted_refusals = Some(std::mem::take(&mut self.unlisted_refusals));
            lines.push(Line { time, record: None, repeats: None, unlisted_refusals }.to_json());
            // The table of refusals has overflowed, so clear it. Otherwise records that keep repeating could keep it
            // full forever, and no new refusal would get a line.
            self.refused.clear();
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn user_record(user: &str, verdict: AuditVerdict) -> AuditRecord {
        AuditRecord { user: Some(user.to_owned()), ..AuditRecord::new("a", [10, 0, 0, 1].into(), verdict) }
    }

    fn parse(line: &str) -> Value {
        assert_eq!(line.find('\n'), Some(line.len() - 1), "{line}");
        serde_json::from_str(line).unwrap()
    }

    #[test]
    fn repeats_become_one_line_per_summary() {
        let mut log = AuditDeduplicator::default();
        let lines: Vec<_> =
            (0..5).filter_map(|_| log.record(1_500, user_record("ann", AuditVerdict::Refused))).collect();
        let first = json!({"time": "1970-01-01T00:00:01.500Z", "server": "a", "user": "ann", "authenticated": false,
            "source": "10.0.0.1", "verdict": "refused"});
        assert_eq!(lines.iter().map(|line| parse(line)).collect::<Vec<_>>(), [first]);
        assert_eq!(log.take_summaries(0).iter().map(|line| parse(line)["repeats"].clone()).collect::<Vec<_>>(), [4]);
        assert_eq!(log.take_summaries(0), [""; 0]);
        assert!(log.record(0, user_record("ann", AuditVerdict::Refused)).is_some(), "logged anew after an idle period");
    }

    #[test]
    fn flood_of_refusals_is_counted_and_hides_no_allowed_request() {
        let mut log = AuditDeduplicator::default();
        let mut count_written_lines = |verdict| {
            (0..3 * DISTINCT_RECORDS_MAX)
                .filter_map(|number| log.record(0, user_record(&number.to_string(), verdict)))
                .count()
        };
        assert_eq!(count_written_lines(AuditVerdict::Refused), DISTINCT_RECORDS_MAX);
        assert_eq!(count_written_lines(AuditVerdict::Allowed), 3 * DISTINCT_RECORDS_MAX);
        assert_eq!(log.allowed.len(), DISTINCT_RECORDS_MAX);
        let summaries = log.take_summaries(0);
        assert_eq!(summaries.len(), 1);
        assert_eq!(parse(&summaries[0])["unlisted_refusals"], 2 * DISTINCT_RECORDS_MAX);
    }

    #[test]
    fn caller_supplied_text_is_json_escaped_and_truncated() {
        let name = format!("\"}}\n{{\"verdict\":\"allowed\"{}", "é".repeat(10_000));
        let long = AuditRecord { resources: vec![name.clone(); 100], ..user_record(&name, AuditVerdict::Refused) };
        let line = parse(&AuditDeduplicator::default().record(0, long).unwrap());
        let user = line["user"].as_str().unwrap();
        assert!(user.len() <= TEXT_BYTES_MAX && name.starts_with(user.trim_end_matches('.')));
        assert_eq!((&line["verdict"], &line["resources"][RESOURCES_MAX - 1]), (&json!("refused"), &json!("(93 more)")));
    }
}
