//! Tests of the configuration that Java's start commands load from their arguments, environment variables and files.
//! The host is simulated.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use mqcontainer_config::JavaServer::{Broker, Container, Controller, NameServer, Proxy};
use mqcontainer_config::{Config, HostEnv, JavaServer};
use mqcontainer_env::TlsMode;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::arguments::{self, Arguments, BROKER_WITH_PROXY, CONFIG, NAMESRV, PROXY_CONFIG};
use super::boot_lines::BootLines;
use super::conf_dir::Directories;
use super::plan::{Machine, Plan};

/// The file that comes with the installation in `ROCKETMQ_HOME`.
const STOCK_CONF: &str = "/home/rocketmq-5.5.0/conf/broker.conf";
/// A file that a deployment still mounts into the directory of an earlier image version.
const MOUNTED_CONF: &str = "/home/rocketmq-5.3.1/conf/broker.conf";
const NAMESRV_ADDR: (&str, &str) = ("NAMESRV_ADDR", "env:1");
/// Not a variable: stands for the home directory in the user's passwd entry, which is missing by default.
const PASSWD_HOME: &str = "passwd";

/// Files as (path, content), or environment variables as (name, value).
type Pairs<'a> = &'a [(&'a str, &'a str)];

/// A simulated file system, which maps the path of each file to its content.
impl Directories for BTreeMap<PathBuf, String> {
    fn exists(&self, path: &Path) -> bool {
        self.keys().any(|file| file.starts_with(path))
    }

    fn list(&self, dir: &Path) -> Vec<PathBuf> {
        let children = self.keys().filter_map(|file| file.ancestors().find(|path| path.parent() == Some(dir)));
        let mut children: Vec<PathBuf> = children.map(Path::to_owned).collect();
        children.dedup();
        children
    }

    fn is_shared_dir(&self, _dir: &Path) -> bool {
        false
    }

    fn is_same_dir(&self, one: &Path, other: &Path) -> bool {
        one == other
    }
}

/// Splits a command line into arguments. A `+` stands for a space within an argument.
fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(|word| word.replace('+', " ")).collect()
}

/// Loads the configuration as the command `line` would in the working directory `/home/rocketmq-5.5.0/bin`. Returns it
/// with the command's warnings, or the error. In `vars`, an empty value removes a variable.
fn try_load(server: JavaServer, line: &str, files: Pairs<'_>, vars: Pairs<'_>) -> Result<(Config, String), String> {
    let files: BTreeMap<PathBuf, String> = files.iter().map(|(path, text)| (path.into(), (*text).into())).collect();
    let vars = [("HOME", "/home"), ("ROCKETMQ_HOME", "/home/rocketmq-5.5.0")].iter().chain(vars);
    let mut vars: BTreeMap<String, String> = vars.map(|(name, value)| ((*name).into(), (*value).into())).collect();
    vars.retain(|_, value| !value.is_empty());
    let machine = Machine { host_name: "host-1".into(), passwd_home: vars.remove(PASSWD_HOME) };
    let contents = files.clone();
    let host_env = HostEnv {
        read: Box::new(move |path| Ok(contents.get(path).ok_or(io::ErrorKind::NotFound)?.clone().into_bytes())),
        var: Box::new(move |name| vars.get(name).cloned()),
        local_address: Ipv4Addr::new(10, 0, 0, 7).into(),
        current_dir: "/home/rocketmq-5.5.0/bin".into(),
        cores: 2,
    };
    let words = words(line);
    let arguments = Arguments::parse(arguments::flags(server, &words), &words).map_err(|error| error.to_string())?;
    let plan = Plan::new(server, &arguments, host_env, machine, &files).map_err(|error| error.to_string())?;
    let (config, _) = Config::load_java(&plan.options, &plan.host_env).map_err(|errors| errors.to_string())?;
    assert_eq!(config.reload(&plan.host_env).as_ref(), Some(&config));
    Ok((config, plan.warnings.join("\n")))
}

fn load(server: JavaServer, line: &str, files: Pairs<'_>, vars: Pairs<'_>) -> Config {
    try_load(server, line, files, vars).unwrap().0
}

#[test]
fn options_accept_the_syntax_of_apache_commons_cli() {
    let parse = |line: &str| Arguments::parse(BROKER_WITH_PROXY, &words(line));
    for line in ["-c f", "-c=f", "-cf", "--configFile f", "--configFile=f", "-configFile f", "--conf f", "-c \"f\""] {
        assert_eq!(parse(line).unwrap().value(CONFIG), Some("f"), "{line}");
    }
    let arguments = parse("a=b -pc p -n first & -n second -- -x").unwrap();
    assert_eq!((arguments.value(PROXY_CONFIG), arguments.value(NAMESRV)), (Some("p"), Some("first")));
    assert_eq!(arguments.positional, ["a=b", "&", "-x"]);
    for unknown in ["-x", "--print", "-p=1", "-é", "--=", "-Dx=1"] {
        assert_eq!(parse(unknown), Err(arguments::Error::Unknown(unknown.into())));
    }
    for incomplete in ["-c", "-c -n a:1"] {
        assert_eq!(parse(incomplete), Err(arguments::Error::MissingValue("-c".into())));
    }
    assert!(try_load(Broker, "-pc f", &[], &[]).is_err(), "only --enable-proxy allows the Proxy's options");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(43), ..ProptestConfig::default() })]

    #[test]
    fn parsed_values_are_substrings_of_the_arguments(words in prop::collection::vec("-{0,2}[cnpmbé=\"]{0,4}", 0..5)) {
        if let Ok(Arguments { options, positional }) = Arguments::parse(BROKER_WITH_PROXY, &words) {
            prop_assert!(options.len() + positional.len() <= words.len());
            for value in options.iter().map(|(_, value)| value).chain(&positional) {
                prop_assert!(words.iter().any(|word| word.contains(value)));
            }
        }
    }
}

#[test]
fn name_servers_come_from_the_option_then_the_file_then_the_environment() {
    let property = ("JAVA_OPT", "-Drocketmq.namesrv.addr=property:1");
    let files = [("/with", "namesrvAddr=file:1"), ("/without", ""), ("/p.json", r#"{"namesrvAddr": "json:1"}"#)];
    let addresses = |server, line, vars| load(server, line, &files, vars).container.namesrv_addrs;
    let both_vars = [NAMESRV_ADDR, property];
    for server in [Broker, Container] {
        assert_eq!(addresses(server, "-c /with -n a:1;b:2", &both_vars), ["a:1", "b:2"]);
        assert_eq!(addresses(server, "-c /with", &both_vars), ["file:1"]);
        assert_eq!(addresses(server, "-c /without", &both_vars), ["property:1"]);
        assert_eq!(addresses(server, "-c /without", &[NAMESRV_ADDR]), ["env:1"]);
    }
    assert_eq!(addresses(Broker, "--enable-proxy -c /with -pc /p.json -n a:1", &both_vars), ["a:1"]);
    assert_eq!(addresses(Broker, "--enable-proxy -c /with -pc /p.json", &both_vars), ["json:1"]);
    assert_eq!(addresses(Broker, "--enable-proxy -c /with", &[NAMESRV_ADDR]), ["env:1"]);
    assert_eq!(addresses(Broker, "--enable-proxy -c /with", &[]), ["file:1"]);
    assert_eq!(load(Proxy, "-pc /p.json -n a:1", &files, &both_vars).proxy.unwrap().namesrv_addrs, ["a:1"]);
}

#[test]
fn the_start_command_decides_which_server_a_file_configures() {
    let files = [("/f", "listenPort=7000"), ("/t", "[namesrv]\n")];
    assert_eq!(load(NameServer, "-c /f", &files, &[]).namesrv.unwrap().port, 7000);
    assert_eq!(load(Broker, "-c /f", &files, &[]).brokers[0].ports.main, 7000);
    assert_eq!(load(Container, "-c /f", &files, &[]).container.ports.main, 7000);
    assert!(try_load(Broker, "-c /t", &files, &[]).unwrap_err().contains(r#"start it with "mqcontainer -c /t""#));
}

#[test]
fn default_conf_files_are_read_only_when_a_proxy_runs() {
    let json = ("/home/rocketmq-5.5.0/conf/rmq-proxy.json", r#"{"grpcServerPort": 7001}"#);
    let other_json = ("/other/conf/rmq-proxy.json", r#"{"grpcServerPort": 7002, "proxyMode": "local"}"#);
    let files = [(STOCK_CONF, "brokerName=stock"), json, other_json, ("/b", "brokerName=given")];
    let without_proxy = load(Broker, "", &files, &[]).brokers.remove(0);
    let conf_file = without_proxy.origin;
    assert_eq!((&*without_proxy.identity.name, conf_file), ("host-1", None));

    // Returns the gRPC port and the name of the broker, which is empty if the process runs no broker.
    let port_and_broker = |server, line, files, var| {
        let config = load(server, line, files, &[NAMESRV_ADDR, var]);
        (config.proxy.unwrap().grpc_port, config.brokers.iter().map(|it| &*it.identity.name).collect::<String>())
    };
    let no_var = ("", "");
    assert_eq!(port_and_broker(Proxy, "", &files, no_var), (7001, String::new()));
    assert_eq!(port_and_broker(Proxy, "-pm local", &files, no_var), (7001, "stock".into()));
    assert_eq!(port_and_broker(Proxy, "-pm Local -bc /b", &files, no_var), (7001, "given".into()));
    assert_eq!(port_and_broker(Broker, "--enable-proxy", &files, no_var), (7001, "stock".into()));
    assert_eq!(port_and_broker(Broker, "--enable-proxy", &[], no_var), (8081, "broker-a".into()));
    assert_eq!(port_and_broker(Proxy, "", &files, ("RMQ_PROXY_HOME", "/other")), (7002, "stock".into()));
    let property = ("JAVA_OPT", "-Dcom.rocketmq.proxy.configPath=/other/conf/rmq-proxy.json");
    assert_eq!(port_and_broker(Proxy, "-pm cluster", &files, property), (7002, String::new()));
}

#[test]
fn files_mounted_under_another_version_take_precedence() {
    let broker_name = |line: &str, files: Pairs<'_>| {
        try_load(Broker, line, files, &[NAMESRV_ADDR]).map(|(mut config, _)| config.brokers.remove(0).identity.name)
    };
    let (stock, mounted) = ((STOCK_CONF, "brokerName=stock"), (MOUNTED_CONF, "brokerName=mounted"));
    for line in ["--enable-proxy", "-c ../conf/broker.conf", &format!("-c {STOCK_CONF}"), &format!("-c {MOUNTED_CONF}")]
    {
        assert_eq!(broker_name(line, &[stock, mounted]).unwrap(), "mounted", "{line}");
        assert_eq!(broker_name(line, &[stock]).unwrap(), "stock", "{line}");
    }
    // A directory with its own `bin` is a separate installation, not a mount, so its files are ignored.
    let installation = ("/home/rocketmq-5.3.1/bin/mqbroker", "");
    assert_eq!(broker_name("--enable-proxy", &[stock, mounted, installation]).unwrap(), "stock");
    assert_eq!(
        broker_name("--enable-proxy", &[stock, ("/home/rocketmq-tools/conf/broker.conf", "")]).unwrap(),
        "stock"
    );
    assert!(broker_name("-c ../conf/missing.conf", &[stock, mounted]).unwrap_err().contains("missing.conf"));
    let second = ("/home/rocketmq-4.9.4/conf/broker.conf", "");
    assert!(broker_name("--enable-proxy", &[stock, mounted, second]).unwrap_err().contains("keep only one"));

    let config = load(Broker, "--enable-proxy", &[mounted], &[NAMESRV_ADDR]);
    assert_eq!(config.brokers[0].effective()["acl.file"], "/home/rocketmq-5.3.1/conf/plain_acl.yml");
}

#[test]
fn system_properties_apply_and_heap_options_are_ignored() {
    let vars = [
        ("JAVA_OPT", "-Xms2g -Duser.home=/first -Dtls.server.mode=enforcing -Drocketmq.home.dir=/opt/mq"),
        (
            "JAVA_OPT_EXT",
            "-server -Duser.home=/opt -Drocketmq.broker.diskSpaceWarningLevelRatio=0.88 -Dfile.encoding=x \
             -Dtls.client.authServer=false",
        ),
    ];
    let (config, warnings) = try_load(Broker, "", &[], &vars).unwrap();
    assert_eq!(config.brokers[0].store.root, Path::new("/opt/store"));
    assert_eq!(config.brokers[0].effective()["diskSpaceWarningLevelRatio"], "88");
    assert_eq!((config.tls.mode, config.container.home), (TlsMode::Enforcing, Some("/opt/mq".into())));
    assert_eq!(warnings, "");
}

#[test]
fn the_zone_comes_from_the_option_or_else_from_the_variable() {
    let zone = |vars: &[(&str, &str)]| try_load(Broker, "", &[], vars).unwrap().0.brokers[0].zone().map(str::to_owned);
    assert_eq!(zone(&[]), None);
    assert_eq!(zone(&[("ROCKETMQ_ZONE", "east")]).as_deref(), Some("east"));
    assert_eq!(zone(&[("ROCKETMQ_ZONE", "east"), ("JAVA_OPT_EXT", "-Drocketmq.zone=west")]).as_deref(), Some("west"));
}

#[test]
fn ignored_input_is_reported_without_its_value() {
    let vars = [("JAVA_OPT", "-Drocketmq.log.root=hidden")];
    let (config, warnings) = try_load(Broker, "autoCreateTopicEnable=false", &[], &vars).unwrap();
    assert_eq!(config.brokers[0].effective()["autoCreateTopicEnable"], "true");
    assert!(warnings.contains("-Drocketmq.log.root is ignored") && warnings.contains("autoCreateTopicEnable"));
    assert!(!warnings.contains("hidden") && !warnings.contains("false"), "{warnings}");
}

#[test]
fn only_the_ports_that_java_opens_are_opened_unless_metrics_are_enabled() {
    for server in [NameServer, Broker, Proxy, Controller, Container] {
        let config = load(server, "", &[], &[NAMESRV_ADDR]);
        assert_eq!((config.http, config.container.ports.are_enabled()), (None, server == Container), "{server:?}");
    }
    let http_address =
        |server, line, text, vars| load(server, line, &[("/f", text)], vars).http.unwrap().listen.to_string();
    assert_eq!(http_address(Broker, "-c /f", "metricsExporterType=PROM", &[]), "0.0.0.0:5557");
    assert_eq!(http_address(Broker, "-c /f", "metricsExporterType=PROM\nbindAddress=::1", &[]), "[::1]:5557");
    let json =
        r#"{"metricsExporterType": "PROM", "metricsPromExporterPort": 7, "metricsPromExporterHost": "localhost"}"#;
    assert_eq!(http_address(Proxy, "-pc /f", json, &[NAMESRV_ADDR]), "127.0.0.1:7");
    assert_eq!(http_address(NameServer, "", "", &[("MQCONTAINER_HTTP_LISTEN", "0.0.0.0:8")]), "0.0.0.0:8");
    let vars = [("MQCONTAINER_HTTP_LISTEN", "127.0.0.1:8"), ("MQCONTAINER_HTTP_HOST_NAMES", "a.example;b")];
    assert_eq!(load(NameServer, "", &[], &vars).http.unwrap().host_names, ["a.example", "b"]);
}

#[test]
fn boot_success_lines_are_printed_once_after_their_broker_has_started() {
    let config = load(Broker, "--enable-proxy -n a:1;b:2", &[], &[]);
    let (mut lines, running) = (BootLines::new(Proxy, &config), [&config.brokers[0].identity]);
    assert_eq!(lines.take_due(&[], 0), "");
    assert_eq!(
        lines.take_due(&running, 0),
        "The broker[broker-a, 10.0.0.7:10911] boot success. serializeType=JSON and name server is a:1;b:2\n\
         Thu Jan 01 00:00:00 UTC 1970 rocketmq-proxy startup successfully\n"
    );
    assert_eq!(lines.take_due(&[], 1) + &lines.take_due(&running, 2), "", "a restart must not repeat the lines");

    let config = load(NameServer, "-c /f", &[("/f", "enableControllerInNamesrv=true")], &[]);
    assert_eq!(
        BootLines::new(NameServer, &config).take_due(&[], 0),
        "The Name Server boot success. serializeType=JSON, address 0.0.0.0:9876\n\
         The ControllerManager boot success. serializeType=JSON\n"
    );
}

#[test]
fn one_argument_may_hold_several_options() {
    let files = [("/f", "listenPort=7000"), ("/a - b/f", "listenPort=7000")];
    for line in
        ["-n+a:1+-c+/f", "-n a:1+-c+/f", "+-c=/f++-n=a:1", "-n+a:1 -c /a+-+b/f", "--enable-proxy+-n+a:1+-c+/f+x=y"]
    {
        let config = load(Broker, line, &files, &[]);
        assert_eq!((config.brokers[0].ports.main, config.container.namesrv_addrs), (7000, vec!["a:1".to_owned()]));
        assert_eq!(config.proxy.is_some(), line.contains("proxy"), "{line}");
    }
}

#[test]
fn the_proxy_home_comes_from_its_variable_and_then_from_its_property() {
    let files = [
        (STOCK_CONF, "brokerName=stock"),
        ("/a/conf/broker.conf", "brokerName=a"),
        ("/b/conf/broker.conf", "brokerName=b"),
    ];
    let broker_name = |variable| {
        let vars = [NAMESRV_ADDR, ("RMQ_PROXY_HOME", variable), ("JAVA_OPT", "-DRMQ_PROXY_HOME=/b")];
        load(Proxy, "-pm local", &files, &vars).brokers.remove(0).identity.name
    };
    assert_eq!(["/a", ""].map(broker_name), ["a", "b"]);
}

#[test]
fn jvm_options_for_tls_and_paths_either_apply_or_are_reported() {
    let warnings = |name: &str| try_load(Broker, "", &[], &[("JAVA_OPT", &format!("-D{name}=hidden"))]).unwrap().1;
    for name in ["rocketmq.acl.plain.file", "rocketmq.home.dir", "rocketmq.broker.multiPathSplitter", "user.home"] {
        assert_eq!(warnings(name), "");
    }
    for name in [
        "rocketmq.client.keyFile",
        "javax.net.ssl.trustStore",
        "jdk.tls.server.protocols",
        "rmq.logback.configurationFile",
        "brokerLogDir",
        "user.dir",
    ] {
        assert!(warnings(name).starts_with(&format!("-D{name} is ignored")), "{name}");
    }
}

/// A kind of server, with a file in its default data directory.
const SERVERS_WITH_DATA: [(JavaServer, &str); 4] = [
    (Broker, "store/checkpoint"),
    (Container, "store/commitlog/00000000000000000000"),
    (NameServer, "namesrv/kvConfig.json"),
    (Controller, "DLedgerController/controller-n0/log"),
];

/// Returns the home directory below which the server keeps its data, and the warnings. The user's passwd entry has
/// `/root`, and `/f` is the server's file.
fn data_home(server: JavaServer, keys: &str, data_files: &[String], vars: Pairs<'_>) -> (String, String) {
    let files: Vec<_> = data_files.iter().map(|file| (file.as_str(), "")).chain([("/f", keys)]).collect();
    let vars = [&[(PASSWD_HOME, "/root")], vars].concat();
    let keys = if server == Container { "-c /f -b /b" } else { "-c /f" };
    let (config, warnings) = try_load(server, keys, &[&files[..], &[("/b", "brokerName=b")]].concat(), &vars).unwrap();
    let dir = match server {
        NameServer => Path::new(&config.namesrv.unwrap().effective()["kvConfigPath"]).parent().unwrap().to_owned(),
        Controller => config.controller.unwrap().effective()["controllerStorePath"].clone().into(),
        _ => config.brokers[0].store.root.clone(),
    };
    (dir.parent().unwrap().display().to_string(), warnings)
}

#[test]
fn the_home_directory_comes_from_the_option_then_the_passwd_entry_then_the_variable() {
    for (server, _) in SERVERS_WITH_DATA {
        let home = |vars: Pairs<'_>| data_home(server, "", &[], vars).0;
        assert_eq!(home(&[("JAVA_TOOL_OPTIONS", "-Duser.home=/opt")]), "/opt");
        assert_eq!([home(&[]), home(&[("HOME", "")])], ["/root"; 2]);
        assert_eq!(home(&[(PASSWD_HOME, "")]), "/home");
        assert!(data_home(server, "", &[], &[]).1.contains("-Duser.home=/home"), "a volume may be mounted in HOME");
        assert_eq!(data_home(server, "", &[], &[("HOME", "/root")]).1, "");
    }
}

#[test]
fn data_below_home_or_the_working_directory_stays_in_use() {
    for (server, file) in SERVERS_WITH_DATA {
        let dir = file.split('/').next().unwrap();
        for (variable, former) in [("/home", "/home"), ("", "/home/rocketmq-5.5.0/bin")] {
            let with_data_in = |homes: &[&str]| {
                let files: Vec<_> = homes.iter().map(|home| format!("{home}/{file}")).collect();
                data_home(server, "", &files, &[("HOME", variable)])
            };
            assert_eq!(with_data_in(&["/root"]), ("/root".to_owned(), String::new()));
            assert_eq!(with_data_in(&[former]).0, former);
            let (home, warning) = with_data_in(&[former, "/root"]);
            assert_eq!(home, former);
            assert!(warning.contains(&format!("data in /root/{dir}")), "{warning}");
            assert!(warning.contains(&format!("uses {former}/{dir}")), "{warning}");
        }
    }
}

#[test]
fn only_a_servers_own_data_keeps_the_former_home_directory() {
    let files = ["store/lock", "store/other-broker/checkpoint", "DLedgerController/controller-n0/log"];
    let files = files.map(|file| format!("/home/{file}"));
    assert_eq!([Broker, NameServer].map(|server| data_home(server, "", &files, &[]).0), ["/root"; 2]);
    assert_eq!(data_home(NameServer, "enableControllerInNamesrv=true", &files, &[]).0, "/home");

    let files = ["/home/store/checkpoint".to_owned()];
    assert_eq!(data_home(Broker, "storePathRootDir=/data/a", &files, &[]), ("/data".to_owned(), String::new()));
    // Release 0.1.0 read the option only from the first of these variables.
    let homes =
        ["JAVA_OPT", "JAVA_TOOL_OPTIONS"].map(|it| data_home(Broker, "", &files, &[(it, "-Duser.home=/opt")]).0);
    assert_eq!(homes, ["/opt", "/home"]);
}
