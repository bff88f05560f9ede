//! Tests of `mqcontainer health`. `host.run` runs a shell command. `ok` requires success, and `expect(code, text)`
//! asserts the exit code and a part of stderr. Both return stdout.

use super::{boot_lines, on_new_host, stop, wait_until};
use crate::support::TestResult;

#[test]
fn health_needs_every_server_to_be_ready_however_it_was_started() -> TestResult<()> {
    on_new_host(|host| {
        assert!(host.run("./mqcontainer health").expect(1, "").contains("no mqcontainer server"));
        host.write("namesrv.toml", "[namesrv]\n");
        let namesrv = host.start_until("./mqcontainer -c ~/namesrv.toml", "brokers serve after");
        wait_until("the NameServer is ready", || host.run("./mqcontainer health").code == 0);

        let peers = "n0-127.0.0.1:9878;n1-127.0.0.1:9868;n2-127.0.0.1:9858";
        host.write("controller.conf", &format!("controllerDLegerPeers={peers}\ncontrollerDLegerSelfId=n0\n"));
        let controller = host.start_until("sh mqcontroller -c ~/controller.conf", "boot success");
        let report = host.run("./mqcontainer health").expect(1, "");
        assert!(report.contains(&format!("process {} is ready", namesrv.pid())), "{report}");
        assert!(report.contains(&format!("process {} is not ready", controller.pid())), "{report}");
        assert!(report.contains("has no leader"), "{report}");

        stop(controller);
        host.run("./mqcontainer health").ok();
        Ok(())
    })
}

#[test]
fn server_and_health_work_with_a_read_only_root() -> TestResult<()> {
    on_new_host(|host| {
        // With `bind`, the remount changes only the new mount namespace.
        host.write(
            "read-only",
            "for dir in / ~; do mount -o remount,bind,ro \"$(stat -c %m \"$dir\")\"; done\nexec \"$@\"",
        );
        let namesrv = host.start_until("unshare --mount sh -e ~/read-only sh mqnamesrv", "boot success");
        host.run("unshare --mount sh -e ~/read-only ./mqcontainer health").ok();
        let output = stop(namesrv);
        assert!(output.contains("the log file cannot be written"), "{output}");
        assert_eq!(boot_lines(&output).len(), 1);
        Ok(())
    })
}
