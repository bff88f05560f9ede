//! Flipped bits and zeroed blocks in the commit log of one replica, the *victim*. Each world with replicas runs these
//! faults on top of its own load and faults, with the record checksum on.
//!
//! Another replica, the *keeper*, never loses its disk or its old files. Only confirmed records that it has flushed are
//! damaged, so every record can be repaired and no loss is excused.
//!
//! ```text
//! faults, damage and reads -> the group recovers and repairs what it has found -> verification -> identical logs
//!                          -> a second verification finds nothing -> the world's own final checks
//! ```

mod faults;
mod reference;
mod verification;

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::PhysicalOffset;

use crate::brokers::cluster::StoreDir;
use crate::brokers::older_tables::ReplicaGroup;
use crate::runner;
use crate::support::rng::SeededRng;
use faults::Injector;
pub use reference::Reference;

pub const CONFIG_LINE: &str = "enabledAppendPropCRC = true";

/// The size of each world's full set of seeds.
const SEEDS: u64 = 20;
/// The interval between two steps of the fault phase. It is shorter than a repair, so that faults can interrupt one.
const STEP_MILLIS: i64 = 5;
/// The interval at which a condition is checked after the faults, and the time within which it must hold.
const POLL_MILLIS: i64 = 100;
const WAIT_MILLIS: i64 = 60_000;

/// A situation that a full set of seeds must cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Situation {
    FlippedBit,
    ZeroedBlock,
    DamageWhileRunning,
    DamageWhileStopped,
    DamagedMaster,
    DeletedDerivedFiles,
    DamageDuringRepair,
    CrashDuringRepair,
    ReadAwaitingRepair,
    RepairDuringFaults,
    RepairByVerification,
    RunWithoutDamage,
}

const SITUATIONS: usize = Situation::RunWithoutDamage as usize + 1;

#[derive(Debug, Default)]
struct Coverage(BTreeMap<Situation, u64>);

impl Coverage {
    fn add(&mut self, situation: Situation, times: impl Into<u64>) {
        *self.0.entry(situation).or_default() += times.into();
    }
}

/// A replica group whose victim can be damaged.
pub trait DamagedGroup: ReplicaGroup {
    /// The length of the fault phase.
    const FAULTS_MILLIS: i64;

    /// Ends the faults, in an HA mode that has not scheduled their end.
    fn stop_faults(&mut self) {}
    /// Returns the position from which the keeper has taken no part in acknowledging messages. An election does not
    /// wait for the keeper because of those, so damage to them can cost their only reliable copy.
    fn unprotected_from(&self, _keeper: usize) -> Option<PhysicalOffset> {
        None
    }
    /// Checks that the load has finished and that all members have caught up.
    fn check_recovered(&self) -> Result<(), String>;
    /// Runs the world's final checks, which look for every acknowledged message.
    fn check_end(&mut self) -> Result<(), String>;
}

/// The members that have a role in a run.
#[derive(Clone, Copy, Debug)]
pub struct Roles {
    pub victim: usize,
    pub keeper: usize,
}

impl Roles {
    pub fn choose(member_count: usize, rng: &mut SeededRng) -> Roles {
        let victim = rng.index(member_count);
        Roles { victim, keeper: (victim + 1 + rng.index(member_count - 1)) % member_count }
    }
}

/// Runs the selected seeds. `new_group` gets the seed, and a generator that is separate from the world's.
pub fn run_seeds<G: DamagedGroup>(new_group: impl Fn(u64, &mut SeededRng) -> G) {
    let mut coverage = Coverage::default();
    let count = runner::run_seeds(SEEDS, |seed| {
        let mut rng = SeededRng::new(seed ^ 0xDA_3A6E);
        let mut group = new_group(seed, &mut rng);
        let injects_damage = seed % 10 != 9;
        let injector = Injector::new(rng, group.reference().roles, injects_damage);
        run(&mut group, injector, &mut coverage)
    });
    println!("{coverage:?}");
    let covered = coverage.0.values().filter(|times| **times > 0).count();
    assert!(count < SEEDS || covered == SITUATIONS, "some situations never occurred: {coverage:?}");
}

/// Runs a group for `millis` while the victim's log is damaged.
pub fn inject(group: &mut impl DamagedGroup, roles: Roles, rng: SeededRng, millis: i64) -> Result<(), String> {
    run_injector(group, Injector::new(rng, roles, true), millis, &mut Coverage::default())
}

/// Verifies every member of a group whose faults have ended, and checks that all have the original log then.
pub fn repair<G: DamagedGroup>(
    group: &mut G,
    check_recovered: impl Fn(&G) -> Result<(), String>,
) -> Result<(), String> {
    let check_repaired = |group: &G| check_no_findings(group).and_then(|()| check_recovered(group));
    wait_until(group, check_repaired)?;
    (0..group.member_count()).try_for_each(|member| verification::run(group, member).map(drop))?;
    wait_until(group, check_repaired)?;
    check_replicas(group)
}

fn run_injector(
    group: &mut impl DamagedGroup,
    mut injector: Injector,
    millis: i64,
    coverage: &mut Coverage,
) -> Result<(), String> {
    group.note(format!("{injector:?}"));
    for _ in 0..millis / STEP_MILLIS {
        extend_reference(group);
        injector.step(group, coverage)?;
        group.advance(STEP_MILLIS);
    }
    Ok(())
}

fn run<G: DamagedGroup>(group: &mut G, injector: Injector, coverage: &mut Coverage) -> Result<(), String> {
    run_injector(group, injector, G::FAULTS_MILLIS, coverage)?;
    group.stop_faults();
    wait_until(group, |group| check_no_findings(group).and_then(|()| group.check_recovered()))?;

    let has_damage = group.reference().has_damage();
    coverage.add(Situation::RunWithoutDamage, !has_damage);
    let repaired_before = repair_count(group);
    for member in 0..group.member_count() {
        let repaired = verification::run(group, member)?.repaired;
        // The other members may have replicated the victim's damage.
        if repaired > 0 && (!has_damage || member == group.reference().roles.keeper) {
            return Err(format!("the verification repaired {repaired} records in the intact log of {member}"));
        }
    }
    wait_until(group, |group| check_no_findings(group).and_then(|()| group.check_recovered()))?;
    coverage.add(Situation::RepairByVerification, repair_count(group).saturating_sub(repaired_before));
    check_replicas(group)?;
    for member in 0..group.member_count() {
        let report = verification::run(group, member)?;
        if report.repaired + report.unrepaired + report.conflicts > 0 {
            return Err(format!("the verification of the intact log of {member} reports {report:?}"));
        }
    }
    wait_until(group, G::check_recovered)?;
    group.check_end()
}

fn repair_count(group: &impl DamagedGroup) -> u64 {
    (0..group.member_count())
        .filter_map(|member| group.view(member))
        .map(|view| view.damage_status().repaired_total)
        .sum()
}

fn extend_reference(group: &mut impl DamagedGroup) {
    let roles = group.reference().roles;
    if let (Some(keeper), Some(victim)) = (group.view(roles.keeper), group.view(roles.victim)) {
        let end = keeper.dispatched().min(keeper.flushed()).min(victim.flushed());
        group.reference().extend(&keeper, &victim, end);
    }
}

/// Runs the world until `check` passes, and returns its last error if it never does.
fn wait_until<G: DamagedGroup>(group: &mut G, check: impl Fn(&G) -> Result<(), String>) -> Result<(), String> {
    let deadline = group.now() + WAIT_MILLIS;
    while group.now() < deadline && check(group).is_err() {
        group.advance(POLL_MILLIS);
    }
    check(group)
}

fn check_no_findings(group: &impl DamagedGroup) -> Result<(), String> {
    (0..group.member_count()).try_for_each(|member| {
        let status = group.view(member).ok_or(format!("{member} is down"))?.damage_status();
        match status.awaiting_repair + status.unrepaired + status.acknowledged + status.conflicts {
            0 => Ok(()),
            _ => Err(format!("{member} still reports damage: {status:?}")),
        }
    })
}

/// Checks that every member has the original log in its files, and serves every message of it.
fn check_replicas(group: &mut impl DamagedGroup) -> Result<(), String> {
    let keeper = group.reference().roles.keeper;
    let keeper = group.view(keeper).unwrap();
    group.reference().extend(&keeper, &keeper, keeper.log_range().1);
    (0..group.member_count()).try_for_each(|member| {
        let view = group.view(member).unwrap();
        let dir = group.store_dir(member);
        let reference = group.reference();
        let outcome = reference.check_files(&view, &dir).and_then(|()| reference.check_all_served(&view));
        outcome.map_err(|violation| format!("after the verification, {member} {violation}"))
    })
}
