//! The client ids of a consumer group's members. After each change of the group, every member requests either the list
//! of ids or its own assignment, so the total work would be quadratic if each request iterated over the members. The
//! ids are therefore kept sorted, and their JSON is cached.

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::json;
use serde::Serialize;

/// The client ids of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientIds {
    /// The distinct ids in ascending order, each with the number of members (connections) that use it.
    sorted: Vec<(Arc<str>, MemberCount)>,
    /// The result of `ClientIds::json_body`, until the next change.
    cached_json: Option<Bytes>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct MemberCount {
    direct: u32,
    /// The members that a former master has registered.
    relayed: u32,
}

impl MemberCount {
    fn of_kind(&mut self, is_relayed: bool) -> &mut u32 {
        if is_relayed { &mut self.relayed } else { &mut self.direct }
    }

    /// Returns how often the id is listed. A client that is also relayed counts once, because nobody would consume the
    /// queues of its second entry.
    fn listed(self) -> usize {
        self.direct.max(1) as usize
    }
}

/// The response body of GET_CONSUMER_LIST_BY_GROUP. It serializes like `ConsumerIdList`, but borrows the ids.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BorrowedIdList<'a> {
    consumer_id_list: Vec<&'a str>,
}

impl ClientIds {
    /// Adds the id of a new member that has its own connection.
    pub fn add(&mut self, id: &Arc<str>) {
        let is_relayed = false;
        self.add_member(id, is_relayed);
    }

    /// Reverses [`ClientIds::add`].
    pub fn remove(&mut self, id: &str) {
        let is_relayed = false;
        self.remove_member(id, is_relayed);
    }

    /// Adds the id of a new member.
    pub(crate) fn add_member(&mut self, id: &Arc<str>, is_relayed: bool) {
        self.cached_json = None;
        let index = self.search(id).unwrap_or_else(|index| {
            self.sorted.insert(index, (Arc::clone(id), MemberCount::default()));
            index
        });
        *self.sorted[index].1.of_kind(is_relayed) += 1;
    }

    /// Removes the id of a member that has left. The id stays as long as another member uses it.
    pub(crate) fn remove_member(&mut self, id: &str, is_relayed: bool) {
        let Ok(index) = self.search(id) else { return };
        self.cached_json = None;
        *self.sorted[index].1.of_kind(is_relayed) -= 1;
        if self.sorted[index].1 == MemberCount::default() {
            self.sorted.remove(index);
        }
    }

    /// Returns the number of distinct ids.
    #[must_use]
    pub(crate) fn distinct_count(&self) -> usize {
        self.sorted.len()
    }

    /// Returns the index of `id` among the distinct ids in ascending order.
    #[must_use]
    pub fn index_of(&self, id: &str) -> Option<usize> {
        self.search(id).ok()
    }

    /// Returns whether [`ClientIds::json_body`] can return its previous result.
    #[must_use]
    pub(crate) fn is_json_cached(&self) -> bool {
        self.cached_json.is_some()
    }

    /// Returns the response body of GET_CONSUMER_LIST_BY_GROUP. As in Java, it lists an id once for each member.
    pub(crate) fn json_body(&mut self) -> Bytes {
        let ids = self.sorted.iter().flat_map(|(id, members)| std::iter::repeat_n(&**id, members.listed()));
        let encode = || json::to_java(&BorrowedIdList { consumer_id_list: ids.collect() }).into();
        self.cached_json.get_or_insert_with(encode).clone()
    }

    fn search(&self, id: &str) -> Result<usize, usize> {
        self.sorted.binary_search_by(|(other, _)| (**other).cmp(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_id_is_listed_for_each_member_and_indexed_once() {
        let mut ids = ClientIds::default();
        ["b", "a", "c", "a"].into_iter().for_each(|id| ids.add(&id.into()));
        assert_eq!(ids.json_body(), r#"{"consumerIdList":["a","a","b","c"]}"#);
        assert_eq!((ids.distinct_count(), ids.index_of("c"), ids.index_of("d")), (3, Some(2), None));
        ["a", "b"].into_iter().for_each(|id| ids.remove(id));
        assert_eq!(ids.json_body(), r#"{"consumerIdList":["a","c"]}"#);
        ids.add(&"d".into());
        assert_eq!(ids.json_body(), r#"{"consumerIdList":["a","c","d"]}"#);
    }
}
