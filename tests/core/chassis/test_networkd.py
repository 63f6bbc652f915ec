"""Which of Ovenbird's links an operator's .network files match by accident."""

import pytest

from ovenbird.host.host_network.networkd import matched_by_accident

LINKS = ["br-int", "br-ext", "w-*"]


@pytest.mark.parametrize(
    ("matches", "links"),
    [
        (["Name=en* eth*"], []),
        (["PermanentMACAddress=02:00:00:00:00:01"], []),
        (["MACAddress=02:00:00:00:00:01\nName=eth0"], []),
        (["MACAddress=02:00:00:00:00:01"], LINKS),
        (["Type=ether"], LINKS),
        (["Name=!lo"], LINKS),
        (["Name=br*"], ["br-int", "br-ext"]),
        (["Name=*", "Name=br-ext"], ["br-int", "w-*"]),
    ],
)
def test_only_links_that_no_file_names_are_declared_unmanaged(matches: list[str], links: list[str]):
    files = [f"[Match]\n{match}\n\n[Link]\nMACAddress=02:00:00:00:00:02\n[Network]\nDHCP=yes\n" for match in matches]
    assert matched_by_accident(LINKS, files) == links
