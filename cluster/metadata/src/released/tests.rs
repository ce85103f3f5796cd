//! Finds every field and variant that a record can have, and compares them with the lists of the releases.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::value::{Error, U32Deserializer};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, Visitor};

use super::super::{Command, Entry, Ingest, Outcome};
use super::{ADDED, Release, members, since};

type Names = &'static [&'static str];

/// The types that `encode_record` is called with.
type Records = (Command, Outcome, Entry, Ingest);

#[test]
fn every_field_and_variant_is_listed_under_a_release() {
    let mut unlisted = Explorer::all_members();
    unlisted.retain(|(of, variant, member)| !members((of, variant)).contains(member));
    for (release, types) in ADDED {
        assert!(*release <= Release::own(), "{release} is later than this version");
        for (name, added) in *types {
            let (of, variant) = name.split_once("::").unwrap_or((name, ""));
            for member in added.split(' ') {
                assert!(unlisted.remove(&(of, variant, member)), "{name}.{member} is listed twice, or does not exist");
                assert_eq!(since((of, variant), member), *release, "{name}.{member}");
            }
        }
    }
    assert!(unlisted.is_empty(), "list these in `ADDED`, under {}: {unlisted:?}", Release::own());
}

/// A deserializer that makes up values, and records the names that it is asked for. Each collection gets one element,
/// and each enum gets its variants in rotation.
#[derive(Default)]
struct Explorer {
    /// The type, its variant or nothing, and the field or variant.
    members: BTreeSet<(&'static str, &'static str, &'static str)>,
    /// How often each enum was visited, by its name and variants.
    visits: BTreeMap<(&'static str, Names), usize>,
}

impl Explorer {
    fn all_members() -> BTreeSet<(&'static str, &'static str, &'static str)> {
        let mut explorer = Self::default();
        loop {
            Records::deserialize(&mut explorer).unwrap();
            if explorer.visits.iter().all(|((_, variants), visits)| *visits >= variants.len()) {
                return explorer.members;
            }
        }
    }

    fn record(&mut self, of: &'static str, variant: &'static str, members: Names) {
        self.members.extend(members.iter().map(|member| (of, variant, *member)));
    }
}

impl<'de> Deserializer<'de> for &mut Explorer {
    type Error = Error;

    serde::forward_to_deserialize_any!(u8 u16 u32 u64 u128 i8 i16 i32 i64 f32 f64 char unit unit_struct identifier ignored_any);

    fn is_human_readable(&self) -> bool {
        false
    }
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u8(1)
    }
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str("a")
    }
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(b"a")
    }
    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(1, visitor)
    }
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Elements { explorer: self, left: 1 })
    }
    fn deserialize_tuple<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements { explorer: self, left })
    }
    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, left: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(left, visitor)
    }
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        of: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.record(of, "", fields);
        self.deserialize_tuple(fields.len(), visitor)
    }
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        of: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.record(of, "", variants);
        let visits = self.visits.entry((of, variants)).or_default();
        let number = *visits % variants.len();
        *visits += 1;
        visitor.visit_enum(Variant { explorer: self, of, name: variants[number], number: number as u32 })
    }
}

struct Elements<'a> {
    explorer: &'a mut Explorer,
    left: usize,
}

impl<'de> de::SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        seed.deserialize(&mut *self.explorer).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.explorer)
    }
}

struct Variant<'a> {
    explorer: &'a mut Explorer,
    of: &'static str,
    name: &'static str,
    number: u32,
}

impl<'de> de::EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::<Error>::new(self.number))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.explorer)
    }
    fn tuple_variant<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Error> {
        self.explorer.deserialize_tuple(left, visitor)
    }
    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        self.explorer.record(self.of, self.name, fields);
        self.explorer.deserialize_tuple(fields.len(), visitor)
    }
}
