"""The Python API of the Faasm research system, for functions that were written for it. See `pyfaasm.core`."""
