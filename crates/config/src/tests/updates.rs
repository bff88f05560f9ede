//! Tests of run-time changes with UPDATE_BROKER_CONFIG.

use std::path::Path;

use super::{fake_host, load};
use crate::{Broker, Change, Config, rewrite_content};

fn rewrite(text: &str, file: &Path, changes: &[Change]) -> String {
    String::from_utf8(rewrite_content(text.as_bytes(), file, changes)).unwrap()
}

const BROKER_B_CONF: &str = "# keep\nbrokerName=b\nlistenPort=7000\nfileReservedTime=48\n";

/// Returns a container with two brokers: `a` is defined only in the TOML file, and `b` includes `b.conf`.
fn config() -> Config {
    let text = "\
[defaults]
storePathRootDir = \"/d/${brokerName}\"
maxMessageSize = 2048
[[broker]]
brokerName = \"a\"
deleteWhen = \"05\"
[[broker]]
include = \"b.conf\"
regionId = \"own\"
";
    match load(text, &fake_host(&[("b.conf", BROKER_B_CONF)], &[])) {
        Ok((config, _)) => config,
        Err(errors) => panic!("{errors}"),
    }
}

/// Applies an update and compares the error or the changes. A change is formatted as `key old -> new (file)`, where
/// `file` is the file to which it is written. A change that is written to no file shows "not saved" instead, and lasts
/// only until the process exits.
fn check(broker: &Broker, text: &str, expected: Result<&[&str], &str>) {
    let show = |change: &Change| {
        let file = change.file.as_ref().map_or("not saved".into(), |file| file.display().to_string());
        format!("{} {} -> {} ({file})", change.key, change.from, change.to)
    };
    let actual = match broker.update(text) {
        Ok((updated, changes)) => {
            for change in &changes {
                assert_eq!(updated.effective()[change.key], change.to);
            }
            Ok(changes.iter().map(show).collect::<Vec<_>>())
        }
        Err(errors) => Err(errors.to_string()),
    };
    let expected = expected.map(|lines| lines.iter().map(|line| (*line).to_owned()).collect()).map_err(str::to_owned);
    assert_eq!(actual, expected, "{text}");
}

#[test]
fn the_limits_of_the_disk_change_at_run_time_and_a_size_must_hold_two_files() {
    let broker = &config().brokers[0];
    assert_eq!((broker.max_store_bytes(), broker.brokers_per_disk()), (None, 1));
    let (changed, _) = broker.update("limits.max_store_size=2GiB\nreplicasPerDiskPartition=3").unwrap();
    assert_eq!((changed.max_store_bytes(), changed.brokers_per_disk()), (Some(2 << 30), 3));
    let error = broker.update("limits.max_store_size=2047MiB").unwrap_err().to_string();
    assert!(error.contains("less than two commit log files; set it to at least 2GiB"), "{error}");
}

#[test]
fn reloadable_keys_change_and_others_are_refused() {
    let config = config();
    let a = &config.brokers[0];
    check(a, "", Ok(&[]));
    check(a, "deleteWhen=05\nlistenPort=6888", Ok(&[]));
    check(
        a,
        "deleteWhen=06;7\nbrokerPermission=4",
        Ok(&["deleteWhen 05 -> 06;07 (not saved)", "brokerPermission 6 -> 4 (not saved)"]),
    );
    check(
        a,
        "brokerPermission=4\nhaListenPort=7777\nfileReservedTime=never",
        Err("\
        haListenPort cannot be changed while the broker runs: change it in container.toml and restart the broker\n\
        fileReservedTime = \"never\": expected time in h, 0h to 1000000h, in whole hours, written like \"72h\" or \"7 days\""),
    );
    check(a, "timerStopEnqueue=false", Err("timerStopEnqueue is known to Java but not implemented by mqcontainer"));
    check(a, "storeType=x", Err("storeType is known to Java but not implemented by mqcontainer"));
    check(a, "deletewhen=06", Err("request:1: unknown key deletewhen in [[broker]], did you mean deleteWhen?"));
}

#[test]
fn the_black_list_refuses_the_whole_request() {
    for key in ["configBlackList", "brokerConfigPath", "rocketmqHome"] {
        let request = format!("deleteWhen=06\n{key}=x");
        let errors = config().brokers[0].update(&request).expect_err("the update must be refused");
        assert_eq!(errors.to_string(), "Can not update config in black list.");
        assert!(errors.is_black_listed());
    }
    let errors = config().brokers[0].update("haListenPort=7777").expect_err("the update must be refused");
    assert!(!errors.is_black_listed());
}

#[test]
fn changes_are_saved_to_the_conf_file_unless_the_toml_sets_the_key() {
    let config = config();
    let b = &config.brokers[1];
    let request = "fileReservedTime=24\nregionId=new\nmaxMessageSize=4096\ntraceOn=false";
    check(
        b,
        request,
        Ok(&[
            "fileReservedTime 48 -> 24 (b.conf)",
            "regionId own -> new (not saved)",
            "maxMessageSize 2048 -> 4096 (not saved)",
            "traceOn true -> false (b.conf)",
        ]),
    );
    let (_, changes) = b.update(request).expect("the update must be accepted");
    let text = rewrite(BROKER_B_CONF, Path::new("b.conf"), &changes);
    assert_eq!(text, "# keep\nbrokerName=b\nlistenPort=7000\nfileReservedTime=24\ntraceOn=false\n");
}

#[test]
fn the_container_accepts_a_new_namesrv_addr() {
    let container = config().container;
    let (updated, changes) = container.update("namesrvAddr=x:1;y:2").expect("the update must be accepted");
    assert_eq!(updated.namesrv_addrs, ["x:1", "y:2"]);
    assert_eq!(changes.len(), 1);
    assert_eq!(updated.effective()["namesrvAddr"], "x:1;y:2");
    let errors = container.update("brokerConfigPaths=x.conf").expect_err("the update must be refused");
    assert!(errors.is_black_listed());
}

/// Applies the requests in order to the broker of `b.conf`. Returns the remark of the last response and the lines that
/// were added to the file, or the error of the first request that fails.
fn apply_requests(requests: &[&str]) -> Result<(String, String), String> {
    let (mut broker, mut remark, mut file) = (config().brokers.remove(1), None, BROKER_B_CONF.to_owned());
    for request in requests {
        let update = broker.plan_update(request).map_err(|errors| errors.to_string())?;
        remark = update.remark();
        file = rewrite(&file, Path::new("b.conf"), &[update.applied, update.after_restart].concat());
        broker = update.config;
    }
    assert_eq!(broker.effective()["registerNameServerPeriod"], "30000", "the value must not change before a restart");
    Ok((remark.unwrap_or_default(), file.replace(BROKER_B_CONF, "")))
}

#[test]
fn a_request_is_split_into_applied_saved_and_skipped_keys() {
    let request = "traceOn=false\nregisterNameServerPeriod=20000\nsendMessageThreadPoolNums=16\nremovedIn5=1\n\
                   flushIntervalConsumeQueue=5\nstoreType=default";
    let remark = "saved, but in effect only after a restart: registerNameServerPeriod; skipped, without effect in \
                  mqcontainer: flushIntervalConsumeQueue, removedIn5, sendMessageThreadPoolNums";
    let lines = "traceOn=false\nregisterNameServerPeriod=20000\n";
    assert_eq!(apply_requests(&[request]), Ok((remark.to_owned(), lines.to_owned())));
    let undone = apply_requests(&["registerNameServerPeriod=20000", "registerNameServerPeriod=30000"]);
    assert_eq!(undone.unwrap().1, "registerNameServerPeriod=30000\n");
}

/// A key is protected if its name contains "acl", "auth", "path" or the like, ignoring case. If a change of such a key
/// cannot be applied at once, it is refused instead of skipped or saved. `filterDataCleanTimeSpan` contains "acl" only
/// by accident, in "DataClean".
#[test]
fn a_key_that_only_resembles_a_protected_one_is_skipped() {
    let (remark, lines) = apply_requests(&["traceOn=false\nfilterDataCleanTimeSpan=1000"]).unwrap();
    assert_eq!(remark, "skipped, without effect in mqcontainer: filterDataCleanTimeSpan");
    assert_eq!(lines, "traceOn=false\n");
}

#[test]
fn a_request_cannot_save_protected_keys_or_values_that_would_prevent_a_restart() {
    for (line, reason) in [
        ("storePathRootDir=/x", "cannot be changed while"),
        ("include=x.conf", "cannot be changed while"),
        ("authenticationEnabled=true", "cannot be changed while"),
        ("useTLS=true", "cannot be changed while"),
        ("storePathDLedgerCommitLog=/x", "not implemented"),
        ("tls.server.mode=enforcing", "unknown key"),
        ("storeType=defaultRocksDB", "storeType"),
        ("mappedFileSizeCommitLog=8192", "cannot be changed while"),
        ("msgTraceTopicName=${x}", "expected name"),
        ("registerNameServerPeriod=soon", "expected time"),
        ("brokerRole=SLAVE", "brokerId"),
    ] {
        let error = apply_requests(&[&format!("traceOn=false\n{line}")]).unwrap_err();
        assert!(error.contains(reason), "{line}: {error}");
    }
    assert!(apply_requests(&["deletewhen=06"]).unwrap_err().contains("did you mean deleteWhen?"));
    let error_without_conf_file = config().brokers[0].plan_update("registerNameServerPeriod=20000").unwrap_err();
    assert!(error_without_conf_file.to_string().ends_with("change it in container.toml and restart the broker"));
}

#[test]
fn the_flush_type_of_a_dledger_member_changes_only_with_a_restart() {
    let conf = "brokerName=m\nenableDLegerCommitLog=true\ndLegerPeers=n0-127.0.0.1:7001\ndLegerSelfId=n0\n";
    let (config, _) = load("[[broker]]\ninclude = \"m.conf\"", &fake_host(&[("m.conf", conf)], &[])).unwrap();
    let update = config.brokers[0].plan_update("flushDiskType=ASYNC_FLUSH").unwrap();
    assert_eq!((update.applied.len(), update.after_restart.len()), (0, 1));
}

#[test]
fn a_file_in_latin_1_keeps_its_encoding() {
    let (_, changes) = config().brokers[1].update("traceOn=false").unwrap();
    let content = rewrite_content(b"storePathRootDir=/caf\xe9\n", Path::new("b.conf"), &changes);
    assert_eq!(content, b"storePathRootDir=/caf\xe9\ntraceOn=false\n");
}
