"""Downloads a file from the package index that pip is configured to use.

usage: download.py PROJECT FILE_NAME DESTINATION

`pip download` is not suitable for a source distribution, because it runs the project's build backend. The caller checks
the file's hash.
"""

import html
import re
import subprocess
import sys
from urllib.parse import unquote, urldefrag, urljoin

CURL = ["curl", "--fail", "--silent", "--show-error", "--location", "--retry", "2", "--connect-timeout", "20"]


def index_url() -> str:
    """Returns the index from pip's environment variables or configuration files, or else PyPI."""
    listing = subprocess.run([sys.executable, "-m", "pip", "config", "list"], capture_output=True, text=True, check=True)
    settings = dict(re.findall(r"^(\S+)\.index-url='(.*)'$", listing.stdout, re.MULTILINE))
    urls = [settings[section] for section in (":env:", "download", "install", "global") if section in settings]
    return urls[0] if urls else "https://pypi.org/simple"


def main(project: str, file_name: str, destination: str) -> None:
    """Looks the file up on the project's page of the index (PEP 503), and saves it."""
    page = f"{index_url().rstrip('/')}/{project}/"
    for link in re.findall(r"""href=["']([^"']+)""", subprocess.check_output([*CURL, page], encoding="utf-8")):
        url = urldefrag(urljoin(page, html.unescape(link))).url
        if unquote(url).endswith(f"/{file_name}"):
            subprocess.run([*CURL, "--output", destination, url], check=True)
            return
    sys.exit(f"the package index does not list {file_name}")


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except subprocess.CalledProcessError as error:
        # The command line may contain the index's password.
        sys.exit(f"{error.cmd[0]} failed with exit code {error.returncode}")
