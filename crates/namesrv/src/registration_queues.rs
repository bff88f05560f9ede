//! Keeps the registrations and unregistrations of one broker name in order of arrival.
//!
//! A large registration is parsed on the compute pool. If a later request were applied first, the registration would
//! then restore outdated topics, a former master or a broker that has unregistered. Requests are queued by broker name
//! and not by connection: a broker's requests may arrive on two connections if it reconnects, and one connection
//! carries the requests of all brokers of a container.
//!
//! A delayed registration would also undo a later change of write permission or a later topic deletion, so these
//! requests are queued too. A deletion names no broker, so it waits for all queues.
//!
//! A `Computation` is a closure with an estimate of its cost in items; a costly one runs on the compute pool. Each
//! queued `Computation` parses one request and passes it to the NameServer's task, which applies the requests in the
//! order in which it receives them.

use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use mqcontainer_env::{Computation, ComputePool, TaskKind, Tasks};
use parking_lot::Mutex;

/// The requests that wait to be parsed. The transport's limits on unanswered requests bound their number.
#[derive(Debug, Default)]
pub(super) struct RegistrationQueues {
    /// A broker name has an entry exactly while a task works through its queue.
    by_broker_name: Mutex<BTreeMap<String, VecDeque<Computation<()>>>>,
}

impl RegistrationQueues {
    /// Runs `parse` after all earlier computations for this broker name. If there are none and `parse` is too short to
    /// need the compute pool, it runs at once on the calling thread.
    pub(super) fn submit(self: &Arc<Self>, tasks: &Tasks, broker_name: String, parse: Computation<()>) {
        let mut queues = self.by_broker_name.lock();
        if let Some(queue) = queues.get_mut(&broker_name) {
            return queue.push_back(parse);
        }
        if parse.is_short() {
            drop(queues);
            return parse.run();
        }
        queues.insert(broker_name.clone(), VecDeque::from([parse]));
        drop(queues);
        let task = Arc::clone(self).run_queue(tasks.compute_pool().clone(), broker_name);
        drop(tasks.spawn(TaskKind::Compute, &"namesrv".into(), task));
    }

    /// Runs the short computation `parse` after all earlier computations of all broker names. Later computations do not
    /// wait for `parse`. If they did, one broker's slow registration would delay the registrations of all others.
    pub(super) fn submit_after_all(&self, parse: Computation<()>) {
        // Every queue gets an entry that holds one reference to `parse`. The entry that runs last releases the last
        // reference and runs `parse`.
        fn run_if_last_reference(shared: Arc<Mutex<Computation<()>>>) {
            if let Some(parse) = Arc::into_inner(shared) {
                parse.into_inner().run();
            }
        }
        let shared = Arc::new(Mutex::new(parse));
        for queue in self.by_broker_name.lock().values_mut() {
            let shared = Arc::clone(&shared);
            queue.push_back(Computation::new(0, move || run_if_last_reference(shared)));
        }
        run_if_last_reference(shared);
    }

    async fn run_queue(self: Arc<Self>, pool: ComputePool, broker_name: String) {
        while let Some(parse) = self.take_next(&broker_name) {
            // A panic must not leave the queue without a task, or the broker could never register again.
            if AssertUnwindSafe(pool.run(parse)).catch_unwind().await.is_err() {
                tracing::error!(name = %broker_name, "parsing a broker's request panicked, so the request has failed");
            }
        }
    }

    /// Returns the next computation for a broker name, or removes its queue if that is empty.
    fn take_next(&self, broker_name: &str) -> Option<Computation<()>> {
        let mut queues = self.by_broker_name.lock();
        let next = queues.get_mut(broker_name)?.pop_front();
        if next.is_none() {
            queues.remove(broker_name);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_env::INLINE_ITEMS_MAX;

    #[tokio::test]
    async fn a_request_waits_only_for_earlier_ones_of_its_broker_name() {
        let (queues, tasks) = (Arc::new(RegistrationQueues::default()), Tasks::new());
        let parsed = Arc::new(Mutex::new(Vec::<&str>::new()));
        let submit = |broker_name: &str, topic_count: usize, label: &'static str| {
            let parsed = Arc::clone(&parsed);
            let parse = Computation::new(topic_count, move || parsed.lock().push(label));
            queues.submit(&tasks, broker_name.to_owned(), parse);
        };
        // The runtime has one thread, so the queue's task does not start before the first await.
        submit("a", INLINE_ITEMS_MAX + 1, "register a");
        submit("a", 0, "unregister a");
        submit("b", 1, "register b");
        tasks.ended().await;
        submit("a", 1, "register a again");
        assert_eq!(*parsed.lock(), ["register b", "register a", "unregister a", "register a again"]);
    }

    #[tokio::test]
    async fn a_panic_does_not_block_later_requests_of_the_broker_name() {
        let (queues, tasks) = (Arc::new(RegistrationQueues::default()), Tasks::new());
        let (sender, mut parsed) = mqcontainer_env::mailbox::oneshot::channel();
        queues.submit(&tasks, "a".to_owned(), Computation::new(INLINE_ITEMS_MAX + 1, || panic!("injected")));
        queues.submit(&tasks, "a".to_owned(), Computation::new(0, move || sender.send(()).unwrap()));
        tasks.ended().await;
        assert_eq!(parsed.try_recv(), Ok(()));
    }

    #[tokio::test]
    async fn a_topic_deletion_waits_for_the_earlier_registrations_of_all_brokers() {
        let (queues, tasks) = (Arc::new(RegistrationQueues::default()), Tasks::new());
        let parsed = Arc::new(Mutex::new(Vec::<&str>::new()));
        let parse = |topic_count: usize, label: &'static str| {
            let parsed = Arc::clone(&parsed);
            Computation::new(topic_count, move || parsed.lock().push(label))
        };
        queues.submit_after_all(parse(0, "delete at once"));
        for broker_name in ["a", "b", "b"] {
            queues.submit(&tasks, broker_name.to_owned(), parse(INLINE_ITEMS_MAX + 1, "register"));
        }
        queues.submit_after_all(parse(0, "delete"));
        tasks.ended().await;
        assert_eq!(*parsed.lock(), ["delete at once", "register", "register", "register", "delete"]);
    }
}
