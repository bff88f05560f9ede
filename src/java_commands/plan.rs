//! Combines the arguments, the system properties and the default files of one of Java's start commands (such as
//! `mqbroker`) into the input for loading the server's configuration.
//!
//! A deployment written for the official image mounts its files at a versioned path, such as
//! `/home/rocketmq/rocketmq-5.3.1/conf`. If that versioned directory is not ROCKETMQ_HOME but a sibling of it, it is
//! called the "mount", and its files take precedence (`conf_dir.rs`).

use std::path::{Path, PathBuf};

use crate::config::{HostEnv, JavaOptions, JavaServer, Override};

use super::arguments::{
    Arguments, BROKER_CONFIG, BROKER_FILES, CONFIG, ENABLE_PROXY, NAMESRV, PROXY_CONFIG, PROXY_MODE,
};
use super::conf_dir::{AmbiguousMountError, ConfDir, Directories};
use super::system_properties::{PROXY_CONFIG_PATH, SystemProperties, with_variable};

/// The input for loading the configuration.
pub(super) struct Plan {
    pub(super) options: JavaOptions,
    /// The host environment, with variables overridden by system properties, and with ROCKETMQ_HOME set to the mount if
    /// there is one.
    pub(super) host_env: HostEnv,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    pub(super) fn new(
        server: JavaServer,
        arguments: &Arguments,
        host_env: HostEnv,
        host_name: String,
        directories: &dyn Directories,
    ) -> Result<Plan, AmbiguousMountError> {
        let properties = SystemProperties::from_environment(&host_env);
        let mut host_env = properties.override_variables(host_env);
        let dir_from_var = |name| (host_env.var)(name).filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let (home, proxy_home) = (dir_from_var("ROCKETMQ_HOME"), dir_from_var("RMQ_PROXY_HOME"));
        let conf = ConfDir::find(&host_env, directories)?;

        let mut options = JavaOptions {
            server: if arguments.has(ENABLE_PROXY) { JavaServer::Proxy } else { server },
            file: arguments.value(CONFIG).map(|file| conf.locate(file)),
            overrides: Vec::new(),
            default_broker_file: conf.default_file(Path::new("broker.conf")),
            broker_overrides: properties.broker_overrides(),
            host_name,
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
            let explicit_file = arguments.value(PROXY_CONFIG).or(properties.get(PROXY_CONFIG_PATH));
            let separate_proxy_home = proxy_home.filter(|dir| Some(dir) != home.as_ref());
            options.file = explicit_file
                .map(|file| conf.locate(file))
                .or(separate_proxy_home
                    .map(|dir| dir.join("conf/rmq-proxy.json"))
                    .filter(|file| directories.exists(file)))
                .or_else(|| conf.default_file(Path::new("rmq-proxy.json")));
        }

        let mut warnings: Vec<String> = properties.warnings().collect();
        warnings.extend(arguments.positional.iter().map(|word| match word.split_once('=') {
            Some((key, _)) => format!("the argument {key}=... is ignored, as in Java; set the key in the file"),
            None => format!("the argument {word:?} is ignored, as in Java"),
        }));
        if let Some(mount) = conf.mount().map(|mount| mount.display().to_string()) {
            warnings.push(format!("the files in {mount}/conf take precedence over those in $ROCKETMQ_HOME/conf"));
            // Point ROCKETMQ_HOME to the mount, because the default paths of the ACL files and of the Proxy's
            // certificate are derived from that variable.
            host_env = with_variable(host_env, "ROCKETMQ_HOME", mount);
        }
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
        Some(mount) => with_variable(host_env, "ROCKETMQ_HOME", mount.display().to_string()),
        None => host_env,
    })
}
