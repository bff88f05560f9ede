//! Tests of `mqcontainer dev`.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use mqcontainer_protocol::ids::Millis;
use mqcontainer_proxy::api::{
    ClientType, Code, FilterType, LiteSubscriptionAction, MessageType, SyncLiteSubscriptionRequest,
    TransactionResolution,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::grpc::{self, Client, GROUP, HOUR, TOPIC, message_with, simple_poll};
use crate::support::process::{Process, isolated};
use crate::support::shared_journal::wait_until;
use crate::support::shell::{Exited, Shell};
use crate::support::watchdog::Watchdog;
use crate::support::{TestResult, free_port, paths};

/// A working directory with a `TMPDIR`, in which another instance has left its store.
struct Machine(TempDir);

const FOREIGN_DIR: &str = "mqcontainer-dev-1-0";

impl Machine {
    fn new() -> Machine {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("tmp").join(FOREIGN_DIR).join("data")).unwrap();
        Machine(dir)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    fn command(&self, words: &[&str]) -> Command {
        // The tests may run under nohup, which would make the program ignore SIGHUP.
        let mut command = isolated("env");
        command.arg("--default-signal").args(words);
        command.current_dir(&self.0).stdin(Stdio::null()).env("TMPDIR", "tmp").env("MQ", paths::program());
        command
    }

    fn dev(&self, options: &str) -> Command {
        let mut command = self.command(&[paths::program(), "dev"]);
        command.args(options.split_whitespace());
        command
    }

    fn script(&self, options: &str, script: &str) -> Command {
        let mut command = self.dev(options);
        command.args(["--", "sh", "-ec", script]);
        command
    }

    fn start(&self, options: &str) -> Instance {
        let (process, line) = Process::start_until_output(self.dev(options).arg("--json"), "}").unwrap();
        Instance { process, addresses: serde_json::from_str(&line).unwrap() }
    }

    #[track_caller]
    fn assert_clean(&self) {
        let tmp = self.0.path().join("tmp");
        let names: Vec<_> = fs::read_dir(&tmp).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, [FOREIGN_DIR]);
        assert!(tmp.join(FOREIGN_DIR).join("data").exists());
    }
}

struct Instance {
    process: Process,
    addresses: Value,
}

impl Instance {
    fn address(&self, name: &str) -> &str {
        self.addresses[name].as_str().unwrap()
    }

    fn shell(&self) -> Shell {
        Shell::new(self.address("namesrv"))
    }

    /// Connects, and asks for the route of `TOPIC` as every client does first.
    async fn client(&self) -> Client {
        let client = Client::connect_to(self.address("grpc").parse().unwrap(), "c").await;
        assert_eq!(client.call_for_code("QueryRoute", &grpc::route_request(TOPIC)).await, Code::Ok);
        client
    }
}

#[test]
fn several_run_at_once_and_every_stop_signal_removes_the_store() -> TestResult<()> {
    let machine = Machine::new();
    let instances = [Signal::INT, Signal::TERM, Signal::HUP].map(|signal| {
        let instance = machine.start("--topic orders");
        instance.shell().ok("send orders hello");
        (signal, instance)
    });
    for (signal, instance) in instances {
        instance.shell().await_messages("orders", 1);
        for name in ["namesrv", "grpc", "broker", "container"] {
            // This fails if the port is open on all addresses.
            TcpListener::bind(instance.address(name).replace("127.0.0.1", "127.0.0.99"))?;
        }
        instance.process.signal(signal)?;
        assert!(instance.process.wait_for_exit()?.success());
    }
    machine.assert_clean();
    Ok(())
}

#[test]
fn the_prefixes_of_expiring_groups_reach_the_broker() {
    let machine = Machine::new();
    let instance = machine.start("--expiring-groups cache-,push-");
    let config = instance.shell().ok(&format!("mqadmin getBrokerConfig -b {}", instance.address("broker")));
    assert!(config.contains("cache-;push-"), "{config}");
}

#[test]
fn definitions_exist_when_it_is_ready_and_the_page_shows_messages() -> TestResult<()> {
    let machine = Machine::new();
    machine.write("app.toml", "[[topic]]\nname = 'invoices'\n[[group]]\nname = 'billing'\nordered = true\n");
    let port = free_port();
    let instance =
        machine.start(&format!("--topic orders,refunds，payments:FIFO --definitions app.toml --http-port {port}"));
    let exported = instance.shell().ok("definitions export --without-users");
    for expected in ["orders", "payments", "type = \"fifo\"", "invoices", "ordered = true"] {
        assert!(exported.contains(expected), "{expected}: {exported}");
    }
    instance.shell().ok("send orders hello --tag visible-tag");
    instance.shell().await_messages("orders", 1);
    assert_eq!(instance.address("url"), format!("http://127.0.0.1:{port}"));
    let mut page = TcpStream::connect(("127.0.0.1", port))?;
    write!(page, "GET /api/messages/list?topic=orders HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut response = String::new();
    page.read_to_string(&mut response)?;
    assert!(response.contains("visible-tag"), "{response}");
    instance.process.stop()
}

#[test]
fn a_failed_start_runs_no_command_and_leaves_nothing() -> TestResult<()> {
    let machine = Machine::new();
    let occupied = TcpListener::bind("127.0.0.1:0")?;
    machine.write("refused.toml", "[[topic]]\nname = 't'\nattributes = { nonsense = '1' }\n");
    for (options, reason) in [
        (&*format!("--grpc-port {}", occupied.local_addr()?.port()), "omit the option"),
        ("--topic orders:ordered", "expected one of normal, fifo"),
        ("--definitions missing.toml", "cannot read missing.toml"),
        ("--definitions refused.toml", "cannot create the definitions"),
    ] {
        assert_eq!(Exited::run(&mut machine.script(options, "echo ran"), b"").expect(2, reason), "");
        machine.assert_clean();
    }
    Ok(())
}

#[test]
fn the_command_decides_the_exit_code_and_receives_the_stop_signal() -> TestResult<()> {
    let machine = Machine::new();
    let link = format!("ln -s \"$PWD/tmp/{FOREIGN_DIR}\" \"$MQCONTAINER_DEV_CONFIG.link\"");
    assert_eq!(
        Exited::run(&mut machine.script("", &format!("{link}; cat; exit 42")), b"input").expect(42, ""),
        "input"
    );
    Exited::run(&mut machine.dev("-- ./missing"), b"").expect(127, "cannot run");
    for (setup, code) in [("true", 128 + 15), ("trap '' TERM", 128 + 9)] {
        let mut command = machine.script("", &format!("{setup}; echo started; exec sleep 600"));
        let (process, _) = Process::start_until_output(&mut command, "started")?;
        process.signal(Signal::TERM)?;
        assert_eq!(process.wait_for_exit()?.code(), Some(code));
    }
    machine.assert_clean();
    Ok(())
}

/// Returns the process ids in the last line of `output`, which begins with a label.
fn pids_in(output: &str) -> Vec<Pid> {
    let words = output.lines().last().unwrap().split_whitespace().skip(1);
    words.map(|word| Pid::from_raw(word.parse().unwrap()).unwrap()).collect()
}

fn exists(pid: Pid) -> bool {
    Path::new(&format!("/proc/{}", pid.as_raw_pid())).exists()
}

/// Returns whether `signal` has been sent to the process, and none of its threads has taken it yet.
fn is_pending(pid: Pid, signal: Signal) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_pid())).unwrap();
    let mask = status.lines().find_map(|line| line.strip_prefix("ShdPnd:")).unwrap();
    u64::from_str_radix(mask.trim(), 16).unwrap() & (1 << (signal.as_raw() - 1)) != 0
}

#[test]
fn a_stop_signal_ends_all_that_the_command_has_started_and_nothing_else() -> TestResult<()> {
    let machine = Machine::new();
    // The orphan has left the command's session, and must be killed because it ignores the signal.
    let script = r#"orphan=$(setsid sh -c 'trap "" TERM; sleep 600 >/dev/null & echo $!')
        sh -c 'echo pids $BYSTANDER $1 $$; exec sleep 600' sh $orphan
        echo done"#;
    machine.write("command.sh", script);
    let line = "sleep 600 >/dev/null 2>&1 & export BYSTANDER=$!; exec setsid \"$MQ\" dev -- sh command.sh";
    let (process, output) = Process::start_until_output(&mut machine.command(&["sh", "-c", line]), "pids")?;
    process.signal(Signal::TERM)?;
    assert_eq!(process.wait_for_exit()?.code(), Some(128 + 15));
    let pids = pids_in(&output);
    let survivors: Vec<Pid> = pids.iter().copied().filter(|pid| exists(*pid)).collect();
    survivors.iter().try_for_each(|pid| kill_process(*pid, Signal::KILL))?;
    assert_eq!(survivors, pids[..1]);
    machine.assert_clean();
    Ok(())
}

/// A CI runner has no terminal, and ends a job with SIGKILL to its process group.
#[test]
fn without_a_terminal_the_command_is_in_the_process_group_of_dev() {
    let machine = Machine::new();
    let script = "cut -d ' ' -f 5 /proc/$PPID/stat /proc/$$/stat";
    let mut command = machine.command(&["setsid", "--wait", paths::program(), "dev", "--", "sh", "-c", script]);
    let output = Exited::run(&mut command, b"").expect(0, "");
    let groups = Vec::from_iter(output.lines());
    assert!(matches!(groups[..], [of_dev, of_command] if of_dev == of_command), "{output}");
    machine.assert_clean();
}

#[test]
fn in_a_terminal_the_command_reads_input_and_decides_what_ctrl_c_means() -> TestResult<()> {
    const CTRL_C: &[u8] = b"\x03";
    let machine = Machine::new();
    let script = r#"trap 'echo interrupted' INT
        echo prompt
        until read -r line; do :; done
        echo "got $line"
        trap - INT
        sh -c 'echo pids $1 $$; exec sleep 600' sh $PPID
        echo done"#;
    machine.write("command.sh", script);
    for (signal, code) in [(None, 128 + 2), (Some(Signal::INT), 128 + 2), (Some(Signal::TERM), 128 + 15)] {
        // script(1) provides the terminal, and types what it reads.
        let mut command = machine.command(&["script", "-qec", "exec \"$MQ\" dev -- sh command.sh", "/dev/null"]);
        let mut terminal = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let _watchdog = Watchdog::start(&terminal);
        let (mut keys, mut screen) = (terminal.stdin.take().unwrap(), BufReader::new(terminal.stdout.take().unwrap()));
        let mut read_until = |text: &str| {
            let mut output = String::new();
            while !output.contains(text) {
                assert_ne!(screen.read_line(&mut output).unwrap(), 0, "{text} is not in {output}");
            }
            output
        };
        read_until("prompt");
        keys.write_all(&[CTRL_C, b"hello\n".as_slice()].concat())?;
        let output = read_until("pids");
        assert!(output.matches("interrupted").count() == 1 && output.contains("got hello"), "{output}");
        let [dev, grandchild] = pids_in(&output)[..] else { panic!("{output}") };
        // The kernel drops a SIGINT while another one is pending, and on a busy machine `dev` may not have run since the key.
        wait_until("dev has taken the first Ctrl-C", || !is_pending(dev, Signal::INT));
        match signal {
            Some(signal) => kill_process(dev, signal)?,
            None => keys.write_all(CTRL_C)?,
        }
        assert_eq!(terminal.wait()?.code(), Some(code));
        assert!(signal.is_none() || !exists(grandchild));
    }
    machine.assert_clean();
    Ok(())
}

#[test]
fn one_ctrl_c_ends_a_shell_loop_and_a_command_in_a_process_group_of_its_own() -> TestResult<()> {
    let machine = Machine::new();
    machine.write("test.sh", "echo running; exec sleep 600");
    // bash goes on with a loop unless the signal itself has ended the command.
    machine.write("loop.sh", "for run in 1 2; do \"$MQ\" dev -- sh test.sh; done");
    for line in ["exec bash loop.sh", "exec \"$MQ\" dev -- timeout 600 sh test.sh"] {
        let mut command = machine.command(&["script", "-qec", line, "/dev/null"]);
        let mut terminal = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let _watchdog = Watchdog::start(&terminal);
        let (mut keys, screen) = (terminal.stdin.take().unwrap(), BufReader::new(terminal.stdout.take().unwrap()));
        let mut runs = screen.lines().map_while(Result::ok).filter(|text| text.contains("running"));
        assert!(runs.next().is_some(), "{line}");
        keys.write_all(b"\x03")?;
        assert_eq!(runs.next(), None, "{line}");
        assert_eq!(terminal.wait()?.code(), Some(128 + 2), "{line}");
    }
    machine.assert_clean();
    Ok(())
}

#[test]
fn shell_commands_reach_no_other_cluster() -> TestResult<()> {
    let machine = Machine::new();
    let other_cluster = TcpListener::bind(("127.0.0.1", free_port()))?;
    let other = other_cluster.local_addr()?;
    machine.write("container.toml", &format!("[container]\nlistenPort = {}\nnamesrvAddr = '{other}'\n", other.port()));
    machine.write("other.yml", &format!("namesrvAddr: {other}\n"));
    let script = "$MQ send sent hello --timeout 1m
        $MQ mqadmin updateTopic -c DefaultCluster -t administered
        $MQ bench send --topic measured --duration 100ms --warmup 0 --connections 1
        $MQ reload --dry-run --timeout 1m
        for topic in sent administered measured; do $MQ topic show $topic --timeout 1m; done";
    let mut command = machine.script("--topic sent", script);
    command.env("NAMESRV_ADDR", other.to_string()).env("JAVA_OPT_EXT", format!("-Drocketmq.namesrv.addr={other}"));
    command.envs([
        ("MQCONTAINER_CONNECTION", "other.yml"),
        ("MQCONTAINER_TLS_CA", "ca.pem"),
        ("MQCONTAINER_HOST", "a"),
    ]);
    let exited = Exited::run(&mut command, b"");
    assert!(exited.code == 0 && !exited.stderr.contains("using the"), "{exited:#?}");
    other_cluster.set_nonblocking(true)?;
    assert!(other_cluster.accept().is_err());
    Ok(())
}

#[tokio::test]
async fn a_new_topic_takes_fifo_delayed_and_transactional_messages() {
    let machine = Machine::new();
    let instance = machine.start("");
    let client = instance.client().await;
    client.send(message_with("fifo", |it| it.message_group = Some("g".into()))).await;
    client.send(message_with("delayed", |it| it.delivery_timestamp = Some(Millis(grpc::now().0 + 500).into()))).await;
    let half = client.send(message_with("committed", |it| it.message_type = MessageType::Transaction.into())).await;
    let commit = grpc::end_transaction_request("committed", &half.transaction_id, TransactionResolution::Commit);
    assert_eq!(client.call_for_code("EndTransaction", &commit).await, Code::Ok);
    let mut bodies = Vec::new();
    for _ in 0..3 {
        bodies.push(client.next_message(&simple_poll(HOUR)).await.body);
    }
    bodies.sort();
    assert_eq!(bodies, ["committed", "delayed", "fifo"]);
}

#[tokio::test]
async fn filters_need_no_setup() {
    for (kind, expression) in [(FilterType::Sql, "TAGS = 'paid'"), (FilterType::Tag, "paid")] {
        let machine = Machine::new();
        let instance = machine.start("");
        let client = instance.client().await;
        for tag in ["open", "paid"] {
            client.send(message_with(tag, |it| it.tag = Some(tag.into()))).await;
        }
        assert_eq!(client.next_message(&grpc::filtered_poll(kind, expression)).await.body, "paid");
    }
}

#[tokio::test]
async fn priorities_need_no_setup() {
    let machine = Machine::new();
    let instance = machine.start("");
    let client = instance.client().await;
    for priority in [1, 3, 0, 2] {
        client.send(message_with(&priority.to_string(), |it| it.priority = Some(priority))).await;
    }
    instance.shell().await_messages(TOPIC, 4);
    for expected in ["3", "2", "1", "0"] {
        assert_eq!(client.next_message(&simple_poll(HOUR)).await.body, expected);
    }
}

#[tokio::test]
async fn lite_topics_need_no_setup() {
    let machine = Machine::new();
    let instance = machine.start("");
    let client = instance.client().await;
    let _telemetry = client.open_telemetry(grpc::consumer_settings(ClientType::LiteSimpleConsumer)).await;
    let subscription = SyncLiteSubscriptionRequest {
        action: LiteSubscriptionAction::PartialAdd.into(),
        topic: Some(TOPIC.into()),
        group: Some(GROUP.into()),
        lite_topic_set: vec!["mine".to_owned()],
        ..Default::default()
    };
    assert_eq!(client.call_for_code("SyncLiteSubscription", &subscription).await, Code::Ok);
    for name in ["other", "mine"] {
        client.send(message_with(name, |it| it.lite_topic = Some(name.into()))).await;
    }
    assert_eq!(client.next_message(&simple_poll(HOUR)).await.body, "mine");
}
