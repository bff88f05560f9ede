//! Tests of the home directory of servers whose HOME differs from their passwd entry.

use tokio::runtime::Runtime;

use super::{SMALL_STORE, on_new_host, stop};
use crate::support::namespaces::mount_passwd;
use crate::support::{TestClient, TestResult};

const BROKER: &str = "127.0.0.1:10911";

fn send(body: &str) -> TestResult<()> {
    Runtime::new()?.block_on(async {
        TestClient::new().send(BROKER, "T", body).await?;
        Ok(())
    })
}

fn pull_one() -> TestResult<Vec<String>> {
    Runtime::new()?.block_on(async { TestClient::new().pull_all(BROKER, "T", 1).await })
}

#[test]
fn a_new_store_is_in_the_home_directory_of_the_passwd_entry() -> TestResult<()> {
    on_new_host(|host| {
        // Java's scripts split the argument, and Java starts with the wildcard address.
        host.write("b.conf", &format!("brokerIP1=0.0.0.0\n{SMALL_STORE}"));
        let command = "sh mqbroker '-n localhost:9876 -c ../../b.conf'";
        let broker = host.start_until(&format!("HOME=$HOME/other {command}"), "boot success");
        send("kept")?;
        stop(broker);
        assert!(host.path("store/commitlog").exists() && host.path("logs").exists() && !host.path("other").exists());

        let _broker = host.start_until(&format!("-u HOME {command}"), "boot success");
        assert_eq!(pull_one()?, ["kept"]);
        Ok(())
    })
}

#[test]
fn data_below_home_stays_in_use_once_the_user_has_a_passwd_entry() -> TestResult<()> {
    on_new_host(|host| {
        host.write("b.conf", SMALL_STORE);
        let start_both = || {
            ["mqbroker -c ../../b.conf", "mqcontroller"].map(|it| host.start_until(&format!("sh {it}"), "boot success"))
        };
        // An entry without a home directory counts as missing, so HOME applies, as it always did in release 0.1.0.
        mount_passwd(host.home.path(), "".as_ref())?;
        let servers = start_both();
        send("kept")?;
        drop(servers.map(stop));

        mount_passwd(host.home.path(), &host.path("passwd-home"))?;
        host.write("passwd-home/store/checkpoint", "");
        let servers = start_both();
        assert_eq!(pull_one()?, ["kept"]);
        for (output, dir) in servers.map(stop).iter().zip(["store", "DLedgerController"]) {
            let paths = [host.path(dir), host.path("passwd-home").join(dir)].map(|path| path.display().to_string());
            assert!(output.lines().any(|line| paths.iter().all(|path| line.contains(path))), "{output}");
        }
        assert!(!host.path("passwd-home/DLedgerController").exists());
        Ok(())
    })
}
