//! The steps of `docs/operations/standby.md` that several tests take.

use std::fs;
use std::time::{Duration, Instant};

use super::Cluster;
use crate::shell::Exited;
use crate::{DEADLINE, free_port};

const FAILED: i32 = 2;

impl Cluster {
    /// Adds a standby to the running cluster, and waits until it has everything.
    #[track_caller]
    pub fn add_standby(&mut self, name: &str, id: usize) {
        self.add_host(name, id);
        self.edit(&format!("hosts.{name}.standby = true"));
        self.shell().run("reload --all").expect(0, &format!("skipped the standby {name}"));
        self.host_mut(name).start();
        self.await_complete_standby();
    }

    /// Waits until `status` succeeds, and finds that the standby has everything.
    #[track_caller]
    pub fn await_complete_standby(&self) {
        self.shell().json_when("status", |status| {
            status["standbys"][0]["is_connected"] == true && status["standbys"][0]["lag_seconds"] == 0.0
        });
    }

    /// Copies the file of a promoted host to the operator and to all other hosts.
    pub fn share_file_of(&self, name: &str) {
        let text = fs::read(self.host(name).file.path()).unwrap();
        self.files().for_each(|file| fs::write(file.path(), &text).unwrap());
    }

    /// Makes a stopped host of the former site the standby, with the command that `status` names for its one broker.
    #[track_caller]
    pub fn rejoin_as_standby(&mut self, name: &str, id: usize, ip: &str) {
        self.edit(&format!(
            "hosts.{name} = {{ id = {id}, address = '{ip}', standby = true }}\nhttp.on.{name}.listen = '{ip}:{}'",
            free_port()
        ));
        self.shell().run("reload --all --yes").expect(0, &format!("skipped the standby {name}"));
        self.host_mut(name).start();
        let started = Instant::now();
        let status = loop {
            let status = self.shell().run("status");
            if ["stay out with their data", "stays out with its data"].iter().all(|text| status.stdout.contains(text)) {
                break status;
            }
            assert!(started.elapsed() < DEADLINE, "status names no command: {status:#?}");
            std::thread::sleep(Duration::from_millis(100));
        };
        Exited::run(&mut status.advice("broker resync", |words| words.replacen(" --keep", " --yes --keep", 1)), b"")
            .ok();
        self.await_complete_standby();
    }

    /// Makes a planned switch from the hosts of `main_site` to the standby `name`.
    #[track_caller]
    pub fn switch_to_standby(&mut self, name: &str, main_site: &[&str]) {
        let shell = self.shell();
        self.await_health(main_site.len());
        shell.run("standby verify").expect(FAILED, "still accepts messages");
        self.edit("defaults.brokerPermission = 4");
        shell.ok("reload --all --yes");
        assert!(shell.ok("standby verify --wait 180s").contains("is complete"));
        main_site.iter().for_each(|host| self.host_mut(host).stop());
        assert!(self.host(name).run("standby promote --yes").ok().contains("is promoted, and serves"));
        self.share_file_of(name);
    }
}
