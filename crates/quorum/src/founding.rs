//! Whether new members could elect a leader without the running group.

/// `voters` are those in the file of the new member `me`, and `known` are the members that a running member lists.
pub fn could_found_group(me: u32, voters: &[u32], known: &[u32]) -> bool {
    let unknown = Vec::from_iter(voters.iter().copied().filter(|voter| !known.contains(voter)));
    !known.is_empty() && unknown.contains(&me) && unknown.len() > voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_majority_can_found_a_group() {
        assert!(could_found_group(1, &[0, 1, 2], &[0]));
        assert!(could_found_group(3, &[0, 3, 4], &[0, 1, 2]));
        assert!(!could_found_group(1, &[0, 1], &[0]));
        assert!(!could_found_group(3, &[0, 1, 2, 3, 4, 5], &[0, 1, 2]));
        assert!(!could_found_group(1, &[0, 1, 2], &[0, 1, 2]));
        assert!(!could_found_group(3, &[0, 1, 2], &[0]), "a learner does not vote");
        assert!(!could_found_group(1, &[0, 1, 2], &[]), "the other broker is not a DLedger member");
    }
}
