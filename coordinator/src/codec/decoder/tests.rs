use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize, Serializer};

use super::{Decoder, Error};
use crate::codec::write;
use crate::fuzz::try_all;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Unit,
    Newtype(Wrapper),
    Tuple(i64, bool),
    Struct {
        #[serde(skip_serializing_if = "Option::is_none")]
        omitted: Option<u8>,
        text: Option<String>,
    },
    Map(BTreeMap<u8, Pair>),
    OpenArray(#[serde(serialize_with = "open_array")] Vec<u8>),
    OpenMap(#[serde(serialize_with = "open_map")] BTreeMap<u8, ()>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Wrapper(u64);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Pair(char, [u8; 2]);

/// A filter hides the length from the encoder.
fn open_array<S: Serializer>(values: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(values.iter().filter(|_| true))
}

fn open_map<S: Serializer>(entries: &BTreeMap<u8, ()>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(entries.iter().filter(|_| true))
}

fn shapes() -> Vec<Shape> {
    let mut shapes = vec![
        Shape::Unit,
        Shape::Tuple(i64::MIN, true),
        Shape::Tuple(-1, false),
        Shape::Struct { omitted: None, text: Some("€".repeat(100)) },
        Shape::Struct { omitted: Some(0), text: None },
        Shape::Map(BTreeMap::new()),
        Shape::Map(BTreeMap::from([(255, Pair('é', [0, 24]))])),
        Shape::OpenArray(vec![255, 0]),
        Shape::OpenMap(BTreeMap::from([(1, ()), (255, ())])),
    ];

    let widths = [23, 24, 0xff, 0x100, 0xffff, 0x1_0000, 0xffff_ffff, 0x1_0000_0000, u64::MAX];
    shapes.extend(widths.map(|number| Shape::Newtype(Wrapper(number))));
    shapes
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes, value);
    bytes
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let mut decoder = Decoder::new(bytes);
    let value = T::deserialize(&mut decoder)?;
    decoder.end()?;
    Ok(value)
}

#[test]
fn every_shape_that_the_encoder_writes_is_read() {
    assert_eq!(decode::<Vec<Shape>>(&encode(&shapes())).unwrap(), shapes());
}

#[test]
fn accepted_input_has_the_value_that_the_library_reads() {
    let corpus = Vec::from_iter(shapes().iter().map(encode));

    try_all("shape", &corpus, |bytes| {
        let Ok(shape) = decode::<Shape>(bytes) else { return false };
        assert_eq!(shape, serde_cbor_2::from_slice::<Shape>(bytes).unwrap());
        true
    });
}

#[test]
fn truncated_or_extended_input_is_a_syntax_error() {
    let mut bytes = encode(&shapes());
    let size = bytes.len();
    bytes.push(0);

    for end in (0..size).chain([size + 1]) {
        let result = decode::<Vec<Shape>>(&bytes[..end]);
        assert!(matches!(result, Err(Error::Syntax(_))), "{end} bytes: {result:?}");
    }
}

#[test]
fn unknown_field_is_skipped_and_unknown_variant_is_refused() {
    let newer_struct = encode(&(3, BTreeMap::from([(9, shapes())])));

    assert_eq!(
        decode::<Shape>(&newer_struct).unwrap(),
        Shape::Struct { omitted: None, text: None }
    );
    assert!(matches!(decode::<Shape>(&encode(&99)), Err(Error::Value(_))));
}

#[test]
fn deep_nesting_is_refused_and_many_siblings_are_not() {
    let error = decode::<IgnoredAny>(&vec![0x81; 100_000]).unwrap_err();

    assert_eq!(error.to_string(), "too many nested values at offset 129");
    decode::<IgnoredAny>(&encode(&vec![[0]; 1_000])).unwrap();
}
