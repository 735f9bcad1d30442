"""Gives tasks the state of the driver's modules, as a forked process would inherit it.

`variables` finds what the driver has changed. `module_syntax` and `process_inputs` find what an import has computed
from other values, and `log_files` keeps an import from truncating a shared log.
`time_zone` finds the driver's zone, and `missed_variables` warns about the rest of its environment.
"""
