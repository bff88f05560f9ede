//! Runs three members through `brokers/one_way_cuts.rs`.

use super::adjusted_world;
use super::member::peers;
use super::scenario::Scenario;
use crate::brokers::one_way_cuts::{Run, run_seeds};

#[test]
fn one_way_cut_seeds_of_a_dledger_group() {
    let start = || {
        let mut world = adjusted_world(0, None, |scenario| *scenario = Scenario::calm());
        world.mode.metadata.is_disabled = true;
        let peers = peers(0..world.members.len());
        Run::start(world, |member| {
            format!(
                "brokerName = 'g'\nenableDLegerCommitLog = true\ndLegerSelfId = 'n{member}'\ndLegerPeers = '{peers}'"
            )
        })
    };
    run_seeds(start, |run, _| run.await_send("during the cut"));
}
