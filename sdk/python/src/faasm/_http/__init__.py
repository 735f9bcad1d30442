"""The backend outside a function: a client of the HTTP API.

| Module | Purpose |
|---|---|
| `config`, `user_files` | Which cluster to use, by the rules of the command line |
| `binary`, `local_node` | The `faasm` binary, and a temporary node |
| `node`, `cluster` | The nodes, their health and their discovery |
| `blocking`, `response` | Ordinary requests, on the caller's thread |
| `call`, `connection` | One invocation, and the non-blocking connection that carries it |
| `dispatcher` | The queue of invocations: admission, backpressure and failover |
| `loop`, `interrupts` | Which thread performs the I/O of invocations |
| `state`, `files`, `backend` | The operations of the public API |
"""
