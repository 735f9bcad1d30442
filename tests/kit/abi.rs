//! Selects the ABI for which a test compiles C, C++ and Fortran.
//!
//! `FAASM_ABI` selects it for all tests, as it does for the compiler. Without it, the tests of the
//! libc and MPI use LP64, and the others ILP32. The runner repeats the tests in
//! `scripts/test.d/both-abis.txt` with each value.

use std::process::Command;
use std::sync::LazyLock;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Abi {
    Ilp32,
    Lp64,
}

/// The compiler would build missing libraries, which takes longer than a test may.
static HAS_LP64: LazyLock<bool> = LazyLock::new(|| {
    let mut recipe = Command::new(faasm_harness::repository().join("sdk/toolchains/c/build"));
    recipe.args(["--abi", "lp64", "--check"]).status().expect("the recipe should start").success()
});

/// Whether the libraries for LP64 are built. Reports a skip if they are not.
pub fn has_lp64() -> bool {
    faasm_harness::require(*HAS_LP64, "the libraries for LP64 are not built; run `faasm setup`")
}

impl Abi {
    /// The ABI that the environment selects for all tests.
    pub fn selected() -> Option<Self> {
        let name = std::env::var("FAASM_ABI").ok().filter(|name| !name.is_empty())?;
        let abi = [Self::Ilp32, Self::Lp64].into_iter().find(|abi| abi.name() == name);
        Some(abi.expect("FAASM_ABI should be ilp32 or lp64"))
    }

    /// The ABI of most tests, which is that of a build that chooses none.
    pub fn usual() -> Self {
        Self::selected().unwrap_or(Self::Ilp32)
    }

    /// The ABI of the tests of the libc and MPI.
    pub fn preferred() -> Self {
        Self::selected().unwrap_or_else(|| if *HAS_LP64 { Self::Lp64 } else { Self::Ilp32 })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Ilp32 => "ilp32",
            Self::Lp64 => "lp64",
        }
    }

    /// The compiler option that selects this ABI.
    pub fn option(self) -> &'static str {
        match self {
            Self::Ilp32 => "-milp32",
            Self::Lp64 => "-mlp64",
        }
    }
}
