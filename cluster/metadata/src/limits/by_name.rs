//! Reads and sets a broker's limits by their names.

use rookery_base::limits::WhenFull;
use rookery_base::topics::ShareStrategy;

/// The value of a limit, as a number in commands and the API.
pub(super) trait Value: Copy {
    /// Words for the values 0, 1 and so on. Empty for plain numbers.
    const WORDS: &'static [&'static str];
    fn number(self) -> u64;
    fn from_number(number: u64) -> Option<Self>;
}

macro_rules! number {
    ($($ty:ty)*) => {$(
        impl Value for $ty {
            const WORDS: &'static [&'static str] = &[];
            fn number(self) -> u64 {
                self.into()
            }
            fn from_number(number: u64) -> Option<Self> {
                number.try_into().ok()
            }
        }
    )*};
}

number!(u8 u16 u32 u64);

impl Value for bool {
    const WORDS: &'static [&'static str] = &["off", "on"];
    fn number(self) -> u64 {
        self.into()
    }
    fn from_number(number: u64) -> Option<Self> {
        match number {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }
}

impl Value for ShareStrategy {
    const WORDS: &'static [&'static str] = &["local", "round_robin", "hash_client", "hash_topic"];
    fn number(self) -> u64 {
        self.code().into()
    }
    fn from_number(number: u64) -> Option<Self> {
        let code = u8::try_from(number).ok()?;
        Some(Self::from_code(code)).filter(|strategy| strategy.code() == code)
    }
}

impl Value for WhenFull {
    const WORDS: &'static [&'static str] = &["drop_newest", "drop_oldest", "refuse"];
    fn number(self) -> u64 {
        self as u64
    }
    fn from_number(number: u64) -> Option<Self> {
        [Self::DropNewest, Self::DropOldest, Self::Refuse].into_iter().find(|it| it.number() == number)
    }
}

/// One limit with its name and value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitEntry {
    /// The name: a field of `BrokerLimits`.
    pub key: &'static str,
    /// The comment of that field. Users read it in the console.
    pub doc: &'static str,
    /// The value, as a number.
    pub value: u64,
    /// Words for the values 0, 1 and so on. Empty for plain numbers.
    pub words: &'static [&'static str],
}

/// Defines a struct of limits, with `entries` and `set`.
macro_rules! limits {
    ($(#[$meta:meta])* pub struct $limits:ident { $($(#[doc = $doc:literal])* pub $name:ident: $ty:ty,)* }) => {
        $(#[$meta])*
        pub struct $limits {
            $($(#[doc = $doc])* pub $name: $ty,)*
        }

        impl $limits {
            /// All limits with their names.
            pub fn entries(&self) -> Vec<LimitEntry> {
                fn entry<V: by_name::Value>(key: &'static str, doc: &'static str, value: V) -> LimitEntry {
                    LimitEntry { key, doc: doc.trim(), value: value.number(), words: V::WORDS }
                }
                vec![$(entry(stringify!($name), concat!($($doc),*), self.$name),)*]
            }

            /// Sets the limit named `key`. Refuses an unknown limit, and a value that the limit cannot have.
            pub fn set(&mut self, key: &str, value: u64) -> Result<(), Refused> {
                let bad = || Refused::invalid(format!("the limit {key} cannot be {value}"));
                match key {
                    $(stringify!($name) => self.$name = by_name::Value::from_number(value).ok_or_else(bad)?,)*
                    _ => return Err(Refused::invalid(format!("there is no limit {key:?}"))),
                }
                Ok(())
            }
        }
    };
}
pub(super) use limits;
