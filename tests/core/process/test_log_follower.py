"""Only new text of a log is read, also across a rotation."""

from ovenbird.process.system.log_files import LogFollower


def test_each_line_is_read_once_and_old_lines_never(tmp_path):
    log = tmp_path / "daemon.log"
    log.write_text("before the start\n")
    follower = LogFollower(log)
    assert follower.appended() == ""
    with log.open("a") as file:
        file.write("new\n")
    assert (follower.appended(), follower.appended()) == ("new\n", "")
    log.write_text("rotated\n")
    assert follower.appended() == "rotated\n"
    log.unlink()
    assert follower.appended() == ""
    log.write_text("created again, and longer\n")
    assert follower.appended() == "created again, and longer\n"
