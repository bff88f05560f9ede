//! Users and policies in each HA mode. Every replica runs in a container of its own, with access control on.
//!
//! An expected user is written as "name:password", followed by the resources on which it has rights.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use mqcontainer::Credentials;
use mqcontainer_broker::ReplicaRole;
use mqcontainer_protocol::codes::request::{AUTH_GET_ACL, AUTH_GET_USER};
use mqcontainer_protocol::codes::response::{NO_PERMISSION, SUCCESS, SYSTEM_BUSY, SYSTEM_ERROR};
use mqcontainer_proxy::api::Code;
use tempfile::TempDir;
use tokio::time::Instant;

use super::proxy_cluster::{CLOSED, Proxy};
use super::proxy_grpc::send_to;
use super::user_admin::{SECURITY, UserAdmin, create_user, delete_user, grant, revoke, update_user};
use crate::support::requests::command;
use crate::support::{
    NO_FAST_FAILURE, TestContainer, TestResult, broker_table, configuration, create_topic_command, free_port,
    only_on_master, send_command, until,
};

/// The replicas of the broker `g`, and a container with their NameServer.
struct Group {
    namesrv_container: TestContainer,
    stores: TempDir,
    ports: Vec<u16>,
    /// The extra configuration lines of each replica.
    keys: Vec<String>,
    /// The access control settings of the replicas that start from now on.
    access_control: &'static str,
    running: Vec<Option<TestContainer>>,
    admin: UserAdmin,
}

impl Group {
    /// Starts `size` replicas. `keys` returns a replica's configuration lines, given its number and the ports of all
    /// replicas. `extra_tables` are added to the NameServer's container.
    async fn start(size: usize, extra_tables: &str, keys: impl Fn(usize, &[u16]) -> String) -> TestResult<Group> {
        let (dir, namesrv_ports) = (TempDir::new()?, (free_port(), free_port()));
        let text = configuration(dir.path(), namesrv_ports.0, namesrv_ports.1, &format!("{extra_tables}{SECURITY}"));
        let text = text.replacen("[namesrv]", "[namesrv]\nsupportActingMaster = true", 1);
        let ports: Vec<u16> = (0..size).map(|_| free_port()).collect();
        let mut group = Group {
            namesrv_container: TestContainer::from_text(dir, &text, namesrv_ports, |env| env).await?,
            stores: TempDir::new()?,
            keys: (0..size).map(|number| keys(number, &ports)).collect(),
            access_control: CLOSED,
            running: (0..size).map(|_| None).collect(),
            ports,
            admin: UserAdmin::container(),
        };
        for number in 0..size {
            group.start_replica(number).await?;
        }
        Ok(group)
    }

    async fn start_replica(&mut self, number: usize) -> TestResult<()> {
        let (admin, store) = (free_port(), self.store(number));
        let text = format!(
            "[container]\nlistenPort = {admin}\nbindAddress = \"127.0.0.1\"\nnamesrvAddr = \"{}\"\n\
             [http]\nlisten = \"127.0.0.1:0\"\n{SECURITY}{}brokerIP1 = \"127.0.0.1\"\n\
             mappedFileSizeCommitLog = \"1MiB\"\nstorePathRootDir = {store:?}\n{}{NO_FAST_FAILURE}{}",
            self.namesrv_container.namesrv,
            broker_table("g", self.ports[number]),
            self.access_control,
            self.keys[number]
        );
        let running = TestContainer::from_text(TempDir::new()?, &text, (admin, 0), |env| env).await?;
        self.running[number] = Some(running);
        Ok(())
    }

    async fn stop_replica(&mut self, number: usize) {
        self.running[number].take().unwrap().stop().await;
    }

    async fn stop(self) {
        for running in self.running.into_iter().flatten() {
            running.stop().await;
        }
        self.namesrv_container.stop().await;
    }

    fn store(&self, number: usize) -> PathBuf {
        self.stores.path().join(number.to_string())
    }

    fn address(&self, number: usize) -> String {
        format!("127.0.0.1:{}", self.ports[number])
    }

    /// Waits until a running replica accepts changes of topics, and returns its number.
    async fn wait_for_master(&self) -> usize {
        let found = Cell::new(0);
        until("there is a master", || async {
            for number in (0..self.ports.len()).filter(|number| self.running[*number].is_some()) {
                let creation = only_on_master(create_topic_command("a", "NORMAL", 1));
                if self.admin.call(&self.address(number), creation).await.is_ok() {
                    found.set(number);
                    return true;
                }
            }
            false
        })
        .await;
        found.get()
    }

    /// Creates the users `app` and `leaked`, and waits until every replica has them.
    async fn create_users(&self) {
        let master = self.address(self.wait_for_master().await);
        for name in ["app", "leaked"] {
            self.admin.until_acknowledged(&master, create_user(name, &format!("{name}-secret"), "Normal")).await;
            self.admin.until_acknowledged(&master, grant(name, "Topic:a")).await;
        }
        self.until_all_have(&["app:app-secret Topic:a", "leaked:leaked-secret Topic:a"]).await;
    }

    async fn until_all_have(&self, users: &[&str]) {
        for number in (0..self.ports.len()).filter(|number| self.running[*number].is_some()) {
            self.admin.until_users(&self.address(number), users).await;
        }
    }

    /// Sends a message as a user, and returns the response code.
    async fn send(&self, number: usize, user: &str) -> TestResult<i32> {
        let message = send_command("a", None, Bytes::from_static(b"m"));
        UserAdmin::new(user, &format!("{user}-secret")).code(&self.address(number), message).await
    }

    /// Checks that a change succeeds on every replica if it is sent to all of them, as `mqadmin -c` does. The replica
    /// that receives it first rotates from change to change.
    async fn check_changes_sent_to_all(&self) -> TestResult<()> {
        let changes = [
            create_user("all", "first", "Super"),
            grant("all", "Topic:a"),
            revoke("all", "Topic:a"),
            update_user("all", "password", "second"),
            delete_user("all"),
        ];
        let size = self.ports.len();
        for (first, change) in changes.into_iter().enumerate() {
            for number in (1..=size).map(|step| (first + step) % size) {
                self.admin.call(&self.address(number), change.clone()).await?;
            }
        }
        Ok(())
    }
}

fn configured_role(number: usize, master_role: &str) -> String {
    format!("brokerId = {number}\nbrokerRole = \"{}\"\n", if number == 0 { master_role } else { "SLAVE" })
}

/// Returns the names of the files below `dir` that contain `text`. Files larger than 1 MiB are skipped.
fn files_containing(dir: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            found.extend(files_containing(&entry.path(), text));
        } else if entry.metadata().unwrap().len() <= 1 << 20
            && memchr::memmem::find(&fs::read(entry.path()).unwrap(), text.as_bytes()).is_some()
        {
            found.push(entry.file_name().into_string().unwrap());
        }
    }
    found.sort();
    found
}

#[apply(simulated_test!)]
async fn a_sync_master_needs_its_slave_and_recovers_its_users_after_losing_its_disk() -> TestResult<()> {
    const KEYS: &str = "totalReplicas = 2\ninSyncReplicas = 2\n\
                        initAuthenticationUser = '{\"username\":\"root\",\"password\":\"initial\"}'\n";
    let mut group = Group::start(2, "", |number, _| configured_role(number, "SYNC_MASTER") + KEYS).await?;
    let (master, slave) = (group.address(0), group.address(1));
    group.admin.until_acknowledged(&master, update_user("root", "password", "changed")).await;
    group.until_all_have(&["root:changed"]).await;
    group.admin.call(&master, create_user("app", "app-secret", "Normal")).await?;
    assert_eq!(group.admin.users(&slave).await?, ["app:app-secret", "root:changed"]);
    group.check_changes_sent_to_all().await?;

    group.stop_replica(1).await;
    assert_eq!(group.admin.code(&master, delete_user("app")).await?, SYSTEM_ERROR);
    group.start_replica(1).await?;
    group.admin.until_acknowledged(&master, delete_user("app")).await;
    assert_eq!(group.admin.users(&slave).await?, ["root:changed"]);

    // The master restarts with an empty store and creates `root` with the initial password again. That must not replace
    // the changed password that the slave has.
    group.stop_replica(0).await;
    fs::remove_dir_all(group.store(0))?;
    group.start_replica(0).await?;
    group.until_all_have(&["root:changed"]).await;
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn changes_made_while_the_other_replica_was_down_are_merged() -> TestResult<()> {
    let mut group = Group::start(2, "", |number, _| configured_role(number, "ASYNC_MASTER")).await?;
    group.create_users().await;
    group.stop_replica(1).await;
    group.admin.call(&group.address(0), revoke("app", "Topic:a")).await?;
    group.stop_replica(0).await;

    group.start_replica(1).await?;
    for change in [grant("app", "Topic:b"), delete_user("leaked")] {
        group.admin.until_acknowledged(&group.address(1), change).await;
    }
    group.start_replica(0).await?;
    group.until_all_have(&["app:app-secret Topic:b"]).await;
    group.stop().await;
    Ok(())
}

/// The broker is open, so only the Proxies check clients. The slave stays down, so the master gives up on it.
#[apply(simulated_test!)]
async fn no_proxy_uses_the_users_of_a_master_that_still_waits_for_its_slave() -> TestResult<()> {
    const WAIT_FOR_SLAVES: Duration = Duration::from_secs(5);
    let mut group = Group::start(2, "", |number, _| configured_role(number, "ASYNC_MASTER")).await?;
    group.create_users().await;
    group.stop_replica(0).await;
    group.stop_replica(1).await;
    let (proxy, proxy_table) = Proxy::new(CLOSED);
    group.access_control = "";
    group.keys[0] += &proxy_table;

    let started_at = Instant::now();
    group.start_replica(0).await?;
    let client = proxy.client_with(Some(Credentials::new("app", "app-secret"))).await;
    let local_send = async {
        until("the local Proxy accepts a send", || async { send_to(&client, "a").await == Code::Ok }).await;
        started_at.elapsed()
    };
    // A Proxy in another process makes these requests.
    let remote_lookup = async |lookup| {
        UserAdmin::container().until_acknowledged(&group.address(0), lookup).await;
        started_at.elapsed()
    };
    let (send, user, acl) = tokio::join!(
        local_send,
        remote_lookup(command(AUTH_GET_USER, &[("username", "app")])),
        remote_lookup(command(AUTH_GET_ACL, &[("subject", "User:app")])),
    );
    assert!(send.min(user).min(acl) >= WAIT_FOR_SLAVES, "send after {send:?}, user after {user:?}, ACL after {acl:?}");
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn an_acting_master_replicates_revocations_and_the_returning_master_adopts_them() -> TestResult<()> {
    const KEYS: &str = "totalReplicas = 3\nenableSlaveActingMaster = true\ncompatibleWithOldNameSrv = false\n\
                        brokerHeartbeatInterval = 200\nsyncBrokerMemberGroupPeriod = 100\n";
    let mut group = Group::start(3, "", |number, _| configured_role(number, "ASYNC_MASTER") + KEYS).await?;
    group.create_users().await;
    group.stop_replica(0).await;
    group.admin.until_acknowledged(&group.address(1), delete_user("leaked")).await;
    group.until_all_have(&["app:app-secret Topic:a"]).await;

    group.start_replica(0).await?;
    group.until_all_have(&["app:app-secret Topic:a"]).await;
    until("app can send", || async { group.send(0, "app").await.is_ok_and(|code| code == SUCCESS) }).await;
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_revocation_survives_a_failover_in_controller_mode() -> TestResult<()> {
    let (dir, port) = (TempDir::new()?, free_port());
    let controller = format!(
        "[controller]\ncontrollerDLegerPeers = \"n0-127.0.0.1:{port}\"\ncontrollerStorePath = {:?}\n",
        dir.path()
    );
    let keys = |number, _: &[u16]| {
        format!("brokerId = {number}\nenableControllerMode = true\ncontrollerAddr = \"127.0.0.1:{port}\"\n")
    };
    let mut group = Group::start(2, &controller, keys).await?;
    let until_in_sync = async |group: &Group| {
        let status = |running: &TestContainer| running.container.brokers()[0].controller_mode_status();
        until("one replica is a slave in the SyncStateSet", || async {
            let mut statuses = group.running.iter().flatten().filter_map(status);
            statuses.any(|status| status.role == ReplicaRole::Slave && status.is_in_sync())
        })
        .await;
    };
    until_in_sync(&group).await;
    group.create_users().await;
    group.check_changes_sent_to_all().await?;
    let first = group.wait_for_master().await;
    let second = 1 - first;
    group.admin.call(&group.address(first), delete_user("leaked")).await?;
    assert_eq!(group.admin.users(&group.address(second)).await?, ["app:app-secret Topic:a"]);

    group.stop_replica(first).await;
    assert_eq!(group.wait_for_master().await, second);
    group.admin.until_acknowledged(&group.address(second), revoke("app", "Topic:a")).await;
    // The former master has the revocation by the time that it can be elected again.
    group.start_replica(first).await?;
    until_in_sync(&group).await;
    assert_eq!(group.admin.users(&group.address(first)).await?, ["app:app-secret"]);
    group.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_dledger_leader_that_missed_a_revocation_never_honours_the_revoked_user() -> TestResult<()> {
    let keys = |number, ports: &[u16]| {
        let peers: Vec<_> =
            ports.iter().enumerate().map(|(id, port)| format!("n{id}-127.0.0.1:{}", port + 1)).collect();
        format!("enableDLegerCommitLog = true\ndLegerPeers = \"{}\"\ndLegerSelfId = \"n{number}\"\n", peers.join(";"))
    };
    let mut group = Group::start(3, "", keys).await?;
    group.create_users().await;
    group.check_changes_sent_to_all().await?;
    let leader = group.wait_for_master().await;
    let (up_to_date, outdated) = ((leader + 1) % 3, (leader + 2) % 3);

    // Keep a copy of the `outdated` follower's `users.json`. It is restored below, so that this follower appears to
    // have missed the revocation (the deletion of `leaked`).
    let file = group.store(outdated).join("config/users.json");
    let old_file = fs::read(&file)?;
    group.admin.until_acknowledged(&group.address(leader), delete_user("leaked")).await;
    // The leader and `outdated` suffice for the acknowledgement.
    group.until_all_have(&["app:app-secret Topic:a"]).await;
    group.stop_replica(up_to_date).await;
    assert_eq!(group.send(leader, "app").await?, SUCCESS, "the other follower must have the longer commit log");
    group.stop_replica(outdated).await;
    let alone = group.admin.code(&group.address(leader), create_user("alone", "p", "Normal")).await?;
    assert_ne!(alone, SUCCESS, "a change needs a majority");
    group.stop_replica(leader).await;
    [file.clone(), file.with_added_extension("bak")].iter().try_for_each(|path| fs::write(path, &old_file))?;

    // Of these two, only the outdated member can win the election, because its commit log is longer.
    group.start_replica(outdated).await?;
    group.start_replica(up_to_date).await?;
    until("the new leader has the revocation", || async {
        let code = group.send(outdated, "leaked").await.unwrap_or(SYSTEM_BUSY);
        assert_ne!(code, SUCCESS, "a revoked user has sent a message");
        code == NO_PERMISSION
    })
    .await;
    assert_eq!(group.wait_for_master().await, outdated);
    until("app can send", || async { group.send(outdated, "app").await.is_ok_and(|code| code == SUCCESS) }).await;

    // A member with an empty disk gets the users from the leader, since they are not in the commit log.
    fs::remove_dir_all(group.store(leader))?;
    group.start_replica(leader).await?;
    group.until_all_have(&["app:app-secret Topic:a"]).await;
    group.stop_replica(outdated).await;
    assert_eq!(files_containing(&group.store(outdated), "app-secret"), ["users.json", "users.json.bak"]);
    group.stop().await;
    Ok(())
}
