//! Serializes JSON without changing a value. `docs/reference/publishing.md` describes the encoding.
//!
//! `serde_json` writes `null` for a float that is not finite, and repeats the name of a member.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Display;

use serde::ser::{self, Error, Serialize, Serializer};

pub(super) fn encode(value: &(impl Serialize + ?Sized)) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&Exact(value, Place::Element))
}

/// Where a value stands, which decides what `null` may mean.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// The whole value, or a part of an array.
    Element,
    /// In an object, where `Some(None)` is the usual way to tell `null` from an absent member.
    Member,
    /// An element inside `Some`, whose `null` would be read as `None`.
    InSome,
}

/// A value, or the serializer that writes it.
struct Exact<T>(T, Place);

impl<T: Serialize + ?Sized> Serialize for Exact<&T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Exact(serializer, self.1))
    }
}

/// An array or an object that is being written.
struct Compound<S> {
    inner: S,
    names: BTreeSet<Cow<'static, str>>,
}

impl<S> Compound<S> {
    const fn new(inner: S) -> Self {
        Self { inner, names: BTreeSet::new() }
    }

    fn add_name<E: Error>(&mut self, name: Cow<'static, str>) -> Result<(), E> {
        self.names.replace(name).map_or(Ok(()), |name| {
            Err(E::custom(format_args!(
                "an object has two members named \"{name}\", and a reader would lose one: rename or remove it"
            )))
        })
    }
}

/// As Jackson, .NET and Protobuf write a float that is not finite.
fn word_for(number: f64) -> Option<&'static str> {
    match number {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => number.is_nan().then_some("NaN"),
    }
}

macro_rules! unchanged {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {$(
        fn $method(self, $($name: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($name),*)
        }
    )*};
}

macro_rules! compounds {
    ($($method:ident($($name:ident: $type:ty),*) -> $compound:ident;)*) => {$(
        type $compound = Compound<S::$compound>;

        fn $method(self, $($name: $type),*) -> Result<Self::$compound, S::Error> {
            self.0.$method($($name),*).map(Compound::new)
        }
    )*};
}

impl<S: Serializer> Serializer for Exact<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    unchanged! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str);
    }

    compounds! {
        serialize_seq(count: Option<usize>) -> SerializeSeq;
        serialize_tuple(count: usize) -> SerializeTuple;
        serialize_tuple_struct(name: &'static str, count: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str, count: usize)
            -> SerializeTupleVariant;
        serialize_map(count: Option<usize>) -> SerializeMap;
        serialize_struct(name: &'static str, count: usize) -> SerializeStruct;
        serialize_struct_variant(name: &'static str, index: u32, variant: &'static str, count: usize)
            -> SerializeStructVariant;
    }

    fn serialize_f32(self, value: f32) -> Result<S::Ok, S::Error> {
        match word_for(value.into()) {
            Some(word) => self.0.serialize_str(word),
            None => self.0.serialize_f32(value),
        }
    }

    fn serialize_f64(self, value: f64) -> Result<S::Ok, S::Error> {
        match word_for(value) {
            Some(word) => self.0.serialize_str(word),
            None => self.0.serialize_f64(value),
        }
    }

    fn serialize_unit(self) -> Result<S::Ok, S::Error> {
        if self.1 == Place::InSome {
            return Err(Error::custom(
                "`Some` contains a value that is written as null, and a reader would get `None`: use an enum",
            ));
        }
        self.0.serialize_unit()
    }

    fn serialize_unit_struct(self, _name: &'static str) -> Result<S::Ok, S::Error> {
        self.serialize_unit()
    }

    fn serialize_none(self) -> Result<S::Ok, S::Error> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        let place = if self.1 == Place::Member { Place::Member } else { Place::InSome };
        self.0.serialize_some(&Exact(value, place))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.0.serialize_newtype_struct(name, &Exact(value, self.1))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.0.serialize_newtype_variant(name, index, variant, &Exact(value, Place::Element))
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.0.collect_str(value)
    }
}

macro_rules! arrays {
    ($($compound:ident::$method:ident),*) => {$(
        impl<S: ser::$compound> ser::$compound for Compound<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
                self.inner.$method(&Exact(value, Place::Element))
            }

            fn end(self) -> Result<S::Ok, S::Error> {
                self.inner.end()
            }
        }
    )*};
}

arrays!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

macro_rules! structs {
    ($($compound:ident),*) => {$(
        impl<S: ser::$compound> ser::$compound for Compound<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), S::Error> {
                self.add_name::<S::Error>(name.into())?;
                self.inner.serialize_field(name, &Exact(value, Place::Member))
            }

            fn end(self) -> Result<S::Ok, S::Error> {
                self.inner.end()
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);

impl<S: ser::SerializeMap> ser::SerializeMap for Compound<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), S::Error> {
        self.inner.serialize_key(key)?;

        // A number and a Boolean become names in quotes.
        let json = serde_json::to_string(key).map_err(S::Error::custom)?;
        let unquoted = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        self.add_name(unquoted.unwrap_or(&json).to_owned().into())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
        self.inner.serialize_value(&Exact(value, Place::Member))
    }

    fn end(self) -> Result<S::Ok, S::Error> {
        self.inner.end()
    }
}
