//! A DNS server for one test and its child processes, which the test can slow down or switch off.

use std::collections::HashMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;

use crate::TestResult;
use crate::namespaces::{is_isolated, run_script};

const HEADER_BYTES: usize = 12;
const TYPE_A: u16 = 1;
const CLASS_INTERNET: u16 = 1;
/// The flags of a recursive server's response. The last four bits are its code.
const RESPONSE_FLAGS: u16 = 0x8180;
const SERVER_FAILURE: u16 = 2;
const NO_SUCH_NAME: u16 = 3;
/// A compressed name that refers to the question.
const NAME_OF_QUESTION: u16 = 0xC000 | HEADER_BYTES as u16;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum DnsCondition {
    #[default]
    Working,
    /// Every query fails at once.
    Failing,
    /// Every query is answered at once, and says that the name does not exist.
    Denying,
    /// No query is answered, so a lookup fails after five seconds.
    Silent,
    /// Correct answers arrive after this time, which must be below five seconds.
    Slow(Duration),
}

/// The server runs until the test's process ends. Clones control the same server.
#[derive(Clone)]
pub struct NameService {
    zone: Arc<Mutex<Zone>>,
    files: Arc<TempDir>,
}

#[derive(Default)]
struct Zone {
    condition: DnsCondition,
    names: HashMap<String, Vec<Ipv4Addr>>,
}

impl NameService {
    /// Brings the loopback interface up, and makes the new server the only DNS server. Call it once, inside
    /// [`crate::namespaces::run_isolated`], whose mounts and network the machine does not see.
    pub fn start() -> TestResult<NameService> {
        assert!(is_isolated(), "a name service needs the namespaces of run_isolated");
        let files = tempfile::tempdir()?;
        std::fs::write(files.path().join("resolv.conf"), "nameserver 127.0.0.1\nsearch .\noptions attempts:1\n")?;
        std::fs::write(files.path().join("nsswitch.conf"), "hosts: files dns\n")?;
        run_script(&format!(
            "ip link set lo up; for f in resolv.conf nsswitch.conf; do mount --bind {}/$f /etc/$f; done",
            files.path().display()
        ))?;
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 53))?;
        let service = NameService { zone: Arc::default(), files: Arc::new(files) };
        let zone = Arc::clone(&service.zone);
        std::thread::spawn(move || serve(&socket, &zone));
        Ok(service)
    }

    /// Replaces the sources of host names in `nsswitch.conf`. Call it before the first lookup of the processes concerned.
    pub fn set_sources(&self, sources: &str) -> TestResult<()> {
        Ok(std::fs::write(self.files.path().join("nsswitch.conf"), format!("hosts: {sources}\n"))?)
    }

    pub fn set_condition(&self, condition: DnsCondition) {
        self.zone.lock().unwrap().condition = condition;
    }

    /// Adds a name, or replaces its addresses.
    pub fn publish(&self, name: &str, ips: &[Ipv4Addr]) {
        self.zone.lock().unwrap().names.insert(name.to_owned(), ips.to_vec());
    }

    pub fn delete(&self, name: &str) {
        self.zone.lock().unwrap().names.remove(name);
    }

    /// Replaces a published name in `host:port` with its first address, regardless of the condition.
    pub fn to_ip_address(&self, address: &str) -> String {
        let (host, port) = address.rsplit_once(':').unwrap();
        self.zone.lock().unwrap().names.get(host).map_or_else(|| address.to_owned(), |ips| format!("{}:{port}", ips[0]))
    }
}

fn serve(socket: &UdpSocket, zone: &Mutex<Zone>) {
    std::thread::scope(|scope| {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query) {
            let zone = zone.lock().unwrap();
            let response = zone.respond(&query[..length]);
            match zone.condition {
                DnsCondition::Working | DnsCondition::Failing | DnsCondition::Denying => {
                    drop(socket.send_to(&response, client))
                }
                DnsCondition::Silent => {}
                DnsCondition::Slow(delay) => drop(scope.spawn(move || {
                    std::thread::sleep(delay);
                    drop(socket.send_to(&response, client));
                })),
            }
        }
    });
}

impl Zone {
    fn respond(&self, query: &[u8]) -> Vec<u8> {
        // The question is a series of labels with their lengths, a zero, the type and the class.
        let (mut labels, mut position) = (Vec::new(), HEADER_BYTES);
        while let length @ 1.. = usize::from(query[position]) {
            labels.push(String::from_utf8_lossy(&query[position + 1..][..length]));
            position += 1 + length;
        }
        let (code, ips) = match self.names.get(&labels.join(".")) {
            _ if self.condition == DnsCondition::Failing => (SERVER_FAILURE, &[][..]),
            _ if self.condition == DnsCondition::Denying => (NO_SUCH_NAME, &[][..]),
            None => (NO_SUCH_NAME, &[][..]),
            Some(ips) if query[position + 1..].starts_with(&TYPE_A.to_be_bytes()) => (0, &ips[..]),
            Some(_) => (0, &[][..]),
        };
        let mut response = query[..2].to_vec();
        response.extend([RESPONSE_FLAGS | code, 1, ips.len() as u16, 0, 0].map(u16::to_be_bytes).concat());
        response.extend(&query[HEADER_BYTES..position + 5]);
        for ip in ips {
            // The time to live is 0, and the data has four bytes.
            response.extend([NAME_OF_QUESTION, TYPE_A, CLASS_INTERNET, 0, 0, 4].map(u16::to_be_bytes).concat());
            response.extend(ip.octets());
        }
        response
    }
}
