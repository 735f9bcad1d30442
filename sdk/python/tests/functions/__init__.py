"""The parts of test_functions.py."""
