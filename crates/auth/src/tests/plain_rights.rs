//! Tests of what an ACL 1.0 account may do, apart from sending and consuming.

use super::{command, ip};
use crate::*;

const FILE: &str = "
accounts:
- {accessKey: ordinary, secretKey: 12345678, defaultTopicPerm: PUB|SUB}
- {accessKey: limited, secretKey: 12345678, admin: true, topicPerms: [t=PUB]}
- {accessKey: operator, secretKey: 12345678, admin: true}
";

fn parse(text: &str) -> PlainAcl {
    PlainAcl::parse([("plain_acl.yml", text)]).unwrap()
}

#[test]
fn only_administrators_create_delete_or_change_the_cluster() {
    let acl = parse(FILE);
    for (resource, action, expected) in [
        (Resource::topic("t"), Action::Get, [true, true, true]),
        (Resource::topic("t"), Action::List, [true, true, true]),
        (Resource::topic("t"), Action::Update, [true, true, true]),
        (Resource::topic("t"), Action::Create, [false, true, true]),
        (Resource::topic("t"), Action::Delete, [false, true, true]),
        (Resource::topic("t"), Action::All, [false, false, true]),
        (Resource::cluster("c"), Action::Update, [false, true, true]),
        (Resource::cluster("c"), Action::Pub, [false, true, true]),
    ] {
        let right = Right::new(resource, action);
        assert_eq!(["ordinary", "limited", "operator"].map(|name| acl.permits(name, &right)), expected, "{right}");
        assert!(!acl.permits("unknown", &right), "{right}");
    }
}

#[test]
fn a_request_without_an_access_rule_is_refused_even_for_an_administrator() {
    const UNKNOWN_CODE: i32 = 123_456;
    let mut request = command(UNKNOWN_CODE, "", "");
    Credentials::new("operator", "12345678").sign(&mut request);
    assert_eq!(parse(FILE).check(&request, ip("::1")), Err(RightsError::NoRule(UNKNOWN_CODE).into()));
}

#[test]
fn a_pattern_of_only_wildcards_admits_both_address_families() {
    for pattern in ["*", "*.*.*.*", "*:*:*:*:*:*:*:*"] {
        let acl = parse(&format!("globalWhiteRemoteAddresses: ['{pattern}']"));
        for address in ["0.0.0.0", "255.255.255.255", "::", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"] {
            assert!(acl.is_whitelisted(None, ip(address)), "{pattern} {address}");
        }
    }
}
