"""Which index a package comes from. Two indexes on loopback have packages of the same names, and uv is the oracle."""

from __future__ import annotations

import hashlib
import io
import json
import os
import re
import subprocess
import sys
import unittest
import zipfile
from pathlib import Path
from unittest import mock

import warm_pip
from index_server import BACKEND, BUILD_SYSTEM, Index, source_distribution, wheel
from packages import Package, ProjectTest
from support import CACHE, COMMAND_TIMEOUT, RUNTIME, needs_runtime
from test_dependencies import tested_version
from warm_pip import PLAIN_PATH

UV = CACHE / "uv/bin/uv"
PASSWORD = "s3cret/p@ss"
STORED_CREDENTIALS = "../data/uv/credentials/credentials.toml"
USER_SETTINGS = "../user/uv/uv.toml"
# Writes the project of a task that imports `a`, as a driver does, and prints the name of its function.
DRIVER = """
    import sys
    from pathlib import Path
    from faasm._tasks.deployment.modules import Modules
    from faasm._tasks.options import parse_variant
    from faasm._tasks.deployment.project import Extent, Project
    variant = parse_variant({"requirements": sys.argv[2:]})
    project = Project(Modules.resolve(["a"]), False, [], parse_variant({}), [variant])
    project.write(Path(sys.argv[1]), variant, Extent.ON_DEMAND, None)
    print(project.name)
"""


def origins(package: Package) -> dict[str, str]:
    """The index and version of each installed package."""
    modules = (name for name in package.files("packages") if name.endswith(".py"))
    return {name.removesuffix(".py"): package.read("packages", name).decode().split("'")[1] for name in modules}


class IndexTest(ProjectTest):
    """`public` stands in for PyPI, and has a later version of every package."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.warm_environment = warm_pip.start_for_class(cls)

    def setUp(self) -> None:
        super().setUp()
        self.private = self.start_index("private")
        self.public = self.start_index("public")
        for name in "abcd":
            self.private.publish(name, "1")
            self.public.publish(name, "9")
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("UV_", "PIP_"))}
        environment |= {
            "XDG_CONFIG_HOME": str(self.parent / "user"),
            "XDG_CONFIG_DIRS": str(self.parent / "system"),
            "XDG_DATA_HOME": str(self.parent / "data"),
            "NETRC": str(self.parent / "netrc"),
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_INDEX_URL": self.public.url,
            "PIP_RETRIES": "0",
            **self.warm_environment,
            # A request for the real PyPI ends here.
            **dict.fromkeys(["HTTPS_PROXY", "https_proxy"], self.public.address),
            **dict.fromkeys(["NO_PROXY", "no_proxy"], "127.0.0.1"),
        }
        patch = mock.patch.dict(os.environ, environment, clear=True)
        patch.start()
        self.addCleanup(patch.stop)
        self.write({"main.py": "", "../system/uv/uv.toml": f'index-url = "{self.public.url}"'})

    def start_index(self, name: str) -> Index:
        index = Index(name)
        self.addCleanup(index.stop)
        return index

    def index(self, *settings: str, table: str = "tool.uv.index", url: str | None = None) -> str:
        """The definition of an index, by default the private one."""
        return "\n".join([f"[[{table}]]", f'url = "{url or self.private.url}"', *settings, ""])

    def project(self, dependencies: list[str], *settings: str) -> None:
        header = f'[project]\nname = "app"\nversion = "1"\ndependencies = {json.dumps(dependencies)}'
        self.write({"pyproject.toml": "\n".join([header, *settings])})

    def without_uv_settings(self) -> None:
        self.write({"../system/uv/uv.toml": ""})

    def uv(self, *arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
        environment |= {"UV_CACHE_DIR": str(self.parent / "uv-cache"), "UV_PYTHON": sys.executable}
        environment |= {"UV_HTTP_RETRIES": "0", "UV_PROJECT_ENVIRONMENT": str(self.parent / "venv"), **os.environ}
        options = {"cwd": self.root, "env": environment, "timeout": COMMAND_TIMEOUT}
        return subprocess.run([UV, *arguments], text=True, capture_output=True, check=False, **options)

    def uv_origins(self, **environment: str) -> dict[str, str] | None:
        """What uv installs, or None if it fails."""
        if (self.root / "requirements.txt").exists():
            target = self.parent / "target"
            done = self.uv(
                "pip",
                "install",
                "--exact",
                "--reinstall",
                f"--target={target}",
                "-r",
                "requirements.txt",
                **environment,
            )
        else:
            lock = self.root / "uv.lock"
            previous = lock.read_bytes() if lock.exists() else None
            done = self.uv("sync", "--reinstall", **environment)
            target = self.parent / "venv/lib/python{}.{}/site-packages".format(*sys.version_info)
            lock.unlink(missing_ok=True)
            if previous:
                lock.write_bytes(previous)
        return None if done.returncode else {it.stem: it.read_text().split("'")[1] for it in target.glob("[a-z]*.py")}

    def assert_installs(self, expected: dict[str, str], **environment: str) -> Package:
        """Checks the choice of the builder, and that uv makes the same."""
        package = self.build(**environment)
        self.assertEqual(origins(package), expected)
        if UV.exists():
            self.assertEqual(self.uv_origins(**environment), expected)
        return package

    def assert_only_uv_installs(self, expected: dict[str, str], *words: str, **environment: str) -> None:
        """Checks that the builder fails where it cannot follow uv."""
        self.assert_build_fails(*words, **environment)
        if UV.exists():
            self.assertEqual(self.uv_origins(**environment), expected)

    def assert_both_fail(self, *words: str, **environment: str) -> None:
        self.assert_build_fails(*words, **environment)
        if UV.exists():
            self.assertIsNone(self.uv_origins(**environment))


@needs_runtime
class Settings(IndexTest):
    def test_the_first_index_with_a_package_wins_also_for_indirect_and_build_dependencies(self) -> None:
        self.public.publish("top", "9", requires="b")
        self.public.files.update([source_distribution()])
        self.private.publish("tool", "1")
        self.public.publish("tool", "9")
        self.project(["a", "top", "source"], self.index("default = true", url=self.public.url), self.index())
        self.assert_installs({"a": "private 1", "b": "private 1", "top": "public 9", "source": "private 1"})
        self.assertEqual({"/simple/a/", "/simple/b/", "/simple/tool/"} & set(self.public.requests), set())

    def test_the_tools_of_a_cross_build_come_from_the_first_index_that_has_them(self) -> None:
        self.private.publish("tool", "1")
        self.public.publish("tool", "9")
        self.write({"../lib/pyproject.toml": BUILD_SYSTEM, "../lib/backend.py": BACKEND, "../lib/native.c": ""})
        self.write({"requirements.txt": "../lib", "uv.toml": self.index(table="index")})
        package = self.build(PATH=PLAIN_PATH)
        self.assertIn("for WebAssembly", package.messages)
        self.assertEqual(origins(package), {"source": "private 1"})

    def test_an_explicit_index_serves_only_the_sources_of_the_workspace(self) -> None:
        sources = "[tool.uv.sources]\nA = { index = 'own' }"
        workspace = f'[tool.uv.workspace]\nmembers = ["my*"]\n{sources}\n'
        self.write({"../pyproject.toml": workspace + self.index('name = "own"', "explicit = true")})
        self.project(["a", "b"])
        self.assert_installs({"a": "private 1", "b": "public 9"})

    def test_variables_precede_the_nearest_file_and_that_the_users_and_the_systems(self) -> None:
        indexes = [self.start_index(name) for name in ("variable", "parent", "user", "legacy")]
        for count, index in enumerate(indexes, 1):
            for name in "abcd"[:count]:
                index.publish(name, str(count))
        variable, parent, user, legacy = (index.url for index in indexes)
        self.write({"../uv.toml": f'extra-index-url = ["{legacy}"]\n' + self.index(table="index", url=parent)})
        self.write({USER_SETTINGS: self.index(table="index", url=user)})
        self.project(["a", "b", "c", "d"])
        expected = {"a": "variable 1", "b": "parent 2", "c": "user 3", "d": "legacy 4"}
        self.assert_installs(expected, UV_INDEX=f"first={variable}")

    def test_a_file_of_requirements_has_the_settings_of_uv_pip(self) -> None:
        others = [self.start_index(name) for name in ("variable", "pip")]
        for count, index in enumerate(others, 1):
            for name in "ab"[:count]:
                index.publish(name, "1")
        self.write({"uv.toml": f'[pip]\nextra-index-url = ["{others[1].url}"]'})
        self.write({"requirements.txt": f"--extra-index-url {self.private.url}\na\nb\nc"})
        self.assert_installs({"a": "variable 1", "b": "pip 1", "c": "private 1"}, UV_EXTRA_INDEX_URL=others[0].url)

    def test_variables_choose_the_files_and_the_cached_layer_follows(self) -> None:
        self.write({"requirements.txt": "a", USER_SETTINGS: self.index(table="index")})
        self.assert_installs({"a": "private 1"})
        self.assert_installs({"a": "public 9"}, UV_CONFIG_FILE=str(self.parent / "system/uv/uv.toml"))
        self.assert_installs({"a": "public 9"}, UV_NO_CONFIG="1", UV_INDEX_URL=self.public.url)

    def test_the_unsafe_strategies_search_later_indexes(self) -> None:
        self.project(["a", "b>1"], self.index())
        self.assert_both_fail("No matching distribution found for b>1")
        self.assert_installs({"a": "private 1", "b": "public 9"}, UV_INDEX_STRATEGY="unsafe-first-match")
        self.assert_installs({"a": "public 9", "b": "public 9"}, UV_INDEX_STRATEGY="unsafe-best-match")

    def test_no_index_leaves_only_the_links(self) -> None:
        name, data = wheel("e", "1", "directory")
        self.write({f"../wheels/{name}": data})
        self.project(["a", "e"], '[tool.uv]\nno-index = true\nfind-links = ["../wheels"]')
        self.assert_installs({"a": "private 1", "e": "directory 1"}, UV_FIND_LINKS=self.private.flat_url)

    def test_the_default_index_of_a_project_replaces_that_of_pip(self) -> None:
        self.public.publish("e", "9")
        self.project(["a", "e"], self.index("default = true"))
        self.assert_both_fail("e: it is on none of uv's indexes", self.private.url)
        self.assertEqual(self.public.requests, [])

    def test_a_variable_names_the_project_of_a_file_of_requirements(self) -> None:
        self.write({"requirements.txt": "a", "../other/pyproject.toml": self.index()})
        self.assert_installs({"a": "private 1"}, UV_PROJECT=str(self.parent / "other"))

    def test_the_source_of_one_package_can_be_disabled(self) -> None:
        sources = "[tool.uv.sources]\na.index = 'own'\nb.index = 'own'"
        self.project(["a", "b"], sources, self.index('name = "own"', "explicit = true"))
        self.assert_installs({"a": "public 9", "b": "private 1"}, UV_NO_SOURCES_PACKAGE="A")

    def test_constraints_and_overrides_that_name_a_source_are_an_error(self) -> None:
        self.write({"requirements.txt": "a", "constraints.txt": f"--extra-index-url {self.private.url}"})
        self.assert_only_uv_installs({"a": "private 1"}, "from UV_CONSTRAINT", UV_CONSTRAINT="constraints.txt")
        self.write({"overrides.txt": f"a @ {self.private.address}/files/a-1-py3-none-any.whl"})
        self.assert_only_uv_installs({"a": "private 1"}, "from UV_OVERRIDE", UV_OVERRIDE="overrides.txt")
        self.assert_installs({"a": "private 1"}, UV_CONSTRAINT="constraints.txt", UV_INDEX=self.private.url)

    def test_settings_that_restrict_versions_give_a_warning(self) -> None:
        self.project(["a"], '[tool.uv]\nconstraint-dependencies = ["a<9"]')
        messages = self.build(UV_EXCLUDE_NEWER="2020-01-01").messages
        self.assertIn("ignoring uv's `constraint-dependencies`, UV_EXCLUDE_NEWER", messages)

    def test_a_script_has_its_own_sources(self) -> None:
        metadata = 'dependencies = ["a"]\n[tool.uv.sources]\na = { index = "own" }\n'
        metadata += self.index('name = "own"', "explicit = true")
        self.write({"main.py": "# /// script\n" + re.sub("(?m)^(?=.)", "# ", metadata) + "# ///\n"})
        self.assertEqual(origins(self.build("main.py")), {"a": "private 1"})

    def test_invalid_settings_are_an_error_that_names_them(self) -> None:
        self.project(["a"], "[[tool.uv.index]]\nname = 'own'")
        self.assert_both_fail("`url` in", "pyproject.toml")
        self.project(["a"])
        self.assert_both_fail("index strategy", UV_INDEX_STRATEGY="best")
        self.assert_both_fail("UV_CONFIG_FILE", UV_CONFIG_FILE="missing.toml")

    def test_settings_in_a_newer_version_of_toml_are_not_skipped(self) -> None:
        self.write({"requirements.txt": "a", "pyproject.toml": self.index() + "[tool.other]\nx = {\n  y = 1,\n}"})
        self.assert_only_uv_installs({"a": "private 1"}, "pyproject.toml: invalid TOML", "TOML 1.0")

    def test_a_malformed_pyproject_above_the_project_is_skipped_with_a_warning(self) -> None:
        self.write({"../pyproject.toml": "[project", "requirements.txt": "a", USER_SETTINGS: self.index(table="index")})
        package = self.assert_installs({"a": "private 1"})
        self.assertEqual(package.messages.count("pyproject.toml: invalid TOML"), 1)


@needs_runtime
class Failures(IndexTest):
    def test_an_index_that_fails_is_never_replaced_by_the_next(self) -> None:
        self.project(["a"], self.index('name = "own"'))
        for status, cause in {401: "UV_INDEX_OWN_PASSWORD", 403: "status 403", 500: "500 error"}.items():
            self.private.status = status
            self.assert_both_fail(self.private.url, cause)
        self.private.stop()
        self.assert_both_fail(f"cannot read the index {self.private.url}")
        self.assertEqual(self.public.requests, [])

    def test_an_ignored_status_continues_the_search(self) -> None:
        self.private.status = 403
        self.project(["a"], self.index("ignore-error-codes = [403]"))
        self.assert_installs({"a": "public 9"})

    def test_a_package_without_a_usable_file_is_not_taken_from_the_next_index(self) -> None:
        self.private.publish("e", "1", tag="py3-none-win_amd64")
        self.public.publish("e", "9")
        self.project(["e"], self.index())
        self.assert_both_fail("none of its files is usable")

    def test_credentials_are_sent_but_neither_printed_nor_stored(self) -> None:
        self.private.credentials = f"me:{PASSWORD}"
        self.project(["a"], self.index('name = "own-index"'))
        package = self.assert_installs(
            {"a": "private 1"}, UV_INDEX_OWN_INDEX_USERNAME="me", UV_INDEX_OWN_INDEX_PASSWORD=PASSWORD
        )
        self.assertNotIn(b"s3cret", package.data + package.messages.encode())
        self.write({"uv.toml": self.index(table="index", url=self.private.url.replace("//", "//me:s3cret@"))})
        done = self.faasm("build", "-o", self.parent / "package.wasm")
        self.assertIn("status 401", done.stderr)
        self.assertNotIn("s3cret", done.stderr)
        self.private.credentials = "me:s3cret"
        self.assertNotIn(b"s3cret", self.assert_installs({"a": "private 1"}).data)

    def test_the_credentials_of_uv_auth_reveal_a_hidden_package(self) -> None:
        self.private.credentials = f"me:{PASSWORD}"
        self.private.denied_status = 404
        self.project(["a"], self.index())
        self.assertEqual(origins(self.build()), {"a": "public 9"})
        login = f'service = "{self.private.address}/"\nusername = "me"\nscheme = "basic"\npassword = "{PASSWORD}"'
        self.write({STORED_CREDENTIALS: f"[[credential]]\n{login}"})
        package = self.assert_installs({"a": "private 1"})
        self.assertNotIn(b"s3cret", package.data + package.messages.encode())

    def test_a_password_that_only_the_keyring_may_have_is_an_error(self) -> None:
        self.private.credentials = "me:s3cret"
        self.private.denied_status = 404
        index = self.index(url=self.private.url.replace("//", "//me@"))
        self.project(["a"], index)
        self.assert_build_fails("cannot install a", "keyring", UV_KEYRING_PROVIDER="subprocess")
        self.project(["a"], '[tool.uv]\nkeyring-provider = "subprocess"', index)
        self.assert_build_fails("cannot install a", "keyring")
        self.assertEqual(self.public.requests, [])
        self.public.publish("e", "9")
        self.project(["a", "e"], '[tool.uv]\nkeyring-provider = "subprocess"', index)
        self.write({"../netrc": "machine 127.0.0.1 login me password s3cret"})
        self.assert_installs({"a": "private 1", "e": "public 9"})

    def test_a_source_that_cannot_be_followed_is_an_error_also_for_an_indirect_dependency(self) -> None:
        self.public.publish("top", "9", requires="a")
        for requirement, source, cause in (
            ("a", "path = '../a'", "uv export"),
            ("a", "index = 'own', marker = \"sys_platform == 'linux'\"", "no marker"),
            ("top", "index = 'own'", "indirect dependency"),
        ):
            own = self.index('name = "own"', "explicit = true")
            self.project([requirement], f"[tool.uv.sources]\na = {{ {source} }}", own)
            self.assert_build_fails("cannot install a", cause)

    def test_the_source_of_an_extra_or_of_another_member_requires_a_lock_file(self) -> None:
        own = self.index('name = "own"', "explicit = true")
        extra = "[project.optional-dependencies]\nx = ['a']\n[tool.uv.sources]\na = { index = 'own', extra = 'x' }"
        self.project(["a"], extra, own)
        self.assert_only_uv_installs({"a": "private 1"}, "cannot install a", "run `uv lock`")
        member = "[project]\nname = 'lib'\nversion = '1'\ndependencies = ['a']\n[tool.uv.sources]\nA.index = 'own'\n"
        self.write({"../pyproject.toml": "[tool.uv.workspace]\nmembers = ['my*', 'lib']"})
        self.write({"../lib/pyproject.toml": member + own})
        self.project(["a"])
        self.assert_build_fails("lib/pyproject.toml has a source for it", "run `uv lock`")
        if UV.exists():
            self.assertEqual(self.uv("lock").returncode, 0)
            self.assert_installs({"a": "private 1"})

    def test_the_sources_of_a_local_package_are_not_ignored(self) -> None:
        name, data = wheel("lib", "1", "directory", requires="a")
        backend = f"import shutil\ndef build_wheel(to, *_, **__):\n    shutil.copy({name!r}, to)\n    return {name!r}"
        system = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
        self.write({f"../lib/{name}": data, "../lib/backend.py": backend, "requirements.txt": "../lib"})
        self.write({"../lib/pyproject.toml": system + "[tool.uv.sources]\na = { path = '../a' }"})
        self.assert_build_fails("lib/pyproject.toml has sources for a,")

    def test_the_sources_of_poetry_and_pdm_are_an_error_until_they_take_priority(self) -> None:
        for tool in ("poetry", "pdm"):
            self.project(["a"], self.index('name = "own"', table=f"tool.{tool}.source"))
            self.assert_build_fails(f"[[tool.{tool}.source]]", self.private.url)
        self.assertEqual(origins(self.build(UV_INDEX=self.private.url)), {"a": "private 1"})
        self.without_uv_settings()
        self.assert_build_fails("add that index to [[tool.uv.index]]", PIP_EXTRA_INDEX_URL=self.private.url)
        self.assertEqual(origins(self.build(PIP_INDEX_URL=self.private.url)), {"a": "private 1"})

    def test_a_restricted_source_of_poetry_or_pdm_is_an_error_only_for_its_packages(self) -> None:
        poetry = self.index('name = "own"', 'priority = "explicit"', table="tool.poetry.source")
        poetry += '[tool.poetry.dependencies]\nA = { source = "own" }'
        pdm = self.index('include_packages = ["a*"]', 'exclude_packages = ["*"]', table="tool.pdm.source")
        for settings in (poetry, pdm):
            self.project(["b"], settings)
            self.assertEqual(origins(self.build()), {"b": "public 9"})
            self.project(["a"], settings)
            self.assert_build_fails("cannot install a", self.private.url)


@needs_runtime
class Locks(IndexTest):
    def setUp(self) -> None:
        super().setUp()
        self.project(["a"])

    @unittest.skipUnless(UV.exists(), "uv is not installed: run ./scripts/setup --ci")
    def test_a_lock_file_gives_the_index_the_version_and_the_hash(self) -> None:
        self.without_uv_settings()
        done = self.uv("lock", UV_INDEX=self.private.url)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.private.publish("a", "2")
        self.assert_installs({"a": "private 1"})
        self.private.files.update([wheel("a", "1", "replaced")])
        self.assert_build_fails("DO NOT MATCH THE HASHES", FAASM_PYTHON_REFRESH="yes")

    def test_another_index_may_supply_only_the_locked_files(self) -> None:
        name, data = wheel("a", "1", "private")
        lock = f"""
            version = 1
            [[package]]
            name = "a"
            version = "1"
            source = {{ registry = "{self.private.url}" }}
            wheels = [{{ url = "{self.private.address}/{name}", hash = "sha256:{hashlib.sha256(data).hexdigest()}" }}]
        """
        self.write({"uv.lock": lock})
        self.assert_build_fails("is locked to", self.private.url)
        self.public.files[name] = data
        self.assertEqual(origins(self.build()), {"a": "private 1"})

    def test_a_package_locked_to_pypi_may_use_unlisted_files_but_listed_ones_are_verified(self) -> None:
        self.without_uv_settings()
        name, data = wheel("a", "1", "directory")
        self.write({f"../wheels/{name}": data})
        offline = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(self.parent / "wheels")}

        def lock(file: str) -> None:
            package = 'name = "a"\nversion = "1"\nsource = { registry = "https://pypi.org/simple" }'
            wheels = f'wheels = [{{ url = "{self.public.address}/{file}", hash = "sha256:{"0" * 64}" }}]'
            self.write({"uv.lock": f"version = 1\n[[package]]\n{package}\n{wheels}"})

        lock("a-1-cp314-cp314-manylinux2014_x86_64.whl")
        self.assertEqual(origins(self.build(**offline)), {"a": "directory 1"})
        lock(name)
        self.assert_build_fails("DO NOT MATCH THE HASHES", **offline)


@needs_runtime
class PipSettings(IndexTest):
    def test_without_settings_of_uv_pip_merges_its_indexes_and_the_cached_layer_follows_its_file(self) -> None:
        self.without_uv_settings()
        del os.environ["PIP_INDEX_URL"]
        self.write({"requirements.txt": "a"})
        for extra, expected in {self.public.url: "public 9", "": "private 1"}.items():
            self.write({"../pip.conf": f"[global]\nindex-url = {self.private.url}\nextra-index-url = {extra}"})
            self.assertEqual(origins(self.build(PIP_CONFIG_FILE=str(self.parent / "pip.conf"))), {"a": expected})

    def test_the_machines_default_for_uv_does_not_replace_a_package_on_the_index_of_pip(self) -> None:
        self.write({"requirements.txt": f"--index-url {self.private.url}\na"})
        self.assert_build_fails(f"pip's index {self.private.url}", self.public.url)
        # Now they are mirrors of each other.
        self.private.files = self.public.files
        self.assertEqual(origins(self.build()), {"a": "public 9"})

    def test_projects_with_the_same_relative_links_do_not_share_a_layer(self) -> None:
        self.without_uv_settings()
        for origin in ("first", "second"):
            self.root = self.parent / origin
            name, data = wheel("e", "1", origin)
            self.write({"main.py": "", "requirements.txt": "--no-index\n-f wheels\ne", f"wheels/{name}": data})
            self.assertEqual(origins(self.build()), {"e": f"{origin} 1"})


@needs_runtime
class PrebuiltWheels(IndexTest):
    def setUp(self) -> None:
        super().setUp()
        runtime = self.parent / "runtime"
        self.version = tested_version("regex")
        name, data = wheel("regex", self.version, "prebuilt", tag="cp313-cp313-faasm_1_wasm32")
        self.write({f"../runtime/wheels/{name}": data, "requirements.txt": "regex"})
        for path in RUNTIME.iterdir():
            if path.name != "wheels":
                (runtime / path.name).symlink_to(path.absolute())
        os.environ["FAASM_PYTHON_RUNTIME"] = str(runtime)

    def test_a_prebuilt_wheel_does_not_replace_a_private_package(self) -> None:
        self.private.publish("regex", "1")
        for variable in ("UV_INDEX", "UV_DEFAULT_INDEX", "PIP_INDEX_URL"):
            self.assertEqual(origins(self.build(**{variable: self.private.url})), {"regex": "private 1"})
            self.without_uv_settings()

    def test_a_prebuilt_wheel_replaces_its_version_only_on_the_default_index_or_in_the_links(self) -> None:
        self.private.publish("regex", self.version)
        prebuilt = {"regex": f"prebuilt {self.version}"}
        self.assertEqual(origins(self.build(UV_INDEX=self.private.url)), {"regex": f"private {self.version}"})
        # The wheel's tag is accepted only if the installer imports pip in the right order, which `warm_pip` would hide.
        package = self.build(UV_DEFAULT_INDEX=self.private.url, PATH=PLAIN_PATH)
        self.assertEqual(origins(package), prebuilt)
        self.assertIn(f"public package instead of regex-{self.version}-py3-none-any.whl", package.messages)
        name, data = wheel("regex", self.version, "directory", tag="cp313-cp313-manylinux2014_x86_64")
        self.write({f"../wheels/{name}": data, "uv.toml": 'no-index = true\nfind-links = ["../wheels"]'})
        self.assertEqual(origins(self.build()), prebuilt)


@needs_runtime
class Tasks(IndexTest):
    def setUp(self) -> None:
        super().setUp()
        self.without_uv_settings()
        self.public.publish("a", "1")
        self.site = self.parent / "site-packages"
        with zipfile.ZipFile(io.BytesIO(wheel("a", "1", "private")[1])) as archive:
            archive.extractall(self.site)
        self.write({"driver.py": DRIVER, "../site-packages/a-1.dist-info/INSTALLER": "uv"})
        self.task = str(self.parent / "task")

    def deploy(self, *requirements: str) -> str:
        """Writes the project of the task, and returns the name of its function."""
        Path(self.task).mkdir(exist_ok=True)
        environment = os.environ | {"PYTHONPATH": f"{self.site}{os.pathsep}{os.environ['PYTHONPATH']}"}
        command = [sys.executable, self.root / "driver.py", self.task, *requirements]
        return subprocess.check_output(command, env=environment, text=True, timeout=COMMAND_TIMEOUT)

    def test_the_settings_of_the_drivers_project_apply_and_change_the_function(self) -> None:
        before = self.deploy("b")
        self.project([], self.index())
        self.assertNotEqual(self.deploy("b"), before)
        self.assertEqual(origins(self.build(self.task)), {"a": "private 1", "b": "private 1"})

    def test_an_extra_that_the_driver_has_is_installed(self) -> None:
        files = [wheel("a", "1", "private", 'b; extra == "excel"'), wheel("b", "1", "private")]
        self.public.files.update(files)
        for _, data in files:
            with zipfile.ZipFile(io.BytesIO(data)) as archive:
                archive.extractall(self.site)
        self.deploy()
        self.assertEqual(origins(self.build(self.task)), {"a": "private 1", "b": "private 1"})

    def test_a_login_changes_the_function(self) -> None:
        before = self.deploy()
        self.write({STORED_CREDENTIALS: f'[[credential]]\nservice = "{self.private.address}/"'})
        self.assertNotEqual(self.deploy(), before)

    def test_the_indexes_in_the_drivers_requirements_apply_without_being_stored(self) -> None:
        self.private.credentials = "me:s3cret"
        self.write({"requirements.txt": f"--index-url {self.private.url.replace('//', '//me:s3cret@')}\na"})
        self.deploy()
        package = self.build(self.task)
        self.assertEqual(origins(package), {"a": "private 1"})
        self.assertNotIn(b"s3cret", package.data)

    def test_another_package_of_the_drivers_name_and_version_must_be_required_explicitly(self) -> None:
        self.deploy()
        self.assert_build_fails("a 1 on the package index is not the package that the driver has", path=self.task)
        self.deploy("a==1")
        self.assertEqual(origins(self.build(self.task)), {"a": "public 1"})

    def test_an_index_without_the_drivers_version_is_an_error(self) -> None:
        del self.public.files["a-1-py3-none-any.whl"]
        self.write({"requirements.txt": "a"})
        self.deploy()
        self.assert_build_fails("has a 9, but not the driver's version 1", path=self.task)

    def test_the_drivers_version_may_require_another_python(self) -> None:
        self.public.requires_python["a-1-py3-none-any.whl"] = "&lt;3.13"
        self.write({"requirements.txt": "a"})
        self.deploy()
        self.assertEqual(origins(self.build(self.task)), {"a": "public 9"})

    def test_a_difference_in_half_of_the_modules_is_only_a_warning(self) -> None:
        self.public.files.update([wheel("a", "1", "private")])
        with (self.site / "a-1.dist-info/RECORD").open("a") as record:
            record.write("a_version.py,sha256=generated,20\n")
        self.deploy()
        self.assertIn("some modules of a 1 on the package index differ", self.build(self.task).messages)


if __name__ == "__main__":
    unittest.main()
