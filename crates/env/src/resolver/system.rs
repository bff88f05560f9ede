//! Lookups through the system's resolver, and the proof that a name does not exist.
//!
//! glibc reports the result of the last source in `nsswitch.conf`. With `files dns myhostname`, a DNS outage therefore
//! looks like a deleted name. In that case, a denial counts only if a DNS server repeats it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use super::name::is_denial;
use crate::{Entropy, SystemEntropy};

const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const DNS_PORT: u16 = 53;

/// glibc ignores further `nameserver` lines.
const SERVERS_MAX: usize = 3;

/// The record types A and AAAA.
const ADDRESS_TYPES: [u8; 2] = [1, 28];

/// The layout of a message, and the flags in its header (RFC 1035, section 4.1).
const HEADER_BYTES: usize = 12;
const MESSAGE_BYTES_MAX: usize = 512;
const LABEL_BYTES_MAX: u8 = 63;
const CLASS_INTERNET: u8 = 1;
const IS_RESPONSE: u16 = 0x8000;
const IS_AUTHORITATIVE: u16 = 0x0400;
const IS_TRUNCATED: u16 = 0x0200;
const WANTS_RECURSION: u16 = 0x0100;
const HAS_RECURSION: u16 = 0x0080;
const CODE_MASK: u16 = 0x000F;
const NO_ERROR: u16 = 0;
const NO_SUCH_NAME: u16 = 3;

/// Looks `host` up, and blocks meanwhile. The error is a denial only if the name does not exist.
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub(super) fn look_up(host: &str) -> io::Result<Vec<SocketAddr>> {
    let error = match (host, 0).to_socket_addrs() {
        Ok(addresses) => return Ok(addresses.collect()),
        Err(error) => error,
    };
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    if !is_denial(&error) || !hides_dns_failures(&read("/etc/nsswitch.conf")) {
        return Err(error);
    }
    let settings = DnsSettings::parse(&read("/etc/resolv.conf"), &read("/proc/sys/kernel/hostname"));
    let names = settings.full_names(host);
    let denies_all = |server: &IpAddr| {
        let is_denied = |name: &String| ADDRESS_TYPES.iter().all(|kind| ask(*server, name, *kind).unwrap_or(false));
        names.iter().all(is_denied)
    };
    match settings.servers.iter().any(denies_all) {
        true => Err(error),
        false => Err(io::Error::other("the DNS servers fail or do not respond")),
    }
}

/// Returns the words of a line without its comment.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(['#', ';']).next().unwrap_or_default().split_whitespace()
}

/// Returns whether another source has the last word after DNS has failed. systemd's `resolve` is usually followed by an
/// action that prevents this.
fn hides_dns_failures(nsswitch: &str) -> bool {
    let line =
        nsswitch.lines().find_map(|line| line.trim_start().strip_prefix("hosts")?.trim_start().strip_prefix(':'));
    let sources = Vec::from_iter(words(line.unwrap_or_default()));
    sources.windows(2).any(|pair| pair[0] == "dns" || pair[0] == "resolve" && !pair[1].starts_with('['))
}

/// What `resolv.conf` says, with glibc's defaults.
struct DnsSettings {
    servers: Vec<IpAddr>,
    search_domains: Vec<String>,
}

impl DnsSettings {
    fn parse(text: &str, own_host_name: &str) -> DnsSettings {
        let own_domain = own_host_name.trim().split_once('.').map(|(_, domain)| domain.to_owned());
        let mut settings = DnsSettings { servers: Vec::new(), search_domains: Vec::from_iter(own_domain) };
        for mut line in text.lines().map(words) {
            match line.next() {
                Some("nameserver") => settings.servers.extend(line.next().and_then(|ip| ip.parse::<IpAddr>().ok())),
                Some("search" | "domain") => settings.search_domains = line.map(str::to_owned).collect(),
                _ => {}
            }
        }
        settings.servers.truncate(SERVERS_MAX);
        if settings.servers.is_empty() {
            settings.servers.push(Ipv4Addr::LOCALHOST.into());
        }
        settings
    }

    /// Returns every name that `host` may stand for. One failed query among them could hide the address.
    fn full_names(&self, host: &str) -> Vec<String> {
        let domains = self.search_domains.iter().filter(|domain| !host.ends_with('.') && domain.as_str() != ".");
        domains.map(|domain| format!("{host}.{domain}")).chain([host.to_owned()]).collect()
    }
}

/// Returns whether `server` says that `name` has no record of this kind.
fn ask(server: IpAddr, name: &str, kind: u8) -> io::Result<bool> {
    let [high, low, ..] = SystemEntropy.next_u64().to_be_bytes();
    let query = encode_query([high, low], name, kind).ok_or(io::ErrorKind::InvalidInput)?;
    let wildcard: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((wildcard, 0))?;
    socket.connect((server, DNS_PORT))?;
    socket.set_read_timeout(Some(QUERY_TIMEOUT))?;
    socket.send(&query)?;
    let mut response = [0; MESSAGE_BYTES_MAX];
    let length = socket.recv(&mut response)?;
    Ok(is_negative_answer(&query, &response[..length]))
}

fn encode_query(id: [u8; 2], name: &str, kind: u8) -> Option<Vec<u8>> {
    // The header counts one question and no records.
    let mut query = [id, WANTS_RECURSION.to_be_bytes(), [0, 1], [0, 0], [0, 0], [0, 0]].concat();
    for label in name.trim_end_matches('.').split('.') {
        query.push(u8::try_from(label.len()).ok().filter(|length| (1..=LABEL_BYTES_MAX).contains(length))?);
        query.extend_from_slice(label.as_bytes());
    }
    query.extend([0, 0, kind, 0, CLASS_INTERNET]);
    Some(query)
}

fn is_negative_answer(query: &[u8], response: &[u8]) -> bool {
    let question = response.get(HEADER_BYTES..query.len());
    if !question.is_some_and(|it| it.eq_ignore_ascii_case(&query[HEADER_BYTES..])) || response[..2] != query[..2] {
        return false;
    }
    let [flags, answers] = [2, 6].map(|at| u16::from_be_bytes([response[at], response[at + 1]]));
    // An empty answer from a server that neither owns the name nor recurses only refers to other servers.
    let is_empty = answers == 0 && flags & IS_TRUNCATED == 0 && flags & (IS_AUTHORITATIVE | HAS_RECURSION) != 0;
    let code = flags & CODE_MASK;
    flags & IS_RESPONSE != 0 && (code == NO_SUCH_NAME || code == NO_ERROR && is_empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_source_after_dns_hides_its_failures() {
        for (sources, expected) in [
            ("files dns myhostname", true),
            ("dns files", true),
            ("files resolve myhostname", true),
            ("files dns # myhostname", false),
            ("files", false),
            ("files resolve [!UNAVAIL=return] myhostname dns", false),
        ] {
            let text = format!("# hosts: dns files\npasswd: files\nhosts:\t{sources}\n");
            assert_eq!(hides_dns_failures(&text), expected, "{sources}");
        }
    }

    #[test]
    fn a_name_is_checked_in_every_search_domain() {
        let settings = DnsSettings::parse("nameserver ::1 # near\ndomain old\nsearch a.test . b.test\n", "me.home\n");
        assert_eq!(settings.servers, [IpAddr::from(Ipv6Addr::LOCALHOST)]);
        assert_eq!(settings.full_names("peer"), ["peer.a.test", "peer.b.test", "peer"]);
        assert_eq!(settings.full_names("peer."), ["peer."]);
        assert_eq!(DnsSettings::parse("", "me.home\n").full_names("peer"), ["peer.home", "peer"]);
    }

    #[test]
    fn only_a_complete_negative_answer_to_the_query_is_a_denial() {
        let query = encode_query([7, 7], "peer.test.", 1).unwrap();
        assert_eq!(query[HEADER_BYTES..], *b"\x04peer\x04test\0\0\x01\0\x01");
        let response = |flags: u16, answers: u8| {
            let mut response = query.clone();
            response[2..4].copy_from_slice(&flags.to_be_bytes());
            response[7] = answers;
            response
        };
        for (flags, answers, expected, case) in [
            (0x8183, 0, true, "no such name"),
            (0x8180, 0, true, "no address"),
            (0x8180, 1, false, "an address"),
            (0x8182, 0, false, "a server failure"),
            (0x8185, 0, false, "a refusal"),
            (0x8100, 0, false, "a referral"),
            (0x8380, 0, false, "a truncated answer"),
        ] {
            assert_eq!(is_negative_answer(&query, &response(flags, answers)), expected, "{case}");
        }
        let denial = response(0x8183, 0);
        assert!(!is_negative_answer(&encode_query([7, 8], "peer.test", 1).unwrap(), &denial));
        assert!(!is_negative_answer(&encode_query([7, 7], "else.test", 1).unwrap(), &denial));
        assert!(!is_negative_answer(&query, &denial[..5]));
    }
}
