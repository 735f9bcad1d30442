"""Gives the tasks on a temporary node the driver's files, as local processes would have them.

The design is whole-file caching, as in AFS. Operations on names run on the driver. Opening a file
copies it to the node, where all tasks share the copy. Unlike in AFS, changes are written back when
the task completes, not when it closes the file.

- `redirect` replaces the file functions of a task, and `client` sends their requests.
- `server` receives the requests on the driver, `operations` performs them, and `cache` keeps the copies.
- `replay` imports the user's modules again, without repeating their changes to files.
- `protocol` defines the messages.
"""
