//! MLIR as flang prints it: one operation on each line, and regions between a line that ends with
//! `{` and one that begins with `}`. The name of a value is unique wherever the value is visible.

use std::ops::Range;

/// An operation, or the label of a block.
#[derive(Clone)]
pub struct Operation {
    pub line: String,
    pub regions: Vec<Region>,
}

#[derive(Clone)]
pub struct Region {
    pub operations: Vec<Operation>,
    /// The closing line, which may open the next region.
    pub end: String,
}

/// An item of a `private` or reduction clause: `@recipe %original -> %copy`, and its type.
pub struct Binding {
    pub recipe: String,
    pub original: String,
    pub copy: String,
    pub value_type: String,
}

pub fn parse(text: &str) -> Vec<Operation> {
    parse_region(&mut text.lines().map(str::trim).filter(|line| !line.is_empty())).operations
}

fn parse_region<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Region {
    let mut operations = Vec::new();
    while let Some(line) = lines.next() {
        if line.starts_with('}') {
            return Region { operations, end: line.into() };
        }
        let mut regions: Vec<Region> = Vec::new();
        while regions.last().map_or(line, |region| &region.end).ends_with('{') {
            regions.push(parse_region(lines));
        }
        operations.push(Operation { line: line.into(), regions });
    }
    Region { operations, end: String::new() }
}

pub fn print(operations: &[Operation]) -> String {
    let mut text = String::new();
    for operation in operations {
        text.extend([&operation.line, "\n"]);
        for region in &operation.regions {
            text.extend([&print(&region.operations), &region.end, "\n"]);
        }
    }
    text
}

/// The places of the values in a text, without result numbers such as `#0`. A quote in a string is
/// printed as `\22`.
fn value_ranges(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut is_quoted = false;
    text.match_indices(['%', '"']).filter_map(move |(start, mark)| {
        is_quoted ^= mark == "\"";
        let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_.-".contains(byte);
        let length = || text.bytes().skip(start + 1).take_while(is_in_name).count();
        (mark == "%" && !is_quoted).then(|| start..start + 1 + length())
    })
}

pub fn values(text: &str) -> impl Iterator<Item = &str> {
    value_ranges(text).map(|range| &text[range])
}

/// Replaces the values for which `replace` returns another.
pub fn renamed(text: &str, replace: impl Fn(&str) -> Option<String>) -> String {
    let (mut result, mut copied) = (String::new(), 0);
    for range in value_ranges(text) {
        if let Some(new) = replace(&text[range.clone()]) {
            result.extend([&text[copied..range.start], &new]);
            copied = range.end;
        }
    }
    result + &text[copied..]
}

/// The characters with their places and the depth of brackets after them.
fn depths(text: &str) -> impl Iterator<Item = (usize, char, i32)> {
    text.char_indices().scan(0, move |depth, (at, c)| {
        let closes = ")>}".contains(c) && !text[..at].ends_with('-');
        *depth += i32::from("(<{".contains(c)) - i32::from(closes);
        Some((at, c, *depth))
    })
}

/// Splits a list at the commas outside of brackets.
pub fn items(list: &str) -> Vec<&str> {
    let commas = depths(list).filter(|&(_, c, depth)| c == ',' && depth == 0).map(|it| it.0);
    let mut start = 0;
    let item = |end: usize| list[std::mem::replace(&mut start, end + 1)..end].trim();
    commas.chain([list.len()]).map(item).collect()
}

/// The contents of the brackets whose opening is the end of `start`.
pub fn enclosed<'a>(text: &'a str, start: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(start)?;
    depths(rest).find(|it| it.2 < 0).map(|it| &rest[..it.0])
}

impl Operation {
    pub fn result(&self) -> Option<&str> {
        self.line.starts_with('%').then(|| self.line.split([' ', ':', ',']).next())?
    }

    pub fn name(&self) -> &str {
        let start = if self.line.starts_with('%') { self.line.find('=') } else { None };
        let rest = &self.line[start.map_or(0, |equals| equals + "= ".len())..];
        rest.split([' ', '(']).next().unwrap_or_default()
    }

    /// Whether this operation has the name and a region. That is much faster to test than the name.
    pub fn is_construct(&self, name: &str) -> bool {
        !self.regions.is_empty() && self.name() == name
    }

    pub fn symbol(&self) -> Option<&str> {
        self.line.split([' ', '(']).find(|word| word.starts_with('@'))
    }

    /// The operations of the first region.
    pub fn body(&self) -> &[Self] {
        self.regions.first().map_or(&[], |region| &region.operations)
    }

    pub fn body_mut(&mut self) -> &mut Vec<Self> {
        &mut self.regions.first_mut().expect("the operation should have a region").operations
    }

    /// The index of the region that follows this keyword.
    pub fn region_index(&self, keyword: &str) -> Option<usize> {
        let mut lines = std::iter::once(&self.line).chain(self.regions.iter().map(|it| &it.end));
        lines.position(|line| line.ends_with(&format!(" {keyword} {{")))
    }

    pub fn children(&self) -> impl Iterator<Item = &Self> {
        self.regions.iter().flat_map(|region| &region.operations)
    }

    /// Whether this operation or one in its regions passes the test.
    pub fn any(&self, test: &impl Fn(&Self) -> bool) -> bool {
        test(self) || self.children().any(|child| child.any(test))
    }

    pub fn prepend(&mut self, code: &str) {
        self.body_mut().splice(..0, parse(code));
    }

    /// Inserts code before the body's exit. An endless loop has none.
    pub fn append(&mut self, code: &str) {
        let is_exit = |it: &Self| matches!(it.name(), "omp.terminator" | "omp.yield");
        if let Some(exit) = self.body().iter().position(is_exit) {
            self.body_mut().splice(exit..exit, parse(code));
        }
    }

    /// Replaces the uses of a value in the body.
    pub fn rename(&mut self, old: &str, new: &str) {
        let text = renamed(&print(self.body()), |value| (value == old).then(|| new.into()));
        *self.body_mut() = parse(&text);
    }

    pub fn clause(&self, name: &str) -> Option<&str> {
        enclosed(&self.line, &format!(" {name}("))
    }

    pub fn take_clause(&mut self, name: &str) -> Option<String> {
        let argument = self.clause(name)?.to_owned();
        self.line = self.line.replacen(&format!(" {name}({argument})"), "", 1);
        Some(argument)
    }

    /// Removes a clause without an argument, and returns whether it was present.
    pub fn take_flag(&mut self, name: &str) -> bool {
        let length = self.line.len();
        self.line = self.line.replacen(&format!(" {name} "), " ", 1);
        self.line.len() < length
    }

    pub fn bindings(&self, clause: &str) -> Option<Vec<Binding>> {
        let Some(argument) = self.clause(clause) else { return Some(Vec::new()) };
        let (list, types) = argument.trim_start_matches("mod: defaultmod, ").split_once(" : ")?;
        let binding = |(item, value_type): (&str, &str)| {
            let (rest, copy) = item.split_once(" -> ")?;
            let (recipe, original) = rest.rsplit_once(' ')?;
            let [recipe, original, copy, value_type] =
                [recipe, original, copy, value_type].map(str::to_owned);
            Some(Binding { recipe, original, copy, value_type })
        };
        items(list).into_iter().zip(items(types)).map(binding).collect()
    }

    pub fn take_bindings(&mut self, clause: &str) -> Option<Vec<Binding>> {
        let bindings = self.bindings(clause);
        self.take_clause(clause);
        bindings
    }

    pub fn add_clause(&mut self, clause: &str, argument: &str) {
        self.line.insert_str(self.line.len() - 1, &format!("{clause}({argument}) "));
    }

    /// Appends an item to a clause, which becomes the last one.
    pub fn add_item(&mut self, clause: &str, item: &str, item_type: &str) {
        let start = match self.take_clause(clause) {
            Some(old) => old.replacen(" : ", &format!(", {item} : "), 1) + ",",
            None => format!("{item} :"),
        };
        self.add_clause(clause, &format!("{start} {item_type}"));
    }

    pub fn add_binding(&mut self, clause: &str, binding: &Binding) {
        let Binding { recipe, original, copy, value_type } = binding;
        self.add_item(clause, &format!("{recipe} {original} -> {copy}"), value_type);
    }
}
