//! Tests of the choice between configured NameServers and an address server.

use super::{diagnostic_lines, fake_host, load};

const SWITCH: &str = "fetchNamesrvAddrByAddressServer = true";
const BROKER: &str = "[[broker]]\nbrokerName = 'a'";

/// Returns the NameServers of the process, or the URL of its address server, and the number of warnings.
fn source(text: &str, vars: &[(&str, &str)]) -> (String, usize) {
    let (config, warnings) = load(text, &fake_host(&[], vars)).unwrap();
    let url = config.container.address_server.map(|server| server.url).unwrap_or_default();
    let proxy = config.proxy.map(|proxy| proxy.namesrv_addrs.join(";")).unwrap_or_default();
    (format!("{}{url}{proxy}", config.container.namesrv_addrs.join(";")), warnings.0.len())
}

#[test]
fn an_address_server_is_asked_only_if_a_key_says_so_and_no_name_server_is_set() {
    let domain = "rmqAddressServerDomain = 'h'";
    let url = "http://h:8080/rocketmq/nsaddr";
    let options = [("JAVA_OPT", "-Drocketmq.namesrv.domain=o:1 -Drocketmq.namesrv.domain.subgroup=s")];
    let check = |text: String, vars: &[(&str, &str)], expected: &str, warnings: usize| {
        assert_eq!(source(&text, vars), (expected.to_owned(), warnings), "{text}");
    };
    check(BROKER.to_owned(), &[], "", 0);
    check(BROKER.to_owned(), &options, "", 1);
    check(format!("[container]\n{domain}\n{BROKER}"), &[], "", 1);
    check(format!("[container]\n{SWITCH}\n{domain}\n{BROKER}"), &[], url, 0);
    check(format!("[container]\n{SWITCH}\n{domain}\n[namesrv]\n{BROKER}"), &[], "127.0.0.1:9876", 1);
    check(format!("[container]\n{domain}\n{BROKER}\n{SWITCH}"), &[], url, 0);
    check(format!("[container]\n{SWITCH}\n{BROKER}\n{domain}"), &[], url, 0);
    check(format!("[container]\n{SWITCH}\n{BROKER}"), &options, "http://o:1/rocketmq/s", 0);
    check(format!("[container]\n{SWITCH}\n{BROKER}"), &[], "http://jmenv.tbsite.net:8080/rocketmq/nsaddr", 1);
    check(format!("{BROKER}\n{SWITCH}\n{domain}"), &[], url, 0);
    check(format!("[namesrv]\n{BROKER}\n{SWITCH}\n{domain}"), &[], "127.0.0.1:9876", 0);
    check(format!("[container]\nnamesrvAddr = 'n:1'\n{SWITCH}\n{domain}\n{BROKER}"), &[], "n:1", 1);
    check(format!("[container]\n{SWITCH}\n{domain}\n{BROKER}"), &[("NAMESRV_ADDR", "n:1")], "n:1", 1);
}

#[test]
fn the_address_server_of_a_proxy_replaces_no_configured_name_server() {
    let proxy = "[proxy]\nnamesrvDomain = 'h:1'";
    let url = "http://h:1/rocketmq/nsaddr".to_owned();
    assert_eq!(source(proxy, &[]), (url, 0));
    assert_eq!(source(proxy, &[("NAMESRV_ADDR", "n:1")]), ("n:1".to_owned(), 1));
    assert_eq!(source(&format!("{proxy}\nnamesrvAddr = 'p:1'"), &[]), ("p:1".to_owned(), 1));
    assert_eq!(source(&format!("{proxy}\n{BROKER}"), &[("NAMESRV_ADDR", "n:1")]), ("n:1".to_owned(), 1));
}

#[test]
fn a_domain_that_is_not_a_host_is_refused() {
    for domain in ["", "http://h", "h:port", "h/path", "two words"] {
        let text = format!("[container]\n{SWITCH}\nrmqAddressServerDomain = '{domain}'\n{BROKER}");
        let [error] = diagnostic_lines(load(&text, &fake_host(&[], &[]))).try_into().unwrap();
        assert!(error.starts_with("container.toml:3: ") && error.contains("host or host:port"), "{error}");
    }
}

#[test]
fn a_reload_leaves_another_address_server_to_the_next_process() {
    let [running, file] = ["old", "new"].map(|domain| {
        load(&format!("{BROKER}\n{SWITCH}\nrmqAddressServerDomain = '{domain}'"), &fake_host(&[], &[])).unwrap().0
    });
    assert_eq!(running.brokers[0].changes_to(&file.brokers[0]), []);
    assert_eq!(running.process_changes_to(&file).pending, ["the address server"]);
}
