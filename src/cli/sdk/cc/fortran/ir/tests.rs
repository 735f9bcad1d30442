use super::syntax::tokens;
use super::*;

fn translated(text: &str) -> Result<String, String> {
    let runtime = RuntimeSignatures::parse("_FortranAIndex1:iiI:i\n_FortranASqrtF128:iII:\n");
    let target = TranslationTarget { runtime: &runtime, aligns_wide_integers: true };
    translate(text, &target).map_err(|error| error.to_string())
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
fn procedure_pointer_components_are_padded_wherever_they_occur() {
    let module = "%_QTa = type { i32, ptr }\n%ident = type { ptr }\n\
        @v = global %_QTa { i32 1, ptr @f }\n\
        define void @f() {\n%1 = extractvalue [2 x %_QTa] %0, 1, 1, !dbg !2\n\
        %2 = insertvalue %_QTa %0, i32 5, 0\n}\n";
    assert_has_lines(
        module,
        &[
            "%_QTa = type { i32, { ptr, [0 x i64] } }",
            "%ident = type { ptr }",
            "@v = global %_QTa { i32 1, { ptr, [0 x i64] } { ptr @f, [0 x i64] poison } }",
            "%1 = extractvalue [2 x %_QTa] %0, 1, 1, 0, !dbg !2",
            "%2 = insertvalue %_QTa %0, i32 5, 0",
        ],
    );
}

#[test]
fn products_of_sizes_become_offsets() {
    let size =
        |count| format!("ptrtoint (ptr getelementptr ({{ i8, i8 }}, ptr null, {count}) to i64)");
    let module = format!("@v = global i64 mul (i64 mul (i64 {}, i64 3), i64 5)", size("i32 1"));
    assert_has_lines(&module, &[&format!("@v = global i64 {}", size("i64 15"))]);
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
