#!/bin/sh
# Configures $interface in the current network namespace. udhcpc calls it with a DHCP lease (busybox: networking/udhcp),
# and the agent calls it with the declared settings. $instead_of is the interface's previous address.
settings=/proc/sys/net
case $1 in
bound | renew)
    [ -z "$mtu" ] || ip link set "$interface" mtu "$mtu"
    # Otherwise, deleting the old address would also delete a new one in the same subnet, and all routes with it.
    echo 1 >"$settings/ipv4/conf/$interface/promote_secondaries"
    ip address replace "$ip/${mask:-32}" dev "$interface"
    for gateway in $router; do
        ip route replace default via "$gateway" dev "$interface"
        break
    done
    # Without a router, the DHCP server has a link-local address.
    case $staticroutes in 169.254.*/32\ 0.0.0.0) ip route replace "${staticroutes% *}" dev "$interface" ;; esac
    [ -n "$instead_of" ] || exit 0
    [ -n "$router" ] || ip route delete default dev "$interface"
    [ "$instead_of" = "$ip/${mask:-32}" ] || ip address delete "$instead_of" dev "$interface"
    # Move the workload's own additional addresses after the new one, because the first is the default source.
    ip -4 -oneline address show dev "$interface" | while read -r _ _ _ other _; do
        [ "$other" != "$ip/${mask:-32}" ] || break
        ip address delete "$other" dev "$interface" && ip address add "$other" dev "$interface"
    done
    # Send gratuitous ARP: neighbors may have cached the MAC address of this address's previous owner.
    busybox arping -q -A -c 3 -I "$interface" "$ip" >/dev/null 2>&1 &
    ;;
restart-ipv6)
    # Restart IPv6: the kernel keeps addresses of an old MAC or prefix, and solicits routers only when IPv6 starts.
    echo 1 >"$settings/ipv6/conf/$interface/disable_ipv6"
    echo 0 >"$settings/ipv6/conf/$interface/disable_ipv6"
    ;;
esac
exit 0
