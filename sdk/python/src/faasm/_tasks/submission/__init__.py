"""Takes a task from its submission to its outcome.

The `runner` starts each `task` when its arguments are ready and `admission` allows it. `mapping` submits many, and
`waits` warns about one that cannot start. `promises` sends outcomes to a running task, through a `channel`.
`cancellation` interrupts a task. `resource_claims` and `resources` limit the tasks that use a named resource.
"""
