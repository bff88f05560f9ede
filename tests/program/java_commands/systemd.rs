//! Notifications to systemd, received on a socket of the test.

use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;

use super::{SMALL_STORE, on_new_host, wait_until};
use crate::support::{DEADLINE, TestResult};

/// Receives notifications up to the datagram that contains `last`, and returns all of their lines.
fn receive_until(socket: &UnixDatagram, last: &str) -> TestResult<Vec<String>> {
    let (mut lines, mut buffer) = (Vec::new(), [0; 4096]);
    while !lines.iter().any(|line| line == last) {
        let length = socket.recv(&mut buffer).map_err(|error| format!("no {last} after {lines:?}: {error}"))?;
        lines.extend(std::str::from_utf8(&buffer[..length])?.lines().map(str::to_owned));
    }
    Ok(lines)
}

#[test]
fn systemd_is_notified_of_startup_liveness_and_shutdown() -> TestResult<()> {
    on_new_host(|host| {
        let socket = UnixDatagram::bind(host.path("notify"))?;
        socket.set_read_timeout(Some(DEADLINE))?;
        host.write("b.conf", &format!("brokerName=b\n{SMALL_STORE}"));
        let mut server = host.start("NOTIFY_SOCKET=\"$HOME/notify\" WATCHDOG_USEC=150000 ./mqcontainer -c ~/b.conf");

        let startup = receive_until(&socket, "READY=1")?;
        assert!(startup.iter().any(|line| line == "EXTEND_TIMEOUT_USEC=600000000"), "{startup:?}");
        let last_status = startup.iter().rfind(|line| line.starts_with("STATUS="));
        assert_eq!(last_status.map(String::as_str), Some("STATUS=1 of 1 brokers are ready"));
        TcpStream::connect("127.0.0.1:10911")?;
        for _ in 0..3 {
            assert_eq!(receive_until(&socket, "WATCHDOG=1")?, ["WATCHDOG=1"]);
        }

        server.terminate();
        assert!(receive_until(&socket, "STOPPING=1")?.iter().any(|line| line == "STATUS=stopping"));
        drop(socket);
        wait_until("the server exits", || server.has_exited());
        Ok(())
    })
}
