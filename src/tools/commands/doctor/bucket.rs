//! The check `bucket`: whether the archive's bucket in the local configuration accepts requests from this machine.

use super::{Check, Finding, Report};
use crate::env::{SystemEntropy, probe_bucket};
use crate::tools::commands::CommandContext;

/// Adds the findings to `report`. It blocks the command's own thread, not the runtime's worker.
pub(super) fn check(context: &CommandContext<'_>, report: &mut Report) {
    let finding = |problem, next_step: &str| Finding { check: Check::Bucket, problem, next_step: next_step.to_owned() };
    match (context.local_bucket)() {
        Ok(None) => {}
        Ok(Some(bucket)) => {
            if let Err(error) = probe_bucket(&bucket, &SystemEntropy) {
                let next_step = "Restore the bucket or correct [archive], before unarchived messages fill the disk.";
                report.findings.push(finding(error.to_string(), next_step));
            }
        }
        Err(error) => {
            let next_step = "Run mqcontainer -c FILE doctor as the server's user, with its environment variables.";
            report.not_checked.push(finding(format!("the configuration cannot be loaded: {error}"), next_step));
        }
    }
}
