//! A term has one leader, in one life of one member.

use std::collections::BTreeMap;

/// Who has led which term: member and life.
#[derive(Debug, Default)]
pub struct Elected(BTreeMap<i32, (usize, u64)>);

impl Elected {
    /// A life of a member leads a term; whether that is news.
    pub fn leads(&mut self, term: i32, member: usize, life: u64) -> Result<bool, String> {
        match self.0.insert(term, (member, life)) {
            Some(first) if first != (member, life) => Err(format!(
                "term {term} has two leaders: n{} in life {} and n{member} in life {life}",
                first.0, first.1
            )),
            known => Ok(known.is_none()),
        }
    }
}

#[test]
fn two_leaders_of_a_term_are_noticed() {
    let mut elected = Elected::default();
    assert_eq!(elected.leads(1, 0, 1), Ok(true));
    assert_eq!(elected.leads(1, 0, 1), Ok(false));
    assert_eq!(elected.leads(2, 1, 1), Ok(true));
    assert!(elected.leads(1, 0, 2).is_err());
    assert!(elected.leads(2, 0, 2).is_err());
}
