#!/bin/bash
# Part of container.sh. Creates a network namespace in which pasta(1) gives a container the host's connectivity, and
# forwards one TCP port of the host to it. MUSTER_PORTS holds HOST:CONTAINER, and $user is the user that pasta runs as.
# Sets $network to a descriptor of the namespace, and $pasta to pasta's process ID. Returns once the port is open.

# These addresses never leave a host (RFC 7335). By default pasta copies the host's, which makes the host unreachable.
GATEWAY=192.0.0.1 ADDRESS=192.0.0.2 NAME_SERVER=192.0.0.3
# systemd ignores SIGPIPE, with which the pasta of Debian 12 does not start.
asUser=(env --default-signal=PIPE --ignore-environment "PATH=$PATH" setpriv --reuid "$user" --regid "$user" --clear-groups)

if [ ! -x /usr/bin/pasta ]; then
	echo "muster: container_port needs pasta; run \`apt-get install passt\`" >&2
	exit 125
fi
# Without udev, only root may open the host's device.
if ! "${asUser[@]}" test -w /dev/net/tun; then
	mount -t tmpfs -o mode=755 tun /dev/net
	mknod --mode=666 /dev/net/tun c 10 200
fi

# The namespace belongs to pasta's user, so pasta needs no root, and the container cannot reconfigure it.
read -r holder < <(exec "${asUser[@]}" --inh-caps +sys_admin --ambient-caps +sys_admin unshare --user --map-root-user --net \
	sh -ec 'echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start; echo $$; exec sleep 60') || exit 125
# pasta needs an interface of the host to begin with, but takes nothing from it. A host may have no default route.
if ! said=$(timeout 30 "${asUser[@]}" /usr/bin/pasta --quiet --stderr --config-net --no-netns-quit --ipv4-only \
	--interface lo --ns-ifname eth0 --mac-addr 02:00:00:00:00:01 --address $ADDRESS --netmask 29 --gateway $GATEWAY \
	--no-map-gw --dns-forward $NAME_SERVER --tcp-ports "$MUSTER_PORTS" --udp-ports none --tcp-ns none --udp-ns none \
	"$holder" 2>&1); then
	echo "muster: pasta cannot forward port ${MUSTER_PORTS%:*}: $(grep -v 'to syslog$' <<<"$said" | tail -n 3)" >&2
	exit 125
fi
exec {network}<"/proc/$holder/ns/net"
kill "$holder"
# pasta has detached itself, and this PID namespace has no other.
pasta=$(grep -lsE '^pas(ta|st)' /proc/[0-9]*/comm | cut -d / -f 3 | tail -n 1) || [ -n "$pasta" ]

resolver=$(sed -E "s/^(\s*nameserver\s+)(127\.[0-9.]+|0\.0\.0\.0)\b/\1$NAME_SERVER/" <<<"$resolver")
