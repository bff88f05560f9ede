//! Tests of loading Java's `.conf` (properties) files, including the variations that occur in practice and that Java
//! accepts, such as other encodings and misspelled keys.

use std::path::Path;

use mqcontainer_env::testing::repository_file;

use super::{diagnostic_lines, fake_host, load};
use crate::{Config, Warnings, summary};

const BROKER_CONF: &str =
    "brokerClusterName=DefaultCluster\nbrokerName=broker-b\nlistenPort=20911\nbrokerIP1=10.0.0.1\n";

/// Loads `content` as the main configuration file and compares its errors or warnings with `expected`. If it loads
/// without any, the lines of the configuration summary are compared instead.
fn check(content: &[u8], expected: &[&str]) {
    let host_env =
        fake_host(&[("broker-b.conf", BROKER_CONF), ("broker-c.conf", "brokerName=c\n")], &[("HOME", "/home/mq")]);
    let loaded = Config::load(Path::new("x.conf"), content, &host_env);
    let actual = match &loaded {
        Ok((config, warnings)) if warnings.0.is_empty() => summary(config).lines().map(str::to_owned).collect(),
        _ => diagnostic_lines(loaded),
    };
    assert_eq!(actual, expected, "{}", String::from_utf8_lossy(content));
}

const EXPECTED_SUMMARY: [&str; 4] = [
    "registers   nowhere",
    "",
    "BROKER      CLUSTER         ROLE          ADDRESS         FAST   HA     FLUSH  STORE",
    "broker-b-0  DefaultCluster  ASYNC_MASTER  10.0.0.1:20911  20909  20912  sync   /home/mq/store",
];

#[test]
fn the_file_kind_is_detected_from_its_keys() {
    check(BROKER_CONF.as_bytes(), &EXPECTED_SUMMARY);
    // Without `listenPort`, the broker gets 10911, Java's default for a standalone broker.
    let standalone_row = EXPECTED_SUMMARY[3].replace("20911  20909  20912", "10911  10909  10912");
    check(
        BROKER_CONF.replace("listenPort=20911\n", "").as_bytes(),
        &[EXPECTED_SUMMARY[0], EXPECTED_SUMMARY[1], EXPECTED_SUMMARY[2], &standalone_row],
    );
    check(
        b"listenPort=9000\nkvConfigPath=/data/kv.json\n",
        &["namesrv     0.0.0.0:9000", "registers   at 127.0.0.1:9000"],
    );
    check(
        b"listenPort=10811\nnamesrvAddr=10.0.0.1:9876,10.0.0.2:9876\nbrokerConfigPaths=broker-b.conf\n",
        &[
            "container   0.0.0.0:10811 and 10809",
            "registers   at 10.0.0.1:9876 and 10.0.0.2:9876",
            EXPECTED_SUMMARY[1],
            EXPECTED_SUMMARY[2],
            EXPECTED_SUMMARY[3],
        ],
    );
    let (container, broker) =
        ("of a container, which names its brokers in brokerConfigPaths", "of a broker, which has brokerName");
    check(b"brokerConfigPaths=\n", &["x.conf: nothing to run: name the file of a broker in brokerConfigPaths"]);
    let no_kind_matches = format!(
        "x.conf: its keys do not say what it configures; it could be the file {container}, or {broker}, or of a \
         NameServer, which has kvConfigPath, or of a Controller, which has controllerDLegerPeers"
    );
    check(b"listenPort=9876\n", &[no_kind_matches.as_str()]);
    let two_kinds_match =
        format!("x.conf: its keys do not say what it configures; it could be the file {container}, or {broker}");
    check(b"brokerName=a\nbrokerConfigPaths=broker-b.conf\n", &[two_kinds_match.as_str()]);
    // TOML is detected regardless of the file name.
    let toml = "[namesrv]\nlistenPort = 9000\n";
    check(
        toml.as_bytes(),
        &["container   0.0.0.0:10811 and 10809", "namesrv     0.0.0.0:9000", "registers   at 127.0.0.1:9000"],
    );
}

#[test]
fn a_controller_key_in_a_name_server_file_causes_a_warning_only_if_the_controller_is_disabled() {
    let warnings = |is_enabled: bool| {
        let text = format!("kvConfigPath=/kv.json\nconfigStorePath=x.conf\nenableControllerInNamesrv={is_enabled}\n");
        diagnostic_lines(Config::load(Path::new("x.conf"), text.as_bytes(), &fake_host(&[], &[])))
    };
    assert_eq!(warnings(true), [""; 0]);
    assert_eq!(warnings(false), ["warning: x.conf:2: configStorePath: known to Java, not implemented here"]);
}

#[test]
fn a_standalone_broker_file_sets_the_limits_of_the_process() {
    let text = format!(
        "{BROKER_CONF}limits.connections=50\nlimits.inbound_bytes=256MiB\nlimits.partial_bytes=64MiB\n\
         limits.outbound_bytes=128MiB\nlimits.io_threads=2\nlimits.outbox_frames=512\n"
    );
    check(text.as_bytes(), &EXPECTED_SUMMARY);
    let host_env = fake_host(&[], &[("HOME", "/home/mq")]);
    let (config, _) = Config::load(Path::new("x.conf"), text.as_bytes(), &host_env).unwrap();
    assert_eq!((config.container.limits.connections, config.container.limits.io_threads), (50, 2));
}

#[test]
fn an_update_is_partial_if_a_key_is_skipped_but_not_if_it_needs_a_restart() {
    let host_env = fake_host(&[], &[("HOME", "/home/mq")]);
    let (config, _) = Config::load(Path::new("x.conf"), BROKER_CONF.as_bytes(), &host_env).unwrap();
    let is_partial = |text: &str| config.brokers[0].plan_update(text).unwrap().is_partial();
    assert!(!is_partial("traceTopicEnable=true"));
    assert!(is_partial("traceTopicEnable=true\nmisspelled=1"));
}

#[test]
fn encoding_and_line_endings_do_not_matter() {
    let utf16: Vec<u8> = format!("\u{feff}{BROKER_CONF}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [
        format!("\u{feff}{BROKER_CONF}").into_bytes(),
        utf16,
        BROKER_CONF.replace('\n', "\r").into_bytes(),
        BROKER_CONF.replace('\n', "\r\n").into_bytes(),
    ] {
        check(&content, &EXPECTED_SUMMARY);
    }
    let toml = "\u{feff}[namesrv]\r\nlistenPort = 9000\r\n";
    assert_eq!(diagnostic_lines(load(toml, &fake_host(&[], &[]))), [] as [&str; 0]);
}

#[test]
fn the_new_keys_of_5_5_1_are_known_to_java() {
    for key in ["batchDeleteTopicMaxRate", "maxCheckMessageReuseBufferSize"] {
        let warning = format!("warning: x.conf:5: {key}: known to Java, not implemented here");
        check(format!("{BROKER_CONF}{key}=1\n").as_bytes(), &[warning.as_str()]);
    }
    assert!(crate::keys::Section::Proxy.knows("grpcServerPermitKeepAliveTimeMillis"));
}

#[test]
fn input_that_java_tolerates_is_accepted_with_a_warning() {
    let broker_with = |keys: &str| format!("{BROKER_CONF}{keys}\n");
    check(
        broker_with("storePathRootdir=/data").as_bytes(),
        &["warning: x.conf:5: storePathRootdir: Java ignores this key too, did you mean storePathRootDir?"],
    );
    check(
        broker_with("tlsEnable=true").as_bytes(),
        &["warning: x.conf:5: tlsEnable: Java ignores this key too; TLS applies to the whole process, see [tls]"],
    );
    let clamped = "the value is out of range and is clamped to the nearest bound, as in Java";
    for key in ["diskMaxUsedSpaceRatio=99", "registerNameServerPeriod=5000", "maxMessageSize=52428800"] {
        let name = key.split('=').next().unwrap_or_default();
        check(broker_with(key).as_bytes(), &[format!("warning: x.conf:5: {name}: {clamped}").as_str()]);
    }
    check(
        broker_with("storePathRootDir=D:\\rocketmq\\store").as_bytes(),
        &["warning: x.conf:5: storePathRootDir: the backslash is dropped from the value; write \\\\ or /"],
    );
    check(
        broker_with("storePathRootDir=data\\users").as_bytes(),
        &["warning: x.conf:5: storePathRootDir: the backslash is dropped from the value; write \\\\ or /"],
    );
    check(
        broker_with("deleteCommitLogFilesInterval=100\ndestroyMapedFileIntervalForcibly=1000").as_bytes(),
        &["warning: x.conf:6: destroyMapedFileIntervalForcibly: Not needed: a read in progress continues after \
             its file is deleted, and deletion does not wait for it."],
    );
}

#[test]
fn a_host_name_is_advertised_unresolved() {
    let text = BROKER_CONF.replace("10.0.0.1", "mq.example");
    let row = EXPECTED_SUMMARY[3].replace("10.0.0.1:20911", "mq.example:20911");
    let header = EXPECTED_SUMMARY[2].replace("ADDRESS         ", "ADDRESS           ");
    check(text.as_bytes(), &[EXPECTED_SUMMARY[0], EXPECTED_SUMMARY[1], &header, &row]);
}

#[test]
fn brokers_without_a_name_server_cause_a_warning() {
    let check = |vars: &[(&str, &str)], expected: &[&str]| {
        let loaded = Config::load(Path::new("x.conf"), BROKER_CONF.as_bytes(), &fake_host(&[], vars));
        let (config, mut warnings) = loaded.expect("a valid configuration");
        config.warn_unregistered(&mut warnings);
        assert_eq!(diagnostic_lines(Ok((config, warnings))), expected);
    };
    let warning = "warning: x.conf:1: namesrvAddr: no NameServer is set here or in the NAMESRV_ADDR environment variable, so \
         clients cannot find the brokers";
    check(&[], &[warning]);
    check(&[("NAMESRV_ADDR", "n:9876")], &[]);
}

#[test]
fn an_environment_that_diverts_brokers_from_the_embedded_name_server_causes_a_warning() {
    let is_warned = |container: &str, vars: &[(&str, &str)]| {
        let text = format!("[container]\n{container}\n[namesrv]\nlistenPort = 19876\n[[broker]]\nbrokerName = \"a\"");
        let (config, _) = load(&text, &fake_host(&[], vars)).expect("a valid configuration");
        let mut warnings = Warnings::default();
        config.warn_unregistered(&mut warnings);
        diagnostic_lines(Ok((config, warnings))).iter().any(|line| line.contains("instead of the one in [namesrv]"))
    };
    assert!(is_warned("", &[("NAMESRV_ADDR", "production:9876")]));
    assert!(!is_warned("", &[]));
    assert!(!is_warned("", &[("NAMESRV_ADDR", "here:19876;there:19876")]));
    assert!(!is_warned("namesrvAddr = \"production:9876\"", &[("NAMESRV_ADDR", "production:9876")]));
}

#[test]
fn broker_files_supply_namesrv_addr_when_the_container_has_none() {
    // `text` is the TOML, `files` are the contents of b.conf and c.conf, and `vars` are environment variables.
    let addrs_and_warning_count = |text: &str, files: [&str; 2], vars: &[(&str, &str)]| {
        let files = [("b.conf", files[0]), ("c.conf", files[1])];
        let loaded = load(text, &fake_host(&files, vars));
        loaded.map(|(config, warnings)| (config.container.namesrv_addrs.join(" "), warnings.0.len()))
    };
    let two_brokers = "[defaults]\nstorePathRootDir = \"/d/${brokerName}\"\n[[broker]]\ninclude = \"b.conf\"\n[[broker]]\ninclude \
         = \"c.conf\"\n";
    let b_conf = "brokerName=b\nnamesrvAddr=n:1;m:1\n";
    let c_conf = "brokerName=c\nlistenPort=7000\n";
    let expect_ok = |addrs: &str, warning_count| Ok((addrs.to_owned(), warning_count));
    assert_eq!(
        addrs_and_warning_count(two_brokers, [b_conf, c_conf], &[("NAMESRV_ADDR", "e:1")]),
        expect_ok("n:1 m:1", 0),
        "a broker's file takes precedence over the environment"
    );
    assert_eq!(
        addrs_and_warning_count(&format!("[namesrv]\n{two_brokers}"), [b_conf, c_conf], &[]),
        expect_ok("127.0.0.1:9876", 1)
    );
    assert_eq!(
        addrs_and_warning_count(&format!("[container]\nnamesrvAddr = \"x:1\"\n{two_brokers}"), [b_conf, c_conf], &[]),
        expect_ok("x:1", 1)
    );
    let conflicting = addrs_and_warning_count(two_brokers, [b_conf, &format!("{c_conf}namesrvAddr=o:1\n")], &[])
        .map_err(|errors| errors.to_string());
    let expected = "c.conf:3: namesrvAddr of c-0 differs from that of b-0: all brokers of a process use the same NameServers, \
         so set them in [container]";
    assert_eq!(conflicting, Err(expected.to_owned()));
}

#[test]
fn a_java_broker_file_added_to_the_built_in_configuration_keeps_java_defaults() {
    let text = repository_file("container.toml") + "\n[[broker]]\ninclude = \"stock.conf\"\n";
    let host_env = fake_host(&[("stock.conf", "brokerName=stock\nlistenPort=30911\n")], &[("HOME", "/home/mq")]);
    let (config, _) = load(&text, &host_env).expect("a valid configuration");
    let stock = config.brokers.last().expect("the included broker follows the five built-in ones");
    assert_eq!(
        (stock.store.root.to_str(), stock.client_endpoint().as_str()),
        (Some("/home/mq/store"), "10.0.0.7:30911")
    );
    // The file also keeps Java's defaults when its broker is added to a running container. The container then warns
    // that remote clients cannot reach the broker.
    let (added, warnings) = config.broker_from_conf(Path::new("stock.conf"), &host_env).expect("a valid configuration");
    assert_eq!((&added.store.root, added.addresses), (&stock.store.root, stock.addresses));
    assert_eq!(warnings.0.iter().map(|warning| warning.key.as_str()).collect::<Vec<_>>(), ["brokerIP1"]);
}
