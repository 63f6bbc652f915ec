"""What `test_guests.py` shares with other tests."""

import re

from tests.cache import CHECKOUT

PACKAGES = (
    "libvirt-daemon-system", "libvirt-clients", "qemu-system-x86", "linux-image-amd64", "busybox-static", "cpio",
)  # fmt: skip
ADDRESS = "192.168.1.30"
PORT = f"""
{{kind: SecurityGroup, name: web, spec: {{in: [{{from: [192.168.2.13/32]}}]}}}}
---
kind: Port
name: web1
spec: {{network: blue, address: {ADDRESS}, mac: '52:54:00:00:00:30', security_groups: [web]HOSTS}}
"""
"""The guest's port. Its security group allows only vm3."""
SYSTEM = """
set -e
mkdir -p /srv/guest/bin /srv/guest/proc /srv/guest/dev
cd /srv/guest
cp /bin/busybox bin/
cp $(find /lib/modules -name 'e1000.ko*') .
[ ! -e e1000.ko.xz ] || busybox unxz e1000.ko.xz
cat > init << 'END'
#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t devtmpfs dev /dev
insmod /e1000.ko
ip link set eth0 up
udhcpc -i eth0 -s /lease -t 100 -T 1
until ping -c1 -W1 192.168.2.13; do sleep 1; done
sleep 1000000 | nc 192.168.2.13 8000 > /dev/null &
nc -ll -p 23 -e sh &
httpd -p 8080 -h /
exec sleep 1000000
END
cat > lease << 'END'
#!/bin/busybox sh
[ "$1" = bound ] && ip address add $ip/$mask dev eth0 && ip route add default via $router
END
chmod +x init lease
find . | cpio --quiet -o -H newc | gzip -1 > /srv/initrd
cp /boot/vmlinuz-* /srv/kernel
chmod 644 /srv/kernel /srv/initrd
"""
"""Creates a minimal guest system with Debian's kernel. It has a download from vm3, a shell and a web server."""
SETTINGS = """
user = "root"
group = "root"
security_driver = "none"
cgroup_controllers = []
namespaces = []
"""
"""The test machines are containers, in which libvirt cannot create cgroups."""
DOMAIN = """
<domain type='qemu'>
  <name>web1</name>
  <memory unit='MiB'>128</memory>
  <os><type arch='x86_64'>hvm</type><kernel>/srv/kernel</kernel><initrd>/srv/initrd</initrd></os>
  <features><acpi/></features>
  <devices>{interface}</devices>
</domain>
"""


def documented_domain() -> str:
    """Return the guest's libvirt definition, with the interface from the manual."""
    manual = (CHECKOUT / "docs/how-to/workloads.md").read_text()
    (interface,) = re.findall(r"<interface.*?</interface>", manual, re.DOTALL)
    return DOMAIN.format(interface=interface.replace("virtio", "e1000"))
