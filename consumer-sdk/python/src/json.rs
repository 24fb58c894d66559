//! The parts of the JSON decoder that all languages share.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use tenure::backend::{Payload, TimeValue};

/// The pointer, the literal, and the civil and the absolute text of a [`TimeValue`].
type Time = (String, String, Option<String>, Option<String>);

/// The size of the prefix, and the payload and times of an envelope.
type Parts<'py> = (usize, Option<Bound<'py, PyBytes>>, Vec<Time>);

/// Raises `ValueError` with the reason for rejecting the record.
#[pyfunction]
pub(crate) fn json_parts<'py>(py: Python<'py>, record: &[u8]) -> PyResult<Parts<'py>> {
    let (json, payload) = tenure::backend::json_parts(record).map_err(PyValueError::new_err)?;
    let start = record.len() - json.len();
    let Some(Payload { json, times }) = payload else { return Ok((start, None, Vec::new())) };

    let as_tuple = |time: TimeValue| (time.pointer, time.literal, time.civil, time.absolute);
    let times = times.into_values().map(as_tuple).collect();
    Ok((start, Some(PyBytes::new(py, json.as_bytes())), times))
}
