//! What a seed decides once.

use crate::disk::Chance;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The process of a member dies.
    Process,
    /// Its machine loses its power.
    Power,
    /// It is stopped and goes on later.
    Stop,
    /// One way between two machines is cut, for envelopes and links.
    CutWay,
    /// All ways of one machine are cut.
    CutOff,
    /// Envelopes of a member are lost, its links stand.
    Mute,
    /// A link carries slowly.
    SlowLink,
    /// A link breaks.
    BreakLink,
    /// The next write or sync of its disk fails.
    FailOnce,
    /// Its disk takes no writes until somebody replaces it.
    BreakDisk,
    /// Its disk is full for a while.
    FillDisk,
    /// All ways are open again.
    OpenWays,
    /// A bit of its log turns while it is down.
    TurnBit,
    /// Somebody deletes its queues, its index or its checkpoint.
    LoseDerived,
    /// The oldest files of its log expire, or of all logs.
    Clean,
    /// It is started in the folder of another member.
    SwapFolder,
    /// Its wall clock is set.
    SetClock,
}

const FAULTS: [Fault; 20] = [
    Fault::Process,
    Fault::Process,
    Fault::Power,
    Fault::Stop,
    Fault::CutWay,
    Fault::CutOff,
    Fault::Mute,
    Fault::SlowLink,
    Fault::BreakLink,
    Fault::FailOnce,
    Fault::BreakDisk,
    Fault::FillDisk,
    Fault::OpenWays,
    Fault::OpenWays,
    Fault::TurnBit,
    Fault::LoseDerived,
    Fault::Clean,
    Fault::Clean,
    Fault::SwapFolder,
    Fault::SetClock,
];

/// The world that a seed makes.
#[derive(Clone, Debug)]
pub struct Draws {
    /// Machines that vote at first.
    pub voters: usize,
    /// Those, and machines that may join later.
    pub machines: usize,
    /// SYNC_FLUSH; with ASYNC_FLUSH a loss of power takes acknowledged bytes, of a minority at a time.
    pub is_sync: bool,
    /// Followers give messages out.
    pub slave_read: bool,
    /// In a hundred envelopes, while faults happen.
    pub lost: u64,
    pub doubled: u64,
    pub late: u64,
    /// In a hundred looks of a follower's task: how soon it notices that its link leads to nobody any more.
    pub notices: u64,
    /// In a hundred writes of promises: not done, or done and not told.
    pub unsaved: u64,
    /// The longest a write of a file takes.
    pub write_millis: u64,
    /// In a hundred votes: those whose voter dies at once.
    pub voters_killed: u64,
    pub fault_pause: u64,
    /// In a hundred faults: those that look for the leader.
    pub aimed: u64,
    pub faults: Vec<Fault>,
    /// None: nobody changes members or leaders.
    pub operate_pause: Option<u64>,
    /// An operator replaces one disk after the other.
    pub replaces: bool,
    /// How long what a member hears may wait for its turn, at the most: so much comes together.
    pub turn_pause: u64,
}

impl Draws {
    pub fn new(chance: &mut Chance) -> Draws {
        let voters = [3, 3, 3, 3, 3, 3, 5, 4, 2, 1][usize::try_from(chance.below(10)).unwrap()];
        let spare = usize::from(chance.percent(50));
        let is_sync = chance.percent(60);
        // A few kinds at a time: of all at once each is rare.
        let kept = [30, 60, 100][usize::try_from(chance.below(3)).unwrap()];
        let mut faults: Vec<Fault> = FAULTS.into_iter().filter(|_| chance.percent(kept)).collect();
        faults.extend([Fault::Process, Fault::OpenWays]);
        // Who replaces disks or has a damaged one does not change the members meanwhile.
        let replaces = voters >= 3 && chance.percent(15);
        let is_left_alone = replaces || faults.contains(&Fault::TurnBit);
        let machines = if is_left_alone { voters } else { (voters + spare).min(5) };
        Draws {
            voters,
            machines,
            is_sync,
            slave_read: chance.percent(50),
            lost: [0, 3, 8, 20][usize::try_from(chance.below(4)).unwrap()],
            doubled: chance.below(8),
            late: chance.below(6),
            notices: [2, 10, 70, 100][usize::try_from(chance.below(4)).unwrap()],
            unsaved: [0, 0, 4, 15][usize::try_from(chance.below(4)).unwrap()],
            write_millis: [4, 15, 60][usize::try_from(chance.below(3)).unwrap()],
            voters_killed: [0, 0, 20, 60][usize::try_from(chance.below(4)).unwrap()],
            fault_pause: [300, 800, 2_000][usize::try_from(chance.below(3)).unwrap()],
            aimed: [20, 50, 80][usize::try_from(chance.below(3)).unwrap()],
            faults,
            operate_pause: (!is_left_alone && chance.percent(75)).then(|| 300 + chance.below(2_000)),
            replaces,
            turn_pause: [1, 2, 8, 25][usize::try_from(chance.below(4)).unwrap()],
        }
    }
}
