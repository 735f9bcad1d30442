"""How `faasm build` installs requirements, from an index of wheels that each test creates."""

import configparser
import hashlib
import shutil
import unittest
import zipfile

import warm_pip
from packages import Package, ProjectTest
from support import CACHE, SDK, needs_numpy, needs_runtime

NATIVE_TAG = "cp311-cp311-manylinux_2_17_x86_64"
EXTENSION = ".cpython-311-x86_64-linux-gnu.so"
# A build backend without dependencies, which copies a wheel that is in the source tree.
BACKEND = """
    import glob, shutil
    def build_wheel(directory, *_, **__):
        (wheel,) = glob.glob("*.whl")
        shutil.copy(wheel, directory)
        return wheel
"""
BUILD_SYSTEM = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'


def tested_version(name: str) -> str:
    sources = configparser.ConfigParser(interpolation=None)
    sources.read(SDK.parent / "toolchains/sources.ini")
    return sources[name]["version"]


@needs_runtime
class Dependencies(ProjectTest):
    @classmethod
    def setUpClass(cls) -> None:
        cls.warm_environment = warm_pip.start_for_class(cls)

    def setUp(self) -> None:
        super().setUp()
        self.index = self.parent / "index"
        self.index.mkdir()
        self.environment = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(self.index), **self.warm_environment}
        self.write({"main.py": ""})

    def publish(self, name: str, files: dict[str, str] | None = None, requires: str = "", version: str = "1") -> None:
        """Adds a wheel to the index. It is for Linux if it has an extension."""
        files = files or {f"{name}.py": f"VERSION = {version}"}
        tag = NATIVE_TAG if any(path.endswith(".so") for path in files) else "py3-none-any"
        metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        metadata += "".join(f"Requires-Dist: {line}\n" for line in requires.splitlines())
        info = f"{name}-{version}.dist-info"
        files |= {f"{info}/METADATA": metadata, f"{info}/WHEEL": f"Wheel-Version: 1.0\nTag: {tag}\n"}
        with zipfile.ZipFile(self.index / f"{name}-{version}-{tag}.whl", "w") as wheel:
            for path, text in {**files, f"{info}/RECORD": "".join(f"{it},,\n" for it in files)}.items():
                wheel.writestr(path, text)

    def install(self, path: str = ".", **environment: str) -> Package:
        return self.build(path, **self.environment, **environment)

    def installed(self, path: str = ".") -> set[str]:
        return {name for name in self.install(path).files("packages") if ".dist-info/" not in name}

    def assert_rejected(self, requirements: str, *words: str) -> None:
        self.write({"requirements.txt": requirements})
        self.assert_build_fails(*words, path=".", **self.environment)

    def test_markers_are_evaluated_for_the_function(self) -> None:
        self.publish("a", requires="b; python_version == '3.13'\nc; sys_platform == 'linux'\nfaasm>=9")
        self.publish("b")
        self.write({"requirements.txt": "a\nd; platform_machine != 'wasm32'\n"})
        self.assertEqual(self.installed(), {"a.py", "b.py"})

    def test_each_source_of_requirements_overrides_the_next(self) -> None:
        for name, files in {
            "a": {"pyproject.toml": '[project]\ndependencies = ["a"]', "requirements.txt": "# none\n"},
            "b": {"requirements.txt": "b"},
            "c": {"main.py": '# /// script\r\n# dependencies = [\r\n#   "c",\r\n# ]\r\n# ///\r\n'},
            "d": {"faasm.toml": '[build]\nrequirements = ["d"]'},
        }.items():
            self.publish(name)
            self.write(dict(files))
            self.assertEqual(self.installed(), {f"{name}.py"})

    def test_requirements_may_be_in_other_encodings(self) -> None:
        self.publish("a")
        for encoding in ("utf-16", "utf-8-sig", "cp1252"):
            self.write({"requirements.txt": f"a==1  # é {encoding}\r\n".encode(encoding)})
            self.assertEqual(self.installed(), {"a.py"})

    def test_a_script_that_imports_no_package_ignores_its_neighbours_requirements(self) -> None:
        self.write({"requirements.txt": "missing"})
        self.assertNotIn("faasm.layer.packages", self.install("main.py").sections)

    def test_the_index_is_needed_only_after_a_change_or_on_request(self) -> None:
        self.publish("a")
        self.write({"requirements.txt": "-r base.txt", "base.txt": "a"})
        self.install()
        shutil.rmtree(self.index)
        self.write({"main.py": "import a"})
        self.assertEqual(self.install().read("packages", "a.py"), b"VERSION = 1")
        self.index.mkdir()
        self.publish("a", version="2")
        self.publish("b")
        self.assertEqual(self.install(FAASM_PYTHON_REFRESH="yes").read("packages", "a.py"), b"VERSION = 2")
        self.write({"base.txt": "b"})
        self.assertEqual(self.installed(), {"b.py"})

    def test_a_package_is_built_from_source_and_never_installed_as_editable(self) -> None:
        self.publish("a")
        self.write(
            {"../lib/pyproject.toml": BUILD_SYSTEM, "../lib/backend.py": BACKEND, "requirements.txt": "-e ../lib"}
        )
        shutil.move(self.index / "a-1-py3-none-any.whl", self.parent / "lib")
        self.assertEqual(self.installed(), {"a.py"})

    def test_an_optional_extension_is_removed(self) -> None:
        fallback = "try:\n    from .fast import *\nexcept ImportError:\n    pass"
        self.publish("a", {"a/__init__.py": fallback, "a/fast.py": "from a._c import f", f"a/_c{EXTENSION}": ""})
        self.publish("b", {"b.py": "", f"b{EXTENSION}": ""})
        self.write({"requirements.txt": "a\nb"})
        self.assertEqual(self.installed(), {"a/__init__.py", "a/fast.py", "b.py"})

    def test_a_required_extension_is_rejected_with_the_requirements_that_lead_to_it(self) -> None:
        self.publish("top", requires="middle")
        self.publish("middle", requires="core")
        explains = "try:\n    from . import _c\nexcept ImportError:\n    raise RuntimeError('reinstall')"
        for files in ({"core/__init__.py": explains}, {"core/__init__.py": "", "core/image.py": "from . import _c"}):
            self.publish("core", {**files, f"core/_c{EXTENSION}": ""})
            self.assert_rejected("top", "core (required by middle <- top <- requirements.txt)", "core._c")
        self.write({"faasm.toml": '[build]\nignore-native = ["Core"]'})
        self.assertIn("core/image.py", self.installed())

    def test_a_source_distribution_that_does_not_build_is_rejected_by_name(self) -> None:
        self.publish("top", requires="old")
        self.write({"../old-1/pyproject.toml": BUILD_SYSTEM, "../old-1/backend.py": "def build_wheel(*_): 1 / 0"})
        shutil.make_archive(str(self.index / "old-1"), "gztar", self.parent, "old-1")
        self.assert_rejected("top", "old (required by top <- requirements.txt)")

    def test_the_version_of_a_recipe_is_preferred_and_its_optional_extension_is_not_built_for_a_dependency(
        self,
    ) -> None:
        tested = tested_version("pyyaml")
        self.publish("top", requires="PyYAML")
        for version in (tested, "999"):
            self.publish("pyyaml", {"yaml/__init__.py": "", f"yaml/_yaml{EXTENSION}": ""}, version=version)
        self.write({"requirements.txt": "top"})
        files = self.install().files("packages")
        self.assertIn(f"pyyaml-{tested}.dist-info/METADATA", files)
        self.assertEqual([name for name in files if name.endswith(".so")], [])

    def test_an_optional_extension_that_does_not_build_is_removed_with_a_warning(self) -> None:
        version = tested_version("pyyaml")
        self.publish("pyyaml", {"yaml/__init__.py": "", f"yaml/_yaml{EXTENSION}": ""}, version=version)
        self.write({f"../pyyaml-{version}/pyproject.toml": BUILD_SYSTEM, "requirements.txt": "PyYAML"})
        shutil.make_archive(str(self.index / f"pyyaml-{version}"), "gztar", self.parent, f"pyyaml-{version}")
        # This cache has the toolchains, but no wheel of PyYAML that this machine has built.
        cache = self.parent / "cache"
        cache.mkdir()
        for path in CACHE.iterdir():
            if path.name not in ("python-wheels", "python-builds"):
                (cache / path.name).symlink_to(path.absolute())
        package = self.install(FAASM_CACHE=str(cache))
        self.assertIn("Continuing without the optional extension modules of pyyaml", package.messages)
        self.assertEqual({name for name in package.files("packages") if "yaml/" in name}, {"yaml/__init__.py"})

    def test_a_local_package_with_c_only_in_its_tests_is_built_in_place(self) -> None:
        self.publish("a")
        backend = BACKEND.replace("*.whl", "../*.whl").replace("return wheel", "return wheel[3:]")
        self.write({"../lib/pyproject.toml": BUILD_SYSTEM, "../lib/backend.py": backend, "../lib/tests/helper.c": ""})
        self.write({"requirements.txt": "../lib"})
        shutil.move(self.index / "a-1-py3-none-any.whl", self.parent)
        self.assertEqual(self.installed(), {"a.py"})

    def test_the_extensions_that_only_a_web_server_needs_are_not_built(self) -> None:
        self.publish("uvicorn", requires="uvloop")
        self.publish("uvloop", {"uvloop/__init__.py": "from . import loop", f"uvloop/loop{EXTENSION}": ""})
        self.write({"requirements.txt": "uvicorn"})
        self.assertNotIn(f"uvloop/loop{EXTENSION}", self.install().files("packages"))
        self.assert_rejected("uvloop", "needs the extension module uvloop.loop")

    def test_a_source_is_built_only_if_it_has_a_required_hash(self) -> None:
        self.publish("core", {"core/__init__.py": "from . import _c", f"core/_c{EXTENSION}": ""})
        self.write({"../core-1/pyproject.toml": BUILD_SYSTEM, "../core-1/backend.py": "def build_wheel(*_): 1 / 0"})
        shutil.make_archive(str(self.index / "core-1"), "gztar", self.parent, "core-1")
        wheel, source = (hashlib.sha256(path.read_bytes()).hexdigest() for path in sorted(self.index.iterdir()))
        self.assert_rejected(f"core==1 --hash=sha256:{wheel}", "DO NOT MATCH THE HASHES")
        causes = ["core 1 (required by requirements.txt)", "ZeroDivisionError", "The log is /", "ignore-native"]
        self.assert_rejected(f"core==1 --hash=sha256:{wheel} --hash=sha256:{source}", *causes)

    def test_a_missing_package_is_an_error_that_names_it(self) -> None:
        self.assert_rejected("missing", "No matching distribution found for missing")

    @needs_numpy
    def test_numpy_comes_from_the_runtime_unless_its_version_conflicts(self) -> None:
        self.publish("a", requires="numpy>=1.20")
        self.write({"requirements.txt": "a"})
        self.assertIn("numpy/__init__.py", self.install().files("numpy"))
        self.assert_rejected("a\nnumpy==1.26.4", "numpy==1.26.4", "conflicts", "--with numpy")


if __name__ == "__main__":
    unittest.main()
