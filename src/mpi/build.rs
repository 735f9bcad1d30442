//! Generates the code that `arguments.rs` and `constants.rs` include and describe.

#[allow(dead_code, reason = "the library uses the rest")]
mod abi;

use std::collections::HashMap;
use std::path::PathBuf;

use abi::{AbiFunction, AbiParameter, PassingMode};

/// A parameter of a function, merged with that of its large-count variant.
#[derive(PartialEq, Eq, Hash)]
struct Field {
    name: &'static str,
    rust_type: &'static str,
    /// The position in the regular variant, or `None` if only the large-count variant has it.
    position: Option<usize>,
}

struct Signature {
    name: &'static str,
    /// The large-count variant if there is one, because it has every parameter at its full width.
    widest: &'static AbiFunction,
    fields: Vec<Field>,
}

fn main() {
    // Cargo also rebuilds and reruns this script when `abi.rs` or an included table changes.
    println!("cargo::rerun-if-changed=build.rs");
    let directory = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    for (file, code) in [("arguments.rs", arguments()), ("constants.rs", constants())] {
        std::fs::write(directory.join(file), code).expect("OUT_DIR should be writable");
    }
}

fn constants() -> String {
    let standard = abi::rows(include_str!("constants.tsv")).filter(|[_, kind, _]| *kind != "alias");
    let mut code = String::new();
    for [name, _, value] in standard.chain(abi::rows(include_str!("extension-errors.tsv"))) {
        code += &format!("pub const {name}: i32 = {value};\n");
    }
    code
}

fn arguments() -> String {
    let regular = abi::functions().iter().filter(|function| !function.large);
    let signatures: Vec<_> = regular.map(Signature::of).collect();
    let (mut code, mut structs) = (String::new(), HashMap::new());
    let mut defined = Vec::new();
    for signature in &signatures {
        let Signature { name, widest, fields } = signature;
        match *structs.entry((widest.large, &fields[..])).or_insert(*name) {
            first if first == *name => defined.push(signature),
            first => code += &format!("pub type {name} = {first};\n"),
        }
    }
    for signature in defined {
        code += &(signature.definition() + &signature.buffer_methods());
        if let Some(fields) = signature.blocking_fields()
            && let Some(blocking) = structs.get(&(signature.widest.large, fields))
        {
            code += &signature.conversion(blocking, fields);
        }
    }
    code
}

impl Signature {
    fn of(regular: &'static AbiFunction) -> Self {
        let name = regular.name;
        let large = abi::functions().iter().find(|other| other.large && other.base_name == name);
        let widest = large.unwrap_or(regular);
        let field = |parameter: &AbiParameter| Field {
            name: field_name(parameter.name),
            rust_type: rust_type(parameter),
            position: regular.parameters.iter().position(|other| other.name == parameter.name),
        };
        let fields: Vec<_> = widest.parameters.iter().map(field).collect();
        let positions = fields.iter().filter_map(|field| field.position);
        assert!(positions.eq(0..regular.parameters.len()), "{name}_c lacks a parameter of {name}");
        Self { name, widest, fields }
    }

    fn definition(&self) -> String {
        let (mut declared, mut decoded) = (String::new(), String::new());
        for (index, &Field { name, rust_type, position }) in self.fields.iter().enumerate() {
            let read = |index: usize| format!("values[{index}].into() as {rust_type}");
            let value = match position {
                Some(regular) if regular == index => read(index),
                Some(regular) => {
                    format!("if large {{ {} }} else {{ {} }}", read(index), read(regular))
                }
                None => format!("large.then(|| {})", read(index)),
            };
            decoded += &format!("{name}: {value}, ");
            declared += &match position {
                Some(_) => format!("pub {name}: {rust_type}, "),
                None => format!("pub {name}: Option<{rust_type}>, "),
            };
        }
        if self.widest.large {
            declared += "pub large: bool";
            decoded += "large";
        }
        format!(
            "#[derive(Clone, Copy)] pub struct {name} {{ {declared} }}
            impl NamedArguments for {name} {{
                #[inline]
                fn decode(values: &[impl Copy + Into<i64>], large: bool) -> Self {{
                    Self {{ {decoded} }}
                }}
            }}\n",
            name = self.name
        )
    }

    /// Returns a method for each buffer that is followed by the parameters that describe it.
    fn buffer_methods(&self) -> String {
        let mut code = String::new();
        for (index, buffer) in self.widest.parameters.iter().enumerate() {
            let (result, value) = match &self.fields[index + 1..] {
                _ if !buffer.c_type.ends_with("void *") => continue,
                [count, datatype, ..]
                    if count.name.ends_with("count") && datatype.name.ends_with("type") =>
                {
                    (
                        "BufferArguments".to_owned(),
                        format!(
                            "BufferArguments {{ address, count: self.{}, datatype: self.{} }}",
                            count.name, datatype.name
                        ),
                    )
                }
                [counts, displacements, datatype, ..] if displacements.name.ends_with("displs") => {
                    (
                        format!("VectorArguments<{}>", datatype.rust_type),
                        format!(
                            "VectorArguments {{ address, counts: self.{}, displacements: self.{}, \
                         datatype: self.{}, large: self.large }}",
                            counts.name, displacements.name, datatype.name
                        ),
                    )
                }
                _ => continue,
            };
            let (name, buffer) = (self.name, buffer.name);
            code += &format!(
                "impl {name} {{ #[inline] pub fn typed_{buffer}(&self) -> {result} {{
                    let address = self.{buffer}; {value}
                }} }}\n"
            );
        }
        code
    }

    /// Returns the fields without those that a nonblocking or persistent form appends.
    fn blocking_fields(&self) -> Option<&[Field]> {
        match &self.fields[..] {
            [rest @ .., Field { name: "info", .. }, Field { name: "request", .. }] => Some(rest),
            [rest @ .., Field { name: "request", .. }] => Some(rest),
            _ => None,
        }
    }

    fn conversion(&self, blocking: &str, fields: &[Field]) -> String {
        let names = fields.iter().map(|field| field.name);
        let names = names.chain(self.widest.large.then_some("large"));
        let values: Vec<_> = names.map(|name| format!("{name}: args.{name}")).collect();
        let (name, values) = (self.name, values.join(", "));
        format!(
            "impl From<{name}> for {blocking} {{
                #[inline] fn from(args: {name}) -> Self {{ Self {{ {values} }} }}
            }}\n"
        )
    }
}

/// Drops the kind of object from some names, so that the functions of all kinds share a struct.
fn field_name(parameter: &str) -> &str {
    match parameter.split_once('_') {
        Some((_, name @ ("keyval" | "errhandler_fn"))) => name,
        Some((_, "copy_attr_fn")) => "copy_fn",
        Some((_, "delete_attr_fn")) => "delete_fn",
        _ if parameter == "..." => "varargs",
        _ => parameter,
    }
}

fn rust_type(&AbiParameter { c_type, mode, .. }: &AbiParameter) -> &'static str {
    let is_tools_handle =
        c_type.starts_with("MPI_T_") && !c_type.ends_with('*') && !c_type.ends_with("_function");
    match mode {
        PassingMode::Address if !is_tools_handle => "u32",
        PassingMode::Address | PassingMode::Int => "i32",
        PassingMode::Long | PassingMode::Aint | PassingMode::Opaque => "i64",
        PassingMode::Double => unreachable!("a double occurs only as a result"),
    }
}
