//! The part of the JSON decoder that precedes pydantic.

use std::collections::BTreeMap;

use pyo3::create_exception;
use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use tenure::backend::{self, Choice};

create_exception!(tenure, InvalidRecord, PyException, "The reason for rejecting a record.");

type Children<K> = BTreeMap<Option<K>, Vec<usize>>;

/// The fields of a [`Choice`].
type Fields = (String, bool, Children<String>, Children<usize>);

#[pyclass(frozen)]
pub(crate) struct Shape(backend::Shape);

#[pymethods]
impl Shape {
    #[new]
    fn new(choices: Vec<Fields>, roots: Vec<usize>) -> Self {
        let choice = |(kind, is_preprocessed, members, items)| Choice {
            kind,
            is_preprocessed,
            members,
            items,
        };
        Self(backend::Shape { choices: choices.into_iter().map(choice).collect(), roots })
    }

    fn prepare(&self, record: &[u8], unwraps: bool) -> PyResult<Vec<u8>> {
        self.0.prepare(record, unwraps).map_err(InvalidRecord::new_err)
    }
}
