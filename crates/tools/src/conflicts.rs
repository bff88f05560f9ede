//! Conflicts between the sources of a connection setting. Precedence decides them, and the user is told, because a
//! variable that was left in a shell can direct a command to another cluster.

use std::collections::BTreeSet;

use mqcontainer_admin::parse_namesrv_addresses;

/// What the sources have said, as far as it is needed for warnings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conflicts {
    clusters: Vec<NamedCluster>,
    /// Why a source that was probably meant to name a cluster names none.
    unusable_sources: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Clone, Debug)]
struct NamedCluster {
    source: String,
    namesrv: String,
}

impl Conflicts {
    /// Returns the first value, and warns of each later one that differs. Values may be secret, so a warning names only
    /// their sources.
    pub(super) fn choose<T: PartialEq>(
        &mut self,
        setting: &str,
        values_by_source: impl IntoIterator<Item = (&'static str, Option<T>)>,
    ) -> Option<T> {
        let mut given = values_by_source.into_iter().filter_map(|(source, value)| Some((source, value?)));
        let (winner, chosen) = given.next()?;
        for (source, _) in given.filter(|(_, value)| *value != chosen) {
            self.warn(format!("using the {setting} from {winner}, which differs from the one in {source}"));
        }
        Some(chosen)
    }

    /// Records the NameServers that `source` names, if any.
    pub(super) fn add_cluster(&mut self, source: &str, namesrv: Option<String>) {
        self.clusters.extend(namesrv.map(|namesrv| NamedCluster { source: source.to_owned(), namesrv }));
    }

    pub(super) fn add_unusable_source(&mut self, reason: String) {
        self.unusable_sources.push(reason);
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Returns the warnings for a command that uses the NameServers `used`.
    pub(super) fn warnings(&self, used: &str) -> Vec<String> {
        let winner = self.clusters.iter().find(|named| named.namesrv == used);
        let origin = winner.map(|named| format!(" (from {})", named.source)).unwrap_or_default();
        let decision = format!("using the cluster at {used}{origin}");
        let overridden = self.clusters.iter().filter(|named| !is_same_cluster(&named.namesrv, used));
        overridden
            .map(|NamedCluster { source, namesrv }| format!("{decision}, not the one at {namesrv} (from {source})"))
            .chain(self.unusable_sources.iter().map(|reason| format!("{decision}; {reason}")))
            .chain(self.warnings.iter().cloned())
            .collect()
    }
}

/// Returns whether one list of NameServers includes the other.
pub(super) fn is_same_cluster(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|list| BTreeSet::from_iter(parse_namesrv_addresses(list)));
    one.is_subset(&other) || other.is_subset(&one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_cluster_is_a_conflict() {
        let mut conflicts = Conflicts::default();
        for (source, namesrv) in [("flag", "a;b"), ("variable", "b:9876,a"), ("part", "b"), ("file", "c:1")] {
            conflicts.add_cluster(source, Some(namesrv.to_owned()));
        }
        assert_eq!(conflicts.warnings("a;b"), ["using the cluster at a;b (from flag), not the one at c:1 (from file)"]);
    }

    #[test]
    fn a_warning_shows_no_value() {
        let mut conflicts = Conflicts::default();
        assert_eq!(conflicts.choose("key", [("A", None), ("B", Some(1)), ("C", Some(1)), ("D", Some(2))]), Some(1));
        assert_eq!(conflicts.warnings("a"), ["using the key from B, which differs from the one in D"]);
    }
}
