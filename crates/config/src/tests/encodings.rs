//! Tests of files that are saved on Windows or pasted from a web page.

use std::io;
use std::path::Path;

use mqcontainer_auth::yaml::Node;

use super::fake_host;
use crate::pasted_text::yaml_text;
use crate::{Config, HostEnv};

const BROKER: &str = "[[broker]]\ninclude = 'file'\nlistenPort = 7000\n";
const PROXY: &str = "[proxy]\ninclude = 'file'\nnamesrvAddr = '127.0.0.1:9876'\n";
const SECRET: &str = "[namesrv]\n[security]\naccess_key = 'container'\nsecret_key = 'file:file'\n";

/// Loads `main`, which refers to a file named `file` with this `content`.
fn load(main: &str, content: &[u8]) -> Result<Config, String> {
    let content = content.to_owned();
    let read = move |path: &Path| match path == Path::new("file") {
        true => Ok(content.clone()),
        false => Err(io::Error::from(io::ErrorKind::NotFound)),
    };
    let host_env = HostEnv { read: Box::new(read), ..fake_host(&[], &[]) };
    let loaded = Config::load(Path::new("c.toml"), main.as_bytes(), &host_env);
    loaded.map(|(config, _)| config).map_err(|errors| errors.to_string())
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn every_kind_of_file_may_have_a_mark_and_utf_16_needs_one() {
    for (main, text) in [
        (BROKER, "brokerName=b\r\nstorePathRootDir=/caf\u{e9}\r\n"),
        (PROXY, "{\r\n\"grpcServerPort\": 7001\r\n}\r\n"),
        (SECRET, "a-long-enough-secret\r\n"),
    ] {
        let expected = load(main, text.replace('\r', "").as_bytes()).unwrap();
        let marked = format!("\u{feff}{text}");
        assert_eq!(load(main, marked.as_bytes()).unwrap(), expected);
        assert_eq!(load(main, &utf16(&marked)).unwrap(), expected);
        let error = load(main, &utf16(text)).unwrap_err();
        assert!(error.contains("1: has a zero byte, as UTF-16 without a byte order mark"), "{error}");
    }
}

#[test]
fn only_comments_may_be_in_another_encoding() {
    load(BROKER, b"# \xd6\xd0\xce\xc4\nbrokerName=b\n").unwrap();
    load(PROXY, b"// \xd6\xd0\xce\xc4\n{}\n").unwrap();
    for (main, content, expected) in [
        (BROKER, &b"brokerName=b\nstorePathRootDir=/caf\xe9\n"[..], "file:2: not UTF-8"),
        (BROKER, &b"brokerName=b\n\xa0storePathRootDir=/data\n"[..], "file:2: not UTF-8"),
        // Read as Latin-1, which the comment suggests, this path names another directory.
        (BROKER, &b"brokerName=b\n# \xd6\xd0\nstorePathRootDir=/caf\xc3\xa9\n"[..], "file:2: not UTF-8"),
        (PROXY, &b"{\n\"tlsKeyPath\": \"/caf\xe9\"}"[..], "file:2: not UTF-8"),
        (SECRET, &b"a-long-secr\xe9t"[..], "file: line 1: not UTF-8"),
        ("[[broker]]\nbrokerName = 'b'\nstorePathRootDir = '/caf\u{fffd}'", &b""[..], "c.toml:3: not UTF-8"),
    ] {
        let error = load(main, content).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn what_remains_of_a_web_page_is_named_with_its_line() {
    for (main, text, expected) in [
        (BROKER, "brokerName=b\nstorePathRootDir\u{a0}=\u{a0}/data\n", "file:2: the key has a no-break"),
        (BROKER, "brokerName=b\n\u{200b}aclEnable=true\n", "file:2: the key has a no-break"),
        (BROKER, "brokerName=b\nstorePathRootDir=\u{200b}/data\n", "file:2: the path begins or ends"),
        ("[[broker]]\nbrokerName = 'b'\nstorePathRootDir = '/data\u{a0}'", "", "c.toml:3: the path begins or ends"),
        (PROXY, "```json\n{}\n```\n", "file:1: remove this line, which is Markdown"),
        ("// comment\n[namesrv]\n", "", "remove this comment"),
    ] {
        let error = load(main, text.as_bytes()).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn yaml_may_be_pasted_and_have_comments_in_another_encoding() {
    let pasted = "a:\r\n\u{a0}\u{a0}-\u{a0}b:\u{a0}c\u{a0}d\r\n\u{200b}e\u{a0}:\u{a0}f";
    assert_eq!(yaml_text(pasted.as_bytes()), "a:\n  - b: c\u{a0}d\ne: f");
    let error_of = |content: &[u8]| Node::parse(&yaml_text(content)).err().map(|error| error.to_string());
    assert_eq!(error_of(b"# \xd6\xd0\na: b\n"), None);
    assert!(error_of(b"a: b\nsecretKey: caf\xe9\n").unwrap().starts_with("line 2: not UTF-8"));
    assert_eq!(error_of(b"```yaml\na: b\n```").unwrap(), "line 1: remove this line, which is Markdown");
    assert!(error_of(&utf16("a: b\n")).unwrap().starts_with("line 1: has a zero byte"));
}
