//! Wraps a deserializer, and everything that it passes to a visitor, to intercept numbers at any depth.

use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::value::RawValue;

use super::Pass;
use super::fields::{self, Kind};
use crate::json::connect::offset_in;

pub(super) struct Exact<'p, 'a, T> {
    pub(super) inner: T,
    pub(super) pass: &'p Pass<'a>,
}

impl<'a> Pass<'a> {
    fn wrap<T>(&self, inner: T) -> Exact<'_, 'a, T> {
        Exact { inner, pass: self }
    }
}

impl<'de, D: Deserializer<'de>> Exact<'_, '_, D> {
    fn number<V: Visitor<'de>>(self, kind: Kind, visitor: V) -> Result<V::Value, D::Error> {
        let raw = <&RawValue>::deserialize(self.inner)?;
        fields::visit(kind, self.pass.original(raw.get()), visitor)
    }
}

macro_rules! deserialize_numbers {
    ($($method:ident: $kind:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.number(Kind::$kind, visitor)
        }
    )*};
}

macro_rules! deserialize_others {
    ($($method:ident($($name:ident: $type:ty),*)),*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($name,)* self.pass.wrap(visitor))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Exact<'_, '_, D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        match Kind::of_decimal::<V::Value>() {
            Some(kind) => self.number(kind, visitor),
            None => self.inner.deserialize_any(self.pass.wrap(visitor)),
        }
    }

    /// The time types of `jiff` and `chrono` call this, whereas `String` calls `deserialize_string`.
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        if self.pass.times.is_empty() {
            return self.inner.deserialize_str(self.pass.wrap(visitor));
        }

        let raw = <&RawValue>::deserialize(self.inner)?;
        match self.pass.times.get(&offset_in(self.pass.json, raw)) {
            Some(time) => fields::visit_time(time, visitor),
            None => {
                let mut again = serde_json::Deserializer::from_str(raw.get());
                again.deserialize_str(visitor).map_err(Error::custom)
            }
        }
    }

    deserialize_numbers! {
        deserialize_i8: Integer, deserialize_i16: Integer, deserialize_i32: Integer, deserialize_i64: Integer,
        deserialize_u8: Integer, deserialize_u16: Integer, deserialize_u32: Integer, deserialize_u64: Integer,
        deserialize_i128: I128, deserialize_u128: U128, deserialize_f32: F32, deserialize_f64: F64
    }

    deserialize_others! {
        deserialize_bool(), deserialize_char(), deserialize_string(), deserialize_bytes(),
        deserialize_byte_buf(), deserialize_option(), deserialize_unit(), deserialize_seq(), deserialize_map(),
        deserialize_identifier(), deserialize_ignored_any(),
        deserialize_unit_struct(name: &'static str),
        deserialize_newtype_struct(name: &'static str),
        deserialize_tuple(length: usize),
        deserialize_tuple_struct(name: &'static str, length: usize),
        deserialize_struct(name: &'static str, fields: &'static [&'static str]),
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }
}

macro_rules! visit_scalars {
    ($($method:ident($($name:ident: $type:ty)?)),*) => {$(
        fn $method<E: Error>(self $(, $name: $type)?) -> Result<V::Value, E> {
            self.inner.$method($($name)?)
        }
    )*};
}

macro_rules! visit_nested {
    ($($method:ident: $access:ident),*) => {$(
        fn $method<A: $access<'de>>(self, access: A) -> Result<V::Value, A::Error> {
            self.inner.$method(self.pass.wrap(access))
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Exact<'_, '_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<V::Value, E> {
        self.pass.visit_untyped(value, self.inner)
    }

    visit_scalars! {
        visit_none(), visit_unit(), visit_bool(value: bool),
        visit_i64(value: i64), visit_u64(value: u64), visit_i128(value: i128), visit_u128(value: u128),
        visit_str(value: &str), visit_borrowed_str(value: &'de str), visit_string(value: String),
        visit_bytes(value: &[u8]), visit_borrowed_bytes(value: &'de [u8]), visit_byte_buf(value: Vec<u8>)
    }

    visit_nested! {
        visit_some: Deserializer, visit_newtype_struct: Deserializer,
        visit_seq: SeqAccess, visit_map: MapAccess, visit_enum: EnumAccess
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Exact<'_, '_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(self.pass.wrap(deserializer))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Exact<'_, '_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_element_seed(self.pass.wrap(seed))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Exact<'_, '_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(self.pass.wrap(seed))
    }
}

impl<'de, 'p, 'a, A: EnumAccess<'de>> EnumAccess<'de> for Exact<'p, 'a, A> {
    type Error = A::Error;
    type Variant = Exact<'p, 'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, variant) = self.inner.variant_seed(seed)?;
        Ok((name, self.pass.wrap(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Exact<'_, '_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.newtype_variant_seed(self.pass.wrap(seed))
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.inner.tuple_variant(length, self.pass.wrap(visitor))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.inner.struct_variant(fields, self.pass.wrap(visitor))
    }
}
