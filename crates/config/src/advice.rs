//! The commands that messages advise an operator to run. No message spells one itself, so that a test can parse them all.
//!
//! Advice is pasted in other places than where it was printed. Each command therefore names the broker and replica that it
//! means, and repeats the options by which this process has found its cluster or its host. A word in capitals is a choice
//! that only the operator can make; left as it is, it makes the command fail.

use std::fmt::{self, Display};
use std::path::Path;
use std::sync::OnceLock;

use mqcontainer_env::{Disk, shell_word};

/// What a command acts on, which decides the options that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// It has the same effect wherever it is typed, given the cluster's address.
    Cluster,
    /// Like `Cluster`, but it needs the cluster file.
    ClusterFile,
    /// It acts on the files or the container of one host.
    Host,
    /// It needs no configuration.
    Nothing,
}

/// The options of this process that its advice repeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Invocation {
    /// The options that lead to the cluster. A server gets them from `set_server_options`.
    pub cluster_options: Vec<String>,
    /// The value of `--cluster`, which selects one of the clusters at those NameServers.
    pub cluster_name: Option<String>,
    /// The configuration file.
    pub file: Option<String>,
}

/// The advised commands that take `--cluster`.
const ONE_CLUSTER_COMMANDS: [&str; 8] = ["broker", "topic", "read", "trace", "group", "dlq", "user", "definitions"];

static INVOCATION: OnceLock<Invocation> = OnceLock::new();
static HOST: OnceLock<String> = OnceLock::new();
static SERVER_OPTIONS: OnceLock<Vec<String>> = OnceLock::new();

impl Invocation {
    /// Returns the invocation of a server. `file` must be absolute, because the operator has another working directory.
    /// It does not exist if the server runs with the built-in configuration.
    #[must_use]
    pub fn of_server(file: &Path, disk: &dyn Disk) -> Invocation {
        Invocation { file: disk.exists(file).then(|| file.to_string_lossy().into_owned()), ..Invocation::default() }
    }

    /// Applies to all advice of this process. Only the first call counts.
    pub fn install(self) {
        INVOCATION.get_or_init(|| self);
    }
}

/// Names the host of a cluster file for which this process acts. Only the first call counts.
pub fn set_host(name: &str) {
    HOST.get_or_init(|| name.to_owned());
}

/// Sets the options that lead to a server's cluster, which are known once its file is loaded. Only the first call counts.
pub fn set_server_options(options: Vec<String>) {
    SERVER_OPTIONS.get_or_init(|| options);
}

/// A command of this program. It is displayed in double quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    scope: Scope,
    /// The words after the program's name. Each `{...}` stands for the next of `values`.
    template: &'static str,
    values: Vec<String>,
    /// The value of `--cluster`, in place of this process's.
    cluster: Option<String>,
}

/// Defines a constructor for each command together with its entry in `Advice::all`, so that none escapes the test.
macro_rules! commands {
    ($($scope:ident $name:ident($($value:ident),*) = $template:literal;)*) => {
        impl Advice {
            $(
                #[doc = concat!("`mqcontainer ", $template, "`")]
                #[must_use]
                pub fn $name($($value: impl Display),*) -> Advice {
                    let values = vec![$($value.to_string()),*];
                    Advice { scope: Scope::$scope, template: $template, values, cluster: None }
                }
            )*

            /// Returns every command. `sample` supplies a value for the name of each parameter.
            pub fn all(sample: impl Fn(&str) -> String) -> Vec<Advice> {
                vec![$(Advice::$name($(sample(stringify!($value))),*)),*]
            }
        }
    };
}

commands! {
    Cluster status() = "status";
    Cluster await_health() = "status --wait 10m";
    Cluster doctor() = "doctor";
    Cluster end_maintenance_at(address) = "maintenance off --container {address}";
    Cluster end_maintenance_of(host) = "maintenance off --host {host}";
    Cluster end_maintenance_of_host_at(host, address) = "maintenance off --host {host} --container {address}";
    Cluster reload_at(address) = "reload --container {address}";
    Cluster reload_host_at(host, address) = "reload --host {host} --container {address}";
    Cluster begin_maintenance() = "maintenance on --until-restart --host HOST";

    Cluster show_broker(name) = "broker show {name}";
    Cluster show_broker_at(name, controller) = "broker show {name} --controller {controller}";
    Cluster elect(name) = "broker elect {name} --id ID";
    Cluster elect_at(name, address) = "broker elect {name} {address}";
    Cluster rebalance() = "broker rebalance";
    Cluster drain(name) = "broker drain {name}";
    Cluster resume(name) = "broker resume {name}";
    Cluster verify(name) = "broker verify {name}";
    Cluster clear_findings(name) = "broker clear-findings {name}";
    Cluster give_up_replicas(name, address) = "broker give-up {name} --replica {address}";
    Cluster give_up_transactions(name, group) = "broker give-up {name} --producer-group {group}";
    Cluster resync(name, address) = "broker resync {name} --replica {address}";
    Cluster keep_log(name) = "broker resync {name} --keep ADDRESS";
    Cluster keep_log_at(name, address) = "broker resync {name} --keep {address}";
    Cluster start_afresh(name) = "broker start-afresh {name}";
    Cluster forget_broker(name) = "broker forget {name}";
    Cluster forget_broker_at(name, controller) = "broker forget {name} --all --controller {controller}";
    Cluster forget_replica(name, id) = "broker forget {name} --id {id}";
    Cluster forget_replica_at(name, id, controller) = "broker forget {name} --id {id} --controller {controller}";
    Cluster forget_host(address) = "broker forget-host {address}";

    Cluster create_topic(topic) = "topic create {topic}";
    Cluster set_topic_type(topic, kind) = "topic update {topic} --type {kind}";
    Cluster make_read_only(topic, broker) = "topic update {topic} --broker {broker} --permission read";
    Cluster set_retention(topic) = "topic update {topic} --retention DURATION";
    Cluster purge_older(topic) = "topic purge {topic} --before DURATION";
    Cluster send(topic) = "send {topic} hello";
    Cluster read(topic) = "read {topic}";
    Cluster trace(topic, id) = "trace {topic} --id {id}";

    Cluster create_group(group) = "group create {group}";
    Cluster delete_group(group) = "group delete {group}";
    Cluster show_group(group) = "group show {group}";
    Cluster resume_group(group) = "group resume {group}";
    Cluster rewind_group(time) = "group reset GROUP --rewind-only --to {time}";
    Cluster skip_topic(group, topic) = "group reset {group} --topic {topic} --to last";
    Cluster forget_topic(group, topic) = "group forget-topic {group} {topic}";
    Cluster list_dead_letters() = "dlq list";
    Cluster show_dead_letters(group) = "dlq show {group}";
    Cluster resend_dead_letters(group) = "dlq resend {group}";

    Cluster apply_definitions() = "definitions apply FILE";
    Cluster copy_definitions() = "definitions copy --to NAME";
    Cluster create_user(user) = "user create {user}";
    Cluster delete_user(user) = "user delete {user}";

    Host end_maintenance() = "maintenance off";
    Host mark_restored(broker) = "restore --in-place --broker {broker}";
    Host rename_store(broker) = "restore --in-place --rename --broker {broker}";
    Host back_up_copy(path) = "backup DIR --broker NAME --store {path}";
    Host promote_standby() = "standby promote";
    Host list_archives() = "archive list";
    Host list_archive(broker) = "archive list --broker {broker}";
    Host verify_archives() = "archive verify";
    Host verify_archive(broker) = "archive verify --broker {broker}";

    Nothing run(path) = "-c {path}";
    Nothing run_host(path, host) = "run -c {path} --host {host}";
    Nothing print_built_in() = "check --built-in";
    Nothing doctor_with_file() = "doctor -c FILE";
    ClusterFile reload_host(host) = "reload --host {host}";
    ClusterFile switch_sites() = "standby switch --to HOSTS";
    ClusterFile restart_hosts() = "reload --all --restart";
    Nothing secure() = "secure";
    Nothing migrate_acl() = "acl migrate FILE";
    Nothing acl_help() = "acl --help";
    Nothing user_help() = "user --help";
}

impl Advice {
    /// Selects one of several clusters, for advice from a report that covers them all.
    #[must_use]
    pub fn in_cluster(self, cluster: Option<&str>) -> Advice {
        Advice { cluster: cluster.map(str::to_owned), ..self }
    }

    /// Returns the text for a host that is not this process's, whose file is therefore unknown. `host` is its name in a
    /// cluster file.
    #[must_use]
    pub fn on_other_host(&self, host: Option<&str>) -> String {
        let invocation = Invocation { file: Some("FILE".to_owned()), ..Invocation::default() };
        quote(&self.arguments(&invocation, host))
    }

    /// Gives the command this process's options instead of the server's, wherever a server has advised it in `text`.
    #[must_use]
    pub fn complete_in(&self, text: &str) -> String {
        let plain = quote(&self.arguments(&Invocation::default(), None));
        let command = plain.trim_end_matches('"');
        let mut parts = text.split(command);
        let mut completed = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            completed += &match part.split_once('"') {
                Some((options, rest)) if options.is_empty() || options.starts_with(" -") => format!("{self}{rest}"),
                _ => format!("{command}{part}"),
            };
        }
        completed
    }

    /// Returns the words after the program's name.
    #[must_use]
    pub fn arguments(&self, invocation: &Invocation, host: Option<&str>) -> Vec<String> {
        let mut values = self.values.iter().cloned();
        let (mut words, mut operands) = (Vec::<String>::new(), Vec::new());
        for word in self.template.split(' ') {
            let Some(value) = word.starts_with('{').then(|| values.next()).flatten() else {
                words.push(word.to_owned());
                continue;
            };
            // A name may start with a hyphen, and must not be taken for an option.
            match words.last_mut() {
                Some(option) if value.starts_with('-') && option.starts_with('-') => *option += &format!("={value}"),
                _ if value.starts_with('-') => operands.push(value),
                _ => words.push(value),
            }
        }
        if self.template.split(' ').next().is_some_and(|command| ONE_CLUSTER_COMMANDS.contains(&command)) {
            let cluster = self.cluster.as_ref().or(invocation.cluster_name.as_ref());
            words.extend(cluster.map(|name| format!("--cluster={name}")));
        }
        match self.scope {
            Scope::Cluster => words.extend_from_slice(&invocation.cluster_options),
            Scope::ClusterFile => {
                if !invocation.cluster_options.iter().any(|option| option == "-c") {
                    words.extend(["-c", invocation.file.as_deref().unwrap_or("FILE")].map(str::to_owned));
                }
                words.extend_from_slice(&invocation.cluster_options);
            }
            Scope::Host => {
                words.extend(invocation.file.iter().flat_map(|file| ["-c", file]).map(str::to_owned));
                words.extend(host.into_iter().flat_map(|host| ["--host", host]).map(str::to_owned));
            }
            Scope::Nothing => {}
        }
        if !operands.is_empty() {
            words.push("--".to_owned());
        }
        words.append(&mut operands);
        words
    }
}

fn quote(arguments: &[String]) -> String {
    format!("\"mqcontainer {}\"", Vec::from_iter(arguments.iter().map(|word| shell_word(word))).join(" "))
}

impl Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut invocation = INVOCATION.get().cloned().unwrap_or_default();
        invocation.cluster_options.extend(SERVER_OPTIONS.get().into_iter().flatten().cloned());
        f.write_str(&quote(&self.arguments(&invocation, HOST.get().map(String::as_str))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_repeats_the_options_of_its_scope() {
        let invocation = Invocation {
            cluster_options: ["-n", "a:1;b:1"].map(String::from).into(),
            cluster_name: None,
            file: Some("/my file".into()),
        };
        let text = |advice: Advice| quote(&advice.arguments(&invocation, Some("b")));
        assert_eq!(text(Advice::forget_replica("a", 2)), r#""mqcontainer broker forget a --id 2 -n 'a:1;b:1'""#);
        assert_eq!(text(Advice::end_maintenance()), r#""mqcontainer maintenance off -c '/my file' --host b""#);
        assert_eq!(text(Advice::secure()), r#""mqcontainer secure""#);
        assert_eq!(Advice::list_archives().on_other_host(Some("c")), r#""mqcontainer archive list -c FILE --host c""#);
    }

    #[test]
    fn a_command_replaces_the_options_of_a_server() {
        let complete = |text| Advice::resync("a", "h:1").complete_in(text);
        let own = r#"run "mqcontainer broker resync a --replica h:1" now"#;
        assert_eq!(complete(r#"run "mqcontainer broker resync a --replica h:1 --namesrv 'x:1;y:1'" now"#), own);
        assert_eq!(complete(own), own);
        let other = r#"run "mqcontainer broker resync a --replica h:12 -c f" now"#;
        assert_eq!(complete(other), other);
    }

    #[test]
    fn a_name_stays_one_operand() {
        assert_eq!(Advice::show_group("a|reboot").to_string(), r#""mqcontainer group show 'a|reboot'""#);
        assert_eq!(
            Advice::skip_topic("--yes", "-t").to_string(),
            r#""mqcontainer group reset --topic=-t --to last -- --yes""#
        );
    }
}
