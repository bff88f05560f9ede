//! Chooses the home directory, below which a server keeps its logs and, unless configured otherwise, its data.
//!
//! Java's home directory is the property `user.home`, which the JVM takes from the passwd entry and not from HOME.
//! Release 0.1.0 used HOME, or the working directory if HOME was not set. That is the *former* home directory, and a
//! server that has data there keeps it, because it would otherwise start empty.

use std::path::Path;

use mqcontainer_config::{Config, DefaultDataDir, HostEnv, JavaOptions};

use super::conf_dir::Directories;

const USER_HOME: &str = "user.home";

/// The variables in which release 0.1.0 looked for `-Duser.home`.
const FORMER_OPTION_VARIABLES: [&str; 2] = ["JAVA_OPT", "JAVA_OPT_EXT"];

/// Returns `host_env` with HOME set to the home directory of the server that `options` describes.
pub(super) fn choose(
    options: &JavaOptions,
    host_env: HostEnv,
    passwd_home: Option<String>,
    directories: &dyn Directories,
    warnings: &mut Vec<String>,
) -> HostEnv {
    let java_home = host_env.system_property(USER_HOME).or(passwd_home);
    let host_env = with_former_home(host_env);
    let former_home = host_env.current_dir.join(host_env.home());
    let Some(java_home) = java_home.filter(|home| host_env.current_dir.join(home) != former_home) else {
        return host_env;
    };
    // The errors of an invalid configuration are reported when the server loads it.
    let data_dirs = Config::load_java(options, &host_env).map(|(config, _)| config.default_data_dirs(&host_env));
    let data_dirs = data_dirs.unwrap_or_default();
    let homes = Homes { former: &former_home, java: &host_env.current_dir.join(&java_home), directories };
    if data_dirs.iter().any(|dir| homes.holds_data(homes.former, dir)) {
        warnings.extend(data_dirs.iter().filter_map(|dir| homes.former_home_warning(dir)));
        return host_env;
    }
    if (host_env.var)("HOME").is_some() {
        warnings.extend(data_dirs.iter().filter_map(|dir| homes.new_dir_warning(dir)));
    }
    host_env.with_variable("HOME", java_home)
}

fn with_former_home(host_env: HostEnv) -> HostEnv {
    let properties = host_env.system_properties().into_iter();
    let option = properties.rev().find(|it| it.name == USER_HOME && FORMER_OPTION_VARIABLES.contains(&it.variable));
    match option.filter(|option| !option.value.is_empty()) {
        Some(option) => host_env.with_variable("HOME", option.value),
        None => host_env,
    }
}

/// The two candidates, as absolute paths that differ.
struct Homes<'a> {
    former: &'a Path,
    java: &'a Path,
    directories: &'a dyn Directories,
}

impl Homes<'_> {
    fn holds_data(&self, home: &Path, dir: &DefaultDataDir) -> bool {
        let entries = self.directories.list(&home.join(&dir.path_below_home));
        entries.iter().filter_map(|entry| entry.file_name()?.to_str()).any(dir.is_data)
    }

    /// Returns the warning for a server that keeps the former home directory.
    fn former_home_warning(&self, dir: &DefaultDataDir) -> Option<String> {
        let [used, javas] = [self.former, self.java].map(|home| home.join(&dir.path_below_home));
        if self.directories.is_same_dir(&used, &javas) {
            return None;
        }
        let [used, javas, former] = [used.display(), javas.display(), self.former.display()];
        let remedy = format!("to keep it that way without this warning, add -Duser.home={former} to JAVA_OPT_EXT");
        Some(if self.holds_data(self.java, dir) {
            format!(
                "the data in {javas}, which Java would open, is not used: this server also has data in {former}, \
                 where release 0.1.0 kept it, and so uses {used}; {remedy}"
            )
        } else {
            format!(
                "this server has data in {former}, where release 0.1.0 kept it, and so uses {used} although Java \
                 would use {javas}; {remedy}"
            )
        })
    }

    /// Returns a warning if the server starts empty outside HOME, where its operator may have mounted a volume.
    fn new_dir_warning(&self, dir: &DefaultDataDir) -> Option<String> {
        let [unused, used] = [self.former, self.java].map(|home| home.join(&dir.path_below_home));
        let is_expected = self.holds_data(self.java, dir) || self.directories.is_same_dir(self.former, self.java);
        (!is_expected).then(|| {
            format!(
                "new data is stored in {}, as in Java, and not in {}; if your volume is mounted there, add \
                 -Duser.home={} to JAVA_OPT_EXT",
                used.display(),
                unused.display(),
                self.former.display()
            )
        })
    }
}
