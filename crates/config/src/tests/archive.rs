//! Tests of `[archive]`. Loading creates no client, so nothing here makes a request.

use std::path::Path;
use std::time::Duration;

use mqcontainer_env::{AccessKey, BucketCredentials, BucketOptions};

use super::{diagnostic_lines, fake_host, load};
use crate::{ArchiveOptions, Config, HostEnv, summary};

const BROKER: &str = "[[broker]]\nbrokerName = \"a\"\n";
const KEY_VARIABLES: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];
const KEY_FILE: &str = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hunter2\n";

fn config(keys: &str, host_env: &HostEnv) -> Config {
    load(&format!("[archive]\n{keys}\n{BROKER}"), host_env).unwrap().0
}

fn bucket(keys: &str, host_env: &HostEnv) -> BucketOptions {
    config(keys, host_env).archive.bucket.unwrap()
}

fn problems(keys: &str, host_env: &HostEnv) -> String {
    diagnostic_lines(load(&format!("[archive]\n{keys}\n{BROKER}"), host_env)).join("\n")
}

#[test]
fn an_empty_table_equals_no_table() {
    assert_eq!(config("", &fake_host(&[], &[])).archive, ArchiveOptions::default());
}

#[test]
fn the_default_cache_shrinks_with_the_memory_limit() {
    for (limit_mib, expected_mib) in [(8_192, 128), (1_024, 32), (256, 8), (64, 8)] {
        let limit = (limit_mib * (1u64 << 20)).to_string();
        let host_env = fake_host(&[("/proc/self/cgroup", "0::/"), ("/sys/fs/cgroup/memory.max", &limit)], &[]);
        assert_eq!(load(BROKER, &host_env).unwrap().0.archive.cache_bytes >> 20, expected_mib);
        assert_eq!(config("retention = '30d'", &host_env).archive.cache_bytes >> 20, expected_mib);
        assert_eq!(config("cache_size = '128MiB'", &host_env).archive.cache_bytes >> 20, 128);
    }
}

#[test]
fn every_broker_gets_the_settings_and_keeps_them_through_an_update() {
    let host_env = fake_host(&[("b.conf", "brokerName=b\nlistenPort=20911\nstorePathRootDir=/b")], &KEY_VARIABLES);
    let keys =
        "url = 's3://b/p'\nretention = '30d'\nuse_reserve_time = true\non_full_disk = 'drop'\ncache_size = '2MiB'";
    let config = config(keys, &host_env);
    let archive = &config.archive;
    assert_eq!(archive.default_retention, Some(Duration::from_secs(30 * 86_400)));
    assert!(archive.uses_reserve_time && archive.drops_on_full_disk && archive.bucket.is_some());
    assert_eq!(archive.cache_bytes, 2 << 20);
    let added = config.broker_from_conf(Path::new("b.conf"), &host_env).unwrap().0;
    let updated = added.update("fileReservedTime=1").unwrap().0;
    for broker in [&config.brokers[0], &added, &updated] {
        assert_eq!(&broker.archive, archive);
    }
}

#[test]
fn only_the_main_java_file_may_have_the_keys() {
    let host_env = fake_host(&[("a.conf", "brokerName=a\narchive.url=s3://b")], &KEY_VARIABLES);
    let load_conf = |text: &str| Config::load(Path::new("main.conf"), text.as_bytes(), &host_env);
    let config = load_conf("brokerName=a\narchive.url=s3://b/p").unwrap().0;
    assert_eq!(config.brokers[0].archive.bucket.as_ref().unwrap().url(), "s3://b/p");
    assert!(load_conf("brokerName=a\narchive.retension=30d").is_err());
    let errors = load_conf("brokerConfigPaths=a.conf").unwrap_err().to_string();
    assert!(errors.contains("under [archive] or as archive.KEY"), "{errors}");
}

#[test]
fn the_endpoint_and_the_addressing_have_defaults() {
    let host_env = fake_host(&[], &[KEY_VARIABLES[0], KEY_VARIABLES[1], ("AWS_REGION", "eu-west-1")]);
    let amazon = bucket("url = 's3://b/x/y/'", &host_env);
    assert_eq!(amazon.prefix, "x/y");
    assert_eq!(amazon.endpoint, "https://s3.eu-west-1.amazonaws.com");
    assert!(amazon.is_virtual_hosted);
    assert!(!bucket("url = 's3://b.c'", &host_env).is_virtual_hosted);
    for (written, url) in [("minio:9000", "https://minio:9000"), ("http://[::1]:9000/", "http://[::1]:9000")] {
        let own = bucket(&format!("url = 's3://b'\nendpoint = '{written}'"), &host_env);
        assert_eq!(own.endpoint, url);
        assert!(!own.is_virtual_hosted);
    }
}

#[test]
fn credentials_come_from_the_file_then_the_environment_then_the_instance() {
    const OPT_IN: &str = "url = 's3://b'\ninstance_credentials = true";
    let with_variables = fake_host(&[("keys", KEY_FILE)], &KEY_VARIABLES);
    let from_file = bucket(&format!("{OPT_IN}\ncredentials_file = 'keys'"), &with_variables);
    assert_eq!(from_file.credentials, BucketCredentials::File("keys".into()));
    let key = AccessKey::parse(KEY_FILE.as_bytes()).unwrap();
    assert_eq!(bucket(OPT_IN, &with_variables).credentials, BucketCredentials::Key(key));
    assert!(matches!(bucket(OPT_IN, &fake_host(&[], &[])).credentials, BucketCredentials::Instance(_)));
    assert!(problems("url = 's3://b'", &fake_host(&[], &[])).contains("needs credentials: set credentials_file"));
    let half = problems(OPT_IN, &fake_host(&[], &KEY_VARIABLES[1..]));
    assert!(half.contains("AWS_SECRET_ACCESS_KEY is set without AWS_ACCESS_KEY_ID"), "{half}");
}

#[test]
fn only_the_default_profile_of_a_credentials_file_counts() {
    let profiles = "[default]\r\naws_access_key_id = id\r\n# aws_access_key_id = old\r\naws_secret_access_key = hunter2\r\n\
                    [other]\r\naws_secret_access_key = other\r\n";
    assert_eq!(AccessKey::parse(profiles.as_bytes()).unwrap(), AccessKey::parse(KEY_FILE.as_bytes()).unwrap());
}

#[test]
fn mistakes_are_explained_without_quoting_a_secret() {
    let host_env = fake_host(&[("junk", "hunter2")], &KEY_VARIABLES);
    let cases = [
        ("url = 'https://id:hunter2@host/b'", "must have the form s3://bucket/prefix"),
        ("url = 's3://id:hunter2@b'", "must name a bucket"),
        ("url = 's3://'", "must name a bucket"),
        ("url = 's3://b/x/../y'", "has a prefix with"),
        ("endpoint = 'host'", "endpoint of [archive] needs a bucket"),
        ("instance_credentials = true", "needs a bucket"),
        ("url = 's3://b'\nendpoint = 'https://id:hunter2@host'", "must have the form https://host:port"),
        ("url = 's3://b'\nendpoint = 'https://host/b'", "must have the form https://host:port"),
        ("url = 's3://b'\nendpoint = 'host:99999'", "must have the form https://host:port"),
        ("url = 's3://b'\nendpoint = 'ftp://host'", "must have the form https://host:port"),
        ("url = 's3://b'\nendpoint = '10.0.0.1'\naddressing = 'virtual-hosted'", "must be \"path\""),
        ("url = 's3://b'\nregion = 'eu/1'", "must be a name such as"),
        ("url = 's3://b'\ncredentials_file = 'junk'", "it needs the lines"),
        ("url = 's3://b'\ncredentials_file = 'absent'", "no such file"),
        ("url = 's3://b'\nca_file = 'junk'", "must contain certificates"),
        ("retention = 720", "has no effect, because fileReservedTime"),
    ];
    for (keys, expected) in cases {
        let text = problems(keys, &host_env);
        assert!(text.contains(expected) && !text.contains("hunter2"), "{keys}: {text}");
    }
}

#[test]
fn no_output_shows_the_secret() {
    let config = config("url = 's3://b/p'", &fake_host(&[], &KEY_VARIABLES));
    let text = format!("{}{config:?}{:?}", summary(&config), config.brokers[0].effective());
    assert!(text.contains("s3://b/p at https://s3.us-east-1.amazonaws.com") && !text.contains("hunter2"));
}
