//! Combines the arguments, the system properties and the default files of one of Java's start commands (such as
//! `mqbroker`) into the input for loading the server's configuration.
//!
//! A deployment written for the official image mounts its files at a versioned path, such as
//! `/home/rocketmq/rocketmq-5.3.1/conf`. If that versioned directory is not ROCKETMQ_HOME but a sibling of it, it is
//! called the "mount", and its files take precedence (`conf_dir.rs`).

use std::path::{Path, PathBuf};

use mqcontainer_config::{HostEnv, JavaOptions, JavaServer, Override};

use super::arguments::{
    Arguments, BROKER_CONFIG, BROKER_FILES, CONFIG, ENABLE_PROXY, NAMESRV, PROXY_CONFIG, PROXY_MODE,
};
use super::conf_dir::{AmbiguousMountError, ConfDir, Directories};
use super::home_dir;
use super::system_properties::{self, PROXY_CONFIG_PATH};

/// What a JVM learns from the operating system, apart from the contents of `HostEnv`.
pub(super) struct Machine {
    pub(super) host_name: String,
    /// The home directory in the user's passwd entry.
    pub(super) passwd_home: Option<String>,
}

/// The input for loading the configuration.
pub(super) struct Plan {
    pub(super) options: JavaOptions,
    /// The host environment, with variables overridden by system properties, with HOME set to the server's home
    /// directory, and with ROCKETMQ_HOME set to the mount if there is one.
    pub(super) host_env: HostEnv,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    pub(super) fn new(
        server: JavaServer,
        arguments: &Arguments,
        host_env: HostEnv,
        machine: Machine,
        directories: &dyn Directories,
    ) -> Result<Plan, AmbiguousMountError> {
        let mut host_env = host_env.with_variables_from_properties();
        let dir_from_var = |name| (host_env.var)(name).filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let proxy_home =
            dir_from_var("RMQ_PROXY_HOME").filter(|dir| Some(dir) != dir_from_var("ROCKETMQ_HOME").as_ref());
        let conf = ConfDir::find(&host_env, directories)?;
        let default_proxy_file = |name: &str| {
            let in_proxy_home = proxy_home.as_ref().map(|dir| dir.join("conf").join(name));
            in_proxy_home.filter(|file| directories.exists(file)).or_else(|| conf.default_file(Path::new(name)))
        };

        let mut options = JavaOptions {
            server: if arguments.has(ENABLE_PROXY) { JavaServer::Proxy } else { server },
            file: arguments.value(CONFIG).map(|file| conf.locate(file)),
            overrides: Vec::new(),
            default_broker_file: default_proxy_file("broker.conf"),
            broker_overrides: system_properties::broker_overrides(&host_env),
            host_name: machine.host_name,
        };
        let mut add_override = |key, value: Option<String>, source| {
            options.overrides.extend(value.map(|value| Override { key, value, source }));
        };
        let locate = |file| conf.locate(file).display().to_string();
        // Ignore `-n` for a NameServer or Controller. In Java, these servers also accept the option without using it.
        if !matches!(server, JavaServer::NameServer | JavaServer::Controller) {
            add_override("namesrvAddr", arguments.value(NAMESRV).map(str::to_owned), "-n");
        }
        let broker_files = arguments.value(BROKER_FILES).map(|files| files.split(':').filter(|file| !file.is_empty()));
        add_override(
            "brokerConfigPaths",
            broker_files.map(|files| files.map(locate).collect::<Vec<_>>().join(":")),
            "-b",
        );
        if options.server == JavaServer::Proxy {
            let mode = arguments.has(ENABLE_PROXY).then_some("local").or(arguments.value(PROXY_MODE));
            add_override("proxyMode", mode.map(str::to_ascii_uppercase), "-pm");
            add_override(
                "brokerConfigPath",
                arguments.value(CONFIG).or(arguments.value(BROKER_CONFIG)).map(locate),
                "-bc",
            );
            let property = host_env.system_property(PROXY_CONFIG_PATH);
            let explicit_file = arguments.value(PROXY_CONFIG).or(property.as_deref());
            options.file = explicit_file.map(|file| conf.locate(file)).or_else(|| default_proxy_file("rmq-proxy.json"));
        }

        let mut warnings: Vec<String> = system_properties::warnings(&host_env);
        warnings.extend(arguments.positional.iter().map(|word| match word.split_once('=') {
            Some((key, _)) => format!("the argument {key}=... is ignored, as in Java; set the key in the file"),
            None => format!("the argument {word:?} is ignored, as in Java"),
        }));
        if let Some(mount) = conf.mount().map(|mount| mount.display().to_string()) {
            warnings.push(format!("the files in {mount}/conf take precedence over those in $ROCKETMQ_HOME/conf"));
            // Point ROCKETMQ_HOME to the mount, because the default paths of the ACL files and of the Proxy's
            // certificate are derived from that variable.
            host_env = host_env.with_variable("ROCKETMQ_HOME", mount);
        }
        let host_env = home_dir::choose(&options, host_env, machine.passwd_home, directories, &mut warnings);
        Ok(Plan { options, host_env, warnings })
    }
}

/// Returns `host_env` with ROCKETMQ_HOME set to the mount, if the mount has the `conf/tools.yml` of `mqadmin`.
pub(super) fn with_mounted_tools_file(
    host_env: HostEnv,
    directories: &dyn Directories,
) -> Result<HostEnv, AmbiguousMountError> {
    let conf = ConfDir::find(&host_env, directories)?;
    Ok(match conf.mount().filter(|mount| directories.exists(&mount.join("conf/tools.yml"))) {
        Some(mount) => host_env.with_variable("ROCKETMQ_HOME", mount.display().to_string()),
        None => host_env,
    })
}
