"""What /proc shows about a process."""

import os

from ovenbird.process.procfs import has_deleted_file


def test_replaced_file_is_found_although_another_descriptor_closes_during_the_scan(tmp_path):
    script = tmp_path / "script"
    script.touch()
    # The scan lists its own descriptor, which is closed before it is read. It takes this lower number.
    lower = os.open(tmp_path, os.O_RDONLY)
    with script.open("rb"):
        os.close(lower)
        assert not has_deleted_file(os.getpid(), script)
        script.unlink()
        assert has_deleted_file(os.getpid(), script)
