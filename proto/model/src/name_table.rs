//! Names in stored forms: each is written once, and later places refer to it.
//!
//! The state of a large group has the name of its owner at each partition. Written out each time, a million partitions
//! with long names took half a gigabyte.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::de::{Deserializer, Error, Visitor};
use serde::ser::Serializer;

use crate::id::check_name;

thread_local! {
    /// Names of the form that this thread writes or reads now; nothing while it does neither.
    static NAMES: RefCell<Option<Names>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Names {
    /// In the order in which they came.
    known: Vec<Arc<str>>,
    /// Place in `known` of each name that was written.
    places: BTreeMap<Arc<str>, usize>,
    last: usize,
}

impl Names {
    /// Where a name is that was written before; one that was not is there from now on.
    fn place(&mut self, name: &Arc<str>) -> Option<usize> {
        // The same name often comes again and again.
        if self.known.get(self.last).is_some_and(|last| Arc::ptr_eq(last, name)) {
            return Some(self.last);
        }
        if let Some(place) = self.places.get(name) {
            self.last = *place;
            return Some(*place);
        }
        self.last = self.known.len();
        self.places.insert(Arc::clone(name), self.last);
        self.known.push(Arc::clone(name));
        None
    }
}

/// Runs `action`, which serializes or deserializes one stored value. A repeated name is encoded as the index of its
/// first occurrence, from 0, and shares that name's memory when it is read.
pub fn with_name_table<T>(action: impl FnOnce() -> T) -> T {
    struct Before(Option<Names>);

    impl Drop for Before {
        fn drop(&mut self) {
            NAMES.set(self.0.take());
        }
    }

    let _before = Before(NAMES.replace(Some(Names::default())));
    action()
}

pub(crate) fn write<S: Serializer>(name: &Arc<str>, serializer: S) -> Result<S::Ok, S::Error> {
    let place = NAMES.with_borrow_mut(|names| names.as_mut()?.place(name));
    match place {
        Some(place) => serializer.serialize_u64(place as u64),
        None => serializer.serialize_str(name),
    }
}

/// Reads a name; `what` is its kind.
pub(crate) fn read<'de, D: Deserializer<'de>>(
    what: &'static str,
    deserializer: D,
) -> Result<Arc<str>, D::Error> {
    struct Name(&'static str);

    impl Visitor<'_> for Name {
        type Value = Arc<str>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a {}", self.0)
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Arc<str>, E> {
            check_name(self.0, text).map_err(E::custom)?;
            let name: Arc<str> = text.into();
            NAMES.with_borrow_mut(|names| {
                if let Some(names) = names {
                    names.known.push(Arc::clone(&name));
                }
            });
            Ok(name)
        }

        fn visit_u64<E: Error>(self, place: u64) -> Result<Arc<str>, E> {
            let known = NAMES.with_borrow(|names| {
                let place = usize::try_from(place).ok()?;
                names.as_ref()?.known.get(place).cloned()
            });
            known.ok_or_else(|| E::custom(format!("{} {place} was not named before", self.0)))
        }
    }

    if NAMES.with_borrow(Option::is_some) {
        deserializer.deserialize_any(Name(what))
    } else {
        deserializer.deserialize_str(Name(what))
    }
}
