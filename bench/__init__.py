"""The benchmarks of scripts/bench. Like the tests, they run in a network namespace that has only loopback."""

import os

from tests.confinement import VARIABLE, confine

if VARIABLE not in os.environ:  # a benchmark's child may be in a lab node, and must stay there
    confine()
