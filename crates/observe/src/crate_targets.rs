//! Hides the division into crates from the log. Code in `mqcontainer_store::recovery` is shown and filtered as
//! `mqcontainer::store::recovery`, which is its path in the library.

use std::borrow::Cow;

const CRATE_PREFIX: &str = "mqcontainer_";
const LIBRARY_PREFIX: &str = "mqcontainer::";

/// Returns `filter` with a second directive for each library path, which selects the crate behind that path.
pub(crate) fn with_crate_targets(filter: &str) -> String {
    let paths = filter.split(',').filter_map(|directive| directive.strip_prefix(LIBRARY_PREFIX));
    let added: String = paths.map(|path| format!(",{CRATE_PREFIX}{path}")).collect();
    format!("{filter}{added}")
}

/// Returns the formatted event `line` with the library path in place of `target`. The message follows the target, and
/// stays unchanged.
pub(crate) fn with_library_target<'a>(line: &'a str, target: &str) -> Cow<'a, str> {
    match target.strip_prefix(CRATE_PREFIX) {
        Some(path) => line.replacen(target, &format!("{LIBRARY_PREFIX}{path}"), 1).into(),
        None => line.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_target_of_a_line_is_replaced() {
        let line = "INFO broker{name=mqcontainer_a}: mqcontainer_store::job: read mqcontainer_store::job";
        assert_eq!(
            with_library_target(line, "mqcontainer_store::job"),
            "INFO broker{name=mqcontainer_a}: mqcontainer::store::job: read mqcontainer_store::job"
        );
        assert_eq!(with_library_target(line, "mqcontainer::audit"), line);
    }
}
