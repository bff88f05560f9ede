//! `mqcontainer doctor`: finds conditions that lead to outages or lost messages, and names the next step for each.
//!
//! `facts` queries the cluster and this machine, and `rules` turns the facts into findings without any I/O.

mod bucket;
mod definitions;
pub(super) mod facts;
mod rules;

use clap::{Args, ValueEnum};
use serde::Serialize;

pub(super) use self::rules::diagnose;
use super::{CommandContext, Error, Output, format};
use crate::admin::AdminClient;

#[derive(Args)]
pub struct Arguments {
    /// Leave out these checks, separated by commas
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    skip: Vec<Check>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Check {
    Health,
    Warnings,
    FileLimit,
    Disk,
    Inodes,
    Clock,
    Address,
    Subscriptions,
    Retention,
    Authentication,
    Definitions,
    Bucket,
}

impl Check {
    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// A problem that a check found, and what the operator should do about it.
#[derive(Debug, Serialize)]
struct Finding {
    check: Check,
    problem: String,
    next_step: String,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    findings: Vec<Finding>,
    /// The checks that could not be made for some server or client. In these entries, `problem` says why not.
    not_checked: Vec<Finding>,
}

pub(super) async fn run(
    arguments: Arguments,
    context: &CommandContext<'_>,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let facts = facts::collect(admin, &arguments.skip, out).await?;
    let mut report = diagnose(&facts);
    if !arguments.skip.contains(&Check::Definitions) {
        definitions::check(&facts, admin, &mut report).await;
    }
    if !arguments.skip.contains(&Check::Bucket) {
        bucket::check(context, &mut report);
    }
    for list in [&mut report.findings, &mut report.not_checked] {
        list.retain(|finding| !arguments.skip.contains(&finding.check));
    }
    let is_incomplete = out.is_incomplete() || facts.brokers.iter().any(|broker| broker.error.is_some());
    if !report.findings.is_empty() {
        out.set_failure_exit_code();
    }
    out.show(&report, |out| {
        for (label, list) in [("PROBLEM", &report.findings), ("NOT CHECKED", &report.not_checked)] {
            for Finding { check, problem, next_step } in list {
                out.line(format!("{label} [{}] {problem}", check.name()))?;
                out.line(format!("  Next step: {next_step}"))?;
            }
        }
        if is_incomplete {
            return out.line("The diagnosis is incomplete because requests failed. Problems may have been missed.");
        }
        let (problems, brokers) = (report.findings.len(), facts.brokers.len());
        out.line(format!("Found {} on {}.", format::count(problems, "problem"), format::count(brokers, "broker")))
    })
}
