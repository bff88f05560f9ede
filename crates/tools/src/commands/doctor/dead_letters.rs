//! The check `dead-letters`: groups whose messages keep becoming dead letters.

use mqcontainer_admin::{AdminClient, Finding, Health, Partial, Subject};
use mqcontainer_config::advice::Advice;

use super::{Check, Diagnosis};

pub(super) async fn check(health: &Health, admin: &AdminClient, report: &mut Diagnosis) {
    let Partial { value: brokers, errors } = health.brokers_to_query();
    let brokers = Partial { value: brokers.into_iter().cloned().collect(), errors };
    let queues = admin.dead_letter_queues_of(brokers).await;
    let queues = queues.unwrap_or_else(|error| Partial { value: Vec::new(), errors: vec![error] });
    for queue in queues.value {
        if let Some(warning) = queue.growth_warning(admin.now()) {
            let group = &queue.group;
            let next_step = format!(
                "Read them with {}, fix the consumers, and resend them. Copies for a filter that a rollout \
                 dropped end there too.",
                Advice::show_dead_letters(group)
            );
            report.add(Check::DeadLetters, warning, next_step);
        }
    }
    for error in queues.errors {
        let reason = format!("some dead letters were not counted: {error}");
        let next_step =
            format!("Run doctor while all masters are up, as a user who may run {}.", Advice::list_dead_letters());
        report.add(Check::DeadLetters, Finding::not_checked(Subject::Cluster, reason), next_step);
    }
}
