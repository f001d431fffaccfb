#!/bin/bash
# Boots Debian containers running systemd for the package tests. Called by test/package/systemd/hosts.ts. Usage:
#
# - hosts.sh probe DIR: report why this machine cannot boot hosts
# - hosts.sh tree DIR [RELEASE]: build the base system once and print its path. The default is this machine's Debian release
# - hosts.sh hold DIR N [public]: run N hosts (h1 at 10.88.0.1 and so on) until this process exits. With `public`, they are
#   also on a second network (h1 at 203.0.113.1 and so on), and the host `outside` is only there, at 203.0.113.100
# - hosts.sh enter DIR HOST …: run a command on a host
# - hosts.sh beside DIR HOST …: run a command of this machine in a host's network
# - hosts.sh forward DIR HOST PORT TO: pass connections from a host's loopback port to the same one of the host TO
# - hosts.sh reboot DIR HOST [slow]: reboot a host, returning once it is down. A slow host runs a quarter of the time
# - hosts.sh power_off DIR HOST…: cut the power of hosts, until DIR/HOST.off is removed. A data disk loses what was not
#   synced. A host has one, as /var/lib/muster, if `hold` finds the file system image DIR/HOST.disk
# - hosts.sh destroy DIR HOST: kill a host and delete its disk
# - hosts.sh clear DIR: clean up after the `hold` process has exited
#
# Each network is an isolated bridge in the `hold` process's namespaces. The hosts end with that process. Each has its own
# overlay on the base system. Requires root, cgroup v2, mmdebstrap and systemd-container.
set -euo pipefail

verb=$1 dir=$2
programs=systemd,systemd-sysv,dbus,iproute2,curl,procps,python3,python3-redis,redis-server,tarantool,lvm2,e2fsprogs,qemu-system-x86,qemu-utils,nbdkit,libnbd-bin,runc,crun,catatonit,skopeo,umoci,passt,nftables,wireguard-tools,wireguard-go,dnsmasq-base,conntrack,nmap,tcpdump,iptables,ufw,fakeroot,quota,haproxy,postgresql,pgbackrest,needrestart,ganeti-instance-debootstrap

# Quickly probes the kernel features needed to boot a host.
probe() {
	cat /proc/self/cgroup >"$dir/cgroup"
	local groups
	groups=$(group)
	mkdir "$groups" && rmdir "$groups"
	unshare --mount --net --pid --fork --mount-proc sh -euc '
		mount -t tmpfs layers "$1"
		mkdir "$1/tree" "$1/new" "$1/work" "$1/root"
		mount -t overlay probe -o "lowerdir=$1/tree,upperdir=$1/new,workdir=$1/work" "$1/root"
		ip link add lan type bridge' probe "$dir"
}

tree() {
	local release=${1:-$(. /etc/os-release && echo "$VERSION_CODENAME")}
	local dir=$dir/$release
	local tree=$dir/system-$(cksum <<<"$programs" | cut -d ' ' -f 1)
	mkdir -p "$dir"
	exec 9>"$dir/lock" && flock 9
	if [ ! -d "$tree" ]; then
		rm -rf "$dir"/system*
		mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io --include="$programs" "$release" "$dir/system.part"
		: >"$dir/system.part/etc/machine-id"
		chroot "$dir/system.part" systemctl --quiet enable systemd-networkd.service
		chroot "$dir/system.part" systemctl --quiet disable redis-server.service haproxy.service postgresql.service # The agent starts these itself.
		rm "$dir/system.part/etc/apt/apt.conf.d/99needrestart" # It would slow down every installation.
		mv "$dir/system.part" "$tree"
	fi
	echo "$tree"
}

# Prints the cgroup v2 path under which this process may create cgroups, even if v1 is also mounted.
group() {
	local mounted own
	mounted=$(findmnt --noheadings --output TARGET --types cgroup2 | head -n 1)
	[ -n "$mounted" ] || { echo "hosts: cgroup v2 is not mounted" >&2 && exit 1; }
	own=$(sed -n 's/^0:://p' "$dir/cgroup")
	echo "$mounted${own%/}/${dir##*/}"
}

# Prints a systemd.network file. Arguments: interface, address.
network() {
	# Otherwise network-online.target, and thus the agent, waits about 12 s after each boot for an IPv6 router.
	printf '[Match]\nName=%s\n\n[Network]\nAddress=%s/24\nIPv6AcceptRA=no\n' "$1" "$2"
}

# Connects a host's second interface to the public bridge once it exists. systemd-nspawn connects only the first.
plug() {
	until ip link set "public-$1" master public up 2>/dev/null; do sleep 0.1; done
}

# Mounts a host's data disk through a new loop device. Other hosts' namespaces may still hold the one that lost power.
mount_disk() {
	local device
	device=$(losetup --find --show "$dir/$1.disk")
	mount -o X-mount.mkdir "$device" "$dir/disks/$1/var/lib/muster"
	losetup --detach "$device" # This takes effect with the last unmount.
}

# Arguments: name, address on the first interface, that interface's bridge, optional address on a second, public interface.
boot() {
	local name=$1 address=$2 bridge=$3 public=${4:-} root=$dir/disks/$1 layer=$dir/layers/$1 code=133
	mkdir -p "$layer/new/etc/systemd/network" "$layer/work" "$root"
	echo "$name" >"$layer/new/etc/hostname"
	printf '127.0.0.1 localhost\n%s' "$names" >"$layer/new/etc/hosts"
	network host0 "$address" >"$layer/new/etc/systemd/network/10-lan.network"
	[ -z "$public" ] || network public0 "$public" >"$layer/new/etc/systemd/network/10-public.network"
	mount -t overlay "$name" -o "lowerdir=$dir/tree,upperdir=$layer/new,workdir=$layer/work" "$root"
	[ ! -e "$dir/$name.disk" ] || mount_disk "$name"
	mkdir "$groups/$name"
	echo "$BASHPID" >"$groups/$name/cgroup.procs"
	while [ "$code" -eq 133 ]; do # systemd-nspawn exits with 133 on reboot.
		code=0
		[ -z "$public" ] || plug "$name" &
		SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 systemd-nspawn --quiet --boot --directory="$root" --machine="$name" \
			--register=no --keep-unit --system-call-filter=bpf --resolv-conf=off --timezone=off --link-journal=no \
			--network-bridge="$bridge" ${public:+"--network-veth-extra=public-$name:public0"} \
			</dev/null >>"$dir/$name.console" 2>&1 || code=$?
		if rm "$dir/$name.cut" 2>/dev/null; then
			while [ -e "$dir/$name.off" ]; do sleep 0.1; done
			[ ! -e "$dir/$name.disk" ] || { umount "$root/var/lib/muster" && mount_disk "$name"; }
			code=133
		fi
	done
}

hold() {
	local n=$1 public=${2:-} i
	mount -t tmpfs run /run
	ip link set lo up
	ip link add lan address 02:00:00:88:00:00 type bridge
	ip link set lan up
	mkdir -p "$dir/disks"
	mount -t tmpfs disks "$dir/disks"
	groups=$(group)
	mkdir -p "$groups"
	names=$(for i in $(seq "$n"); do echo "10.88.0.$i h$i"; done)$'\n'
	if [ -n "$public" ]; then
		ip link add public address 02:00:00:88:00:01 type bridge
		ip link set public up
		boot outside 203.0.113.100 public &
	fi
	for i in $(seq "$n"); do boot "h$i" "10.88.0.$i" lan ${public:+"203.0.113.$i"} & done
	echo "$groups" >"$dir/groups"
	wait
}

# Prints the pid of a host's init process, as seen from this pid namespace.
first() {
	local groups pid
	groups=$(cat "$dir/groups")
	for pid in $(cat "$groups/$1/payload/init.scope/cgroup.procs"); do
		if grep -q $'^NSpid:.*\t1$' "/proc/$pid/status"; then echo "$pid" && return; fi
	done
	echo "hosts: $1 is not up" >&2
	exit 1
}

enter() {
	local pid
	pid=$(first "$1")
	shift
	exec nsenter --target "$pid" --mount --uts --ipc --net --pid --cgroup \
		env --ignore-environment HOME=/root LANG=C.UTF-8 PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"
}

beside() {
	exec nsenter --target "$(first "$1")" --net "${@:2}"
}

forward() {
	exec nsenter --target "$(first "$1")" --net systemd-socket-activate --listen "127.0.0.1:$2" \
		nsenter --target "$(first "$3")" --net /lib/systemd/systemd-socket-proxyd "127.0.0.1:$2"
}

# Freezes all processes of a host for most of the time, until one of them has exited.
starve() {
	local freeze
	freeze=$(cat "$dir/groups")/$1/payload/cgroup.freeze
	while [ -e "/proc/$2" ] && [ "$SECONDS" -lt 400 ]; do
		echo 1 2>/dev/null >"$freeze" || break # The cgroup is removed when the host is down.
		sleep 0.3
		echo 0 2>/dev/null >"$freeze" || break
		sleep 0.1
	done
}

# Reboots a host from outside, since a process that entered it would block the shutdown.
reboot() {
	local pid
	pid=$(first "$1")
	kill -INT "$pid" # systemd treats SIGINT as Ctrl-Alt-Del.
	[ "${2:-}" != slow ] || starve "$1" "$pid"
	timeout 120 tail --sleep-interval=0.1 --pid="$pid" --follow /dev/null
}

power_off() {
	local name pid pids=()
	for name in "$@"; do pids+=("$(first "$name")") && touch "$dir/$name.cut" "$dir/$name.off"; done
	# Frozen processes cannot react to their disk's failure.
	for name in "$@"; do echo 1 >"$(cat "$dir/groups")/$name/payload/cgroup.freeze"; done
	for pid in "${pids[@]}"; do
		[ -e "$dir/$1.disk" ] || break
		# EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH discards what has not been written to the device.
		perl -e 'open(my $disk, "<", shift) or die $!; ioctl($disk, 0x8004587d, my $how = pack("L", 2)) or die $!' \
			"/proc/$pid/root"/var/lib/muster
	done
	kill -KILL "${pids[@]}"
	for name in "$@"; do echo 0 2>/dev/null >"$(cat "$dir/groups")/$name/payload/cgroup.freeze" || true; done
	for pid in "${pids[@]}"; do timeout 120 tail --sleep-interval=0.1 --pid="$pid" --follow /dev/null; done
}

destroy() {
	local pid
	pid=$(first "$1")
	kill -KILL "$pid"
	timeout 120 tail --sleep-interval=0.1 --pid="$pid" --follow /dev/null
	rm -rf "$dir/layers/$1/new"
}

clear() {
	local groups
	groups=$(cat "$dir/groups" 2>/dev/null) || return 0
	for _ in $(seq 50); do
		find "$groups" -depth -type d -exec rmdir {} + 2>/dev/null && return 0
		sleep 0.1 # Processes in the cgroups are still exiting.
	done
}

shift 2
"$verb" "$@"
