//! Reads serde types from the packed CBOR that [`super::write`] produces.
//!
//! The library's decoder is not used, because it compiles its whole parser, and every way to represent a value, once for
//! each type. Here a type has one representation:
//!
//! | Type | Representation |
//! |---|---|
//! | Struct | A map from field numbers to values |
//! | Unit variant | Its number |
//! | Other variant | An array of its number and its values; named fields count as one struct |
//! | `None`, `()` | Null |
//! | `Some`, newtype | The inner value |

use serde::de::value::U64Deserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::input::{Error, Input, Item};

/// Bounds the stack while the value of an unknown field is skipped.
const DEPTH_MAX: usize = 128;

pub(super) struct Decoder<'de> {
    input: Input<'de>,
    depth: usize,
}

/// The elements of an array, or the entries of a map, that have not been read.
struct Collection<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    /// `None` until the break of a collection without a length.
    remaining: Option<u64>,
}

struct Variant<'a, 'de> {
    number: u64,
    values: Collection<'a, 'de>,
}

impl<'de> Decoder<'de> {
    pub(super) const fn new(bytes: &'de [u8]) -> Self {
        Self { input: Input::new(bytes), depth: 0 }
    }

    /// Fails unless all bytes have been read.
    pub(super) fn end(&self) -> Result<(), Error> {
        if self.input.remaining_bytes() == 0 {
            Ok(())
        } else {
            Err(self.input.error("trailing data"))
        }
    }

    fn number(&mut self) -> Result<u64, Error> {
        let item = self.input.item()?;
        let Item::Unsigned(number) = item else { return Err(mismatch(item, "a number")) };
        Ok(number)
    }

    fn array(&mut self) -> Result<Collection<'_, 'de>, Error> {
        let item = self.input.item()?;
        let Item::Array(length) = item else { return Err(mismatch(item, "an array")) };
        self.collection(length)
    }

    fn map(&mut self) -> Result<Collection<'_, 'de>, Error> {
        let item = self.input.item()?;
        let Item::Map(length) = item else { return Err(mismatch(item, "a map")) };
        self.collection(length)
    }

    fn variant(&mut self) -> Result<Variant<'_, 'de>, Error> {
        let item = self.input.item()?;
        if let Item::Unsigned(number) = item {
            return Ok(Variant { number, values: self.collection(Some(0))? });
        }

        let Item::Array(length @ Some(2..)) = item else { return Err(mismatch(item, "a variant")) };
        let mut values = self.collection(length)?;
        let number = values.required()?.number()?;
        Ok(Variant { number, values })
    }

    fn collection(&mut self, length: Option<u64>) -> Result<Collection<'_, 'de>, Error> {
        if self.depth == DEPTH_MAX {
            return Err(self.input.error("too many nested values"));
        }

        self.depth += 1;
        Ok(Collection { decoder: self, remaining: length })
    }
}

impl<'de> Collection<'_, 'de> {
    /// Moves to the next element, and returns whether there is one.
    fn advance(&mut self) -> bool {
        if self.remaining.is_none() && self.decoder.input.skip_break() {
            self.remaining = Some(0);
        }

        let has_next = self.remaining != Some(0);
        self.remaining = self.remaining.map(|count| count.saturating_sub(1));
        has_next
    }

    fn required(&mut self) -> Result<&mut Decoder<'de>, Error> {
        if self.advance() {
            Ok(self.decoder)
        } else {
            Err(Error::custom("a variant lacks its value"))
        }
    }

    /// A damaged length must not reserve more elements than the input has bytes.
    fn capacity(&self) -> Option<usize> {
        let count = usize::try_from(self.remaining?).ok()?;
        Some(count.min(self.decoder.input.remaining_bytes()))
    }

    fn end(&mut self) -> Result<(), Error> {
        self.decoder.depth -= 1;
        if self.advance() { Err(self.decoder.input.error("too many elements")) } else { Ok(()) }
    }

    fn visit_elements<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_seq(&mut self)?;
        self.end()?;
        Ok(value)
    }

    fn visit_entries<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_map(&mut self)?;
        self.end()?;
        Ok(value)
    }
}

fn mismatch(found: Item<'_>, expected: &str) -> Error {
    Error::invalid_type(found.into(), &expected)
}

impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.input.item()? {
            Item::Null => visitor.visit_unit(),
            Item::Bool(value) => visitor.visit_bool(value),
            Item::Unsigned(number) => visitor.visit_u64(number),
            Item::Negative(number) => visitor.visit_i64(number),
            Item::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Item::Text(text) => visitor.visit_borrowed_str(text),
            Item::Array(length) => self.collection(length)?.visit_elements(visitor),
            Item::Map(length) => self.collection(length)?.visit_entries(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct ignored_any
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.input.skip_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.array()?.visit_elements(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.map()?.visit_entries(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.number()?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut variant = self.variant()?;
        let value = visitor.visit_enum(&mut variant)?;
        variant.values.end()?;
        Ok(value)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> SeqAccess<'de> for Collection<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.advance() { seed.deserialize(&mut *self.decoder).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.capacity()
    }
}

impl<'de> MapAccess<'de> for Collection<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.decoder)
    }

    fn size_hint(&self) -> Option<usize> {
        self.capacity()
    }
}

impl<'de> EnumAccess<'de> for &mut Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let variant = seed.deserialize(U64Deserializer::<Error>::new(self.number))?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.values.required()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(&mut self.values)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.values.required()?.deserialize_map(visitor)
    }
}

#[cfg(test)]
mod tests;
