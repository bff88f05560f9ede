//! Filtering, sorting and paging, which all lists of the JSON API share.

use std::time::Duration;

use mqcontainer_admin::Load;
use mqcontainer_observe::http::query_parameter;
use serde::Serialize;

use super::ApiError;

/// Number of items in a page if the request has no `limit`.
const DEFAULT_LIMIT: usize = 50;

/// Maximum number of items in a page.
const LIMIT_MAX: usize = 500;

/// A value of the query parameter `sort`, and the function that returns an item's sort key. The item with the highest
/// key comes first.
pub(super) type SortOrder<R> = (&'static str, fn(&R) -> f64);

/// An item of a list.
pub(super) trait Row: Serialize + Sized + 'static {
    /// The sort orders that the list offers besides `name`. The first is the default. If there are none, the default is
    /// `name`.
    const SORT_ORDERS: &'static [SortOrder<Self>];

    /// Returns the texts that are searched for the value of the query parameter `q`.
    fn searchable(&self) -> impl Iterator<Item = &str>;

    /// Returns whether the item is a system topic or group, which is listed only with `system=true`.
    fn is_system(&self) -> bool {
        false
    }

    /// Returns the load by which items with equal sort keys are ranked.
    fn load(&self) -> Load {
        Load::default()
    }
}

/// All items of a list, as collected from the brokers, in name order.
pub(super) struct Rows<R> {
    pub(super) rows: Vec<R>,
    /// False if items may be missing, because a broker did not respond in time or a limit was reached.
    pub(super) is_complete: bool,
}

/// The body of a list response.
#[derive(Serialize)]
pub(super) struct Page<'a, R> {
    /// The number of matching items on all pages.
    total: usize,
    offset: usize,
    /// False if items may be missing (`Rows::is_complete`).
    complete: bool,
    /// The time since the list was collected.
    age_ms: u128,
    items: Vec<&'a R>,
}

/// The parameters of a list request.
pub(super) struct ListQuery<R> {
    search: String,
    /// Returns the value by which an item is sorted, highest first. `None` keeps the name order.
    sort_key: Option<fn(&R) -> f64>,
    includes_system: bool,
    offset: usize,
    limit: usize,
}

impl<R: Row> ListQuery<R> {
    pub(super) fn parse(query: &str) -> Result<ListQuery<R>, ApiError> {
        let number = |name, default, max: usize| match query_parameter(query, name) {
            None => Ok(default),
            Some(text) => {
                let number = text.parse().ok().filter(|number| *number <= max);
                number.ok_or_else(|| ApiError::Parameter { name, expected: format!("a number from 0 to {max}") })
            }
        };
        let sort_key = match query_parameter(query, "sort").as_deref() {
            None => R::SORT_ORDERS.first().map(|(_, sort_key)| *sort_key),
            Some("name") => None,
            Some(order) => Some(Self::find_sort_order(order)?),
        };
        let includes_system = query_parameter(query, "system")
            .map_or(Ok(false), |text| text.parse())
            .map_err(|_| ApiError::Parameter { name: "system", expected: "true or false".to_owned() })?;
        Ok(ListQuery {
            search: query_parameter(query, "q").unwrap_or_default(),
            sort_key,
            includes_system,
            offset: number("offset", 0, u32::MAX as usize)?,
            limit: number("limit", DEFAULT_LIMIT, LIMIT_MAX)?,
        })
    }

    fn find_sort_order(order: &str) -> Result<fn(&R) -> f64, ApiError> {
        R::SORT_ORDERS.iter().find(|(name, _)| *name == order).map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<&str> = R::SORT_ORDERS.iter().map(|(name, _)| *name).chain(["name"]).collect();
            ApiError::Parameter { name: "sort", expected: format!("one of: {}", names.join(", ")) }
        })
    }

    /// Selects the requested page of `rows`, which must be in name order. Items that rank equally keep that order.
    /// `age` is the time since `rows` was collected.
    pub(super) fn page<'a>(&self, rows: &'a [R], is_complete: bool, age: Duration) -> Page<'a, R> {
        let is_match = |row: &&R| {
            (self.includes_system || !row.is_system())
                && row.searchable().any(|text| contains_ignoring_case(text, &self.search))
        };
        let mut matches: Vec<&R> = rows.iter().filter(is_match).collect();
        if let Some(sort_key) = self.sort_key {
            matches.sort_by(|one, other| {
                sort_key(other).total_cmp(&sort_key(one)).then_with(|| other.load().cmp(&one.load()))
            });
        }
        let total = matches.len();
        let items = matches.into_iter().skip(self.offset).take(self.limit).collect();
        Page { total, offset: self.offset, complete: is_complete, age_ms: age.as_millis(), items }
    }
}

fn contains_ignoring_case(text: &str, part: &str) -> bool {
    part.is_empty() || text.as_bytes().windows(part.len()).any(|window| window.eq_ignore_ascii_case(part.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An item with a name and a size.
    #[derive(Serialize)]
    struct Item(&'static str, f64);

    impl Row for Item {
        const SORT_ORDERS: &'static [SortOrder<Item>] = &[("size", |item| item.1)];

        fn searchable(&self) -> impl Iterator<Item = &str> {
            [self.0].into_iter()
        }

        fn is_system(&self) -> bool {
            self.0 == "system"
        }
    }

    #[test]
    fn parameters_select_the_page() {
        let rows = [Item("Ab", 1.0), Item("b", 3.0), Item("c", 1.0), Item("system", 9.0)];
        // `total` is the expected number of matches, and `names` are the expected items of the page.
        let check = |query: &str, total: usize, names: &[&str]| {
            let page = ListQuery::parse(query).unwrap().page(&rows, true, Duration::ZERO);
            let found: Vec<&str> = page.items.iter().map(|item| item.0).collect();
            assert_eq!((page.total, &found[..]), (total, names), "{query}");
        };
        check("", 3, &["b", "Ab", "c"]);
        check("sort=name", 3, &["Ab", "b", "c"]);
        check("system=true&limit=1", 4, &["system"]);
        check("offset=1&limit=1", 3, &["Ab"]);
        check("offset=9", 3, &[]);
        check("q=aB", 1, &["Ab"]);
        check("q=%C3%A4", 0, &[]);
    }

    #[test]
    fn invalid_parameters_are_explained() {
        let error = |query| ListQuery::<Item>::parse(query).err().unwrap().to_string();
        assert_eq!(error("limit=501"), "limit must be a number from 0 to 500");
        assert_eq!(error("offset=-1"), "offset must be a number from 0 to 4294967295");
        assert_eq!(error("sort=age"), "sort must be one of: size, name");
        assert_eq!(error("system=yes"), "system must be true or false");
    }
}
