"""After the packaged logrotate rule has run, the daemons write to their new log files."""

import subprocess
from pathlib import Path

import pytest
from tests.ovsdb.servers import OvsdbServer
from tests.waiting import eventually

from ovenbird.install.system_setup import LOGROTATE, files
from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.process.command import run

pytestmark = pytest.mark.daemons


async def test_the_database_server_and_bird_reopen_their_logs(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    logs = db_log, bird_log = layout.database_log(Database.OVENBIRD), layout.bird_log
    for directory in (db_log.parent, layout.bird_run):
        directory.mkdir(parents=True)
    rule, bird_config, bird_socket = tmp_path / "rule", tmp_path / "bird.conf", layout.bird_run / "bird.ctl"
    text = files("python3")[LOGROTATE]
    rule.write_text(text.replace("/var/log/", f"{tmp_path}/var/log/").replace("/run/", f"{tmp_path}/run/"))
    rule.chmod(0o644)
    bird_config.write_text(f'router id 192.0.2.1;\nlog "{bird_log}" all;\nprotocol device {{ }}\n')
    server = OvsdbServer(directory=layout.database_run(Database.OVENBIRD).parent)
    server.log = db_log
    with subprocess.Popen(["unshare", "--net", "bird", "-f", "-c", bird_config, "-s", bird_socket]) as bird:
        try:
            async with server:
                await eventually(lambda: all(log.exists() and log.stat().st_size for log in logs), within_s=10)
                await run("logrotate", "--force", f"--state={tmp_path / 'state'}", str(rule), timeout_s=30)
                assert all(Path(f"{log}.1").stat().st_size for log in logs)
                await eventually(lambda: all(log.stat().st_size for log in logs), within_s=10)
        finally:
            bird.kill()
