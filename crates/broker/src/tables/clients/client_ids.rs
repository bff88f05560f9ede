//! The client ids of a consumer group's members. After each change of the group, every member requests either the list
//! of ids or its own assignment, so the total work would be quadratic if each request iterated over the members. The
//! ids are therefore kept sorted, and their JSON is cached.

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::json;
use serde::Serialize;

/// The client ids of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientIds {
    /// The distinct ids in ascending order, each with the number of members (connections) that use it.
    sorted: Vec<(Arc<str>, u32)>,
    /// The result of `ClientIds::json_body`, until the next change.
    cached_json: Option<Bytes>,
}

/// The response body of GET_CONSUMER_LIST_BY_GROUP. It serializes like `ConsumerIdList`, but borrows the ids.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BorrowedIdList<'a> {
    consumer_id_list: Vec<&'a str>,
}

impl ClientIds {
    /// Adds the id of a new member.
    pub(crate) fn add(&mut self, id: &Arc<str>) {
        self.cached_json = None;
        let index = self.search(id).unwrap_or_else(|index| {
            self.sorted.insert(index, (Arc::clone(id), 0));
            index
        });
        self.sorted[index].1 += 1;
    }

    /// Removes the id of a member that has left. The id stays as long as another member uses it.
    pub(crate) fn remove(&mut self, id: &str) {
        let Ok(index) = self.search(id) else { return };
        self.cached_json = None;
        self.sorted[index].1 -= 1;
        if self.sorted[index].1 == 0 {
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
    pub(crate) fn index_of(&self, id: &str) -> Option<usize> {
        self.search(id).ok()
    }

    /// Returns whether [`ClientIds::json_body`] can return its previous result.
    #[must_use]
    pub(crate) fn is_json_cached(&self) -> bool {
        self.cached_json.is_some()
    }

    /// Returns the response body of GET_CONSUMER_LIST_BY_GROUP. Unlike Java, it lists each id once. A client that is
    /// relayed or changes its Proxy has two connections, and queues assigned to a second entry would not be consumed.
    pub(crate) fn json_body(&mut self) -> Bytes {
        let ids = self.sorted.iter().map(|(id, _)| &**id);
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
    fn a_shared_id_is_listed_once_until_its_last_member_leaves() {
        let mut ids = ClientIds::default();
        ["b", "a", "c", "a"].into_iter().for_each(|id| ids.add(&id.into()));
        assert_eq!(ids.json_body(), r#"{"consumerIdList":["a","b","c"]}"#);
        assert_eq!((ids.distinct_count(), ids.index_of("c"), ids.index_of("d")), (3, Some(2), None));
        ["a", "b"].into_iter().for_each(|id| ids.remove(id));
        assert_eq!(ids.json_body(), r#"{"consumerIdList":["a","c"]}"#);
        ids.add(&"d".into());
        assert_eq!(ids.json_body(), r#"{"consumerIdList":["a","c","d"]}"#);
    }
}
