//! Short texts that are copied and compared all the time.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A string with inline space for an IPv4 address with its port, and for many names. Comparing names and addresses in trees
/// with thousands of entries is the most frequent operation, and a heap string would cost a memory fetch each time.
#[derive(Clone)]
pub(crate) enum InlineText {
    /// Padded with zero bytes; the text itself contains none.
    Short([u8; SHORT_BYTES_MAX]),
    /// Shared between clones.
    Long(Arc<Box<str>>),
}

/// Chosen so that an `InlineText` takes three words.
const SHORT_BYTES_MAX: usize = 23;
const WORD_BYTES: usize = size_of::<u64>();

/// Converts a text to integers, which compare faster and in the same order: the zero padding of a shorter text sorts before
/// any other byte. The last two integers overlap by one byte, which is equal whenever the last integer decides.
#[inline]
fn as_numbers(bytes: &[u8; SHORT_BYTES_MAX]) -> [u64; 3] {
    let number = |from: usize| {
        let word = bytes[from..].first_chunk::<WORD_BYTES>();
        word.map_or(0, |word| u64::from_be_bytes(*word))
    };
    [number(0), number(WORD_BYTES), number(SHORT_BYTES_MAX - WORD_BYTES)]
}

impl From<&str> for InlineText {
    fn from(text: &str) -> Self {
        let mut bytes = [0; SHORT_BYTES_MAX];
        match bytes.get_mut(..text.len()) {
            Some(room) if !text.contains('\0') => {
                room.copy_from_slice(text.as_bytes());
                Self::Short(bytes)
            }
            Some(_) | None => Self::Long(Arc::new(text.into())),
        }
    }
}

impl Deref for InlineText {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Short(bytes) => {
                let len = bytes.iter().position(|byte| *byte == 0).unwrap_or(SHORT_BYTES_MAX);
                str::from_utf8(&bytes[..len]).expect("it was made of a text")
            }
            Self::Long(text) => text,
        }
    }
}

impl InlineText {
    fn cmp_letters(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Long(text), Self::Long(other)) if Arc::ptr_eq(text, other) => Ordering::Equal,
            (Self::Short(_) | Self::Long(_), _) => (**self).cmp(&**other),
        }
    }
}

impl PartialEq for InlineText {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for InlineText {}

impl Ord for InlineText {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Short(bytes), Self::Short(others)) => as_numbers(bytes).cmp(&as_numbers(others)),
            (Self::Short(_) | Self::Long(_), _) => self.cmp_letters(other),
        }
    }
}

impl PartialOrd for InlineText {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for InlineText {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Short(bytes) => as_numbers(bytes).hash(state),
            Self::Long(text) => text.hash(state),
        }
    }
}

impl fmt::Debug for InlineText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Text").field(&&**self).finish()
    }
}

impl Serialize for InlineText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl<'de> Deserialize<'de> for InlineText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|text| Self::from(&*text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_are_equal_and_ordered_as_texts_are() {
        let (full, long) = ("2001:db8::255.255.255.2", "2001:db8::255.255.255.25");
        let texts = ["", "\0", "\0\0", "a", "a\0", "a\0b", "ab", "b", "ä", full, long];
        for one in texts {
            assert_eq!(&*InlineText::from(one), one);
            for other in texts {
                let (a, b) = (InlineText::from(one), InlineText::from(other));
                assert_eq!(
                    (a == b, a.cmp(&b)),
                    (one == other, one.cmp(other)),
                    "{one:?} {other:?}"
                );
            }
        }
        assert!(matches!(InlineText::from(full), InlineText::Short(_)));
    }

    #[test]
    fn it_is_three_words_large() {
        assert_eq!(size_of::<InlineText>(), 3 * size_of::<u64>());
    }
}
