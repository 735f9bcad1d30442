//! The signatures of the MPI functions, parsed from the tables that also generate `mpi.h`.

use std::sync::OnceLock;

/// The functions of the standard, and the fault tolerance extensions (ULFM). The files are
/// symbolic links into `sdk/c/mpi`, which `cargo package` replaces with copies.
const TABLES: [&str; 2] = [include_str!("functions.tsv"), include_str!("extensions.tsv")];

/// The suffix of the imports for programs whose pointers have 8 bytes.
pub const LP64_SUFFIX: &str = "_lp64";

/// How a parameter or result is passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PassingMode {
    /// A signed 32-bit integer: an `int` or a handle.
    Int,
    /// An unsigned 32-bit address.
    Address,
    /// A signed displacement of the size of a pointer: `MPI_Aint`.
    Aint,
    /// A pointer that MPI only stores and returns, so that it may be any number of that size.
    Opaque,
    /// A signed 64-bit integer: `MPI_Count` or `MPI_Offset`.
    Long,
    /// A `double`, which occurs only as a result.
    Double,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HandleKind {
    Comm,
    Group,
    Datatype,
    Op,
    Request,
    Message,
    Errhandler,
    Info,
    Win,
    File,
    Session,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbiParameter {
    pub name: &'static str,
    /// The C type, or for an array that of its elements.
    pub c_type: &'static str,
    pub mode: PassingMode,
    /// Set if the parameter is a handle that is passed by value.
    pub handle: Option<HandleKind>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbiFunction {
    /// The name, including any `_c` suffix.
    pub name: &'static str,
    /// The name without the `_c` suffix, or the `_x` suffix of the older large-count variants.
    pub base_name: &'static str,
    /// Whether this is the large-count variant, whose counts and count arrays are `MPI_Count`.
    pub large: bool,
    pub result: PassingMode,
    pub parameters: Vec<AbiParameter>,
}

impl AbiFunction {
    /// Whether the function depends on the size of a pointer, and so has a second import.
    /// `scripts/reference.d/mpi_imports.py` has the same rule, for the compiler driver.
    pub fn has_lp64_form(&self) -> bool {
        let depends = |AbiParameter { name, c_type, .. }: &AbiParameter| {
            c_type.contains("MPI_Aint")
                || matches!(*name, "attribute_val" | "extra_state" | "baseptr" | "buffer_addr")
                || *name == "argv" && *c_type == "char *"
                || *name == "array_of_commands"
        };
        // The SDK computes sums and differences of addresses itself.
        let has_dependent_parameter =
            self.result != PassingMode::Aint && self.parameters.iter().any(depends);
        has_dependent_parameter || matches!(self.name, "MPI_Abi_get_info" | "MPI_Abi_get_version")
    }

    /// Returns the index of the first parameter that is a handle of this kind.
    pub fn first_handle_index(&self, kind: HandleKind) -> Option<usize> {
        self.parameters.iter().position(|parameter| parameter.handle == Some(kind))
    }
}

/// Returns all MPI functions.
pub fn functions() -> &'static [AbiFunction] {
    static ALL: OnceLock<Vec<AbiFunction>> = OnceLock::new();
    ALL.get_or_init(|| {
        let mut all: Vec<AbiFunction> =
            TABLES.iter().flat_map(|table| parse_table(table)).collect();
        let names: std::collections::HashSet<_> = all.iter().map(|f| f.name).collect();
        for function in &mut all {
            let base = function.name.strip_suffix("_c").or(function.name.strip_suffix("_x"));
            if let Some(base) = base.filter(|base| names.contains(base)) {
                (function.base_name, function.large) = (base, true);
            }
        }
        all
    })
}

/// Returns the rows of a table, without its comments and its header.
pub(crate) fn rows(table: &str) -> impl Iterator<Item = [&str; 3]> {
    let lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).skip(1);
    lines.map(|line| {
        let columns: Vec<_> = line.split('\t').collect();
        columns.try_into().expect("a row of a built-in table should have three columns")
    })
}

fn parse_table(table: &'static str) -> impl Iterator<Item = AbiFunction> {
    rows(table).map(|[name, result, parameters]| {
        let result = parse_type(result).0;
        let parameters = parameters.split(';').map(str::trim);
        let parameters = parameters
            .filter(|text| !text.is_empty() && *text != "void")
            .map(|text| parse_parameter(name, text))
            .collect();
        AbiFunction { name, base_name: name, large: false, result, parameters }
    })
}

fn parse_parameter(function: &str, text: &'static str) -> AbiParameter {
    let array = text.contains('[');
    let before = text.split_once('[').map_or(text, |(before, _)| before).trim_end();
    let split = before.rfind([' ', '*']).map_or(0, |at| at + 1);
    let (kind, name) = before.split_at(split);
    let stores_attribute = function.ends_with("_set_attr") || function == "MPI_Attr_put";
    let (pass, handle) = if array || text == "..." {
        (PassingMode::Address, None)
    } else if name == "extra_state" || name == "attribute_val" && stores_attribute {
        (PassingMode::Opaque, None)
    } else {
        parse_type(kind.trim())
    };
    AbiParameter { name, c_type: kind.trim(), mode: pass, handle }
}

fn parse_type(text: &str) -> (PassingMode, Option<HandleKind>) {
    let text = text.strip_prefix("const ").unwrap_or(text);
    let handle = match text {
        "MPI_Comm" => HandleKind::Comm,
        "MPI_Group" => HandleKind::Group,
        "MPI_Datatype" => HandleKind::Datatype,
        "MPI_Op" => HandleKind::Op,
        "MPI_Request" => HandleKind::Request,
        "MPI_Message" => HandleKind::Message,
        "MPI_Errhandler" => HandleKind::Errhandler,
        "MPI_Info" => HandleKind::Info,
        "MPI_Win" => HandleKind::Win,
        "MPI_File" => HandleKind::File,
        "MPI_Session" => HandleKind::Session,
        "int" | "MPI_T_cb_safety" => return (PassingMode::Int, None),
        "MPI_Count" | "MPI_Offset" => return (PassingMode::Long, None),
        "MPI_Aint" => return (PassingMode::Aint, None),
        "double" => return (PassingMode::Double, None),
        // Every other type is a pointer, or a handle of the tools interface.
        _ => return (PassingMode::Address, None),
    };
    (PassingMode::Int, Some(handle))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn function_named(name: &str) -> &'static AbiFunction {
        functions()
            .iter()
            .find(|function| function.name == name)
            .expect("function should be in the table")
    }

    #[test]
    fn parameters_are_passed_as_c_passes_them_on_wasm() {
        let pass =
            |name| function_named(name).parameters.iter().map(|p| p.mode).collect::<Vec<_>>();
        use PassingMode::{Address, Aint, Int, Long};
        assert_eq!(pass("MPI_Send"), [Address, Int, Int, Int, Int, Int]);
        assert_eq!(pass("MPI_Send_c"), [Address, Long, Int, Int, Int, Int]);
        assert_eq!(pass("MPI_Type_create_resized"), [Int, Aint, Aint, Address]);
        assert_eq!(pass("MPI_Pcontrol"), [Int, Address]);
        let alltoallw = [Address; 4].into_iter().chain([Address; 4]).chain([Int]);
        assert_eq!(pass("MPI_Alltoallw"), alltoallw.collect::<Vec<_>>());
        assert_eq!(function_named("MPI_Wtime").result, PassingMode::Double);
        assert_eq!(function_named("MPI_Send").parameters[2].handle, Some(HandleKind::Datatype));
        assert_eq!(function_named("MPI_Send").first_handle_index(HandleKind::Comm), Some(5));
    }

    #[test]
    fn large_count_variants_share_the_base_name() {
        assert!(function_named("MPI_Send_c").large);
        assert_eq!(function_named("MPI_Send_c").base_name, "MPI_Send");
        assert_eq!(function_named("MPI_Type_size_x").base_name, "MPI_Type_size");
        assert!(!function_named("MPI_Send").large);
        assert_eq!(functions().len(), 664 + 7);
    }
}
