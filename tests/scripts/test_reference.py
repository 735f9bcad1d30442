"""Tests scripts/reference on a copy of the files that it reads."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
INPUTS = ["src/instance", "src/mpi/api", "src/rewrite", "sdk/c/include", "sdk/c/mpi"]
CODES = "src/types/errno.rs"
GATEWAY = "src/gateway/error.rs"
HEADER = "sdk/c/include/faasm/hmac.h"
IMPORTS = "src/instance/host/added.rs"


class Reference(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="faasm reference "))
        self.addCleanup(shutil.rmtree, self.root)
        for directory in INPUTS:
            shutil.copytree(REPO / directory, self.root / directory, ignore=shutil.ignore_patterns("posix", "tests"))
        for name in (CODES, GATEWAY):
            (self.root / name).parent.mkdir()
            shutil.copy(REPO / name, self.root / name)
        (self.root / "docs/reference").mkdir(parents=True)

    def run_script(self, *options: str) -> subprocess.CompletedProcess[str]:
        command = [str(REPO / "scripts/reference"), "--root", str(self.root), *options]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)

    def assert_succeeds(self, *options: str) -> None:
        result = self.run_script(*options)
        self.assertEqual(result.returncode, 0, result.stderr)

    def assert_fails(self, message: str, *options: str) -> None:
        result = self.run_script(*options)
        self.assertEqual(result.returncode, 1, result.stdout)
        self.assertIn(message, result.stderr)
        self.assertNotIn("Traceback", result.stderr)

    def replace(self, name: str, old: str, new: str) -> None:
        text = (self.root / name).read_text()
        self.assertIn(old, text)
        (self.root / name).write_text(text.replace(old, new, 1))

    def declare(self, code: str) -> None:
        self.replace(HEADER, "#include <stdint.h>\n", f"#include <stdint.h>\n\n{code}\n")

    def register(self, entries: str, module: str = "faasm") -> None:
        (self.root / IMPORTS).write_text(f'imports!(linker, "{module}", |caller| {{\n{entries}\n}});\n')

    def page(self, name: str) -> str:
        return (self.root / "docs/reference" / name).read_text()

    def test_check_detects_a_stale_page_and_leaves_it_unchanged(self) -> None:
        self.assert_succeeds()
        self.assert_succeeds("--check")
        self.declare("// Counts things.\nint count_things(void);")
        self.assert_fails("docs/reference/c-api.md is out of date", "--check")
        self.assertNotIn("count_things", self.page("c-api.md"))
        self.assert_succeeds()
        self.assertIn("int count_things(void);\n```\n\nCounts things.", self.page("c-api.md"))

    def test_an_error_code_needs_a_retry_class(self) -> None:
        self.replace(CODES, "codes! {\n", 'codes! {\n    /// New.\n    New = 99, "FAASM_ENEW";\n')
        self.assert_fails("the comment of FAASM_ENEW needs")

    def test_a_retry_class_must_not_contradict_the_gateway(self) -> None:
        self.replace(GATEWAY, "matches!(code, Errno::Full", "matches!(code, Errno::Inval | Errno::Full")
        self.assert_fails("FAASM_EINVAL has `Retry: no.`")

    def test_a_public_declaration_needs_a_comment(self) -> None:
        self.declare("// Unrelated prose.\n\nint count_things(void);")
        self.assert_fails("count_things has no comment")

    def test_an_unknown_form_of_declaration_fails(self) -> None:
        self.declare("// A variable.\nextern int things;")
        self.assert_fails("cannot parse this declaration")

    def test_a_new_header_must_be_listed(self) -> None:
        (self.root / "sdk/c/include/faasm/added.h").touch()
        self.assert_fails("faasm/added.h: add this header")

    def test_registrations_are_listed_with_their_wasm_types(self) -> None:
        self.register('sync "first"(_at: u32, size: u64) -> f64 => { log("};"); };\nasync "second"() -> () => f();')
        self.assert_succeeds()
        self.assertIn("| `first` | `at: i32, size: i64` | `f64` | immediate |", self.page("host-imports.md"))
        self.assertIn("| `second` | none | none | blocking |", self.page("host-imports.md"))

    def test_an_unparseable_registration_fails(self) -> None:
        for entry, message in [
            ('lazy "added"() -> i32 => f();', f"{IMPORTS}:2: cannot parse this registration"),
            ('sync "added"(at: Address) -> i32 => f();', "cannot convert the type `Address`"),
            ("sync name() -> i32 => f();", "cannot determine the values of `name`"),
            ("sync NAME() -> i32 => f();", "cannot determine the value of `NAME`"),
        ]:
            with self.subTest(entry):
                self.register(entry)
                self.assert_fails(message)

    def test_a_registration_without_the_macro_fails(self) -> None:
        (self.root / IMPORTS).write_text('linker.func_wrap("faasm", "added", || 0)?;\n')
        self.assert_fails(f"{IMPORTS}:1: cannot parse this registration")

    def test_a_new_import_module_needs_a_description(self) -> None:
        self.register('sync "added"() -> i32 => f();', module="other")
        self.assert_fails("describe the module other")


if __name__ == "__main__":
    unittest.main()
