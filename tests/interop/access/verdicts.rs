//! Differential test of access control. Given the same users, policies and generated requests, mqcontainer must reach
//! the same decisions (allow or refuse) as Java's own classes: those of 5.5.0 for ACL 2.0, and those of 4.9.8 for ACL
//! 1.0. Java also verifies the signatures that mqcontainer computes.
//!
//! `acl2_relation` and `acl1_relation` hold the deliberate differences, which docs/security/ lists too.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use mqcontainer_auth::{AccessTable, Credentials, PlainAcl, Signature, required_rights};
use mqcontainer_protocol::body::access::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::frame;
use mqcontainer_protocol::requests::Port;
use serde_json::json;

use crate::support::rng::SeededRng;
use crate::{run, toolchain};

const TOPICS: [&str; 7] = ["a", "ab", "abc", "b", "%DLQ%a", "RMQ_SYS_TRACE_TOPIC", "%RETRY%a"];
const GROUPS: [&str; 3] = ["a", "ab", "b"];
const ADDRESSES: [&str; 5] = ["10.0.0.1", "10.0.0.2", "10.0.1.1", "10.1.0.1", "192.168.0.1"];
const PASSWORD: &str = "12345678";

/// How mqcontainer's decision may differ from Java's.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Relation {
    Same,
    /// mqcontainer may refuse what Java allows.
    Stricter,
    /// mqcontainer may allow what Java refuses.
    Looser,
    /// The two check different resources, so their decisions cannot be compared.
    Unrelated,
}

/// The request code, topic and consumer group of a generated request.
#[derive(Clone, Copy, Debug, Default)]
struct RequestSpec {
    code: i32,
    topic: &'static str,
    group: &'static str,
}

impl RequestSpec {
    /// Returns whether the topic is the retry topic of a group other than the request's own.
    fn has_foreign_retry_topic(self) -> bool {
        self.topic.strip_prefix("%RETRY%").is_some_and(|group| group != self.group)
    }
}

fn acl2_relation(spec: RequestSpec) -> Relation {
    match spec.code {
        // Java 5.5.0 has no access rule for these request codes, which are listed in `protocol/codes.rs`. Codes from
        // 990,000 exist only in mqcontainer.
        18
        | 21
        | 25
        | 26
        | 28
        | 43
        | 45
        | 46
        | 60
        | 61
        | 200
        | 201
        | 225
        | 305
        | 306
        | 316
        | 324
        | 325
        | 329
        | 361
        | 400..=402
        | 907
        | 1007
        | 200_070..=200_079
        | 200_151
        | 990_000.. => Relation::Stricter,
        // mqcontainer always checks a retry topic against the rights on its group.
        QUERY_MESSAGE | END_TRANSACTION | RECALL_MESSAGE if spec.topic.starts_with("%RETRY%") => Relation::Unrelated,
        // In mqcontainer, the action `Sub` is enough for these offset queries.
        SEARCH_OFFSET_BY_TIMESTAMP | GET_MAX_OFFSET | GET_MIN_OFFSET => Relation::Looser,
        // mqcontainer also requires `Sub` on the message's topic.
        CONSUMER_SEND_MSG_BACK => Relation::Stricter,
        // Java does not check retry topics in these requests, even those of another group.
        PULL_MESSAGE
        | QUERY_CONSUMER_OFFSET
        | UPDATE_CONSUMER_OFFSET
        | HEART_BEAT
        | LOCK_BATCH_MQ
        | UNLOCK_BATCH_MQ
            if spec.has_foreign_retry_topic() =>
        {
            Relation::Stricter
        }
        _ => Relation::Same,
    }
}

fn acl1_relation(spec: RequestSpec) -> Relation {
    match spec.code {
        // Java 4.9.8 does not check these requests, although they send, consume or administer. The codes are listed in
        // `protocol/codes.rs`.
        37
        | 41
        | 42
        | 46
        | 309
        | 320
        | 324
        | 325
        | 361
        | 370
        | 400
        | 200_050..=200_054
        | 200_070
        | 200_071
        | 200_151 => Relation::Stricter,
        DELETE_TOPIC_IN_BROKER_LIST | DELETE_SUBSCRIPTION_GROUP_LIST => Relation::Stricter,
        18 | 225 | 306 | 316 | 329 | 905 | 906 | 908 | 1008 | 3001..=3010 | 990_000.. => Relation::Stricter,
        _ => Relation::Same,
    }
}

/// A request or a change of the users or policies, which both implementations process.
struct Step {
    /// The step as a line of input for the Java program.
    line: String,
    /// Whether mqcontainer allowed the request or accepted the change.
    is_allowed: bool,
    relation: Relation,
    /// The request of this step. A step that changes users or policies has the default value.
    spec: RequestSpec,
}

impl Step {
    fn edit<E>(words: &[&str], result: Result<(), E>) -> Step {
        Step {
            line: words.join("\t"),
            is_allowed: result.is_ok(),
            relation: Relation::Same,
            spec: RequestSpec::default(),
        }
    }

    fn request(request: &Command, spec: RequestSpec, source: IpAddr, is_allowed: bool, relation: Relation) -> Step {
        let frame = BASE64_STANDARD.encode(&frame::encode_to_bytes(request)[4..]);
        Step { line: format!("request\t{source}\t{frame}"), is_allowed, relation, spec }
    }
}

fn pick<T: Copy>(rng: &mut SeededRng, items: &[T]) -> T {
    items[rng.index(items.len())]
}

/// Returns all request codes that a broker's port serves.
fn served_codes() -> Vec<i32> {
    (0..1_000_000).filter(|code| Port::Broker.policy(*code).is_some()).collect()
}

/// Builds a request that names the topic and the group wherever a request with its code can.
fn request(RequestSpec { code, topic, group }: RequestSpec) -> Command {
    let body = match code {
        HEART_BEAT => json!({"consumerDataSet": [{"groupName": group, "subscriptionDataSet": [{"topic": topic}]}]}),
        _ => json!({"consumerGroup": group, "mqSet": [{"topic": topic}], "topic": topic}),
    };
    let mut request = Command { code, version: 500, body: body.to_string().into_bytes().into(), ..Command::default() };
    // Set every header field that any request needs. `a` and `b` are the short names of the group and the topic in
    // `SEND_MESSAGE_V2`.
    let zero_fields = "queueId sysFlag bornTimestamp flag defaultTopicQueueNums queueOffset maxMsgNums commitOffset \
        suspendTimeoutMillis subVersion offset delayLevel timestamp tranStateTableOffset commitLogOffset maxNum \
        commitOrRollback beginTimestamp endTimestamp invisibleTime pollTime bornTime initMode readQueueNums perm \
        writeQueueNums index count maxMsgNum producerGroup defaultTopic msgId recallHandle clientID clientId key \
        extraInfo isForce";
    let group_fields = "a consumerGroup group groupName srcGroup destGroup compareGroup";
    for (names, value) in
        [(zero_fields, "0"), (group_fields, group), ("b topic originTopic", topic), ("topicFilterType", "SINGLE_TAG")]
    {
        names.split(' ').for_each(|name| request.ext.set_text(name, value));
    }
    request
}

/// Builds a request of `user` and picks its source address. 1% of the requests are unsigned, and 2% of the others have
/// a wrong signature.
fn signed_request(rng: &mut SeededRng, spec: RequestSpec, user: &str) -> (Command, IpAddr) {
    let mut request = request(spec);
    if !rng.permille(10) {
        Credentials::new(user, if rng.permille(20) { "wrong" } else { PASSWORD }).sign(&mut request);
    }
    (request, pick(rng, &ADDRESSES).parse().unwrap())
}

/// Runs the steps in Java and compares the decisions. Returns, for each request code, how often both allowed it and how
/// often both refused it.
fn compare(class_path: &str, program: &str, home: &Path, steps: &[Step]) -> BTreeMap<i32, [usize; 2]> {
    let file = home.join("steps");
    fs::write(&file, steps.iter().map(|step| step.line.as_str()).collect::<Vec<_>>().join("\n")).unwrap();
    let user_home = format!("-Duser.home={}", home.display());
    let output = run::jvm(class_path).arg(user_home).arg(program).arg(file).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let java_decisions: Vec<_> = stdout.lines().filter_map(|line| line.strip_prefix("=> ")).collect();
    assert_eq!(java_decisions.len(), steps.len(), "{}", run::tail(&String::from_utf8_lossy(&output.stderr)));

    let (mut agreements, mut differences) = (BTreeMap::<i32, [usize; 2]>::new(), BTreeMap::new());
    for (Step { line, is_allowed, relation, spec }, java_decision) in steps.iter().zip(java_decisions) {
        match (java_decision.starts_with("ok"), is_allowed, relation) {
            (true, true, _) => agreements.entry(spec.code).or_default()[0] += 1,
            (false, false, _) => agreements.entry(spec.code).or_default()[1] += 1,
            (true, false, Relation::Stricter) | (false, true, Relation::Looser) | (_, _, Relation::Unrelated) => {}
            _ => {
                let example = || format!("{spec:?} {line:.60}: allowed here: {is_allowed}; Java: {java_decision}\n");
                differences.entry((spec.code, is_allowed)).or_insert_with(example);
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.into_values().collect::<String>());
    agreements
}

fn random_resource(rng: &mut SeededRng) -> String {
    let name = pick(rng, &["*", "*", "a*", "ab*", "a*c*", "a", "ab", "b", "c", "%DLQ%*", "A"]);
    match pick(rng, &["*", "Topic", "Topic", "topic", "Group", "Group", "Cluster"]) {
        "*" => "*".to_owned(),
        kind => format!("{kind}:{name}"),
    }
}

fn random_entry(rng: &mut SeededRng) -> PolicyEntryInfo {
    let actions = ["All", "All", "Pub", "sub", "Sub", "Create", "Update", "Delete", "Get", "List"];
    let sources = ["10.0.0.1", "10.0.0.0/24", "10.0.0.9/16", "0.0.0.0/0"];
    PolicyEntryInfo {
        actions: (0..rng.between(1, 3)).map(|_| pick(rng, &actions).to_owned()).collect(),
        decision: pick(rng, &["Allow", "Allow", "allow", "Deny"]).to_owned(),
        resource: random_resource(rng),
        source_ips: (0..rng.between(-2, 2)).map(|_| pick(rng, &sources).to_owned()).collect(),
    }
}

/// Returns a random policy in which no two entries have the same resource. Duplicates are avoided because a later
/// update in Java would replace only the first of them.
fn random_acl(rng: &mut SeededRng, subject: &str) -> AclInfo {
    let canonical = |entry: &PolicyEntryInfo| entry.resource.replace("topic", "Topic").replace("a*c*", "a*");
    let entries: BTreeMap<_, _> = (0..4).map(|_| random_entry(rng)).map(|entry| (canonical(&entry), entry)).collect();
    let mut entries: Vec<_> = entries.into_values().collect();
    match rng.index(40) {
        0 => entries.clear(),
        1 => entries[0].actions.push("Any".to_owned()),
        2 => entries[0].source_ips.push("10.0.0.0/33".to_owned()),
        3 => entries[0].decision.clear(),
        _ => {}
    }
    let policy_type = pick(rng, &[None, Some("Custom"), Some("default")]).map(str::to_owned);
    AclInfo { subject: subject.to_owned(), policies: vec![PolicyInfo { entries, policy_type }] }
}

/// Applies a random change of the user `name` or its policies to `table`, as a super user. The first change creates the
/// user.
fn random_edit(rng: &mut SeededRng, table: &mut AccessTable, name: &str, is_first: bool) -> Step {
    let subject = format!("User:{name}");
    let user = UserInfo {
        password: (!rng.permille(50)).then(|| PASSWORD.to_owned()),
        user_status: rng.permille(100).then(|| pick(rng, &["enable", "Disable"]).to_owned()),
        user_type: rng.permille(100).then(|| pick(rng, &["super", "Normal"]).to_owned()),
        username: name.to_owned(),
    };
    match if is_first { 0 } else { rng.index(60) } {
        0..3 => Step::edit(&["createUser", &json!(user).to_string()], table.create_user(&user, true)),
        3..8 => Step::edit(&["updateUser", &json!(user).to_string()], table.update_user(&user, true)),
        8 => Step::edit(&["deleteUser", name], table.delete_user(name, true)),
        9..20 => {
            // Without a policy, Java leaves a right in the Default policy, which mqcontainer revokes.
            let has_defaults = table.user(name).is_some_and(|user| {
                let policies = user.to_acl_info().unwrap_or_default().policies;
                policies.iter().any(|policy| policy.policy_type.as_deref() == Some("Default"))
            });
            let policy = pick(rng, &[if has_defaults { "Custom" } else { "" }, "Custom", "Default"]);
            let resource = if rng.permille(100) { String::new() } else { random_resource(rng) };
            let result = table.delete_acl(&subject, Some(policy), Some(&resource));
            Step::edit(&["deleteAcl", &subject, policy, &resource], result)
        }
        _ => {
            let acl = random_acl(rng, &subject);
            Step::edit(&["putAcl", &json!(acl).to_string()], table.put_acl(&acl))
        }
    }
}

#[test]
fn acl_2_verdicts_are_those_of_java_5_5_0() {
    let Some(java) = toolchain::java() else { return };
    let (rng, codes) = (&mut SeededRng::new(1), served_codes());
    let (mut table, mut steps) = (AccessTable::default(), Vec::new());
    for user in (0..100).map(|number| format!("user{number}")) {
        steps.extend((0..8).map(|edit| random_edit(rng, &mut table, &user, edit == 0)));
        for code in &codes {
            let spec = RequestSpec { code: *code, topic: pick(rng, &TOPICS), group: pick(rng, &GROUPS) };
            let (request, source) = signed_request(rng, spec, &user);
            let rights = required_rights(Port::Broker, &request, "c").unwrap();
            let user = Signature::from_command(&request).and_then(|signature| table.authenticate(&signature));
            let is_allowed = user.is_ok_and(|user| user.authorize(&rights, source).is_ok());
            steps.push(Step::request(&request, spec, source, is_allowed, acl2_relation(spec)));
        }
    }
    let agreements = compare(&java.server_5_5_0, "AccessVerdicts", tempfile::tempdir().unwrap().path(), &steps);
    // The extra entry is code 0, under which the changes of users and policies are counted.
    assert_eq!(agreements.len(), codes.len() + 1);
    assert!(agreements.values().flatten().all(|count| *count >= 3), "each code needs both verdicts: {agreements:?}");
}

fn random_account(rng: &mut SeededRng, name: &str) -> String {
    let permissions = ["PUB", "SUB", "SUB", "PUB|SUB", "SUB|PUB", "DENY", "ANY", "pub"];
    let mut list = |names: &[&str]| -> Vec<String> {
        (0..rng.between(-1, 3)).map(|_| format!("{} = {}", pick(rng, names), pick(rng, &permissions))).collect()
    };
    let (topics, groups) = (list(&TOPICS), list(&GROUPS));
    let patterns =
        ["10.0.0.1", "10.0.0.{2,3}", "10.0.0.2,10.0.1.1", "10.0.0.2-9", "10.0.*.*", "10.1-2.*.*", "10.0.*.2"];
    let addresses = if rng.permille(400) { pick(rng, &patterns) } else { "" };
    let (is_admin, default_topic_permission, default_group_permission) =
        (rng.permille(300), pick(rng, &permissions), pick(rng, &permissions));
    format!(
        "- accessKey: {name}\n  secretKey: {PASSWORD}\n  whiteRemoteAddress: {addresses}\n  admin: {is_admin}\n  \
         defaultTopicPerm: {default_topic_permission}\n  defaultGroupPerm: {default_group_permission}\n  topicPerms: {topics:?}\n  \
         groupPerms: {groups:?}\n"
    )
}

#[test]
fn slow_acl_1_verdicts_are_those_of_java_4_9_8() {
    let Some(java) = toolchain::java() else { return };
    let (rng, codes, home) = (&mut SeededRng::new(1), served_codes(), tempfile::tempdir().unwrap());
    let users: Vec<_> = (0..80).map(|number| format!("account{number}")).collect();
    let accounts: String = users[1..].iter().map(|name| random_account(rng, name)).collect();
    let file = format!("globalWhiteRemoteAddresses:\n- 192.168.0.*\naccounts:\n{accounts}");
    fs::create_dir_all(home.path().join("conf/acl")).unwrap();
    fs::write(home.path().join("conf/plain_acl.yml"), &file).unwrap();
    let acl = PlainAcl::parse([("plain_acl.yml", file)]).unwrap();

    let mut steps = Vec::new();
    for (user, code) in users.iter().flat_map(|user| codes.iter().map(move |code| (user, *code))) {
        let mut spec = RequestSpec { code, topic: pick(rng, &TOPICS), group: pick(rng, &GROUPS) };
        // For a send to a retry topic, Java checks the producer group, whereas mqcontainer checks the group that owns
        // the topic. Make the owner, `a`, the producer group, so that the two decisions are comparable.
        if matches!(code, SEND_MESSAGE | SEND_MESSAGE_V2) && spec.has_foreign_retry_topic() {
            spec.group = "a";
        }
        let (request, source) = signed_request(rng, spec, user);
        steps.push(Step::request(&request, spec, source, acl.check(&request, source).is_ok(), acl1_relation(spec)));
    }
    let agreements = compare(&java.client_4_9_8, "PlainVerdicts", home.path(), &steps);
    assert_eq!(agreements.len(), codes.len());
    // Require both verdicts only for these codes. A code that needs no permission is refused only for a wrong
    // signature, which is too rare.
    for code in [10, 11, 12, 15, 17, 25, 34, 35, 36, 38, 200, 207, 215, 310] {
        assert!(agreements[&code].iter().all(|count| *count >= 10), "{code} needs both verdicts: {agreements:?}");
    }
}
