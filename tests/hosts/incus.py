"""Debian's Incus on h2 and h3, with a tiny image."""

from tests.hosts.manual import ManualMachines

_IMAGE = r"""
set -e
mkdir -p /srv/image && cd /srv/image
for each in bin sbin dev proc sys run etc tmp; do mkdir -p rootfs/$each; done
cp /bin/busybox rootfs/bin/
cat > rootfs/sbin/init << 'END'
#!/bin/busybox sh
/bin/busybox --install -s /bin
ip link set eth0 up
udhcpc -s /lease -t 100 -T 1
exec sleep 99999
END
cat > rootfs/lease << 'END'
#!/bin/busybox sh
[ $1 = bound ] && ip address add $ip/$mask dev eth0 && ip route add default via $router
END
chmod +x rootfs/sbin/init rootfs/lease
echo '{architecture: x86_64, creation_date: 1}' > metadata.yaml
tar czf ../image.tgz metadata.yaml rootfs
incus storage create default dir
incus profile device add default root disk path=/ pool=default
incus image import ../image.tgz --alias small
"""


def incus(site: ManualMachines, command: str, host: str = "h3") -> str:
    """Run a command of incus(1) that must succeed."""
    return site[host].do("sh", "-c", f"incus --quiet {command} < /dev/null", timeout_s=180)


def form_cluster(site: ManualMachines) -> None:
    """Make h2 and h3 an Incus cluster."""
    site["h3"].do("sh", "-c", _IMAGE, timeout_s=180)
    incus(site, f"config set core.https_address={site['h3'].address}:8443")
    incus(site, "cluster enable h3")
    token = incus(site, "cluster add h2").split()[-1]
    preseed = f"cluster: {{enabled: true, server_address: '{site['h2'].address}:8443', cluster_token: '{token}'}}"
    site["h2"].do("sh", "-c", 'echo "$1" | incus admin init --preseed', "sh", preseed, timeout_s=180)


def restart_incus(site: ManualMachines, host: str) -> None:
    """Restart the daemon of a member. Its instances keep running."""
    site[host].do("systemctl", "restart", "incus.service", timeout_s=300)
    site[host].do("incus", "admin", "waitready", "--timeout=120", timeout_s=180)
