//! Three members of a DLedger group, each in a container and on a host of its own, and their NameServer on the host of the test.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use super::clients::Lookout;
use crate::cluster::member::{self, Member, Place};
use crate::cluster::network::{Host, Network};
use crate::support::{self, Outcome, Peer, broker_table, free_port, until};

pub const MEMBERS: usize = 3;

/// A follower that is no more behind than this takes part in every commit.
const NEAR_BYTES: i64 = 256 << 10;

/// Where a member is.
struct Seat {
    place: Place,
    /// For clients; the members speak to each other one above.
    port: u16,
    /// Of its metrics.
    page: u16,
    folder: PathBuf,
}

pub struct Group {
    pub members: Vec<Member>,
    seats: Vec<Seat>,
    names: Member,
    _folder: TempDir,
}

impl Group {
    /// The host of a member.
    pub fn host(member: usize) -> Host {
        Host(member + 1)
    }

    /// Starts all. `prepare` is given the folder of each member before.
    pub fn start(network: &Network, prepare: impl Fn(&Path) -> Outcome<()>) -> Outcome<Group> {
        let folder = tempfile::tempdir()?;
        let path = folder.path();
        let seat = |member: usize| {
            let (place, folder) = (network.place(Group::host(member)), path.join(format!("n{member}")));
            Seat { place, port: free_port(), page: free_port(), folder }
        };
        let seats: Vec<Seat> = (0..MEMBERS).map(seat).collect();
        let (place, port) = (network.place(Host::TEST), free_port());
        let namesrv = format!("{}:{port}", place.ip);
        let kv = path.join("kvConfig.json");
        let text = format!("[namesrv]\nlistenPort = {port}\nkvConfigPath = \"{}\"\n", kv.display());
        let mut names = Member::new(path, "names", &(container(place, &namesrv) + &text), (place, port))?;
        names.start()?;
        let mut members = Vec::new();
        for (number, Seat { place, port, folder, .. }) in seats.iter().enumerate() {
            std::fs::create_dir(folder)?;
            prepare(folder)?;
            let text = container(*place, &namesrv) + &broker(&seats, number);
            members.push(Member::new(path, &format!("n{number}"), &text, (*place, *port))?);
        }
        start_together(&mut members)?;
        Ok(Group { members, seats, names, _folder: folder })
    }

    /// Where a member has its files.
    pub fn folder(&self, member: usize) -> &Path {
        &self.seats[member].folder
    }

    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.address[0].clone()).collect()
    }

    /// Waits until nothing is left of a fault: one leads, the others have its log, and all containers speak to each other. Says who leads.
    pub async fn is_whole(&self, lookout: &Lookout) -> usize {
        let peer = Peer::new();
        until("the group is whole", || async {
            let whole = async {
                let status = peer.ha_status(&lookout.addresses[lookout.leader().await]).await?;
                let near = status.ha_connection_info.iter().filter(|link| link.diff < NEAR_BYTES).count();
                let mut streams = 0;
                for Seat { place, page, .. } in &self.seats {
                    let (_, metrics) = support::get(SocketAddr::from((place.ip, *page)), "/metrics").await?;
                    streams += usize::from(metrics.contains("mqcontainer_members_streams 2"));
                }
                Outcome::Ok(lookout.hears_all() && (near, streams) == (MEMBERS - 1, MEMBERS))
            };
            matches!(tokio::time::timeout(Duration::from_secs(1), whole).await, Ok(Ok(true)))
        })
        .await;
        lookout.leader().await
    }

    /// Waits until all logs are the same, byte for byte.
    pub async fn logs_become_equal(&self) {
        for other in &self.members[1..] {
            member::logs_become_equal(&self.members[0], other).await;
        }
    }

    /// Stops all in order.
    pub fn stop(mut self) -> Outcome<()> {
        for member in &mut self.members {
            member.stop()?;
        }
        self.names.stop()
    }
}

fn container(place: Place, namesrv: &str) -> String {
    let (port, ip) = (free_port(), place.ip);
    format!("[container]\nlistenPort = {port}\nbindAddress = \"{ip}\"\nnamesrvAddr = \"{namesrv}\"\n")
}

fn broker(seats: &[Seat], member: usize) -> String {
    let peer = |(number, seat): (usize, &Seat)| format!("n{number}-{}:{}", seat.place.ip, seat.port + 1);
    let peers: Vec<String> = seats.iter().enumerate().map(peer).collect();
    let Seat { place, port, page, folder } = &seats[member];
    format!(
        "[http]\nlisten = \"{ip}:{page}\"\n{}enableDLegerCommitLog = true\ndLegerPeers = \"{}\"\n\
         dLegerSelfId = \"n{member}\"\nbrokerIP1 = \"{ip}\"\nbrokerIP2 = \"{ip}\"\nstorePathRootDir = \"{}\"\n\
         flushDiskType = \"SYNC_FLUSH\"\nmappedFileSizeCommitLog = \"2MiB\"\n{}",
        broker_table("g", *port),
        peers.join(";"),
        folder.display(),
        member::KEPT,
        ip = place.ip,
    )
}

/// None of them serves before it has a leader.
fn start_together(members: &mut [Member]) -> Outcome<()> {
    std::thread::scope(|scope| {
        let start = |member: &mut Member| member.start().map_err(|error| error.to_string());
        let starting: Vec<_> = members.iter_mut().map(|member| scope.spawn(move || start(member))).collect();
        starting.into_iter().try_for_each(|started| Ok(started.join().unwrap()?))
    })
}
