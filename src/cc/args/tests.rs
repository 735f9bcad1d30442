use super::*;

fn request(line: &str) -> Request {
    ArgumentParser::parse(Wrapper::default(), line.split(' ').map(Into::into).collect()).unwrap()
}

#[test]
fn the_value_of_an_option_is_not_an_input() {
    let request = request("-include a.c -MT b.c -MF b.d -D X -c b.c -o c.c");
    assert_eq!(request.options, ["-include", "a.c", "-D", "X"]);
    assert_eq!(request.output_options, ["-MT", "b.c", "-MF", "b.d", "-c"]);
    assert_eq!(request.sources.len(), 1);
    assert_eq!(request.output.as_deref(), Some(Path::new("c.c")));
}

#[test]
fn the_earliest_stage_applies() {
    for (line, stage) in [
        ("a.c", Stage::Program),
        ("a.c -MD", Stage::Program),
        ("-shared a.o", Stage::SharedLibrary),
        ("-c -shared a.c", Stage::Compile),
        ("-x c++-header a.h", Stage::Compile),
        ("-E -c a.c", Stage::Preprocess),
        ("-v", Stage::Preprocess),
    ] {
        assert_eq!(request(line).stage, stage, "{line}");
    }
}

#[test]
fn a_language_applies_until_it_is_reset() {
    let request = request("a.c -x c++ b.txt -xnone c.o d.S");
    let languages: Vec<_> = request.sources.iter().map(|source| source.language).collect();
    assert_eq!(languages, [SourceLanguage::C, SourceLanguage::Cxx, SourceLanguage::Other]);
    assert_eq!(request.link_args[2], LinkArg::File("c.o".into()));
}

#[test]
fn linker_options_are_separated_into_those_of_wasm_ld_and_of_elf_linkers() {
    let request = request(
        "-Wl,-rpath -Wl,/lib,--whole-archive,a.a,-lb,-Map,c -Xlinker -soname=d -z now \
         -Wl,-z,stack-size=8,-L/e",
    );
    assert_eq!(request.elf_options, ["-rpath", "/lib", "-soname=d", "-z", "now"]);
    assert_eq!(request.library_directories, [Path::new("/e")]);
    let linker = |text: &str| LinkArg::Linker(text.into());
    let expected = [
        linker("--whole-archive"),
        LinkArg::File("a.a".into()),
        LinkArg::Library("b".into()),
        linker("-Map"),
        linker("c"),
        linker("-z"),
        linker("stack-size=24"),
    ];
    assert_eq!(request.link_args, expected);
}

#[test]
fn a_program_with_data_at_low_addresses_has_no_null_checks() {
    assert!(!request("a.c").omits_null_checks);
    assert!(request("a.c -Wl,--no-stack-first").omits_null_checks);
}

#[test]
fn options_of_gcc_are_ignored_or_translated() {
    let request =
        request("a.c -fno-tree-pre -mno-avx2 -flto=4 -flto=thin -O6 -gstabs -mno-simd128");
    assert_eq!(request.options, ["-flto", "-flto=thin", "-O3", "-g", "-mno-simd128"]);
}

#[test]
fn arguments_need_not_be_utf8() {
    let name = OsStr::from_bytes(b"-ocaf\xe9");
    let request = ArgumentParser::parse(Wrapper::default(), vec![name.into()]).unwrap();
    assert_eq!(request.output.unwrap().as_os_str().as_bytes(), b"caf\xe9");
}
