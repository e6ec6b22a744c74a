//! The keys of a range while its response is being sent.
//!
//! A range normally holds all its versions, so that no compaction can interrupt it. When many large ranges leave no memory
//! for that, it holds one page, and reads the next ones from the history.

use std::sync::Arc;
use std::vec;

use bramah_cell::Cell;
use bramah_machine::keyspace::{Error, KeyRange, Query, Version};
use bramah_server_front::admission::{Charge, Share};

const PAGE_KEYS: usize = 1_000;

/// A range with this many keys always holds them. That is the largest page of Kubernetes.
const HELD_KEYS: usize = 10_000;

/// Yields the versions that a read has found. An error is the last item.
pub(crate) struct Listed {
    held: vec::IntoIter<Arc<Version>>,
    rest: Option<Rest>,
    _charge: Charge,
}

/// The versions that are not held.
struct Rest {
    cell: Cell,
    range: KeyRange,
    revision: i64,
    count: usize,
}

impl Listed {
    /// `versions` is the result of `query` when `newest` was the revision of the keyspace.
    pub(crate) fn new(
        versions: Vec<Arc<Version>>,
        query: &Query,
        newest: i64,
        cell: Cell,
        memory: &Share,
    ) -> Result<Listed, Error> {
        let mut charge = memory.empty_charge();
        let bytes = size_of_val(&versions[..]);
        let has_pages = versions.len() > HELD_KEYS && query.is_in_key_order() && !query.has_filter();
        // Nothing was changed, so the client may try again when other responses have been sent.
        let refusal = |_| Error::TooManyRequests;
        if !has_pages || charge.resize_if_free(bytes).is_ok() {
            charge.resize(bytes).map_err(refusal)?;
            return Ok(Listed { held: versions.into_iter(), rest: None, _charge: charge });
        }
        charge.resize(size_of_val(&versions[..PAGE_KEYS])).map_err(refusal)?;
        let revision = if query.revision > 0 { query.revision } else { newest };
        let rest = Rest { cell, range: query.range.clone(), revision, count: versions.len() };
        Ok(Listed { held: vec::IntoIter::default(), rest: Some(rest), _charge: charge })
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.held.len() == 0 && self.rest.is_none()
    }
}

impl Iterator for Listed {
    type Item = Result<Arc<Version>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.held.len() == 0 {
            let mut rest = self.rest.take()?;
            match rest.next_page() {
                Ok(page) => self.held = page.into_iter(),
                Err(error) => return Some(Err(error)),
            }
            self.rest = (rest.count > 0).then_some(rest);
        }
        self.held.next().map(Ok)
    }
}

impl Rest {
    fn next_page(&mut self) -> Result<Vec<Arc<Version>>, Error> {
        let store = self.cell.read(|state| state.keyspace().store().clone());
        // The revision was valid when the read began, so the cause to report is the lack of memory.
        let revision = store.readable(self.revision).map_err(|_| Error::TooManyRequests)?;
        let found = store.scan(&self.range, revision).flatten();
        let page: Vec<_> = found.take(self.count.min(PAGE_KEYS)).cloned().collect();
        let last = page.last().ok_or(Error::Compacted)?;
        self.range.start = [&last.key[..], &[0]].concat().into();
        self.count -= page.len();
        Ok(page)
    }
}
