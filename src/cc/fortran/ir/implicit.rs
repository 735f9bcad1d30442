//! Calls through an implicit interface may differ in their number of arguments: for an optional
//! argument of an extension, or for the length of a character buffer. Flang declares the procedure
//! as the first call uses it, and LLVM would drop the further arguments of the others. So all calls
//! and the declaration are extended to the longest list, with zeros.

use std::collections::HashMap;

use super::syntax::{Call, Module, symbol, tokens};

pub fn extend_calls(module: &mut Module) {
    let external = |line: &mut String| {
        let name = symbol(&tokens(line)).to_owned();
        name.ends_with('_').then_some((name, Vec::new()))
    };
    // The types of the longest list of arguments, by procedure.
    let mut longest: HashMap<String, Vec<String>> =
        module.declarations_mut().filter_map(external).collect();
    for line in module.lines_mut().filter(|line| line.contains('@')) {
        if let Some(call) = Call::parse(&tokens(line))
            && let Some(types) = longest.get_mut(call.callee)
        {
            let further = call.arguments.iter().skip(types.len());
            types.extend(further.map(|argument| argument[0].to_owned()));
        }
    }
    for line in module.lines_mut().filter(|line| line.contains('@')) {
        if let Some(call) = Call::parse(&tokens(line))
            && let Some(types) = longest.get(call.callee)
            && call.arguments.len() < types.len()
        {
            let value = if call.prefix[0] == "declare" { "" } else { " zeroinitializer" };
            let added = types[call.arguments.len()..].iter().map(|it| format!("{it}{value}"));
            let arguments: Vec<_> =
                call.arguments.iter().map(|it| it.join(" ")).chain(added).collect();
            *line = call.rewritten(&call.prefix.join(" "), &arguments);
        }
    }
}
