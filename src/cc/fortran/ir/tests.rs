use super::syntax::tokens;
use super::*;

fn translated(text: &str) -> Result<String, String> {
    let runtime = RuntimeSignatures::parse("_FortranAIndex1:iiI:i\n_FortranASqrtF128:iII:\n");
    translate(text, &runtime, Abi::Ilp32).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_has_lines(text: &str, expected: &[&str]) {
    let output = translated(text).unwrap();
    for line in expected {
        assert!(output.lines().any(|it| tokens(it) == tokens(line)), "no `{line}` in:\n{output}");
    }
}

#[test]
fn string_constants_are_never_changed() {
    let text = r#"c"x86_fp80 ; nest  common , mul (i64 1) @malloc(\22 %T {""#;
    let module = format!("@s = common constant [9 x i8] {text}\ndeclare ptr @malloc(i64)\n");
    assert_has_lines(&module, &[&format!("@s = weak constant [9 x i8] {text}")]);
}

#[test]
fn a_declaration_with_debug_information_is_replaced() {
    let module = "declare !dbg !7 void @llvm.set.rounding(i32) #0\n\
        define void @f() {\ncall void @llvm.set.rounding(i32 1)\n}\n";
    assert_has_lines(module, &["call void @wasm.llvm.set.rounding(i32 1)"]);
}

#[test]
fn an_unknown_construct_is_an_error_that_names_it_and_its_procedure() {
    for (instruction, construct) in [
        ("%1 = alloca x86_fp80", "`real(10)`"),
        ("call void asm \"nop\", \"\"()", "inline assembly"),
        ("call x86_stdcallcc void @f()", "the LLVM construct `x86_stdcallcc`"),
        ("call void @llvm.x86.sse2.pause()", "the LLVM intrinsic `llvm.x86.sse2.pause`"),
        ("%1 = call i32 @_FortranANew()", "the runtime function `_FortranANew`"),
        ("%1 = call i32 @_FortranAIndex1(ptr null)", "the runtime function `_FortranAIndex1`"),
        (
            "%1 = call fp128 @_FortranAErfF128(fp128 %0)",
            "the function `erf` in quadruple precision",
        ),
    ] {
        let module = format!("define void @_QMmodelPstep() {{\n  {instruction}\n}}\n");
        let expected = format!("in `step`: {construct} is not supported on WebAssembly");
        assert_eq!(translated(&module), Err(expected));
    }
}

#[test]
fn calls_to_the_runtime_get_its_types() {
    let module = "declare i64 @_FortranAIndex1(ptr, i64, i64)\n\
        define void @f() {\n%1 = call i64 @_FortranAIndex1(ptr null, i64 2, i64 3)\n}\n";
    assert_has_lines(
        module,
        &[
            "declare i32 @_FortranAIndex1(ptr, i32, i64)",
            "%argument.0.1 = trunc i64 2 to i32",
            "%result.0 = call i32 @_FortranAIndex1(ptr null, i32 %argument.0.1, i64 3)",
            "%1 = sext i32 %result.0 to i64",
        ],
    );
}

#[test]
fn static_variables_must_fit_the_address_space_together() {
    let first = "%t = type { i8, double }\n@_QMgridEa = global [134217728 x %t] zeroinitializer\n";
    assert_has_lines(first, &["@_QMgridEa = global [134217728 x %t] zeroinitializer"]);
    let both = format!("{first}@_QMgridEb = global [2 x [268435456 x float]] zeroinitializer\n");
    let expected = "in `b`: static data of 4 GiB or more is not supported on WebAssembly";
    assert_eq!(translated(&both), Err(expected.into()));
}

#[test]
fn only_the_products_for_an_allocation_saturate() {
    let module = "define void @f(i64 %0) {\n%1 = mul i64 %0, 3\n%2 = mul i64 8, %0\n\
        %3 = mul i64 %2, %1, !dbg !1\n%4 = icmp sgt i64 %3, 0\n%5 = select i1 %4, i64 %3, i64 1\n\
        %6 = call ptr @malloc(i64 %5)\n}\n";
    assert_has_lines(
        module,
        &[
            "%1 = mul i64 %0, 3",
            "%2 = call i64 @wasm.size.multiply(i64 8, i64 %0)",
            "%3 = call i64 @wasm.size.multiply(i64 %2, i64 %1), !dbg !1",
        ],
    );
}

#[test]
fn only_a_converted_result_becomes_complex() {
    let module = "declare i64 @complex()\ndeclare i64 @integer()\ndefine void @f() {\n\
        %1 = call i64 @complex()\n%2 = call ptr @llvm.stacksave.p0()\nstore i64 %1, ptr %a\n\
        %3 = load { float, float }, ptr %a\ncall void @llvm.stackrestore.p0(ptr %2)\n\
        %4 = call i64 @integer()\nstore i64 %4, ptr %b\n%5 = load { float, float }, ptr %b\n\
        ret void\n}\n";
    assert_has_lines(module, &["declare { float, float } @complex()", "declare i64 @integer()"]);
}

#[test]
fn with_lp64_only_a_converted_argument_is_passed_by_address() {
    let module = "declare void @g(i64, i64)\ndefine void @f(i64 %0, i64 %1) {\n\
        store i64 %1, ptr %a\n%2 = load { float, float }, ptr %a\n\
        store { float, float } %2, ptr %b\n%3 = load i64, ptr %b\n\
        call void @g(i64 %0, i64 %3)\nret void\n}\n";
    let output = translate(module, &RuntimeSignatures::default(), Abi::Lp64).ok().unwrap();
    let by_address = "ptr byval({ float, float }) align 4";
    for line in [
        format!("declare void @g(i64, {by_address})"),
        format!("define void @f(i64 %0, {by_address} %1)"),
        "%complex.0 = load i64, ptr %1, align 4".to_owned(),
        format!("call void @g(i64 %0, {by_address} %b)"),
    ] {
        assert!(
            output.lines().any(|it| tokens(it).starts_with(&tokens(&line))),
            "no `{line}` in:\n{output}"
        );
    }
}
