//! Access to the host's files and environment, injected so that the `config` module does no I/O itself.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// A function that reads a whole small file.
pub type ReadFile = Box<dyn Fn(&Path) -> io::Result<Vec<u8>> + Send + Sync>;
/// A function that returns the value of an environment variable, or `None` if the variable is not set.
pub type Variable = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// The host's files, environment variables, address and processor count, which configuration loading needs.
pub struct HostEnv {
    /// Reads a file. The `config` module accesses files only through this function.
    pub read: ReadFile,
    /// Looks up environment variables such as NAMESRV_ADDR, ROCKETMQ_HOME and HOME.
    pub var: Variable,
    /// The host's own IP address, which is the default of `brokerIP1`.
    pub local_address: IpAddr,
    /// Base directory for relative paths.
    pub current_dir: PathBuf,
    /// Number of processors that this process may use.
    pub cores: usize,
}

impl HostEnv {
    /// Returns HOME, or the working directory if it is not set.
    pub fn home(&self) -> PathBuf {
        (self.var)("HOME").map_or_else(|| self.current_dir.clone(), PathBuf::from)
    }

    /// Returns this host with the environment variable `name` set to `value`.
    pub fn with_variable(self, name: &'static str, value: String) -> HostEnv {
        let original = self.var;
        let var = move |requested: &str| if requested == name { Some(value.clone()) } else { original(requested) };
        HostEnv { var: Box::new(var), ..self }
    }
}
