//! Input as people type or paste it must work, or get a message that shows an accepted form.

use serde_json::json;

use crate::support::child::Child;
use crate::support::process::isolated;
use crate::support::shell::{Exited, Shell};
use crate::support::{TestResult, paths};

/// Runs the program with `line` in a directory that has only the file `name`.
fn run_with_file(name: &str, text: &str, line: &str) -> Exited {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(name), text).unwrap();
    Exited::run(isolated(paths::program()).args(line.split(' ')).current_dir(&dir), b"")
}

fn check(name: &str, text: &str) -> Exited {
    run_with_file(name, text, &format!("check -c {name}"))
}

fn start_broker() -> TestResult<(Child, Shell)> {
    let mut container = Child::start(1)?;
    let banner = container.wait_until_ready()?;
    let namesrv = banner.lines().find_map(|line| line.strip_prefix("NameServer")).ok_or("no NameServer")?;
    Ok((container, Shell::new(namesrv.trim())))
}

#[test]
fn a_file_may_have_natural_spellings_and_no_break_spaces() {
    let typed = "[http]\nlisten\u{a0}=\u{a0}\"localhost:5557\"\n[[broker]]\u{3000}# one\n\u{a0}brokerName = 'a'\n\
        storePathRootDir =\u{a0}'/my\u{a0}store'\nlimits.max_store_size = '100G'\nfileReservedTime = '7\u{a0}days'\n\
        enableDLedgerCommitLog = true\ndLedgerPeers = 'n0-127.0.0.1:20912'\ndledgerSelfId = 'n0'\n";
    let exact = "[http]\nlisten = '127.0.0.1:5557'\n[[broker]]\nbrokerName = 'a'\n\
        storePathRootDir = \"/my\\u00a0store\"\nlimits.max_store_size = '100GiB'\nfileReservedTime = 168\n\
        enableDLegerCommitLog = true\ndLegerPeers = 'n0-127.0.0.1:20912'\ndLegerSelfId = 'n0'\n";
    assert_eq!(check("c.toml", typed).ok(), check("c.toml", exact).ok());
    check("c.toml", &format!("{typed}enableDLegerCommitLog = false")).expect(1, "did you mean enableDLegerCommitLog");
    check("proxy.json", "{\u{a0}\"namesrvAddr\":\u{a0}\"127.0.0.1:9876\"}").ok();
    run_with_file("d.toml", "[[topic]]\nname\u{a0}= 't'\nretention = '2 weeks'", "definitions check d.toml").ok();
}

#[test]
fn pasted_json_works_or_has_its_quotes_named_wherever_it_is_used() {
    let with_user = |json: &str| {
        let keys = "brokerName=a\nstorePathRootDir=store\nauthenticationEnabled=true\nauthorizationEnabled=true";
        check("b.conf", &format!("{keys}\ninitAuthenticationUser={json}\n"))
    };
    with_user("{\"username\":\u{a0}\"admin\",\u{a0}\"password\":\u{a0}\"long-secret-1\"}").ok();
    with_user("{“username”: “admin”, “password”: “long-secret-1”}").expect(1, "use straight quotes");
    check("proxy.json", "{\n“namesrvAddr”: “127.0.0.1:9876”\n}").expect(1, "use straight quotes in line 2");
    run_with_file("d.json", "{\n“topic”: []\n}", "definitions check d.json").expect(2, "use straight quotes in line 2");
}

/// A pipe can be read only once.
#[test]
fn each_command_reads_its_file_once() {
    let file = "[hosts]\na = { id = 0, address = '127.0.0.2' }\ns = { id = 9, address = '127.0.0.3', standby = true }\n\
        [namesrv]\nhosts = ['a']\n[[broker]]\nhosts = ['a']\nbrokerName = 'b'\nlistenPort = 10911\n\
        enableDLegerCommitLog = true\nstorePathRootDir = 'missing'\n";
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let mut command = isolated(paths::program());
        command.args(line.split(' ')).args(["-c", "/dev/stdin"]).current_dir(&dir);
        Exited::run(&mut command, file.replace('\n', "\r").as_bytes())
    };
    run("check").ok();
    run("check --host a").ok();
    run("check --expand --host s").ok();
    // The store is looked for after the new file has been derived.
    run("standby promote --host s --dry-run").expect(2, "missing does not exist");
}

#[test]
fn errors_show_an_accepted_form() {
    for (line, advice) in [
        ("fileReservedTime = '6M'", "\"7 days\""),
        ("fileReservedTime = 72h", "\"72h\""),
        ("limits.max_store_size = '1,5G'", "\"100G\""),
        ("regionId = “east”", "straight quotes"),
        ("[http]\nlisten = 5557", "\"localhost:5557\""),
    ] {
        check("c.toml", &format!("[[broker]]\nbrokerName = 'a'\n{line}\n")).expect(1, advice);
    }
    check("b.conf", "brokerName=a\nlistenPort=10911 # default").expect(1, "move it to a line of its own");
    check("b.conf", "brokerName=a\nstorePathRootDir\u{a0}=store").expect(1, "no-break");
    run_with_file("unused", "", "bench colocated --broker-counts 1k").expect(2, "such as 10000");
    for line in ["check\u{a0}--keys", "check –keys"] {
        run_with_file("unused", "", line).expect(2, "retype it");
    }
}

#[test]
fn values_that_probably_mean_something_else_get_a_warning() {
    for (line, warning) in [
        ("storePathRootDir=\"store\"", "the quotes are part of the value"),
        ("storePathCommitLog=log # fast disk", "the comment is part of the value"),
        ("enableDLedgerCommitLog=true", "Java ignores this key too, did you mean enableDLegerCommitLog"),
    ] {
        check("b.conf", &format!("brokerName=a\n{line}\n")).expect(0, warning);
    }
    for (value, is_warned) in [("35", true), ("'35'", true), ("'35ms'", false), ("35000", false), ("0", false)] {
        let exited = check("c.toml", &format!("[namesrv]\n[container.masters]\nroute_wait = {value}\n"));
        assert_eq!((exited.code, exited.stderr.contains("means milliseconds")), (0, is_warned), "{exited:#?}");
    }
}

#[test]
fn an_empty_connection_file_gets_a_warning() -> TestResult<()> {
    let (container, shell) = start_broker()?;
    let run = |text: &str| {
        std::fs::write(container.dir().join("prod.yml"), text).unwrap();
        let mut command = shell.command("topic list --connection prod.yml");
        Exited::run(command.env_remove("NAMESRV_ADDR").current_dir(container.dir()), b"")
    };
    run("").expect(0, &format!("using the cluster at {}; prod.yml is empty", shell.namesrv));
    run("namesrvAddr:\n").expect(0, "has an empty namesrvAddr");
    assert_eq!(run(&format!("namesrvAddr:\u{a0}{}\n", shell.namesrv)).stderr, "");
    Ok(())
}

#[test]
fn send_takes_handwritten_json_and_warns_about_carriage_returns() -> TestResult<()> {
    let (_container, shell) = start_broker()?;
    shell.ok("topic create t --queues 1");
    let body = r#"{"z": 123456789012345678901234567890, "a": [1.10]}"#;
    let input =
        format!("  \n{{\"body\":\u{a0}{body}, \"keys\": 17, \"properties\": {{\"price\": 9.90, \"paid\": true}}}}\n");
    shell.run_with_input("send t --from-json", input.as_bytes()).ok();
    shell.await_messages("t", 1);
    let message = shell.json("read t");
    let properties = &message["properties"];
    assert_eq!(
        json!([message["body"], message["keys"], properties["price"], properties["paid"]]),
        json!([body, ["17"], "9.90", "true"])
    );
    shell.run_with_input("send t --from-json", b"{\n").expect(2, "one object per line");
    shell.run_with_input("send t", b"one\rtwo\r").expect(0, "line 1 is sent as one message");
    assert_eq!(shell.run_with_input("send t", b"one\r\ntwo\r\n").stderr, "");
    Ok(())
}
