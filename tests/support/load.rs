//! A steady load that follows each broker name's master, and remembers what was acknowledged.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mqcontainer_protocol::codes::response;
use tokio::task::JoinHandle;

use super::{Refused, TestClient, until};

/// A producer for each broker name, which records the bodies of its acknowledged messages.
pub struct Load {
    names: &'static [&'static str],
    /// The number of sends that a broker has refused because of their credentials.
    refusals: Arc<AtomicUsize>,
    acknowledged: Arc<Mutex<BTreeSet<String>>>,
    should_stop: Arc<AtomicBool>,
    producers: Vec<JoinHandle<()>>,
}

impl Load {
    /// Sends to the topic `t` on these broker names, with the clients that `new_client` returns. `phase` makes the bodies
    /// differ from those of an earlier load.
    pub fn start_with(
        namesrv: &str,
        phase: &'static str,
        names: &'static [&'static str],
        new_client: impl Fn() -> TestClient,
    ) -> Load {
        let mut load = Load {
            names,
            refusals: Arc::default(),
            acknowledged: Arc::default(),
            should_stop: Arc::default(),
            producers: Vec::new(),
        };
        for name in names {
            let refusals = Arc::clone(&load.refusals);
            let acknowledged = Arc::clone(&load.acknowledged);
            let should_stop = Arc::clone(&load.should_stop);
            let namesrv = namesrv.to_owned();
            let client = new_client();
            load.producers.push(tokio::spawn(async move {
                for number in (0_u64..).take_while(|_| !should_stop.load(Ordering::Relaxed)) {
                    let body = format!("{name} {phase} {number}");
                    if let Some(master) = writable_master(&client, &namesrv, name).await {
                        match client.send(&master, "t", &body).await {
                            Ok(_) => _ = acknowledged.lock().unwrap().insert(body),
                            Err(error) if error.downcast_ref().is_some_and(is_refusal_of_credentials) => {
                                refusals.fetch_add(1, Ordering::Relaxed);
                            }
                            Err(_) => {}
                        }
                    }
                    // Leave the machine to the other tests.
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }));
        }
        load
    }

    /// Waits until each broker name has acknowledged more messages, and returns all that were acknowledged.
    pub async fn advance(&self) -> BTreeSet<String> {
        let count = |name| self.acknowledged.lock().unwrap().iter().filter(|body| body.starts_with(name)).count();
        for &name in self.names {
            let wanted = count(name) + 10;
            until(&format!("{name} acknowledges messages"), || async { count(name) >= wanted }).await;
        }
        self.acknowledged.lock().unwrap().clone()
    }

    pub fn refusals(&self) -> usize {
        self.refusals.load(Ordering::Relaxed)
    }

    pub async fn stop(self) -> BTreeSet<String> {
        self.should_stop.store(true, Ordering::Relaxed);
        for producer in self.producers {
            producer.await.unwrap();
        }
        self.acknowledged.lock().unwrap().clone()
    }
}

fn is_refusal_of_credentials(refused: &Refused) -> bool {
    refused.code == response::NO_PERMISSION
        && ["check signature failed", "User:"].iter().any(|text| refused.remark.starts_with(text))
}

/// Returns the address of a broker name's master, if the route of the topic `t` allows sends to it.
pub async fn writable_master(client: &TestClient, namesrv: &str, name: &str) -> Option<String> {
    const WRITE: i32 = 2;
    let route = client.route_data(namesrv, "t").await.ok()?;
    route.queue_datas.iter().find(|queues| queues.broker_name == name && queues.perm & WRITE != 0)?;
    route.broker_datas.iter().find(|broker| broker.broker_name == name)?.broker_addrs.get(&0).cloned()
}
