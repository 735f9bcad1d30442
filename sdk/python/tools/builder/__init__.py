"""Turns a Python script or project into a package: the interpreter module followed by layers.

| Module | Responsibility |
|---|---|
| `__main__` | The arguments, the report, and the order of the steps |
| `settings` | The `[build]` table, and the choice of the entry |
| `django_project` | Recognizing a Django project |
| `inputs` | Reading files within the size limit |
| `analysis` | What one source file imports and mentions |
| `program` | Following imports from the entry |
| `selection` | The files that are uploaded |
| `requirements` | Finding the project's requirements |
| `dependencies` | The layer with the installed packages, and its caching |
| `indexes` | Which index a package comes from |
| `installation` | Installing requirements, and choosing those to cross-build |
| `cross` | Building and linking extension modules |
| `run_pip`, `installer` | Running pip for another platform |
| `native` | Whether a distribution works without its native code |
| `runtime` | The choice of the interpreter |
| `layers` | Bytecode, archives and the package format |
| `cache` | The builder's cache directory |
| `messages` | Errors and warnings |
"""
