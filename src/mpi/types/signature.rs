//! Type signatures: the sequence of predefined types in a datatype, without their displacements.
//! Repetitions are stored as counts.

use std::sync::Arc;

use super::BasicType;

#[derive(Debug, Clone)]
pub struct TypeSignature {
    form: SignatureForm,
    /// The number of data bytes.
    pub bytes: u64,
    /// The number of data bytes in external32.
    pub external: u64,
    /// The number of basic elements. A pair counts as two.
    pub elements: u64,
}

#[derive(Debug, Clone)]
enum SignatureForm {
    Empty,
    Basics(BasicType, u64),
    Repeat(Arc<TypeSignature>, u64),
    Sequence(Arc<[TypeSignature]>),
}

impl TypeSignature {
    pub const EMPTY: Self = Self { form: SignatureForm::Empty, bytes: 0, external: 0, elements: 0 };

    /// Returns the signature of `count` elements of one type, or `None` on overflow.
    pub fn basics(basic: BasicType, count: u64) -> Option<Self> {
        let elements = if basic.pair().is_some() { 2 } else { 1 };
        let all = |each: u64| each.checked_mul(count).filter(|all| i64::try_from(*all).is_ok());
        Some(Self {
            form: SignatureForm::Basics(basic, count),
            bytes: all(basic.size())?,
            external: all(basic.external_size())?,
            elements: all(elements)?,
        })
    }

    /// Returns `None` on overflow.
    pub fn repeated(&self, count: u64) -> Option<Self> {
        let all = |each: u64| each.checked_mul(count).filter(|all| i64::try_from(*all).is_ok());
        let form = match &self.form {
            SignatureForm::Empty => return Some(Self::EMPTY),
            _ if count == 0 => return Some(Self::EMPTY),
            _ if count == 1 => return Some(self.clone()),
            SignatureForm::Basics(basic, each) => {
                SignatureForm::Basics(*basic, each.checked_mul(count)?)
            }
            SignatureForm::Repeat(each, times) => {
                SignatureForm::Repeat(each.clone(), times.checked_mul(count)?)
            }
            SignatureForm::Sequence(_) => SignatureForm::Repeat(Arc::new(self.clone()), count),
        };
        let (bytes, external) = (all(self.bytes)?, all(self.external)?);
        Some(Self { form, bytes, external, elements: all(self.elements)? })
    }

    /// Returns the predefined type if the signature contains only one.
    pub fn basic(&self) -> Option<BasicType> {
        match self.form {
            SignatureForm::Basics(basic, _) => Some(basic),
            _ => None,
        }
    }

    /// Returns the number of basic elements in the first `bytes` bytes of the endlessly repeated
    /// signature, or `None` if the last one is incomplete.
    pub fn elements_in(&self, bytes: u64) -> Option<u64> {
        if self.bytes == 0 {
            return (bytes == 0).then_some(0);
        }
        let whole = (bytes / self.bytes).checked_mul(self.elements)?;
        whole.checked_add(self.elements_in_prefix(bytes % self.bytes)?)
    }

    fn elements_in_prefix(&self, bytes: u64) -> Option<u64> {
        if bytes == 0 || bytes == self.bytes {
            return Some(if bytes == 0 { 0 } else { self.elements });
        }
        match &self.form {
            SignatureForm::Empty => None,
            SignatureForm::Basics(basic, _) => {
                let (whole, part) = (bytes / basic.size(), bytes % basic.size());
                match basic.pair() {
                    None => (part == 0).then_some(whole),
                    Some(_) if part == 0 => whole.checked_mul(2),
                    Some((value, _)) => {
                        (part == value.size()).then_some(whole.checked_mul(2)?.checked_add(1)?)
                    }
                }
            }
            SignatureForm::Repeat(each, _) => each.elements_in(bytes),
            SignatureForm::Sequence(parts) => {
                let (mut remaining, mut elements) = (bytes, 0);
                for part in parts.iter() {
                    if remaining < part.bytes {
                        return part.elements_in_prefix(remaining).map(|more| elements + more);
                    }
                    remaining -= part.bytes;
                    elements += part.elements;
                }
                (remaining == 0).then_some(elements)
            }
        }
    }

    /// Returns the size of the first `elements` basic elements of the endlessly repeated signature.
    pub fn bytes_of(&self, elements: u64) -> Option<u64> {
        if self.elements == 0 {
            return (elements == 0).then_some(0);
        }
        let whole = (elements / self.elements).checked_mul(self.bytes)?;
        let remaining = elements % self.elements;
        let part = match &self.form {
            SignatureForm::Empty => 0,
            SignatureForm::Basics(basic, _) => match basic.pair() {
                None => remaining * basic.size(),
                Some((value, _)) => remaining / 2 * basic.size() + remaining % 2 * value.size(),
            },
            SignatureForm::Repeat(each, _) => each.bytes_of(remaining)?,
            SignatureForm::Sequence(parts) => {
                let (mut remaining, mut bytes) = (remaining, 0);
                for part in parts.iter() {
                    if remaining == 0 {
                        break;
                    }
                    let taken = remaining.min(part.elements);
                    bytes += part.bytes_of(taken)?;
                    remaining -= taken;
                }
                bytes
            }
        };
        whole.checked_add(part)
    }

    /// Iterates over the predefined types in order, each with its number of consecutive
    /// occurrences.
    pub fn runs(&self) -> SignatureRuns<'_> {
        SignatureRuns { stack: vec![(self, 0)] }
    }
}

/// See [`TypeSignature::runs`].
#[derive(Debug)]
pub struct SignatureRuns<'a> {
    /// The signatures that are being traversed, each with the index of its next child.
    stack: Vec<(&'a TypeSignature, u64)>,
}

impl Iterator for SignatureRuns<'_> {
    type Item = (BasicType, u64);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let (signature, next) = self.stack.last_mut()?;
            let (signature, at) = (*signature, *next);
            *next += 1;
            let part = match &signature.form {
                SignatureForm::Empty => None,
                SignatureForm::Basics(basic, count) => {
                    self.stack.pop();
                    return Some((*basic, *count));
                }
                SignatureForm::Repeat(each, times) => (at < *times).then_some(each.as_ref()),
                SignatureForm::Sequence(parts) => {
                    usize::try_from(at).ok().and_then(|at| parts.get(at))
                }
            };
            match part {
                Some(part) => self.stack.push((part, 0)),
                None => drop(self.stack.pop()),
            }
        }
    }
}

/// Concatenates signatures.
#[derive(Debug, Default)]
pub struct SignatureBuilder {
    parts: Vec<TypeSignature>,
    bytes: u64,
    external: u64,
    elements: u64,
}

impl SignatureBuilder {
    /// Appends `count` copies of a signature. Returns `None` on overflow.
    pub fn push(&mut self, signature: &TypeSignature, count: u64) -> Option<()> {
        let add = |sum: u64, each: u64| {
            let all = sum.checked_add(each.checked_mul(count)?)?;
            i64::try_from(all).is_ok().then_some(all)
        };
        self.bytes = add(self.bytes, signature.bytes)?;
        self.external = add(self.external, signature.external)?;
        self.elements = add(self.elements, signature.elements)?;
        if let Some(last) = self.parts.last_mut()
            && last.try_merge(signature, count)
        {
            return Some(());
        }
        let new = signature.repeated(count)?;
        if !matches!(new.form, SignatureForm::Empty) {
            self.parts.push(new);
        }
        Some(())
    }

    pub fn finish(mut self) -> TypeSignature {
        if self.parts.len() <= 1 {
            return self.parts.pop().unwrap_or(TypeSignature::EMPTY);
        }
        let form = SignatureForm::Sequence(self.parts.into());
        let Self { bytes, external, elements, .. } = self;
        TypeSignature { form, bytes, external, elements }
    }
}

impl TypeSignature {
    /// Absorbs `count` copies of a signature that continues this repetition, and returns whether it
    /// did. The caller has checked the sums for overflow.
    fn try_merge(&mut self, appended: &Self, count: u64) -> bool {
        let merged = match (&mut self.form, &appended.form) {
            (SignatureForm::Basics(own, n), SignatureForm::Basics(other, m)) if own == other => {
                *n += m * count;
                true
            }
            (SignatureForm::Repeat(own, n), SignatureForm::Repeat(other, m))
                if Arc::ptr_eq(own, other) =>
            {
                *n += m * count;
                true
            }
            (SignatureForm::Repeat(own, n), SignatureForm::Sequence(parts)) => {
                let same =
                    matches!(&own.form, SignatureForm::Sequence(own) if Arc::ptr_eq(own, parts));
                *n += if same { count } else { 0 };
                same
            }
            (SignatureForm::Sequence(own), SignatureForm::Sequence(parts))
                if Arc::ptr_eq(own, parts) =>
            {
                let each = Arc::new(appended.clone());
                self.form = SignatureForm::Repeat(each, count + 1);
                true
            }
            _ => false,
        };
        if merged {
            self.bytes += appended.bytes * count;
            self.external += appended.external * count;
            self.elements += appended.elements * count;
        }
        merged
    }
}
