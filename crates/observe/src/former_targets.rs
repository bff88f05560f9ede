//! Keeps the log filters of earlier releases working. A line's target is its module path, which changes when code moves.

const BROKER: &str = "mqcontainer::broker::";

/// The former and current paths of the broker's modules that log, and that did not simply move into a layer's directory.
const MOVED_IN_BROKER: [(&str, &str); 5] = [
    ("access::handler", "runtime::access"),
    ("ha::slave_sync::handler::slave", "engine::ha::slave_sync"),
    ("ha::slave_sync::task", "runtime::slave_sync"),
    ("metadata::handler::load", "runtime::metadata_files"),
    ("retry::handler::send_back", "features::retry::send_back"),
];

/// Joins directives (`target=level`) into a filter in which former targets select the code that they used to select.
pub(super) fn with_current_targets<'a>(directives: impl Iterator<Item = &'a str>) -> String {
    let (mut in_broker, others): (Vec<&str>, Vec<&str>) = directives.partition(|text| text.starts_with(BROKER));
    let mut current: Vec<String> = others.into_iter().map(str::to_owned).collect();
    let target_end = |directive: &str| directive.find(['[', '=']).unwrap_or(directive.len());
    // Two former targets can lead to the same module. The more specific one must come last to take precedence.
    in_broker.sort_by_key(|directive| target_end(directive));
    for directive in in_broker {
        let (target, level) = directive.split_at(target_end(directive));
        current.extend(broker_paths(&target[BROKER.len()..]).iter().map(|path| format!("{BROKER}{path}{level}")));
    }
    current.join(",")
}

/// Returns the paths in `broker` that may hold the code of `path`. Up to 0.1.2, a feature's state and its `handler` were
/// in one directory. A path that does not exist selects nothing.
fn broker_paths(path: &str) -> Vec<String> {
    let in_layer = |layer| format!("{layer}::{}", path.replace("::handler", ""));
    let mut paths = vec![in_layer("handlers"), in_layer("engine")];
    if !path.contains("::handler") {
        paths.extend([in_layer("features"), in_layer("tables")]);
    }
    // Targets match by prefix, so `ha` would select all of `handlers`.
    if path != "ha" {
        paths.push(path.to_owned());
    }
    for (former, current) in MOVED_IN_BROKER {
        let rest = if former.starts_with(path) { Some("") } else { path.strip_prefix(former) };
        paths.extend(rest.map(|rest| format!("{current}{rest}")));
    }
    paths
}
