"""Tests the toolchains' installers as an unprivileged user, with local files in place of the mirrors."""

import configparser
import hashlib
import io
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
import unittest
import zipfile
from pathlib import Path
from unittest import mock

REPO = Path(__file__).resolve().parents[2]
TOOLCHAINS = REPO / "sdk/toolchains"
# The commands of a minimal system, which has no build tools.
COMMANDS = """awk basename bash chmod curl cut dd dirname find flock grep id ln mkdir mktemp mv od readlink realpath rm
    sed sha256sum sort tail tar tr uname xargs"""


def read_manifest() -> configparser.ConfigParser:
    manifest = configparser.ConfigParser(interpolation=None)
    manifest.read(TOOLCHAINS / "sources.ini")
    return manifest


def conda_package(name: str, programs: dict[str, str]) -> bytes:
    """Returns a package of shell scripts."""
    files, package = io.BytesIO(), io.BytesIO()
    with tarfile.open(fileobj=files, mode="w") as archive:
        for program, body in programs.items():
            script = f"#!/bin/sh\n{body}\n".encode()
            member = tarfile.TarInfo(os.path.normpath(f"bin/{program}"))
            member.size, member.mode = len(script), 0o755
            archive.addfile(member, io.BytesIO(script))
    # A zstd frame with a single uncompressed block.
    frame = b"\x28\xb5\x2f\xfd\x00\x38" + (files.tell() << 3 | 1).to_bytes(3, "little") + files.getvalue()
    # conda-forge has packages with and without Zip64 sizes.
    limit = 1000 if programs else zipfile.ZIP64_LIMIT
    with mock.patch("zipfile.ZIP64_LIMIT", limit), zipfile.ZipFile(package, "w") as outer:
        outer.writestr("metadata.json", "{}")
        outer.writestr(f"pkg-{name}.tar.zst", frame)
    return package.getvalue()


class Recipes(unittest.TestCase):
    def test_every_source_is_pinned(self) -> None:
        manifest = read_manifest()
        self.assertEqual(len(manifest.read([TOOLCHAINS / "fortran/sources.ini", REPO / "scripts/package.d/sources.ini"])), 2)
        for name in manifest.sections():
            with self.subTest(name):
                self.assertTrue(manifest[name]["version"])
                self.assertRegex(manifest[name]["sha256"], "^[0-9a-f]{64}$")
                self.assertRegex(manifest[name]["upstream"], "^(https|debian|pypi|conda):")

    def test_no_constant_has_the_name_of_a_shared_functions_variable(self) -> None:
        # bash rejects such a declaration only when the function runs, which may be only on a system without apt.
        def declared(keyword: str, script: Path) -> set[str]:
            lines = re.findall(rf"^\s*{keyword} (.*)", script.read_text(), re.MULTILINE)
            return set(re.findall(r"(?:^| )([a-z_]+)(?==| |$)", re.sub(r"\(.*?\)", "", " ".join(lines))))

        variables = set().union(*(declared("local", script) for script in TOOLCHAINS.glob("*.sh")))
        for recipe in [TOOLCHAINS / "setup", *TOOLCHAINS.glob("*/build")]:
            self.assertEqual(declared("readonly", recipe) & variables, set(), recipe)

    def test_every_patch_starts_with_a_description(self) -> None:
        for patch in TOOLCHAINS.rglob("*.patch"):
            self.assertIsNone(re.match(r"\s|---|diff ", patch.read_text()), patch)


class Installers(unittest.TestCase):
    def setUp(self) -> None:
        # TMPDIR may be accessible only to root.
        self.root = Path(tempfile.mkdtemp(prefix="faasm toolchains ", dir="/tmp"))
        self.addCleanup(shutil.rmtree, self.root)
        self.addCleanup(os.umask, os.umask(0o022))
        shutil.copytree(TOOLCHAINS, self.root / "sdk/toolchains")
        for directory in ("scripts", "bin", "conda-forge/noarch"):
            (self.root / directory).mkdir(parents=True)
        shutil.copy(REPO / "scripts/lib.sh", self.root / "scripts")
        for command in COMMANDS.split():
            (self.root / "bin" / command).symlink_to(shutil.which(command, path=os.defpath))
        self.user = "nobody" if os.getuid() == 0 else None
        if self.user:
            shutil.chown(self.root, self.user)
        self.manifest = read_manifest()
        for name in self.manifest.sections():
            self.manifest[name].update(upstream=f"conda:noarch/{name}.conda", fallback="")

    def publish(self, name: str, content: bytes) -> Path:
        path = self.root / f"conda-forge/noarch/{name}.conda"
        path.write_bytes(content)
        self.manifest[name]["sha256"] = hashlib.sha256(content).hexdigest()
        return path

    def add_command(self, name: str, body: str) -> None:
        path = self.root / "bin" / name
        path.write_text(f"#!/bin/sh\n{body}\n")
        path.chmod(0o755)

    def shell(self, code: str, status: int = 0) -> str:
        with (self.root / "sdk/toolchains/sources.ini").open("w") as file:
            self.manifest.write(file)
        result = subprocess.run(
            ["bash", "-c", f"source scripts/lib.sh; source sdk/toolchains/packages.sh; {code}"],
            cwd=self.root,
            env={"PATH": f"{self.root}/bin", "FAASM_CACHE": "cache", "CONDA_CHANNEL_ALIAS": self.root.as_uri()},
            user=self.user,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=60,
            check=False,
        )
        self.assertEqual(result.returncode, status, result.stdout)
        return result.stdout

    def test_packages_are_found_when_apt_speaks_german(self) -> None:
        self.add_command("apt-cache", '[ "$LC_ALL" = C ] && echo "Candidate: 1" || echo "Installationskandidat: 1"')
        self.shell("LANGUAGE=de available clang-22")

    def test_a_corrupt_download_is_replaced_by_the_fallback(self) -> None:
        upstream = self.publish("llvm", b"original")
        fallback = upstream.rename(self.root / "fallback")
        upstream.write_text("corrupt")
        self.assertIn("wrong checksum", self.shell("fetch_source llvm", status=1))
        self.assertEqual(list((self.root / "cache/downloads").iterdir()), [])
        self.manifest["llvm"]["fallback"] = fallback.as_uri()
        self.assertEqual(Path(self.shell("fetch_source llvm").splitlines()[-1]).read_text(), "original")

    def test_a_user_without_sudo_rights_gets_the_tools_from_conda_forge(self) -> None:
        self.add_command("apt-get", "exit 100")
        self.add_command("sudo", "exit 1")
        (self.root / "bin/uname").unlink()
        self.add_command("uname", "echo Linux x86_64")
        programs = {
            "conda-clang-22": {"clang-22": f"echo '{self.root}/resource'"},
            "conda-lld": {"wasm-ld": ""},
            "conda-llvm-tools-22": {"llvm-ar-22": ""},
            "conda-xz-tools": {"xz": ""},
            "conda-patch": {"patch": "echo patched"},
        }
        for name in self.manifest.sections():
            self.publish(name, conda_package(name, programs.get(name, {})))
        # The libraries exist, so only the compiler is missing.
        home = Path(self.shell("sdk/toolchains/c/build --directory").strip())
        lp64_home = Path(self.shell("sdk/toolchains/c/build --abi lp64 --directory").strip())
        self.shell(f"mkdir -p '{home}' '{lp64_home}' resource/include")
        self.assertIn("missing: clang 22", self.shell("sdk/toolchains/setup --check --lang c", status=1))
        self.assertIn("MPI: installed", self.shell("sdk/toolchains/setup --lang c"))
        self.assertTrue((home / "bin/clang-22").exists() and (lp64_home / "bin/clang-22").exists())
        # Only a build of the libraries would have needed this tool.
        self.assertIn("Installing patch from conda-forge", self.shell("require_tools patch"))
        self.assertEqual(self.shell("require_tools patch; patch"), "patched\n")

    def test_flang_comes_from_conda_forge_or_the_error_names_its_package(self) -> None:
        unpack = "source sdk/toolchains/fortran/compiler.sh; unpack_flang scratch host; host/bin/flang"
        (self.root / "bin/uname").unlink()
        self.add_command("uname", "echo Linux aarch64")
        self.assertIn("apt-get install flang-22", self.shell(unpack, status=1))

        self.add_command("uname", "echo Linux x86_64")
        # The test's manifest replaces that of the recipe.
        (self.root / "sdk/toolchains/fortran/sources.ini").write_text("")
        self.manifest["conda-flang"] = {"upstream": "conda:noarch/conda-flang.conda"}
        programs = {"conda-flang": {"flang-22": "echo compiled"}, "conda-libllvm22": {"../lib/libLLVM.so.22.1": ""}}
        for name in self.manifest.sections():
            self.publish(name, conda_package(name, programs.get(name, {})))
        self.assertEqual(self.shell(unpack).splitlines()[-1], "compiled")
        self.assertTrue((self.root / "host/lib/libLLVM.so.22.1").exists())

        # Debian's package is of no use to a user who cannot install its libraries.
        self.add_command("apt-get", "exit 100")
        self.add_command("apt-cache", "echo 'Candidate: 1'; echo 'Depends: libmlir-22'")
        self.assertIn("Installing flang from conda-forge", self.shell(unpack))
        self.add_command("dpkg-query", "echo installed")
        self.add_command("timeout", "exit 1")
        self.assertIn("failed to download flang-22", self.shell(unpack, status=1))

    def test_a_failed_installation_names_the_cause_and_leaves_nothing(self) -> None:
        self.publish("conda-make", conda_package("conda-make", {"make": "exit 1"}))
        self.assertIn("make does not run on this system", self.shell("use_conda_tool make", status=1))
        self.assertEqual(list((self.root / "cache/tools").iterdir()), [])

    def test_the_toolchain_of_an_earlier_version_is_reported_as_outdated(self) -> None:
        self.shell("mkdir -p cache/toolchain; : >cache/toolchain/ready")
        self.assertIn("for this version of faasm", self.shell("sdk/toolchains/setup --check --lang c", status=1))

    def test_the_driver_warns_about_an_outdated_toolchain_until_the_current_one_is_built(self) -> None:
        def link() -> str:
            environment = {"FAASM_CACHE": f"{self.root}/cache", "FAASM_SDK_DIR": f"{REPO}/sdk/c"}
            return subprocess.check_output(
                [os.environ["FAASM"], "cc", "-###", "main.c"],
                cwd=self.root,
                env={**environment, "PATH": f"{self.root}/bin"},
                stderr=subprocess.STDOUT,
                text=True,
            )

        self.add_command("clang-22", "")
        self.shell("mkdir -p cache/toolchain; : >cache/toolchain/ready; : >main.c")
        self.assertRegex(link(), "(?s)from an earlier version of faasm.*cache/toolchain/sysroot")
        self.shell('mkdir -p "$(sdk/toolchains/c/build --directory)"')
        self.assertNotRegex(link(), "earlier version|cache/toolchain")

    def test_a_key_changes_only_with_its_recipe_and_sources(self) -> None:
        def keys() -> dict[str, str]:
            return {recipe: self.shell(f"recipe_key {recipe}") for recipe in ("c", "fortran")}

        before = keys()
        for source, expected in [("conda-make", []), ("wasi-libc", ["c"]), ("llvm", ["c", "fortran"])]:
            self.publish(source, b"new version")
            after = keys()
            self.assertEqual([recipe for recipe in after if after[recipe] != before[recipe]], expected, source)
            before = after
        (self.root / "sdk/toolchains/c/patches/llvm/new.patch").touch()
        self.assertNotEqual(keys()["c"], before["c"])
