//! A broker in Controller mode: its configuration, and what its slave task and the checks remember about it.

use mqcontainer_broker::features::ha::controller_mode::Replica;
use mqcontainer_config::Broker;
use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::slave::{WatchTablesRequest, WatchTablesResponse};
use mqcontainer_protocol::ids::PhysicalOffset;

use super::backups::Backup;
use super::{RunningBroker, Scenario, World, controllers};
use crate::brokers::cluster::broker_config;

#[derive(Default)]
pub struct MemberState {
    /// Whether data that was not fsynced may be missing at the next start.
    pub may_have_lost_data: bool,
    /// The end of the log when the broker last stopped.
    pub log_end_at_stop: PhysicalOffset,
    /// The backups of the store, oldest first.
    pub backups: Vec<Backup>,
}

impl RunningBroker {
    /// Returns the broker's Controller-mode state.
    pub fn replica(&self) -> &Replica {
        self.machine.core.ha.controller_replica().unwrap()
    }
}

pub fn config(scenario: &Scenario, member: usize, group: usize, index_in_group: usize) -> Broker {
    let addresses: Vec<String> = (0..scenario.controllers).map(controllers::address).collect();
    let Scenario { heartbeat_timeout: timeout, all_ack, min_in_sync, .. } = scenario;
    let flush = if scenario.is_sync_flush { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
    let lines = format!(
        "brokerName = \"g{group}\"\nstorePathRootDir = \"/g\"\nmessageDelayLevel = \"1s\"\n\
         enableControllerMode = true\ncontrollerAddr = {addresses:?}\ncontrollerHeartBeatTimeoutMills = {timeout}\n\
         allAckInSyncStateSet = {all_ack}\nminInSyncReplicas = {min_in_sync}\nflushDiskType = \"{flush}\"\n\
         haMaxTimeSlaveNotCatchup = 1500\nhaSendHeartbeatInterval = 1000\nhaHousekeepingInterval = 3000\n\
         transactionTimeOut = 500\ntransactionCheckInterval = 1000\ntransactionCheckMax = 1000\n{}\n{}",
        if scenario.has_record_checksums {
            crate::brokers::damage::CONFIG_LINE
        } else {
            "enabledAppendPropCRC = false"
        },
        crate::brokers::lite::CONFIG_LINES,
    );
    let mut config = broker_config(member, &lines);
    let mode = config.controller_mode.as_mut().unwrap();
    // The fourth broker of a group is a learner, unless it is the spare.
    mode.is_learner = index_in_group == 3 && scenario.groups[group] > 3;
    if scenario.rebalances {
        mode.election_priority = i32::try_from(index_in_group).unwrap();
    }
    config
}

impl World {
    /// Long-polls the master's metadata versions for as long as `link` is open. The slave claims to have each version
    /// that the master announced, without fetching the tables.
    pub fn watch_tables(&mut self, broker: usize, link: u64, versions: WatchTablesResponse) {
        let RunningBroker { links, upstream, log, .. } = self.running_broker(broker);
        let Some(address) = upstream.address.clone().filter(|_| links.following_on() == Some(link)) else { return };
        let broker_id = log.controller_mode.unwrap().id;
        let mut command = Command { code: own::WATCH_TABLES, ..Command::default() };
        WatchTablesRequest { broker_id, wait_millis: 1_000, ..WatchTablesRequest::default() }.encode(&mut command.ext);
        versions.encode(&mut command.ext);
        self.call(broker, (&address.clone(), command, 1_200), move |world, response| {
            let pause = if response.is_some() { 3 } else { 100 };
            let versions =
                response.and_then(|response| WatchTablesResponse::decode(&response.ext).ok()).unwrap_or(versions);
            let tables = if versions.is_last { world.mode.tables_fetched_at_handover } else { &[] };
            let watch_again = Box::new(move |world: &mut World| world.watch_tables(broker, link, versions));
            world.schedule_in(broker, pause, move |world| world.fetch_tables(broker, address, tables, watch_again));
        });
    }
}
