//! Parses the YAML of a configuration file within limits, and keeps the spelling of its scalars.

use std::cell::Cell;
use std::fmt;

use serde::Deserialize as _;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess,
    VariantAccess as _, Visitor,
};
use serde_yaml::Value;

/// The largest configuration file.
pub(super) const FILE_BYTES_MAX: u64 = 64 * 1024;
/// The most keys and values, of which an alias counts as all those that it repeats.
const VALUES_MAX: usize = 2000;
/// A long text counts as one more value for each so many bytes.
const BYTES_PER_VALUE: usize = 256;
/// The counter cannot see how long a number is.
const NUMBER_BYTES_MAX: usize = BYTES_PER_VALUE;

/// Why a text gives no settings.
#[derive(Debug, thiserror::Error)]
pub(super) enum YamlError {
    #[error(
        "the file has more than {VALUES_MAX} keys and values, counting those that its aliases \
         repeat; remove all that are no settings of a node"
    )]
    TooManyValues,
    #[error("the file has more than {VALUES_MAX} opening brackets; remove those in its comments")]
    TooManyBrackets,
    #[error(transparent)]
    Invalid(#[from] serde_yaml::Error),
}

/// Parses one document. A number stays a number only if it is spelled as we would print it, so
/// `2027.10` becomes a string.
pub(super) fn parse(text: &str) -> Result<Value, YamlError> {
    // The scanner takes quadratic time in the number of open brackets, before any value is counted.
    if text.matches(['[', '{']).count() > VALUES_MAX {
        return Err(YamlError::TooManyBrackets);
    }
    let document = || serde_yaml::Deserializer::from_str(text);
    let count = Cell::new(0);
    let counted = ValueCounter(&count).deserialize(document());
    if count.get() > VALUES_MAX {
        return Err(YamlError::TooManyValues);
    }
    counted?;
    let parsed = Value::deserialize(document())?;
    Ok(Respelling(&parsed).deserialize(document())?)
}

/// Counts the values of a document without storing them, and fails beyond [`VALUES_MAX`].
#[derive(Clone, Copy)]
struct ValueCounter<'a>(&'a Cell<usize>);

impl ValueCounter<'_> {
    fn add<E: Error>(self, values: usize) -> Result<(), E> {
        self.0.set(self.0.get() + values);
        if self.0.get() > VALUES_MAX { Err(E::custom("too many values")) } else { Ok(()) }
    }
}

impl<'de> DeserializeSeed<'de> for ValueCounter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.add(1)?;
        deserializer.deserialize_any(self)
    }
}

/// Defines the methods of a [`Visitor`] that accept a scalar, and do nothing with it.
macro_rules! accept_scalars {
    ($($method:ident($($scalar:ty)?)),*) => {
        $(fn $method<E>(self $(, _: $scalar)?) -> Result<(), E> { Ok(()) })*
    };
}

impl<'de> Visitor<'de> for ValueCounter<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("any value")
    }

    accept_scalars!(visit_unit(), visit_none(), visit_bool(bool), visit_f64(f64));
    accept_scalars!(visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128));

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.add(text.len() / BYTES_PER_VALUE)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while entries.next_entry_seed(self, self)?.is_some() {}
        Ok(())
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        tagged.variant_seed(self)?.1.newtype_variant_seed(self)
    }
}

/// Reads a value again. The parser gives the text of a number only to a reader that asks for a
/// string, and only the first reading knows where the numbers are.
struct Respelling<'a>(&'a Value);

impl<'de> DeserializeSeed<'de> for Respelling<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        let printed = match self.0 {
            Value::Mapping(_) => return deserializer.deserialize_map(self),
            Value::Number(number) => number.to_string(),
            Value::Bool(flag) => flag.to_string(),
            other => return IgnoredAny::deserialize(deserializer).map(|_| other.clone()),
        };
        let written = String::deserialize(deserializer)?;
        if written.len() > NUMBER_BYTES_MAX {
            return Err(D::Error::custom(format!("a number has over {NUMBER_BYTES_MAX} digits")));
        }
        Ok(if written == printed { self.0.clone() } else { Value::String(written) })
    }
}

impl<'de> Visitor<'de> for Respelling<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("keys and values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut mapping = serde_yaml::Mapping::new();
        for (key, value) in self.0.as_mapping().into_iter().flatten() {
            mapping.extend(entries.next_entry_seed(Respelling(key), Respelling(value))?);
        }
        Ok(mapping.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_keep_their_spelling() {
        let parsed =
            parse("a: &n 2027.10\nb: {1e3: 0x1F, c: True, d: *n, e: 8081, f: [1]}").unwrap();
        let expected = "a: '2027.10'\nb: {'1e3': '0x1F', c: 'True', d: '2027.10', e: 8081, f: [1]}";
        assert_eq!(parsed, serde_yaml::from_str::<Value>(expected).unwrap());
    }

    #[test]
    fn small_file_that_would_take_much_memory_or_time_is_refused() {
        let aliases = |anchor: String| format!("a: &a {anchor}\nb: [{}]", "*a,".repeat(900));
        for text in [
            aliases(format!("[{}]", "x,".repeat(900))),
            aliases("x".repeat(100_000)),
            aliases(format!("!tag [{}]", "x,".repeat(900))),
        ] {
            assert!(matches!(parse(&text), Err(YamlError::TooManyValues)), "{}", &text[..20]);
        }
        assert!(matches!(parse(&"[".repeat(60_000)), Err(YamlError::TooManyBrackets)));
        let error = parse(&format!("a: 0.{}", "1".repeat(60_000))).unwrap_err();
        assert!(error.to_string().contains("digits"), "{error}");
    }
}
