//! Runs a master and two slaves through `brokers/one_way_cuts.rs`.

use super::*;
use crate::brokers::one_way_cuts::{Run, run_seeds};

#[test]
fn one_way_cut_seeds_of_a_master_and_its_slaves() {
    let start = || {
        let mut world = World::from_seed(0, None, |scenario| {
            // The invariants take these as what they may expect.
            (scenario.is_sync_flush, scenario.in_sync_replicas) = (vec![true; 3], 2);
            (scenario.shares_host, scenario.uses_pre_online) = (false, false);
        });
        world.conditions = Conditions::CALM;
        (world.mode.corruption.is_enabled, world.mode.disk_replacement.is_enabled) = (false, false);
        Run::start(world, |member| {
            let role = if member == LEADER { "SYNC_MASTER" } else { "SLAVE" };
            format!("brokerName = 'a'\nbrokerId = {member}\ntotalReplicas = 3\nbrokerRole = '{role}'")
        })
    };
    run_seeds(start, |run, cut| {
        if cut.process != LEADER || cut.others.len() == 1 {
            run.await_send("during the cut");
        }
    });
}
