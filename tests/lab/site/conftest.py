"""The fixtures of the shared cluster, for the tests of the production layout."""

from tests.lab.cluster.conftest import breakable, whole  # noqa: F401
