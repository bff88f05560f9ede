//! The check `bucket`: whether the archive's bucket in the local configuration accepts requests from this machine.

use mqcontainer_admin::{Finding, Subject};
use mqcontainer_config::advice::Advice;
use mqcontainer_env::{SystemEntropy, probe_bucket};

use super::{Check, Diagnosis};
use crate::commands::CommandContext;

/// Adds the findings to `report`. It blocks the command's own thread, not the runtime's worker.
pub(super) fn check(context: &CommandContext<'_>, report: &mut Diagnosis) {
    match (context.local_bucket)() {
        Ok(None) => {}
        Ok(Some(bucket)) => {
            if let Err(error) = probe_bucket(&bucket, &SystemEntropy) {
                let next_step = "Restore the bucket or correct [archive], before unarchived messages fill the disk.";
                report.add(Check::Bucket, Finding::problem(Subject::Cluster, error.to_string()), next_step);
            }
        }
        Err(error) => {
            let next_step =
                format!("Run {} as the server's user, with its environment variables.", Advice::doctor_with_file());
            let reason = format!("the configuration cannot be loaded: {error}");
            report.add(Check::Bucket, Finding::not_checked(Subject::Cluster, reason), next_step);
        }
    }
}
