//! Rejects IR that contains anything but the keywords, attributes and intrinsics that are known to
//! mean the same on both targets, or that a later step translates.

use std::collections::HashSet;
use std::sync::LazyLock;

use super::Untranslatable;
use super::syntax::{Module, symbol, tokens};

const KEYWORDS: &str = "\
    source_filename target datalayout triple define declare attributes type opaque comdat any \
    global constant external internal private common weak weak_odr linkonce linkonce_odr \
    dso_local thread_local unnamed_addr align \
    void ptr i1 i8 i16 i32 i64 i128 float double fp128 label x \
    true false null undef poison zeroinitializer \
    ret br switch unreachable call phi select freeze alloca load store getelementptr inbounds \
    extractvalue insertvalue add sub mul sdiv udiv srem urem shl lshr ashr and or xor nsw nuw \
    exact disjoint fneg fadd fsub fmul fdiv frem icmp fcmp trunc zext sext fptrunc fpext fptosi \
    fptoui sitofp uitofp ptrtoint inttoptr bitcast to volatile \
    eq ne sgt sge slt sle ugt uge ult ule oeq ogt oge olt ole one ord ueq une uno \
    contract fast nnan ninf nsz arcp afn reassoc \
    atomic atomicrmw cmpxchg fence xchg nand max min umax umin fmax fmin monotonic acquire \
    release acq_rel seq_cst \
    byval sret nest signext zeroext noalias captures address provenance noundef nonnull readonly writeonly readnone \
    immarg returned nounwind nocallback nofree nosync norecurse noreturn noinline alwaysinline \
    willreturn speculatable convergent mustprogress cold memory none read write readwrite \
    nocreateundeforpoison inlinehint optnone nusw nneg samesign splat tail \
    extractelement insertelement shufflevector";

/// The attributes in quotes. Those that describe the processor are removed later.
const NAMED_ATTRIBUTES: &str = "target-cpu target-features tune-cpu frame-pointer";
/// The end of the attributes for `-ffast-math`, which mean the same on every target.
const FAST_MATH_SUFFIX: &str = "-fp-math\"";

/// Without the prefix `llvm.` and the suffixes for types.
const INTRINSICS: &str = "\
    memcpy memmove memset stacksave stackrestore lifetime.start lifetime.end assume trap \
    init.trampoline adjust.trampoline get.rounding set.rounding is.fpclass \
    abs smax smin umax umin ctlz cttz ctpop bitreverse bswap fshl fshr \
    fabs copysign sqrt floor ceil trunc round roundeven rint nearbyint lround llround fma fmuladd \
    maxnum minnum maximum minimum powi pow exp exp2 log log2 log10 sin cos tan \
    asin acos atan atan2 sinh cosh tanh sincos exp10 ldexp frexp maximumnum minimumnum \
    fptosi.sat fptoui.sat lrint llrint expect prefetch";

static KEYWORD_SET: LazyLock<HashSet<&str>> = LazyLock::new(|| KEYWORDS.split(' ').collect());

pub fn check(module: &Module) -> Result<(), Untranslatable> {
    // Procedures come first, so that a message names one if possible.
    for function in &module.functions {
        for line in std::iter::once(&function.header).chain(&function.body) {
            check_line(&function.name, &tokens(line))?;
        }
    }
    for line in module.globals.iter().filter(|line| !line.starts_with('!')) {
        let tokens = tokens(line);
        check_line(symbol(&tokens), &tokens)?;
    }
    Ok(())
}

fn check_line(symbol: &str, tokens: &[&str]) -> Result<(), Untranslatable> {
    let reject = |construct: String| Err(Untranslatable::new(symbol, construct));
    let is_in = |list: &str, word: &str| list.split(' ').any(|known| known == word);
    for (index, token) in tokens.iter().enumerate() {
        // Labels end with a colon, and string constants with a quote.
        let is_keyword =
            token.starts_with(|c: char| c.is_ascii_alphabetic()) && !token.ends_with([':', '"']);
        let is_attribute =
            tokens[0] == "attributes" && token.starts_with('"') && tokens[index - 1] != "=";
        if is_keyword && !KEYWORD_SET.contains(token) {
            return reject(describe(token));
        } else if *token == "@_FortranAfetestexcept" {
            return reject("reading the floating-point exception flags (`ieee_get_flag`)".into());
        } else if is_attribute
            && !token.ends_with(FAST_MATH_SUFFIX)
            && !is_in(NAMED_ATTRIBUTES, token.trim_matches('"'))
        {
            return reject(format!("the LLVM attribute {token}"));
        } else if let Some(name) = token.strip_prefix("@llvm.")
            && !is_in(INTRINSICS, without_types(name))
        {
            return reject(format!("the LLVM intrinsic `llvm.{name}`"));
        }
    }
    Ok(())
}

fn without_types(mut name: &str) -> &str {
    while let Some((rest, suffix)) = name.rsplit_once('.')
        && suffix.strip_prefix(['i', 'f', 'p']).is_some_and(|bits| bits.parse::<u8>().is_ok())
    {
        name = rest;
    }
    name
}

fn describe(keyword: &str) -> String {
    match keyword {
        "x86_fp80" => "`real(10)`".into(),
        "asm" => "inline assembly".into(),
        _ => format!("the LLVM construct `{keyword}`"),
    }
}
