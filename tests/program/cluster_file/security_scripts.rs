//! Runs the scripts of `docs/security`, which are taken from the pages. A local copy takes the place of `rsync`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use mqcontainer_remoting::TlsClientOptions;

use crate::support::cluster::{Cluster, Mode};
use crate::support::load::Load;
use crate::support::process::isolated;
use crate::support::shell::Exited;
use crate::support::{paths, skip, tls};

const PAGES: &str =
    concat!(include_str!("../../../docs/security/README.md"), include_str!("../../../docs/security/rotation.md"));

/// The hosts' directory of secrets. It is relative, so the operator's machine does not have it.
const HOST_SECRETS: &str = "${host}-secrets";

/// Copies to the files of the host at 127.0.0.N, unless that is `$MISSED_HOST`.
const RSYNC: &str = r#"#!/bin/sh
set -eu
shift $(($# - 2))
host=$(echo "$2" | sed 's/^root@127\.0\.0\.\([123]\):.*/\1/' | tr 123 abc)
[ "$host" != "${MISSED_HOST-}" ] || exit 0
case "${2#*:}" in
  /etc/mqcontainer/container.toml) cp "$1" "../$host.toml" ;;
  /etc/mqcontainer/secrets/)
    mkdir -p "../$host-secrets"
    cp -p "$1"* "../$host-secrets"
    for file in "../$host-secrets"/*; do [ -e "$1${file##*/}" ] || rm "$file"; done ;;
  *) exit 1 ;;
esac
"#;

const ALL_HOSTS: &str = "127.0.0.1,127.0.0.2,127.0.0.3";

/// The exit code of a command that has left something to do.
const INCOMPLETE: i32 = 4;

/// Returns the script whose second line has this name.
fn script(name: &str) -> &'static str {
    let start = PAGES.find(&format!("#!/bin/sh\n# {name}\n")).unwrap();
    PAGES[start..].split_once("```").unwrap().0
}

/// Three hosts, and the operator's directory with the scripts, the secrets and the cluster file.
struct Site {
    cluster: Cluster,
    dir: PathBuf,
}

impl Site {
    /// Starts no host. The certificate names `hosts`.
    fn new(hosts: &str, settings: &str) -> Site {
        let builder = Cluster::builder(Mode::Dledger).proxies().settings("container.masters.route_wait = 500");
        let cluster = builder.settings(settings).build();
        let site = Site { dir: cluster.dir().join("operator"), cluster };
        fs::create_dir(&site.dir).unwrap();
        fs::copy(site.cluster.host("a").file.path(), site.dir.join("cluster.toml")).unwrap();
        std::os::unix::fs::symlink(paths::program(), site.dir.join("mqcontainer")).unwrap();
        site.install("rsync", RSYNC);
        site.install("apply.sh", &script("apply.sh").replace("10.0.0.", "127.0.0."));
        site.install("close.sh", &script("close.sh").replace("/etc/mqcontainer/secrets", HOST_SECRETS));
        site.install("rotate.sh", script("rotate.sh"));
        site.run(&format!("mqcontainer secure --host {hosts} --ca-key ca.key")).ok();
        site
    }

    /// A child writes the file. A descriptor of this process could leak into another test's child and keep it busy.
    fn install(&self, name: &str, text: &str) {
        Exited::run(Command::new("install").arg("/dev/stdin").arg(self.dir.join(name)), text.as_bytes()).ok();
    }

    /// Runs a shell line without input, so that a script ends at its pause.
    fn run(&self, line: &str) -> Exited {
        let mut shell = isolated("/bin/sh");
        shell.args(["-ec", line]).current_dir(&self.dir).env("HOSTNAME", "operator");
        Exited::run(shell.env("PATH", format!("{}:/usr/bin:/bin", self.dir.display())), b"")
    }

    #[track_caller]
    fn run_until_pause(&self, line: &str) {
        let exited = self.run(line);
        assert!(exited.code != 0 && exited.stdout.contains("Press Enter"), "{exited:#?}");
    }

    fn admin(&self, line: &str) -> Exited {
        self.run(&format!("mqcontainer {line} -c cluster.toml --connection secrets --timeout 60s"))
    }

    fn apply(&self, missed_host: &str) -> Exited {
        self.run(&format!("MISSED_HOST={missed_host} MQCONTAINER_CONNECTION=secrets ./apply.sh --yes --timeout 60s"))
    }

    #[track_caller]
    fn status(&self) -> String {
        self.admin("status --wait 180s --brokers 3").ok()
    }

    /// Asserts that a reload, `status` and `doctor` all report `text`.
    #[track_caller]
    fn assert_reported(&self, reload: Exited, text: &str) {
        reload.expect(INCOMPLETE, text);
        for output in [self.status(), self.admin("doctor").stdout] {
            assert!(output.contains(text), "{output}");
        }
    }

    #[track_caller]
    fn assert_nothing_is_reported(&self) {
        let status = self.status();
        assert!(["rotation", "differ", "certificate"].iter().all(|word| !status.contains(word)), "{status}");
    }

    /// Creates a user, who then sends with TLS.
    fn start_load(&self) -> Load {
        self.admin("topic create t --queues 1").ok();
        let created = self.admin("user create app").ok();
        let password = created.lines().find_map(|line| line.strip_prefix("Password: ")).unwrap();
        self.admin("acl create app Topic:t Pub").ok();
        let mut options = TlsClientOptions::default();
        options.trusted = Some(self.dir.join("secrets/ca.crt"));
        let new_client = || tls::test_client(Some(&options)).signing_as("app", password);
        Load::start_with(&self.cluster.host("a").namesrv(), "load", &["a"], new_client)
    }
}

#[test]
fn the_scripts_pass_shellcheck() {
    if Command::new("shellcheck").arg("--version").output().is_err() {
        return skip("shellcheck is not installed");
    }
    for name in ["apply.sh", "close.sh", "rotate.sh"] {
        Exited::run(Command::new("shellcheck").arg("-"), script(name).as_bytes()).ok();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scripts_close_a_cluster_and_rotate_its_secret_without_refusing_a_client() {
    let mut site = Site::new(ALL_HOSTS, "");
    site.cluster.start();
    site.cluster.await_ready(3);
    site.run_until_pause("./close.sh --yes --timeout 60s");
    let load = site.start_load();
    load.advance().await;
    site.run("echo | ./close.sh --yes --timeout 60s").ok();
    load.advance().await;
    site.assert_nothing_is_reported();
    site.run("mqcontainer check -c cluster.toml").ok();
    site.run("mqcontainer send t unsigned -c cluster.toml --tls-ca secrets/ca.crt").expect(2, "not signed");

    site.run("cp -r secrets old").ok();
    let as_old_operator = || site.run("mqcontainer user list -c cluster.toml --connection old --timeout 60s");
    let rotate = "./rotate.sh container.secret --yes --timeout 60s";
    site.run_until_pause(rotate);
    as_old_operator().ok();
    assert!(site.status().contains("is accepted on a, b, c; finish the rotation"));
    site.assert_reported(site.run(&format!("echo | MISSED_HOST=c {rotate}")), "alternate) is accepted only on c;");
    site.run(&format!("echo | {rotate}")).ok();
    site.assert_nothing_is_reported();
    as_old_operator().expect(2, "signature");
    site.run("grep -qF \"$(cat secrets/container.secret)\" secrets/tools.yml").ok();
    load.advance().await;
    assert_eq!(load.refusals(), 0);
    load.stop().await;
}

#[test]
fn a_file_or_stage_that_has_missed_a_host_is_reported() {
    let settings = format!("[security]\ndirectory = '{HOST_SECRETS}'\non.b.stage = 'servers'");
    let mut site = Site::new("127.0.0.1,127.0.0.2", &settings);
    site.run("for host in a b c; do cp -r secrets ../$host-secrets; done; echo old > ../b-secrets/monitor.alternate")
        .ok();
    site.cluster.start();
    site.status();
    for text in [
        "(monitor.alternate) is accepted only on b;",
        "differ (complete on a, c; servers on b)",
        "the certificate of host c does not name its address 127.0.0.3",
    ] {
        site.assert_reported(site.admin("reload --all"), text);
    }

    site.run("sed -i '/^stage = /d' cluster.toml; rm secrets/server.*").ok();
    site.run(&format!("mqcontainer secure --host {ALL_HOSTS} --ca-key ca.key")).ok();
    site.apply("").ok();
    site.assert_nothing_is_reported();

    site.run(&format!("mqcontainer secure --dir new --host {ALL_HOSTS} --ca-key new-ca.key")).ok();
    for (step, files) in [
        ("cat new/ca.crt >> secrets/ca.crt", "(ca.crt)"),
        ("cp new/server.* secrets", "(server.crt)"),
        ("cp new/ca.crt secrets", "(ca.crt)"),
    ] {
        site.run(step).ok();
        site.assert_reported(
            site.apply("c"),
            &format!("{files} differ: one version is in use on a, b, and another on c"),
        );
        site.apply("").ok();
        site.assert_nothing_is_reported();
    }
}
