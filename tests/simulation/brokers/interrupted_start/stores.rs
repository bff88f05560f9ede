//! The stores of stopped brokers that have lost something.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer_config as config;
use mqcontainer_env::Disk;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::raft::{MemberId, Membership, Term};
use mqcontainer_raft::HardState;
use mqcontainer_store::Checkpoint;
use mqcontainer_store::owner::{self, StoreOwner};

use crate::brokers::timers::broker::{self, Broker, TOPIC};
use crate::disk::{Crash, SimDisk};

pub const GROUP: &str = "g";
pub const MESSAGES: usize = 16;
/// The messages that an earlier checkpoint covers.
const CHECKPOINTED_MESSAGES: usize = 8;
/// The messages that survive the loss of a tail.
pub const KEPT_MESSAGES: usize = 11;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mode {
    Lone,
    Master,
    Slave,
    Dledger,
    Controller,
}

impl Mode {
    fn config_lines(self) -> &'static str {
        match self {
            Mode::Lone | Mode::Master => "",
            Mode::Slave => "brokerRole = 'SLAVE'\nbrokerId = 1",
            Mode::Dledger => {
                "enableDLegerCommitLog = true\ndLegerSelfId = 'n0'\n\
                 dLegerPeers = 'n0-127.0.0.1:40911;n1-127.0.0.1:40921;n2-127.0.0.1:40931'"
            }
            Mode::Controller => "enableControllerMode = true\ncontrollerAddr = '127.0.0.1:9878'",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Loss {
    /// A power failure with `ASYNC_FLUSH` has taken messages that were already consumed.
    UnflushedTail,
    /// A power failure has taken a block from the middle of acknowledged messages.
    Block,
    /// Likewise, but from the last message, so that there is nothing to quarantine.
    LastBlock,
    /// After a power failure, the log ends before the commit offset in the checkpoint.
    CommittedTail,
    /// The file was cut short, and `restore --in-place` has accepted that.
    ShortLog,
    /// Likewise, but so little is missing that a file of the full length would not show it.
    SlightlyShortLog,
    /// The store is a copy of unknown age, whose offsets are newer than its log.
    Copy,
    Topics,
    /// The consumer offsets are gone, and only groups with default settings had any.
    Offsets,
    /// The body of a message is corrupt.
    Body,
    /// The queue offset of a record without a checksum is corrupt.
    QueueOffsetBit,
}

impl Loss {
    pub const ALL: [Loss; 11] = {
        use Loss::*;
        [
            UnflushedTail,
            Block,
            LastBlock,
            CommittedTail,
            ShortLog,
            SlightlyShortLog,
            Copy,
            Topics,
            Offsets,
            Body,
            QueueOffsetBit,
        ]
    };
}

fn path(name: &str) -> PathBuf {
    Path::new("/b").join(name)
}

pub fn read_text(disk: &SimDisk, name: &str) -> Option<String> {
    disk.content(&path(name)).map(|content| String::from_utf8_lossy(&content).into_owned())
}

fn write(disk: &SimDisk, name: &str, content: impl AsRef<[u8]>) {
    disk.replace(&path(name), content.as_ref(), None).unwrap();
}

/// Like [`SimDisk::crash`], and shows the boot id where the kernel does.
pub fn crash(disk: &SimDisk, crash: Crash) {
    disk.crash(crash);
    write(disk, "/proc/sys/kernel/random/boot_id", disk.boot_id().unwrap());
}

/// Returns the disk of a killed master whose group has consumed everything, and the checkpoint from halfway.
fn filled_store(settings: &str) -> (SimDisk, Checkpoint) {
    let mut master = Broker::new(0, settings);
    let send = |master: &mut Broker, numbers: std::ops::Range<usize>| {
        numbers.for_each(|number| assert_eq!(master.send(&format!("{number:x>700}"), &[]).code, 0));
        master.advance(70_000);
    };
    send(&mut master, 0..CHECKPOINTED_MESSAGES);
    let earlier = Checkpoint::load(&master.disk, &path("checkpoint")).unwrap();
    send(&mut master, CHECKPOINTED_MESSAGES..MESSAGES);
    let offset = MESSAGES.to_string();
    let fields = [("consumerGroup", GROUP), ("topic", TOPIC), ("queueId", "0"), ("commitOffset", &offset)];
    assert_eq!(master.call(request::UPDATE_CONSUMER_OFFSET, &fields).code, 0);
    master.advance(10_000);
    master.disk.volume(&path("")).unwrap().sync().unwrap();
    crash(&master.disk, Crash::Process);
    (master.disk.fork(), earlier)
}

/// Adds the files with which a replica of a healthy group would have stopped.
fn join_group(disk: &SimDisk, mode: Mode, is_async: bool) {
    match mode {
        Mode::Lone | Mode::Slave => return,
        Mode::Master => return write(disk, "slaves", "1\n"),
        Mode::Dledger => {
            let membership = Membership::initial([0, 1, 2].map(MemberId));
            write(
                disk,
                "raftState",
                HardState { term: Term(i32::MAX / 2), membership, ..HardState::default() }.to_file(),
            );
        }
        Mode::Controller => {
            write(disk, "brokerIdentity", "DefaultCluster#b#1");
            write(disk, "replicaHistory", "starts=77\nadmitted=77\n");
        }
    }
    write(disk, "raftLife", if is_async { disk.boot_id().unwrap() } else { "synced".to_owned() });
}

pub fn damaged_store(mode: Mode, loss: Loss) -> (Arc<config::Broker>, SimDisk) {
    let is_async = loss == Loss::UnflushedTail;
    let flush = if is_async { "ASYNC_FLUSH" } else { "SYNC_FLUSH" };
    let settings = format!("flushDiskType = '{flush}'\ntimerWheelEnable = false\nenabledAppendPropCRC = false");
    let config = broker::config(&format!("{settings}\n{}", mode.config_lines()));
    let (disk, earlier) = filled_store(&settings);
    join_group(&disk, mode, is_async);
    // A real inode number tells a store that its broker has used from a restored one.
    disk.change_inodes();
    let marker = read_text(&disk, "owner/broker.json").unwrap();
    assert!(marker.contains(r#""lock":0"#), "{marker}");
    write(&disk, "owner/broker.json", marker.replace(r#""lock":0"#, r#""lock":1"#));

    let latest = Checkpoint::load(&disk, &path("checkpoint")).unwrap();
    let set_checkpoint = |mut checkpoint: Checkpoint, committed: Checkpoint| {
        checkpoint.confirm_offset = if config.uses_elections() { committed.queues_flushed_up_to.0 } else { 0 };
        write(&disk, "checkpoint", checkpoint.to_bytes());
        disk.delete_durably(&path("durable"));
    };
    let first_lost = match loss {
        Loss::ShortLog => 2,
        Loss::LastBlock => MESSAGES - 1,
        _ => KEPT_MESSAGES,
    };
    let (log, _, first_lost) = disk.records(&config.store.commit_log).swap_remove(first_lost);
    let log_end = usize::try_from(latest.queues_flushed_up_to.0).unwrap();
    match loss {
        Loss::UnflushedTail | Loss::Block | Loss::LastBlock | Loss::Body | Loss::QueueOffsetBit => {
            set_checkpoint(earlier, earlier)
        }
        Loss::CommittedTail => set_checkpoint(earlier, latest),
        Loss::ShortLog | Loss::SlightlyShortLog | Loss::Copy | Loss::Topics | Loss::Offsets => {
            set_checkpoint(latest, latest);
            disk.delete_durably(&path("abort"));
        }
    }
    let delete_table = |name: &str| ["", ".bak"].map(|end| disk.delete_durably(&path(&format!("config/{name}{end}"))));
    match loss {
        Loss::UnflushedTail | Loss::CommittedTail => disk.zero_block(&log, first_lost.start..log_end),
        Loss::Block => disk.zero_block(&log, first_lost),
        Loss::LastBlock => {
            let sector = first_lost.start.next_multiple_of(512);
            disk.zero_block(&log, sector..sector + 512);
        }
        Loss::ShortLog | Loss::SlightlyShortLog => {
            let later_files = disk.paths().into_iter().filter(|file| file.parent() == log.parent() && *file > log);
            later_files.for_each(|file| disk.delete_durably(&file));
            disk.truncate(&log, first_lost.start + 100);
            owner::mark_as_copy(&disk, &config.store, &StoreOwner::of(&config)).unwrap();
        }
        Loss::Copy => {
            write(
                &disk,
                "config/consumerOffset.json",
                format!(r#"{{"offsetTable":{{"{TOPIC}@{GROUP}":{{"0":99}}}}}}"#),
            );
            disk.change_inodes();
        }
        Loss::Topics => drop(delete_table("topics.json")),
        Loss::Offsets => drop(delete_table("consumerOffset.json")),
        Loss::Body => disk.flip_bit(&log, first_lost.start + 200, 3),
        // The queue offset is the big-endian number in the bytes 20 to 27.
        Loss::QueueOffsetBit => disk.flip_bit(&log, first_lost.start + 26, 3),
    }
    let has_lost_power = matches!(loss, Loss::UnflushedTail | Loss::Block | Loss::LastBlock | Loss::CommittedTail);
    crash(&disk, if has_lost_power { Crash::Power } else { Crash::Process });
    (config, disk)
}
