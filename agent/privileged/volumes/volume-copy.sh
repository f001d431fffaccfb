#!/bin/bash
# Serves this host's copy of a containers' volume, as root, until it gets SIGTERM or a part of it fails.
# Arguments: role, name, required owner of the file (- for any), UID:GID of the daemons, control directory, file, and
# for a replica its address and port. Once it serves, it prints a line and notifies systemd.
#
# - plain: the file as a loop device.
# - replicated: loop device - nbdfuse - nbdkit - qemu-storage-daemon, which storage-daemon.sh runs. nbdkit repeats every
#   request that fails, so the file system only waits while the replica is unreachable or the daemon is replaced.
# - replica: serve-replica.pl.
#
# In each role, CONTROL/signals is a FIFO that has a reader for as long as the copy is served.
set -uo pipefail
role=$1 name=$2 owner=$3 ids=$4 control=$5 file=$6 here=${0%/*}
# Larger than any volume, so that the device need not change when the file grows.
DEVICE_SIZE=16T

# A container must not go on reading a file system that another host may be changing.
killUsers() {
	local command number
	read -r number <"/sys/block/$1/dev" || return
	grep -lsz '/container\.sh$' /proc/[0-9]*/cmdline | while read -r command; do
		if grep -qs "^[0-9]* [0-9]* $number " "${command%/*}/mountinfo"; then kill -KILL "${command//[!0-9]/}"; fi
	done 2>/dev/null
}

# Its next user would inherit the limit on discards. LOOP_CTL_REMOVE fails while the device is in use.
removeDevice() {
	perl -e 'open(my $control, "<", "/dev/loop-control") or exit;
		for (1 .. 100) { exit if ioctl($control, 0x4C81, 0 + $ARGV[0]) or !$!{EBUSY}; select(undef, undef, undef, 0.05) }' "${1#loop}"
}

if [ $$ != 1 ]; then
	prctl=157
	[ "$(uname -m)" = x86_64 ] || prctl=167
	# PR_SET_IO_FLUSHER: a process below a file system must never wait for that file system's dirty pages.
	# As PID 1 of new namespaces, this script takes all daemons and mounts with it.
	exec 3< <(exec setpriv --pdeathsig KILL perl -e 'syscall(0 + shift, 57, 1, 0, 0, 0); exec @ARGV' $prctl \
		unshare --mount --pid --ipc --fork --kill-child --mount-proc "$BASH" "$0" "$@")
	isolated=$! code=1
	trap 'code=0; kill -KILL $isolated' HUP INT TERM
	read -r -u 3 device || exit 1
	(echo ready) 2>/dev/null
	[ -z "${NOTIFY_SOCKET-}" ] || systemd-notify --ready
	# The device keeps its number until its users are found.
	[ -z "$device" ] || exec 4<"/dev/$device"
	wait $isolated
	trap '' HUP INT TERM
	[ -z "$device" ] || killUsers "$device"
	exec 4<&-
	read -r -t 5 -u 3 _ # The pipe ends with the last process.
	[ "$role" != replicated ] || removeDevice "$device"
	exit $code
fi

set -e
exec 5>&1 1>&2
# The arguments may be below /run.
exec 6<"$control/." 7<"${file%/*}/."
mount -t tmpfs -o mode=755 volume /run
cd /run
mkdir control
: >data
mount --no-canonicalize --bind /proc/self/fd/6 control
# The bind mount pins the file, so that it cannot be swapped after its type and owner are checked.
mount --no-canonicalize --bind "/proc/self/fd/7/${file##*/}" data
exec 6<&- 7<&-
# The daemons' user may be unable to read the originals.
install --mode=644 "$here"/{storage-daemon.sh,heartbeat.pl,serve-replica.pl} .
if [ ! -f data ] || { [ "$owner" != - ] && [ "$(stat --format=%u data)" != "$owner" ]; }; then
	echo "$file is not a volume of the agent" >&2
	exit 1
fi

# One writer per file: no other role, and no loop device that has outlived its own.
exec 6<data
flock --wait 5 6 || { echo "the volume's file is in use" && exit 1; }
for attempt in $(seq 100); do
	mapfile -t former < <(losetup --noheadings --output NAME --associated data)
	((${#former[@]} > 0)) || break
	((attempt < 100)) || { echo "the volume is still mounted" && exit 1; }
	losetup --detach "${former[@]}" 2>/dev/null || true
	sleep 0.05
done

unprivileged=(setpriv --reuid="${ids%:*}" --regid="${ids#*:}" --clear-groups --no-new-privs --bounding-set=-all --)
umask 007
"${unprivileged[@]}" sh -c 'rm -f control/signals control/*.sock control/silent && mkfifo control/signals'

# Arguments: pid file, program.
awaitFile() {
	for _ in $(seq 2000); do
		[ ! -s "$1" ] || return 0
		kill -0 $! 2>/dev/null || break
		sleep 0.01
	done
	echo "$2 did not start"
	return 1
}

attach() {
	device=$(losetup --find --show "$@" "/run/volume-$name")
	exec 4<"$device"
	losetup --detach "$device" # This takes effect when the last user closes it.
	device=${device#/dev/}
}

: >"volume-$name"
case $role in
replica)
	"${unprivileged[@]}" perl serve-replica.pl "$7" "$8" >&5 &
	;;
plain)
	mount --bind data "volume-$name"
	attach
	"${unprivileged[@]}" sh -c "exec 3<>control/signals; echo $device; exec sleep infinity >&2" >&5 4<&- &
	;;
replicated)
	install --directory --owner="${ids%:*}" --mode=700 daemons
	"${unprivileged[@]}" "$BASH" storage-daemon.sh &
	awaitFile daemons/store.pid qemu-storage-daemon
	"${unprivileged[@]}" nbdkit --foreground --log=null --pidfile daemons/nbdkit.pid --unix daemons/front.sock \
		--filter=pause --filter=retry --filter=truncate nbd socket=/run/control/store.sock export=volume \
		pause-control=/run/control/pause.sock retries=1000000000 retry-delay=1 retry-exponential=no truncate=$DEVICE_SIZE &
	awaitFile daemons/nbdkit.pid nbdkit
	"${unprivileged[@]}" chmod 770 control/pause.sock # nbdkit sets its own umask.
	nbdfuse --pidfile nbdfuse.pid --connections 1 "volume-$name" --unix daemons/front.sock &
	awaitFile nbdfuse.pid nbdfuse
	stat "volume-$name" >/dev/null # Until then, Linux 6.1 takes its size to be 0.
	attach --direct-io=on
	# The loop device zeroes a range by discarding it, and the quorum drops discards.
	# In a container, sysfs is read-only unless it is mounted for a new network namespace.
	mkdir sys
	unshare --mount --net sh -c "mount -t sysfs sysfs sys || mount --bind /sys sys; echo 0 >sys/block/$device/queue/discard_max_bytes"
	"${unprivileged[@]}" perl heartbeat.pl "$device" 4<&- &
	echo "$device" >&5
	;;
esac
wait -n
