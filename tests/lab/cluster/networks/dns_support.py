"""What `test_dns.py` shares with other tests."""

from tests.lab.cluster.site import OUTSIDE, RunningCluster

BLUE = "{{kind: Network, name: blue, spec: {{cidr: 192.168.1.0/24, router: r1{}}}}}"
LEASE = """
cat > /run/told.sh << 'END'
#!/bin/sh
[ "$1" = bound ] && printf 'search %s\\nnameserver %s\\n' "$domain" "$dns"
END
chmod +x /run/told.sh
udhcpc -i eth0 -f -n -q -t 5 -T 1 -s /run/told.sh 2> /dev/null
"""
RESOLVE = """
printf '%s' "$1" > /run/resolv.conf
mount --bind /run/resolv.conf /etc/resolv.conf
shift
getent "$@"
"""


def dhcp_settings(site: RunningCluster, name: str) -> str:
    """Return the DNS settings that DHCP gives a workload, in resolv.conf format."""
    return site.workload(name).run(["sh", "-c", LEASE], timeout_s=20).stdout


def found(site: RunningCluster, name: str, *words: str) -> set[str]:
    """Return the distinct words of a lookup by a workload's resolver, with the settings that DHCP provides."""
    settings = "search blue.example\nnameserver " + OUTSIDE + "\n"
    argv = ["unshare", "-m", "sh", "-c", RESOLVE, "sh", settings, *words]
    return set(site.workload(name).run(argv, timeout_s=40).stdout.split())
