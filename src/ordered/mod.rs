//! A map in the order of its keys that takes little to compile.
//!
//! The compiler makes `BTreeMap` anew for each pair of types, and a hundred of them were a third of all that it made of this crate. This one is
//! a tenth of that, as lists do the work:
//!
//! ```text
//! pieces   [a b c ...] [k l ...] [x y z]     entries in the order of their keys, searched by halves
//! ```
//!
//! Where a map is part of a body or of a configuration, programs know it as a `BTreeMap`, and it stays one.

mod sorting;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::{slice, vec};

pub use sorting::Sorting;

/// Bytes of one piece: so much may have to move when an entry comes or goes.
const PIECE_BYTES: usize = 4096;

/// Makes a `BTreeMap` entry by entry. `collect` sorts first, and that sort is compiled anew for each place that calls it: 12 kB of program each.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Of equal keys the last one counts.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

/// The same for a `BTreeSet`.
pub fn set_of<T: Ord>(items: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut set = BTreeSet::new();
    set.extend(items);
    set
}

/// Entries in the order of their keys.
#[derive(Clone)]
pub struct OrderedMap<K, V> {
    /// None is empty, but for a single one.
    pieces: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The number of a piece, and that of an entry in it.
type Place = (usize, usize);

impl<K, V> OrderedMap<K, V> {
    /// Entries of one piece.
    const PIECE_MAX: usize = match PIECE_BYTES / (size_of::<(K, V)>() + 1) {
        0..8 => 8,
        number => number,
    };

    /// A map without entries.
    #[must_use]
    pub const fn new() -> Self {
        OrderedMap { pieces: Vec::new(), len: 0 }
    }

    /// How many entries there are.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// All entries.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter { pieces: self.pieces.iter(), entries: [].iter() }
    }

    /// All entries, with values that can be changed.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut { pieces: self.pieces.iter_mut(), entries: [].iter_mut() }
    }

    /// All keys.
    pub fn keys(&self) -> impl Iterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }

    /// All values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// All values in the order of their keys, to be changed.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    /// All keys, without their values.
    pub fn into_keys(self) -> impl Iterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    /// All values, without their keys.
    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    /// Keeps only what `keep` says yes to.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        for piece in &mut self.pieces {
            piece.retain_mut(|(key, value)| keep(key, value));
        }
        self.close_gaps();
    }

    /// Removes and returns what `takes` says yes to.
    pub fn extract(&mut self, mut takes: impl FnMut(&K, &mut V) -> bool) -> Vec<(K, V)> {
        let mut taken = Vec::new();
        for piece in &mut self.pieces {
            taken.extend(piece.extract_if(.., |(key, value)| takes(key, value)));
        }
        self.close_gaps();
        taken
    }

    /// Joins neighbours that are one piece by now.
    fn close_gaps(&mut self) {
        self.pieces.dedup_by(|next, piece| {
            let fits = piece.len() + next.len() <= Self::PIECE_MAX;
            if fits {
                piece.append(next);
            }
            fits
        });
        self.len = self.pieces.iter().map(Vec::len).sum();
    }
}

impl<K: Ord, V> OrderedMap<K, V> {
    /// Where the key is, or where it would have to be.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
    {
        let before = |piece: &Vec<(K, V)>| piece.last().is_some_and(|(last, _)| last.borrow() < key);
        let number = self.pieces.partition_point(before);
        match self.pieces.get(number) {
            Some(piece) => match piece.binary_search_by(|(known, _)| known.borrow().cmp(key)) {
                Ok(entry) => Ok((number, entry)),
                Err(entry) => Err((number, entry)),
            },
            None => Err((number.saturating_sub(1), self.pieces.last().map_or(0, Vec::len))),
        }
    }

    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (piece, entry) = self.find(key).ok()?;
        Some(&self.pieces[piece][entry].1)
    }

    /// The value of a key, to be changed.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (piece, entry) = self.find(key).ok()?;
        Some(&mut self.pieces[piece][entry].1)
    }

    /// A key as it was inserted, with its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (piece, entry) = self.find(key).ok()?;
        let (key, value) = &self.pieces[piece][entry];
        Some((key, value))
    }

    /// Whether a key has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    /// The entries behind a key, or all.
    pub fn after(&self, key: Option<&K>) -> Iter<'_, K, V> {
        let Some(key) = key else { return self.iter() };
        let (piece, entry) = match self.find(key) {
            Ok((piece, entry)) => (piece, entry + 1),
            Err(place) => place,
        };
        let mut pieces = self.pieces[piece.min(self.pieces.len())..].iter();
        let entries = pieces.next().map_or_else(|| [].iter(), |piece| piece[entry..].iter());
        Iter { pieces, entries }
    }

    /// Gives a key a value, and returns the one it had.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok((piece, entry)) => Some(std::mem::replace(&mut self.pieces[piece][entry].1, value)),
            Err(place) => {
                self.put(place, (key, value));
                None
            }
        }
    }

    fn put(&mut self, place: Place, entry: (K, V)) -> &mut V {
        let (piece, number) = self.make_room(place);
        let piece = &mut self.pieces[piece];
        piece.insert(number, entry);
        self.len += 1;
        &mut piece[number].1
    }

    /// Divides a piece that is full, and says where the place is then.
    fn make_room(&mut self, (number, entry): Place) -> Place {
        let Some(piece) = self.pieces.get_mut(number) else {
            self.pieces.push(Vec::new());
            return (number, entry);
        };
        if piece.len() < Self::PIECE_MAX {
            return (number, entry);
        }
        // Keys that only grow leave full pieces behind.
        let kept = if entry == piece.len() { entry } else { piece.len() / 2 };
        let rest = piece.split_off(kept);
        self.pieces.insert(number + 1, rest);
        if entry < kept { (number, entry) } else { (number + 1, entry - kept) }
    }

    /// Removes a key and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let place = self.find(key).ok()?;
        Some(self.take(place).1)
    }

    /// Removes and returns the entry with the smallest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        (!self.is_empty()).then(|| self.take((0, 0)))
    }

    fn take(&mut self, (number, entry): Place) -> (K, V) {
        let taken = self.pieces[number].remove(entry);
        self.len -= 1;
        let next = self.pieces.get(number + 1).map(Vec::len);
        if next.is_some_and(|next| next + self.pieces[number].len() <= Self::PIECE_MAX / 2) {
            let mut next = self.pieces.remove(number + 1);
            self.pieces[number].append(&mut next);
        } else if self.pieces[number].is_empty() && self.pieces.len() > 1 {
            self.pieces.remove(number);
        }
        taken
    }

    /// The place of a key, whether it has a value or not.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { found: self.find(&key), key, map: self }
    }
}

/// The place of a key.
pub struct Entry<'a, K, V> {
    map: &'a mut OrderedMap<K, V>,
    key: K,
    found: Result<Place, Place>,
}

impl<'a, K: Ord, V> Entry<'a, K, V> {
    /// The key's value, which is `value` when it had none.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// The key's value, the default one when it had none.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    /// The key's value, which is made when it had none.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        match self.found {
            Ok((piece, entry)) => &mut self.map.pieces[piece][entry].1,
            Err(place) => self.map.put(place, (self.key, make())),
        }
    }
}

/// Entries one after the other.
pub struct Iter<'a, K, V> {
    pieces: slice::Iter<'a, Vec<(K, V)>>,
    entries: slice::Iter<'a, (K, V)>,
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Iter { pieces: self.pieces.clone(), entries: self.entries.clone() }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.entries.next() {
                return Some((key, value));
            }
            self.entries = self.pieces.next()?.iter();
        }
    }
}

/// Entries one after the other, with values that can be changed.
pub struct IterMut<'a, K, V> {
    pieces: slice::IterMut<'a, Vec<(K, V)>>,
    entries: slice::IterMut<'a, (K, V)>,
}

impl<'a, K, V> Iterator for IterMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.entries.next() {
                return Some((key, value));
            }
            self.entries = self.pieces.next()?.iter_mut();
        }
    }
}

/// Entries one after the other, taken out of their map.
pub struct IntoIter<K, V> {
    pieces: vec::IntoIter<Vec<(K, V)>>,
    entries: vec::IntoIter<(K, V)>,
}

impl<K, V> Iterator for IntoIter<K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        loop {
            if let Some(entry) = self.entries.next() {
                return Some(entry);
            }
            self.entries = self.pieces.next()?.into_iter();
        }
    }
}

impl<K, V> IntoIterator for OrderedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> IntoIter<K, V> {
        IntoIter { pieces: self.pieces.into_iter(), entries: Vec::new().into_iter() }
    }
}

impl<'a, K, V> IntoIterator for &'a OrderedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut OrderedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> IterMut<'a, K, V> {
        self.iter_mut()
    }
}

impl<K: Ord, V> Extend<(K, V)> for OrderedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for OrderedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for OrderedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<K, V> Default for OrderedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for OrderedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for OrderedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for OrderedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> std::ops::Index<&Q> for OrderedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        let Ok((piece, entry)) = self.find(key) else { panic!("no entry has this key") };
        &self.pieces[piece][entry].1
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        Insert(u16),
        Remove(u16),
        Count(u16),
        PopFirst,
        Retain(u16),
        Extract(u16),
        Double,
    }

    fn step() -> impl Strategy<Value = Step> {
        let key = || 0..400_u16;
        prop_oneof![
            60 => key().prop_map(Step::Insert),
            30 => key().prop_map(Step::Remove),
            20 => key().prop_map(Step::Count),
            5 => Just(Step::PopFirst),
            1 => (1..5_u16).prop_map(Step::Retain),
            1 => (1..5_u16).prop_map(Step::Extract),
            2 => Just(Step::Double),
        ]
    }

    /// So large that a piece has eight entries.
    type Large = [u64; 70];

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn it_is_what_a_btree_map_would_be(steps in prop::collection::vec(step(), 0..1500), after in 0..400_u16) {
            let (mut map, mut twin) = (OrderedMap::<u16, Large>::new(), BTreeMap::new());
            for (number, step) in (0..).zip(steps) {
                match step {
                    Step::Insert(key) => prop_assert_eq!(map.insert(key, [number; 70]), twin.insert(key, [number; 70])),
                    Step::Remove(key) => prop_assert_eq!(map.remove(&key), twin.remove(&key)),
                    Step::Count(key) => {
                        map.entry(key).or_insert([0; 70])[0] += 1;
                        twin.entry(key).or_insert([0; 70])[0] += 1;
                    }
                    Step::PopFirst => prop_assert_eq!(map.pop_first(), twin.pop_first()),
                    Step::Retain(part) => {
                        map.retain(|key, _| key % part == 0);
                        twin.retain(|key, _| key % part == 0);
                    }
                    Step::Extract(part) => {
                        let gone: Vec<_> = twin.extract_if(.., |key, _| key % part == 1).collect();
                        prop_assert_eq!(map.extract(|key, _| key % part == 1), gone);
                    }
                    Step::Double => {
                        map.values_mut().for_each(|value| value[1] *= 2);
                        twin.values_mut().for_each(|value| value[1] *= 2);
                    }
                }
                prop_assert_eq!(map.len(), twin.len());
                prop_assert!(map.pieces.len() <= 1 || map.pieces.iter().all(|piece| (1..=8).contains(&piece.len())));
            }
            prop_assert!(map.iter().eq(&twin));
            prop_assert!(map.after(Some(&after)).eq(twin.range(after + 1..)));
            prop_assert_eq!(map.get(&after), twin.get(&after));
            prop_assert_eq!(&twin.clone().into_iter().rev().collect::<OrderedMap<_, _>>(), &map);
            prop_assert!(map.into_iter().eq(twin));
        }
    }

    #[test]
    fn keys_that_grow_fill_their_pieces() {
        let map: OrderedMap<u64, u64> = (0..100_000).map(|number| (number, number)).collect();
        let full = OrderedMap::<u64, u64>::PIECE_MAX;
        assert_eq!(map.pieces.len(), 100_000_usize.div_ceil(full));
    }
}
