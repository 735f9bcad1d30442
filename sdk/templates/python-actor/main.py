"""An actor. Each key has its own interpreter, whose variables survive the loss of a node.

Send it a message with `faasm invoke {{name}} --actor KEY`.
"""

import json

import faasm

state = {"count": 0}


def faasm_main() -> None:
    """Handles one message, which is the input."""
    # Standard output goes to the message's log.
    print(f"{faasm.actor.key()} received {len(faasm.read_input())} bytes")
    state["count"] += 1
    faasm.write_output(f"{state['count']}\n".encode())


def faasm_save() -> bytes:
    """Returns what `faasm actors upgrade` passes to the new code."""
    return json.dumps(state).encode()


def faasm_load(saved: bytes) -> None:
    """Continues from what the old code has saved."""
    state.update(json.loads(saved))
