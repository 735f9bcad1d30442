//! Derives sample archives from type definitions, by following rkyv's layout rules. Each scalar of
//! a sample has a different value, so that a field that moves changes the bytes.

use super::source::{Definitions, TypeDefinition, render};

/// The structure of an archived type.
pub enum Shape {
    /// A number of this many bytes.
    Number(usize),
    Bool,
    Text,
    List(Box<Shape>),
    Boxed(Box<Shape>),
    /// A `BTreeMap`. Its samples are empty.
    Map,
    /// A struct, a tuple or an array, with the name of a struct.
    Record(String, Vec<Shape>),
    /// An enum, with its name and the tag and fields of each variant. A sample has the first
    /// variant, unless it needs another.
    Choice(String, Vec<(u8, Vec<Shape>)>),
}

/// The variant that a sample must contain: the name of an enum, and a tag.
pub type Wanted<'a> = (&'a str, u8);

/// A value whose pointers are yet to be made relative to its own position.
#[derive(Default)]
struct Unplaced {
    bytes: Vec<u8>,
    /// For each pointer: its offset, the offset that it is relative to, and its target.
    pointers: Vec<(usize, usize, usize)>,
}

impl Shape {
    /// The shape of the type `component::Name`.
    pub fn of(all: &Definitions, name: &str) -> Self {
        let definition = all.types.get(name).unwrap_or_else(|| panic!("{name} is not defined"));
        let mut variants = definition.variants.iter().map(|variant| {
            let fields = variant.fields.iter().filter(|field| !field.is_skipped);
            (variant.tag, fields.map(|field| Self::parse(all, definition, &field.kind)).collect())
        });
        match definition.is_enum {
            true => Self::Choice(name.to_owned(), variants.collect()),
            false => Self::Record(name.to_owned(), variants.next().expect("a struct has fields").1),
        }
    }

    fn parse(all: &Definitions, owner: &TypeDefinition, kind: &syn::Type) -> Self {
        let parse = |kind: &syn::Type| Self::parse(all, owner, kind);
        let segment = match kind {
            _ if render(kind) == "Box<str>" => return Self::List(Box::new(Self::Number(1))),
            syn::Type::Tuple(tuple) => {
                return Self::Record(String::new(), tuple.elems.iter().map(parse).collect());
            }
            syn::Type::Array(array) => {
                let len = render(&array.len);
                let len = all.values.get(&len).unwrap_or(&len);
                let len: usize = len.parse().expect("the length of an array is a number");
                return Self::Record(String::new(), (0..len).map(|_| parse(&array.elem)).collect());
            }
            syn::Type::Path(it) => it.path.segments.last().expect("a path is not empty"),
            _ => panic!("add the layout of {} to {}", render(kind), file!()),
        };
        let name = &*segment.ident.to_string();
        let mut arguments = Vec::new();
        if let syn::PathArguments::AngleBracketed(list) = &segment.arguments {
            arguments.extend(list.args.iter().map(|argument| parse(&syn::parse_quote!(#argument))));
        }
        let mut next = || arguments.remove(0);
        match name {
            "u8" | "i8" => Self::Number(1),
            "u16" | "i16" => Self::Number(2),
            "u32" | "i32" | "f32" | "usize" => Self::Number(4),
            "u64" | "i64" | "f64" => Self::Number(8),
            "u128" => Self::Number(16),
            "bool" => Self::Bool,
            "String" => Self::Text,
            "BTreeMap" => Self::Map,
            "Vec" => Self::List(Box::new(next())),
            "Box" => Self::Boxed(Box::new(next())),
            "Option" => Self::Choice(String::new(), vec![(1, vec![next()]), (0, vec![])]),
            "Result" => Self::Choice(String::new(), vec![(0, vec![next()]), (1, vec![next()])]),
            _ => {
                let mut paths = [&*owner.component, "wire", "cipher", "id", "errno", "files"]
                    .into_iter()
                    .map(|component| format!("{component}::{name}"));
                match (paths.find(|path| all.types.contains_key(path)), all.aliases.get(name)) {
                    (Some(path), _) => Self::of(all, &path),
                    (None, Some(alias)) => parse(alias),
                    (None, None) => panic!("add the layout of {name} to {}", file!()),
                }
            }
        }
    }

    /// Whether the type `name` is this one or a part of it.
    pub fn contains(&self, name: &str) -> bool {
        let any = |fields: &[Self]| fields.iter().any(|field| field.contains(name));
        match self {
            Self::Record(own, fields) => own == name || any(fields),
            Self::Choice(own, variants) => own == name || variants.iter().any(|(_, all)| any(all)),
            Self::List(item) | Self::Boxed(item) => item.contains(name),
            Self::Number(_) | Self::Bool | Self::Text | Self::Map => false,
        }
    }

    /// The size and the alignment.
    fn layout(&self) -> (usize, usize) {
        let record = |start: usize, fields: &[Self]| {
            fields.iter().map(Self::layout).fold((start, 1), |(end, most), (size, align)| {
                (end.next_multiple_of(align) + size, align.max(most))
            })
        };
        let (size, align) = match self {
            Self::Number(size) => (*size, *size),
            Self::Bool => (1, 1),
            Self::Text | Self::List(_) | Self::Map => (8, 4),
            Self::Boxed(_) => (4, 4),
            Self::Record(_, fields) => record(0, fields),
            Self::Choice(_, variants) => {
                let layouts = variants.iter().map(|(_, fields)| record(1, fields));
                layouts.fold((1, 1), |most, one| (most.0.max(one.0), most.1.max(one.1)))
            }
        };
        (size.next_multiple_of(align), align)
    }

    /// The archive of a value that contains the wanted variant.
    pub fn sample(&self, wanted: Wanted<'_>) -> Vec<u8> {
        let mut writer = SampleWriter { archive: Vec::new(), scalars: 0, wanted };
        writer.place(self);
        writer.archive
    }
}

struct SampleWriter<'a> {
    archive: Vec<u8>,
    scalars: u8,
    wanted: Wanted<'a>,
}

impl SampleWriter<'_> {
    /// Appends a value after everything that it points to, and returns its position.
    fn place(&mut self, shape: &Shape) -> usize {
        let Unplaced { mut bytes, pointers } = self.value(shape);
        let at = self.archive.len().next_multiple_of(shape.layout().1);
        for (offset, base, target) in pointers {
            let distance = target as i32 - (at + base) as i32;
            bytes[offset..offset + 4].copy_from_slice(&distance.to_le_bytes());
        }
        self.archive.resize(at, 0);
        self.archive.extend(bytes);
        at
    }

    fn next_scalar(&mut self) -> u8 {
        self.scalars = self.scalars % 99 + 1;
        self.scalars
    }

    fn value(&mut self, shape: &Shape) -> Unplaced {
        let plain = |bytes: Vec<u8>| Unplaced { bytes, pointers: Vec::new() };
        let mut value = match shape {
            Shape::Number(_) => plain(vec![self.next_scalar()]),
            Shape::Bool => plain(vec![self.next_scalar() % 2]),
            // Short strings are stored inline, and others behind a pointer.
            Shape::Text => match self.next_scalar() {
                number if number % 2 == 1 => {
                    plain([format!("s{number:02}").as_bytes(), &[0xff; 5]].concat())
                }
                number => {
                    let (text, target) = (format!("string {number:02}"), self.archive.len());
                    self.archive.extend(text.as_bytes());
                    Unplaced {
                        bytes: vec![0x80 | text.len() as u8],
                        pointers: vec![(4, 0, target)],
                    }
                }
            },
            Shape::List(item) => {
                Unplaced { bytes: vec![0, 0, 0, 0, 1], pointers: vec![(0, 0, self.place(item))] }
            }
            Shape::Boxed(item) => {
                Unplaced { bytes: Vec::new(), pointers: vec![(0, 0, self.place(item))] }
            }
            // An offset of 1 is rkyv's null pointer.
            Shape::Map => plain(vec![1]),
            Shape::Record(_, fields) => self.append_fields(Unplaced::default(), fields),
            Shape::Choice(name, variants) => {
                let (wanted, wanted_tag) = self.wanted;
                let is_needed = |(tag, fields): &&(u8, Vec<Shape>)| match name == wanted {
                    true => *tag == wanted_tag,
                    false => fields.iter().any(|field| field.contains(wanted)),
                };
                let (tag, fields) = variants.iter().find(is_needed).unwrap_or(&variants[0]);
                self.append_fields(plain(vec![*tag]), fields)
            }
        };
        value.bytes.resize(shape.layout().0, 0);
        value
    }

    fn append_fields(&mut self, mut record: Unplaced, fields: &[Shape]) -> Unplaced {
        for field in fields {
            let at = record.bytes.len().next_multiple_of(field.layout().1);
            let Unplaced { bytes, pointers } = self.value(field);
            record.bytes.resize(at, 0);
            record.bytes.extend(bytes);
            let moved = pointers.into_iter().map(|(offset, base, to)| (at + offset, at + base, to));
            record.pointers.extend(moved);
        }
        record
    }
}
