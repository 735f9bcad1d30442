"""A function. This module is imported once, at upload, and each call runs faasm_main."""

import faasm


def faasm_main() -> None:
    """Greets the name in the call's input."""
    data = faasm.read_input()
    # Standard output goes to the call's log.
    print(f"{len(data)} bytes of input")

    name = data.decode().strip() or "world"
    faasm.write_output(f"Hello, {name}!\n".encode())
