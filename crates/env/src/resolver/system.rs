//! Lookups through the system's resolver, and the proof that a name does not exist.
//!
//! glibc reports the result of the last source in `nsswitch.conf`. With `files dns myhostname`, a DNS outage therefore
//! looks like a deleted name. In that case, a denial counts only if a DNS server repeats it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use resolv_conf::Config;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};

use super::name::is_denial;
use crate::{Entropy, SystemEntropy};

const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const DNS_PORT: u16 = 53;

/// glibc ignores further `nameserver` lines.
const SERVERS_MAX: usize = 3;

const ADDRESS_TYPES: [TYPE; 2] = [TYPE::A, TYPE::AAAA];

/// The longest response over UDP to a query without extensions (RFC 1035, section 4.2.1).
const RESPONSE_BYTES_MAX: usize = 512;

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
    let settings = DnsSettings::parse(&read("/etc/resolv.conf"), Config::new().get_system_domain());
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

/// Returns whether another source has the last word after DNS has failed. systemd's `resolve` is usually followed by an
/// action that prevents this.
fn hides_dns_failures(nsswitch: &str) -> bool {
    let line =
        nsswitch.lines().find_map(|line| line.trim_start().strip_prefix("hosts")?.trim_start().strip_prefix(':'));
    let without_comment = line.and_then(|line| line.split('#').next()).unwrap_or_default();
    let sources = Vec::from_iter(without_comment.split_whitespace());
    sources.windows(2).any(|pair| pair[0] == "dns" || pair[0] == "resolve" && !pair[1].starts_with('['))
}

/// What `resolv.conf` says, with glibc's defaults.
struct DnsSettings {
    servers: Vec<IpAddr>,
    search_domains: Vec<String>,
}

impl DnsSettings {
    /// `own_domain` is the domain in this host's name.
    fn parse(text: &str, own_domain: Option<String>) -> DnsSettings {
        // glibc also skips what it does not understand.
        let (config, _) = Config::parse_with_errors(text.as_bytes());
        let mut servers = Vec::from_iter(config.nameservers.iter().take(SERVERS_MAX).map(IpAddr::from));
        if servers.is_empty() {
            servers.push(Ipv4Addr::LOCALHOST.into());
        }
        let mut search_domains = Vec::from_iter(config.get_last_search_or_domain().cloned());
        if search_domains.is_empty() {
            search_domains.extend(own_domain);
        }
        DnsSettings { servers, search_domains }
    }

    /// Returns every name that `host` may stand for. One failed query among them could hide the address.
    fn full_names(&self, host: &str) -> Vec<String> {
        let domains = self.search_domains.iter().filter(|domain| !host.ends_with('.') && domain.as_str() != ".");
        domains.map(|domain| format!("{host}.{domain}")).chain([host.to_owned()]).collect()
    }
}

/// Returns whether `server` says that `name` has no record of this kind.
fn ask(server: IpAddr, name: &str, kind: TYPE) -> io::Result<bool> {
    let [high, low, ..] = SystemEntropy.next_u64().to_be_bytes();
    let query = new_query(u16::from_be_bytes([high, low]), name, kind).map_err(io::Error::other)?;
    let wildcard: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((wildcard, 0))?;
    socket.connect((server, DNS_PORT))?;
    socket.set_read_timeout(Some(QUERY_TIMEOUT))?;
    socket.send(&query.build_bytes_vec().map_err(io::Error::other)?)?;
    let mut response = [0; RESPONSE_BYTES_MAX];
    let length = socket.recv(&mut response)?;
    Ok(is_negative_answer(&query, &response[..length]))
}

fn new_query(id: u16, name: &str, kind: TYPE) -> simple_dns::Result<Packet<'_>> {
    let mut query = Packet::new_query(id);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(Name::new(name)?, kind.into(), CLASS::IN.into(), false));
    Ok(query)
}

fn is_negative_answer(query: &Packet<'_>, response: &[u8]) -> bool {
    let Ok(response) = Packet::parse(response) else {
        return false;
    };
    let has = |flag: PacketFlag| response.has_flags(flag);
    let repeats_question = match (query.questions.as_slice(), response.questions.as_slice()) {
        ([asked], [repeated]) => asked.qname == repeated.qname && asked.qtype == repeated.qtype,
        _ => false,
    };
    // An empty answer from a server that neither owns the name nor recurses only refers to other servers.
    let is_final = has(PacketFlag::AUTHORITATIVE_ANSWER) || has(PacketFlag::RECURSION_AVAILABLE);
    let is_negative = match response.rcode() {
        RCODE::NameError => true,
        RCODE::NoError => is_final && response.answers.is_empty() && !has(PacketFlag::TRUNCATION),
        _ => false,
    };
    has(PacketFlag::RESPONSE) && response.id() == query.id() && repeats_question && is_negative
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
        let parse = |text: &str| DnsSettings::parse(text, Some("home".to_owned()));
        let settings = parse("options unknown\nnameserver ::1 # near\ndomain old\nsearch a.test . b.test\n");
        assert_eq!(settings.servers, [IpAddr::from(Ipv6Addr::LOCALHOST)]);
        assert_eq!(settings.full_names("peer"), ["peer.a.test", "peer.b.test", "peer"]);
        assert_eq!(settings.full_names("peer."), ["peer."]);
        assert_eq!(parse("").full_names("peer"), ["peer.home", "peer"]);
        assert_eq!(parse("").servers, [IpAddr::from(Ipv4Addr::LOCALHOST)]);
    }

    #[test]
    fn only_a_complete_negative_answer_to_the_query_is_a_denial() {
        const ADDRESS_RECORD: &[u8] = b"\xC0\x0C\0\x01\0\x01\0\0\0\x01\0\x04\x7F\0\0\x01";
        let query = new_query(7, "peer.test.", TYPE::A).unwrap();
        let sent = query.build_bytes_vec().unwrap();
        assert_eq!(sent, b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x04peer\x04test\0\0\x01\0\x01");
        let response = |flags: u16, answers: u8| {
            let mut response = sent.clone();
            response[2..4].copy_from_slice(&flags.to_be_bytes());
            response[7] = answers;
            response.extend(ADDRESS_RECORD.repeat(usize::from(answers)));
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
            (0x0183, 0, false, "a query"),
        ] {
            assert_eq!(is_negative_answer(&query, &response(flags, answers)), expected, "{case}");
        }
        let denial = response(0x8183, 0);
        let answers =
            |id: u16, name: &str, kind: TYPE| is_negative_answer(&new_query(id, name, kind).unwrap(), &denial);
        assert!(answers(7, "PEER.test", TYPE::A));
        assert!(!answers(8, "peer.test", TYPE::A));
        assert!(!answers(7, "else.test", TYPE::A));
        assert!(!answers(7, "peer.test", TYPE::AAAA));
        assert!(!is_negative_answer(&query, &denial[..5]));
    }
}
