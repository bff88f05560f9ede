//! Predicts, with the brokers' own rules, which definitions they will reject, and which will mean less than they say.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::metadata_rules::{
    QUEUES_MAX, apply_topic_attribute_changes, check_group_update, parse_changes,
};
use mqcontainer_protocol::retention::TopicRetention;

use super::apply::{group_update, limit_changes, topic_attribute_changes};
use super::document::Document;
use super::model::{Definition, Group, Kind, Topic};
use super::plan::{Plan, Step};
use crate::client::concurrently;
use crate::group_limits::CANNOT_LIMIT;
use crate::retention::RetentionRules;
use crate::{AdminClient, Broker, RuntimeInfo, lite_retention_warning};

/// What is wrong with a document or a plan.
#[derive(Debug, Default)]
pub struct Review {
    pub rejections: Vec<String>,
    pub warnings: Vec<String>,
}

impl Review {
    /// Reviews a document for an empty mqcontainer broker with the default configuration.
    pub fn of_document(document: &Document) -> Review {
        let mut review = Review::default();
        for definition in document.definitions() {
            if let Err(reason) = check(None, definition) {
                review.rejections.push(format!("mqcontainer brokers reject {}: {reason}", definition.key()));
            }
            if let Definition::Topic(topic) = definition
                && RetentionRules::DEFAULT.outlasts_lite_topics(&topic.to_config().attributes)
            {
                review.warnings.push(lite_retention_warning(&topic.name, "with the default configuration"));
            }
        }
        review.warnings.dedup();
        review
    }

    /// `rules` has the brokers that have responded, with `None` for Java.
    fn of_steps(steps: &[&Step], rules: &BTreeMap<&Broker, Option<RetentionRules>>) -> Review {
        let mut review = Review::default();
        let mut lite_parents: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for Step { broker, difference, .. } in steps.iter().copied() {
            let (Some(desired), Some(rules)) = (&difference.desired, rules.get(broker)) else { continue };
            let checked = match (rules, desired) {
                (Some(_), _) => check(difference.current.as_ref(), desired),
                (None, Definition::Topic(topic)) if TopicRetention::of(&topic.attributes).is_limited() => {
                    Err("retention and max_size need mqcontainer".to_owned())
                }
                (None, _) => Ok(()),
            };
            review.rejections.extend(
                checked.err().map(|reason| format!("{} will reject {}: {reason}", broker.name, difference.key)),
            );
            if let (Some(rules), Definition::Topic(topic)) = (rules, desired)
                && rules.for_topic(&topic.name, broker).outlasts_lite_topics(&topic.to_config().attributes)
            {
                lite_parents.entry(&topic.name).or_default().push(&broker.name);
            }
        }
        for (topic, brokers) in lite_parents {
            review.warnings.push(lite_retention_warning(topic, &format!("on {}", brokers.join(", "))));
        }
        review
    }
}

impl AdminClient {
    /// Reviews the topics and groups that a plan creates or updates. A broker that does not report its settings is left out.
    #[doc(hidden)]
    pub async fn review_plan(&self, plan: &Plan) -> Review {
        let is_reviewed =
            |step: &&Step| step.obstacle.is_none() && [Kind::Topic, Kind::Group].contains(&step.difference.key.kind);
        let steps: Vec<&Step> = plan.steps.iter().filter(is_reviewed).collect();
        let brokers: BTreeSet<&Broker> = steps.iter().map(|step| &step.broker).collect();
        let infos = concurrently(brokers.iter().map(|broker| self.runtime_info(broker)).collect()).await;
        let infos: BTreeMap<&Broker, RuntimeInfo> =
            brokers.into_iter().zip(infos).filter_map(|(broker, info)| Some((broker, info.ok()?))).collect();
        let rules = infos.iter().map(|(broker, info)| (*broker, info.retention_rules()));
        let mut review = Review::of_steps(&steps, &rules.collect());
        let cannot_limit = |step: &&Step| infos.get(&step.broker).is_some_and(|info| !info.limits_groups());
        review.rejections.extend(steps.into_iter().filter(cannot_limit).filter_map(rejection_of_limit));
        review
    }
}

/// Returns the rejection of a step by a broker that does not enforce the limits of groups, if the step changes one.
fn rejection_of_limit(Step { broker, difference, .. }: &Step) -> Option<String> {
    let Some(Definition::Group(group)) = &difference.desired else { return None };
    let changes_limit = !limit_changes(difference.current.as_ref(), group).is_empty();
    changes_limit.then(|| format!("{} will reject {}: it {CANNOT_LIMIT}", broker.name, difference.key))
}

/// Returns why an mqcontainer broker would reject the request that replaces `current` with `desired`.
fn check(current: Option<&Definition>, desired: &Definition) -> Result<(), String> {
    match desired {
        Definition::Topic(topic) => check_topic(current, topic),
        Definition::Group(group) => check_group(current, group),
        _ => Ok(()),
    }
}

fn check_topic(current: Option<&Definition>, topic: &Topic) -> Result<(), String> {
    if topic.queues.max(topic.write_queue_count()) > QUEUES_MAX {
        return Err(format!("it has more than {QUEUES_MAX} queues"));
    }
    let old = match current {
        Some(Definition::Topic(old)) => Some(&old.attributes),
        _ => None,
    };
    let changes = topic_attribute_changes(current, topic).map_err(|error| error.to_string())?;
    let applied = parse_changes(&changes).and_then(|changes| apply_topic_attribute_changes(old, &changes));
    applied.map(drop).map_err(|error| error.to_string())
}

fn check_group(current: Option<&Definition>, group: &Group) -> Result<(), String> {
    let old = match current {
        Some(Definition::Group(old)) => Some(old.to_config()),
        _ => None,
    };
    check_group_update(old.as_ref(), &group_update(current, group)).map(drop).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::super::PlanOptions;
    use super::super::document::tests::snapshot;
    use super::*;

    #[test]
    fn a_java_broker_rejects_other_definitions_than_mqcontainer() {
        let cluster = [snapshot("java", "topic = []"), snapshot("own", "topic = []"), snapshot("silent", "topic = []")];
        let text = "topic = [{ name = 'k', attributes = { 'cleanup.policy' = 'COMPACTION' } }, { name = 'r', retention = '1h' }]";
        let options = PlanOptions { brokers: &[], prunes: false, caller: None };
        let plan = Plan::new(&cluster, &Document::parse(text).unwrap(), options);
        let rules = [(&cluster[0].broker, None), (&cluster[1].broker, Some(RetentionRules::DEFAULT))];
        let review = Review::of_steps(&Vec::from_iter(&plan.steps), &rules.into());
        let subjects: Vec<_> = review.rejections.iter().map(|text| text.split_once(':').unwrap().0).collect();
        assert_eq!(subjects, ["own will reject topic k", "java will reject topic r"]);
    }

    #[test]
    fn a_broker_without_limits_rejects_only_the_changes_of_a_limit() {
        let cluster =
            [snapshot("old", "group = [{ name = 'kept', paused = true }, { name = 'lifted', max_rate = 5 }]")];
        let text = "group = [{ name = 'kept', paused = true, max_retries = 1 }, { name = 'lifted' }, { name = 'new', paused = true }]";
        let plan = Plan::new(&cluster, &Document::parse(text).unwrap(), PlanOptions::default());
        let rejected = plan.steps.iter().filter(|step| rejection_of_limit(step).is_some());
        assert_eq!(rejected.map(|step| step.difference.key.name.as_str()).collect::<Vec<_>>(), ["lifted", "new"]);
    }
}
