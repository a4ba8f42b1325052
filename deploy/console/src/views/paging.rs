//! Filters, sorts and pages a list, so that an answer stays small however large the cluster is.

use crate::error::ApiError;
use crate::limits::{PAGE_ROWS, PAGE_ROWS_MAX};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Order {
    #[default]
    Asc,
    Desc,
}

/// What a request wants of a list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Paging {
    filter: String,
    sort: Option<String>,
    order: Order,
    offset: usize,
    limit: Option<usize>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Page<Row> {
    total: usize,
    offset: usize,
    pub(crate) rows: Vec<Row>,
}

/// The value of a row in the column that is sorted by: a text, and then a number. None is unknown.
pub(crate) type Key<'a> = Option<(&'a str, f64)>;

pub(crate) fn text(text: &str) -> Key<'_> {
    Some((text, 0.0))
}

pub(crate) fn number<'a>(number: Option<f64>) -> Key<'a> {
    number.map(|number| ("", number))
}

pub(crate) fn count<'a>(count: Option<u64>) -> Key<'a> {
    number(count.map(|count| count as f64))
}

/// A column that can be sorted by.
pub(crate) type Column<Row> = (&'static str, fn(&Row) -> Key<'_>);

impl Paging {
    /// The requested part of `rows`. The first column is the default, and the filter looks at its text. Equal rows keep their order.
    pub(crate) fn page<Row>(
        &self,
        rows: impl Iterator<Item = Row>,
        columns: &[Column<Row>],
    ) -> Result<Page<Row>, ApiError> {
        let limit = self.limit.unwrap_or(PAGE_ROWS);
        if !(1..=PAGE_ROWS_MAX).contains(&limit) {
            return Err(ApiError::invalid("limit", limit, format!("1 to {PAGE_ROWS_MAX}")));
        }
        let (first, name_of) = columns[0];
        let sort = self.sort.as_deref().unwrap_or(first);
        let Some((_, key)) = columns.iter().find(|(name, _)| *name == sort) else {
            let names: Vec<_> = columns.iter().map(|(name, _)| *name).collect();
            return Err(ApiError::invalid("sort", format!("{sort:?}"), names.join(", ")));
        };
        let filter = self.filter.to_lowercase();
        let matches = |row: &Row| name_of(row).is_some_and(|(name, _)| name.to_lowercase().contains(&filter));
        let mut rows: Vec<Row> = rows.filter(|row| filter.is_empty() || matches(row)).collect();
        rows.sort_by(|one, other| self.compare(key(one), key(other)));
        let total = rows.len();
        Ok(Page { total, offset: self.offset, rows: rows.into_iter().skip(self.offset).take(limit).collect() })
    }

    /// Unknown values are last in either order.
    fn compare(&self, one: Key<'_>, other: Key<'_>) -> Ordering {
        let (Some(one), Some(other)) = (one, other) else { return one.is_none().cmp(&other.is_none()) };
        let ascending = one.0.cmp(other.0).then(one.1.total_cmp(&other.1));
        if self.order == Order::Asc { ascending } else { ascending.reverse() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (&'static str, Option<u64>);

    fn names(paging: Paging) -> Result<(usize, Vec<&'static str>), String> {
        let rows = [("Orders", Some(5)), ("clicks", None), ("orders-eu", Some(70)), ("z", Some(5))];
        let columns: [Column<Row>; 2] = [("name", |row| text(row.0)), ("lag", |row| count(row.1))];
        let page = paging.page(rows.into_iter(), &columns).map_err(|error| error.message)?;
        Ok((page.total, page.rows.into_iter().map(|row| row.0).collect()))
    }

    #[test]
    fn unknown_figures_are_last_in_either_order() {
        let by_lag = |order| names(Paging { sort: Some("lag".into()), order, ..Paging::default() });
        assert_eq!(by_lag(Order::Asc), Ok((4, vec!["Orders", "z", "orders-eu", "clicks"])));
        assert_eq!(by_lag(Order::Desc), Ok((4, vec!["orders-eu", "Orders", "z", "clicks"])));
    }

    #[test]
    fn the_filter_comes_before_the_page() {
        let page = |offset| names(Paging { filter: "ORD".into(), offset, limit: Some(1), ..Paging::default() });
        assert_eq!([page(1), page(usize::MAX)], [Ok((2, vec!["orders-eu"])), Ok((2, vec![]))]);
    }

    #[test]
    fn a_wrong_request_is_told_what_is_allowed() {
        let unknown = names(Paging { sort: Some("size".into()), ..Paging::default() });
        assert_eq!(unknown, Err("sort is \"size\", allowed: name, lag".to_owned()));
        assert_eq!(names(Paging { limit: Some(0), ..Paging::default() }), Err("limit is 0, allowed: 1 to 1000".into()));
    }
}
