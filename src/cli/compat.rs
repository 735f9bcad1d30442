//! Rewrites the command line to accept two common spellings: the options of other MPI launchers
//! (`-np 4`, `-genv A 1`), and a space after a comma in a list.

use std::ffi::OsString;

use clap::{ArgAction, Command};

use crate::commands::mpirun::dialects::{self, OptionRewrite};

/// Translates the options of other MPI launchers and joins each list into one word. The
/// arguments after the program of `mpirun` are left unchanged.
pub fn normalize_args(root: &mut Command, mut words: Vec<OsString>) -> Vec<OsString> {
    root.build();
    let mut command = &*root;
    let mut index = 1;
    while let Some(mut word) = words.get(index).map(|word| word.to_string_lossy().into_owned()) {
        let is_mpirun = command.get_name() == "mpirun";
        if let Some(subcommand) = command.find_subcommand(&word) {
            command = subcommand;
        } else if word == "--" || is_mpirun && !word.starts_with('-') {
            break;
        } else if word.starts_with('-') {
            match is_mpirun.then(|| dialects::translate(&words[index..])).flatten() {
                Some(OptionRewrite::Rename(canonical)) => {
                    words[index] = canonical.as_str().into();
                    word = canonical;
                }
                Some(OptionRewrite::Replace { consumed, words: new }) => {
                    let end = index + new.len();
                    words.splice(index..index + consumed, new.into_iter().map(OsString::from));
                    index = end;
                    continue;
                }
                None => {}
            }
            let option = find_option(command, word.split('=').next().unwrap_or_default());
            let is_list = option.is_some_and(|option| option.get_value_delimiter().is_some());
            index += usize::from(takes_value(command, &word));
            while is_list
                && index + 1 < words.len()
                && words[index].as_encoded_bytes().ends_with(b",")
            {
                let next = words.remove(index + 1);
                words[index].push(next);
            }
        }
        index += 1;
    }
    words
}

/// Whether the next word is the option's value.
fn takes_value(command: &Command, option: &str) -> bool {
    find_option(command, option)
        .is_some_and(|arg| matches!(arg.get_action(), ArgAction::Set | ArgAction::Append))
}

fn find_option<'a>(command: &'a Command, option: &str) -> Option<&'a clap::Arg> {
    let is_match = |arg: &&clap::Arg| match option.strip_prefix("--") {
        Some(long) => {
            arg.get_long() == Some(long)
                || arg.get_all_aliases().is_some_and(|all| all.contains(&long))
        }
        None => {
            let short = option.chars().nth(1).filter(|_| option.chars().count() == 2);
            short.is_some_and(|short| {
                arg.get_short() == Some(short)
                    || arg.get_all_short_aliases().is_some_and(|all| all.contains(&short))
            })
        }
    };
    command.get_arguments().find(is_match)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn options_before_the_program_are_translated_and_its_own_are_not() {
        let line = |text: &str| -> Vec<OsString> { text.split(' ').map(OsString::from).collect() };
        for (given, expected) in [
            (
                "faasm --json mpirun -np 4 -x -np -hostfile f ./p -np 5",
                "faasm --json mpirun --np 4 -x -np --hostfile f ./p -np 5",
            ),
            (
                "faasm mpirun -q -genv A 1 -pernode p -q",
                "faasm mpirun --genv A=1 --npernode=1 p -q",
            ),
            ("faasm --data-dir mpirun invoke -np", "faasm --data-dir mpirun invoke -np"),
            (
                "faasm mpirun -n 2 --tag-output p -host x",
                "faasm mpirun --np=2 --tag-output p -host x",
            ),
            ("faasm mpirun -n2 -H n1 -host n2 -- p", "faasm mpirun -n 2 -H n1 --hosts n2 -- p"),
            (
                "faasm mpirun -host n1, n2 -np 2 p -H a, b",
                "faasm mpirun --hosts n1,n2 --np 2 p -H a, b",
            ),
            (
                "faasm upload a/b --pin=n1, n2 --env A=1, f",
                "faasm upload a/b --pin=n1,n2 --env A=1, f",
            ),
            ("faasm", "faasm"),
        ] {
            assert_eq!(normalize_args(&mut Cli::command(), line(given)), line(expected), "{given}");
        }
    }
}
