//! Predicts which objects the linker will include. Like wasm-ld, it takes an archive member when
//! any input needs it, whether that input comes earlier or later. Like GNU ld, it also takes a
//! member that initializes a common symbol.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::symbols::{CRITICAL_LOCK_PREFIX, ObjectSymbols, SymbolBinding};

/// The size of `kmp_critical_name`.
const CRITICAL_LOCK_BYTES: u32 = 32;

/// An object or an archive member, in the order of the command line.
#[derive(Clone, Copy)]
pub struct LinkCandidate<'a> {
    /// The name for messages.
    pub name: &'a str,
    pub symbols: &'a ObjectSymbols,
    /// Whether it is included only if it defines a symbol that is needed.
    pub is_lazy: bool,
}

/// The user's objects in a module, before the SDK and the system libraries are searched.
#[derive(Default)]
pub struct SymbolResolution<'a> {
    pub included: Vec<LinkCandidate<'a>>,
    /// The indices of the same objects among the candidates.
    pub included_indices: HashSet<usize>,
    /// The indices of those that are included only because they initialize a common symbol.
    pub initializers: HashSet<usize>,
    /// Each possible common symbol whose initializer is not included, and the object that has it.
    pub uninitialized: Vec<(&'a str, &'a str)>,
    /// The first candidate that defines each symbol.
    providers: HashMap<&'a str, usize>,
    defined: HashMap<&'a str, SymbolBinding>,
    undefined: HashSet<&'a str>,
    /// Whether two objects have strong definitions of one symbol.
    pub has_duplicates: bool,
}

impl<'a> SymbolResolution<'a> {
    /// Resolves the candidates, given the symbols that are needed from the start.
    pub fn new(candidates: &[LinkCandidate<'a>], roots: impl IntoIterator<Item = &'a str>) -> Self {
        let mut resolution = Self { undefined: roots.into_iter().collect(), ..Self::default() };
        let mut variables: HashMap<&str, usize> = HashMap::new();
        for (index, candidate) in candidates.iter().enumerate() {
            let symbols = candidate.symbols;
            // Bitcode without a symbol table is assumed to be needed.
            let is_unknown = symbols.is_bitcode
                && symbols.definitions.is_empty()
                && symbols.references.is_empty();
            let mut is_needed = !candidate.is_lazy || is_unknown;
            for definition in &symbols.definitions {
                is_needed |= resolution.undefined.contains(&*definition.name);
                resolution.providers.entry(&definition.name).or_insert(index);
                if definition.data_size.is_some() && !definition.is_weak() {
                    variables.entry(&definition.name).or_insert(index);
                }
            }
            if is_needed {
                resolution.include_with_dependencies(candidates, index);
            }
        }
        // An initializer may add further objects with common symbols.
        let mut visited = 0;
        while let Some(&object) = resolution.included.get(visited) {
            visited += 1;
            for name in &object.symbols.common_symbols {
                if resolution.defined.get(&**name) != Some(&SymbolBinding::Strong)
                    && let Some(&index) = variables.get(&**name)
                {
                    resolution.initializers.insert(index);
                    resolution.include_with_dependencies(candidates, index);
                }
            }
        }
        for object in &resolution.included {
            for name in object.symbols.common_candidates().filter(|it| variables.contains_key(it)) {
                if resolution.defined[name] != SymbolBinding::Strong {
                    resolution.uninitialized.push((name, object.name));
                }
            }
        }
        resolution
    }

    fn include_with_dependencies(&mut self, candidates: &[LinkCandidate<'a>], index: usize) {
        let mut queue = vec![(index, None)];
        while let Some((next, needed)) = queue.pop() {
            // Another member may have defined the symbol in the meantime.
            if needed.is_some_and(|name| self.defined.contains_key(name))
                || !self.included_indices.insert(next)
            {
                continue;
            }
            self.include(candidates[next]);
            for name in candidates[next].symbols.references.iter().rev().map(String::as_str) {
                if !self.defined.contains_key(name) {
                    self.undefined.insert(name);
                    queue.extend(self.providers.get(name).map(|index| (*index, Some(name))));
                }
            }
        }
    }

    fn include(&mut self, candidate: LinkCandidate<'a>) {
        self.included.push(candidate);
        for definition in &candidate.symbols.definitions {
            self.undefined.remove(&*definition.name);
            let known = self.defined.entry(&definition.name).or_insert(SymbolBinding::Weak);
            let is_strong = definition.binding == SymbolBinding::Strong;
            if *known != SymbolBinding::Strong {
                *known = definition.binding;
            } else if is_strong && !definition.name.starts_with(CRITICAL_LOCK_PREFIX) {
                self.has_duplicates = true;
            }
        }
    }

    /// Whether the objects need any of these symbols from the SDK or the system libraries.
    pub fn needs_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.undefined.contains(name))
    }

    pub fn undefined(&self) -> impl Iterator<Item = &'a str> {
        self.undefined.iter().copied()
    }

    pub fn defines_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.defined.contains_key(name))
    }

    pub fn needs_prefix(&self, prefix: &str) -> bool {
        self.undefined.iter().any(|name| name.starts_with(prefix))
    }

    /// The name of the first included object that has a property.
    pub fn find(&self, property: impl Fn(&ObjectSymbols) -> bool) -> Option<&'a str> {
        self.included.iter().find(|object| property(object.symbols)).map(|object| object.name)
    }

    /// The common symbols that have different sizes in different objects, each with its largest
    /// size and alignment. The linker would take the first definition.
    pub fn uneven_common_symbols(&self) -> Vec<(&'a str, u32, u32)> {
        let mut symbols: BTreeMap<&str, Vec<(u32, u32)>> = BTreeMap::new();
        for definition in self.included.iter().flat_map(|object| &object.symbols.definitions) {
            if let SymbolBinding::Common { size, alignment } = definition.binding {
                symbols.entry(&definition.name).or_default().push((size, alignment));
            }
        }
        let largest = |(name, layouts): (&'a str, Vec<(u32, u32)>)| {
            let size = layouts.iter().map(|layout| layout.0).max()?;
            let alignment = layouts.iter().map(|layout| layout.1).max()?;
            layouts.iter().any(|layout| layout.0 != size).then_some((name, size, alignment))
        };
        symbols.into_iter().filter_map(largest).collect()
    }

    /// The locks of OpenMP's critical sections, in the same form. For wasm64, LLVM makes them common
    /// symbols, which its object writer leaves undefined.
    pub fn undefined_critical_locks(&self) -> Vec<(&'a str, u32, u32)> {
        let locks = self.undefined().filter(|name| name.starts_with(CRITICAL_LOCK_PREFIX));
        let locks: BTreeSet<_> = locks.collect();
        locks.into_iter().map(|name| (name, CRITICAL_LOCK_BYTES, 8)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::symbols::SymbolDefinition;
    use super::*;

    fn object(defines: &[&str], references: &[&str]) -> ObjectSymbols {
        let strong = |name: &&str| SymbolDefinition { name: (*name).into(), ..Default::default() };
        ObjectSymbols {
            definitions: defines.iter().map(strong).collect(),
            references: references.iter().map(|&name| name.into()).collect(),
            ..ObjectSymbols::default()
        }
    }

    #[test]
    fn a_member_is_included_only_if_it_is_needed_wherever_its_archive_stands() {
        let objects = [
            ("early", object(&["early"], &["dlopen"]), true),
            ("unused", object(&["unused", "main"], &["pthread_create"]), true),
            ("program", object(&["start"], &["late"]), false),
            ("late", object(&["late"], &["early"]), true),
        ];
        let candidates = objects.each_ref().map(|(name, symbols, is_lazy)| LinkCandidate {
            name,
            symbols,
            is_lazy: *is_lazy,
        });
        let resolution = SymbolResolution::new(&candidates, []);
        let names: Vec<_> = resolution.included.iter().map(|object| object.name).collect();
        assert_eq!(names, ["program", "late", "early"]);
        assert!(resolution.needs_any(&["dlopen"]));
        assert!(!resolution.needs_any(&["pthread_create", "late"]));
        assert!(SymbolResolution::new(&candidates, ["main"]).needs_any(&["pthread_create"]));
    }

    #[test]
    fn two_strong_definitions_are_duplicates() {
        let symbols = object(&["twice"], &[]);
        let candidate = |is_lazy| LinkCandidate { name: "", symbols: &symbols, is_lazy };
        assert!(SymbolResolution::new(&[candidate(false), candidate(false)], []).has_duplicates);
        assert!(!SymbolResolution::new(&[candidate(false), candidate(true)], []).has_duplicates);
    }
}
