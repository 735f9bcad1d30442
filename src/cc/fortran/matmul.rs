//! Sends `matmul` to the matrix product of BLAS, through `sdk/fortran/support/matmul.c`. Flang would
//! expand it into loops, and has no option against that, so its HLFIR is edited.

const FUNCTION: &str = "@_FortranFaasmMatmul";
const SIGNATURE: &str = "(!fir.box<none>, !fir.box<none>, !fir.box<none>) -> ()";
/// The types of BLAS, with their letters.
const TYPES: [(&str, char); 4] =
    [("f32", 's'), ("f64", 'd'), ("complex<f32>", 'c'), ("complex<f64>", 'z')];
/// If an extent is a smaller constant, flang's loops are faster.
const MIN_EXTENT: u64 = 12;

pub fn may_apply(source: &[u8]) -> bool {
    memchr::memmem::find(&source.to_ascii_lowercase(), b"matmul").is_some()
}

/// Returns the edited HLFIR, if it has a product of two matrices of the same type that may be large.
pub fn call_library(text: &str) -> Option<String> {
    let (mut edited, mut has_calls) = (String::new(), false);
    for line in text.lines() {
        let call = replacement(line);
        has_calls |= call.is_some();
        edited += call.as_deref().unwrap_or(line);
        edited.push('\n');
        if line.starts_with("module ") {
            for (_, letter) in TYPES {
                edited += &format!("func.func private {FUNCTION}_{letter}{SIGNATURE}\n");
            }
        }
    }
    has_calls.then_some(edited)
}

/// The type of a variable or expression of rank 2.
struct MatrixType<'a> {
    text: &'a str,
    /// The type of its storage, such as `!fir.array<?x20xf64>`.
    array: String,
    letter: char,
}

impl<'a> MatrixType<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (_, shape) = text.split_once("!fir.array<").or(text.split_once("!hlfir.expr<"))?;
        let [rows, columns, rest] = shape.splitn(3, 'x').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (element, letter) = TYPES.into_iter().find(|it| rest.starts_with(it.0))?;
        let is_large = |extent: &str| extent == "?" || extent.parse().ok() >= Some(MIN_EXTENT);
        let array = format!("!fir.array<{rows}x{columns}x{element}>");
        (is_large(rows) && is_large(columns)).then_some(Self { text, array, letter })
    }

    /// Adds the operations that define `name` as a descriptor of `value`, and `name.extent#1` as its
    /// extent along `axis`. Returns the operation that frees its temporary copy.
    fn describe(
        &self,
        value: &str,
        name: &str,
        axis: u8,
        code: &mut Vec<String>,
    ) -> Option<String> {
        let Self { text, array, .. } = self;
        let (reference, boxed) = (format!("!fir.ref<{array}>"), format!("!fir.box<{array}>"));
        let (mut value, mut ty, mut cleanup) = (value.to_owned(), *text, None);
        if ty.starts_with("!hlfir.expr") {
            ty = if array.contains('?') { &boxed } else { &reference };
            code.push(format!("{name}.shape = hlfir.shape_of {value} : ({text}) -> !fir.shape<2>"));
            code.push(format!(
                "{name}.copy:3 = hlfir.associate {value}({name}.shape) {{adapt.valuebyref}} : \
                 ({text}, !fir.shape<2>) -> ({ty}, {reference}, i1)"
            ));
            cleanup =
                Some(format!("hlfir.end_associate {name}.copy#1, {name}.copy#2 : {reference}, i1"));
            value = format!("{name}.copy#0");
        }
        if !ty.starts_with("!fir.box") {
            for (axis, extent) in array.split(['<', 'x']).skip(1).take(2).enumerate() {
                code.push(format!("{name}.{axis} = arith.constant {extent} : index"));
            }
            code.push(shape(&format!("{name}.fixed"), &format!("{name}.0, {name}.1")));
            code.push(format!(
                "{name}.box = fir.embox {value}({name}.fixed) : ({ty}, !fir.shape<2>) -> {boxed}"
            ));
            (value, ty) = (format!("{name}.box"), &boxed);
        }
        code.push(format!("{name}.axis = arith.constant {axis} : index"));
        code.push(format!(
            "{name}.extent:3 = fir.box_dims {value}, {name}.axis : \
             ({ty}, index) -> (index, index, index)"
        ));
        code.push(format!("{name} = fir.convert {value} : ({ty}) -> !fir.box<none>"));
        cleanup
    }
}

fn shape(name: &str, extents: &str) -> String {
    format!("{name} = fir.shape {extents} : (index, index) -> !fir.shape<2>")
}

/// Replaces a line of the form `%R = hlfir.matmul %A %B {…} : (TYPE, TYPE) -> TYPE LOCATION`.
fn replacement(line: &str) -> Option<String> {
    let (result, rest) = line.trim_start().split_once(" = hlfir.matmul ")?;
    let (operands, types) = rest.split_once(" : (")?;
    let [a, b, ..] = operands.split(' ').collect::<Vec<_>>()[..] else { return None };
    let [a_type, b_type, "->", c_type, location] = types.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let a_type = MatrixType::parse(a_type.strip_suffix(',')?)?;
    let b_type = MatrixType::parse(b_type.strip_suffix(')')?)?;
    let MatrixType { array, letter, .. } =
        MatrixType::parse(c_type).filter(|_| a_type.letter == b_type.letter)?;
    let (name, mut code) = (format!("%matmul{}", result.strip_prefix('%')?), Vec::new());
    let cleanups = [
        a_type.describe(a, &format!("{name}.a"), 0, &mut code),
        b_type.describe(b, &format!("{name}.b"), 1, &mut code),
    ];
    code.extend([
        shape(&format!("{name}.shape"), &format!("{name}.a.extent#1, {name}.b.extent#1")),
        format!(
            "{result} = hlfir.eval_in_mem shape {name}.shape : (!fir.shape<2>) -> {c_type} {{\n\
             ^bb0({name}: !fir.ref<{array}>):\n\
             {name}.box = fir.embox {name}({name}.shape) : \
             (!fir.ref<{array}>, !fir.shape<2>) -> !fir.box<{array}>"
        ),
        format!("{name}.c = fir.convert {name}.box : (!fir.box<{array}>) -> !fir.box<none>"),
        format!("fir.call {FUNCTION}_{letter}({name}.a, {name}.b, {name}.c) : {SIGNATURE}"),
        "}".to_owned(),
    ]);
    code.extend(cleanups.into_iter().flatten());
    Some(code.iter().map(|operation| format!("{operation} {location}\n")).collect())
}
