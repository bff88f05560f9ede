//! Processes of a deployment: one that ends ends the bench, with what it said.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use mqcontainer::env::{ChildProcess, Usage, claim_port};

/// A child that does not outlive its owner.
pub struct Process {
    program: ChildProcess,
    name: String,
    /// Of its `/metrics`, if it has them.
    http: Option<String>,
}

const STOP_TIMEOUT: Duration = Duration::from_secs(120);

impl Process {
    pub fn start(name: &str, directory: &Path, mut command: Command) -> Process {
        let program = ChildProcess::start(command.current_dir(directory), &directory.join(format!("{name}.log")));
        let program = program.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Process { program, name: name.to_owned(), http: None }
    }

    pub fn with_http(mut self, address: String) -> Process {
        self.http = Some(address);
        self
    }

    pub fn http(&self) -> Option<&str> {
        self.http.as_deref()
    }

    pub fn pid(&self) -> u32 {
        self.program.pid()
    }

    /// Ends the bench with the process's log when the process has ended.
    pub fn assert_running(&mut self) {
        assert!(!self.program.has_exited(), "{} has ended\n{}", self.name, self.program.output());
    }

    /// Takes no CPU until it is resumed; what clients send waits in its sockets.
    pub fn pause(&self) {
        self.program.pause();
    }

    pub fn resume(&self) {
        self.program.resume();
    }

    /// Ends it as a crash does.
    pub fn kill(&mut self) {
        self.program.kill();
    }

    pub fn request_stop(&self) {
        self.program.terminate();
    }

    /// Kills it when it takes too long, so that a time to stop is this limit at most.
    pub fn wait(&mut self) {
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !self.program.has_exited() {
            if Instant::now() >= deadline {
                eprintln!("{} does not stop within {STOP_TIMEOUT:?} and is killed", self.name);
                self.program.kill();
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    pub fn usage(&self) -> Usage {
        Usage::from_pid(self.pid()).unwrap()
    }
}

/// A free port with its neighbours two below and one above, which a broker takes too.
pub fn free_port() -> u16 {
    claim_port(&[-2, 0, 1]).unwrap()
}

/// The class path of stock servers and the load program, built by Maven.
pub fn java_class_path() -> String {
    class_path_of("benches/java", "bench-java")
}

/// The same of the Maven project in this folder of the package, built in that one of the target directory.
pub fn class_path_of(source: &str, build: &str) -> String {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(source);
    let build = Path::new(env!("CARGO_TARGET_TMPDIR")).join(build);
    let mut mvn = Command::new("mvn");
    mvn.args(["-B", "-q", "process-classes"]).arg(format!("-Dbench.build={}", build.display())).current_dir(source);
    let output = mvn.output().expect("Java's servers need mvn");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let jars = fs::read_to_string(build.join("classpath")).unwrap();
    format!("{}:{}", build.join("classes").display(), jars.trim())
}
