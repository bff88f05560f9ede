//! The program with one or two small brokers, started in whatever way a test wants.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::support::{Outcome, broker_table, configuration, free_port};

pub struct Small {
    folder: TempDir,
    pub brokers: [String; 2],
    pub namesrv: String,
    pub http: SocketAddr,
}

impl Small {
    /// Writes the configuration, with these lines in `[container.log]` and in `[defaults]`.
    pub fn new(log: &str, defaults: &str) -> Outcome<Small> {
        let folder = tempfile::tempdir()?;
        let [first, second, admin, namesrv, http] = std::array::from_fn(|_| free_port());
        let tables = broker_table("first", first) + &broker_table("second", second);
        let text = configuration(folder.path(), admin, namesrv, &tables)
            .replace("listen = \"127.0.0.1:0\"", &format!("listen = \"127.0.0.1:{http}\""))
            .replace("mappedFileSizeCommitLog = \"16MiB\"\n", "mappedFileSizeCommitLog = \"256KiB\"\n")
            .replace("[defaults]\n", &format!("[defaults]\n{defaults}"));
        std::fs::write(folder.path().join("container.toml"), format!("{text}\n[container.log]\n{log}"))?;
        let address = |port: u16| format!("127.0.0.1:{port}");
        let brokers = [address(first), address(second)];
        Ok(Small { folder, brokers, namesrv: address(namesrv), http: address(http).parse()? })
    }

    /// Through a shell, which runs `before` first. Without that SIGHUP counts, also where the tests run under `nohup`.
    pub fn command(&self, before: &str, level: &str) -> Command {
        let mut command = Command::new("sh");
        let exec = if before.is_empty() { "exec env --default-signal=HUP" } else { "exec" };
        command.arg("-c").arg(format!("{before}{exec} \"$@\"")).arg("sh").arg(env!("CARGO_BIN_EXE_mqcontainer"));
        command.args(["--log", level, "-c"]).arg(self.file("container.toml"));
        command
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn read(&self, name: &str) -> Outcome<String> {
        let path = self.file(name);
        std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()).into())
    }
}
