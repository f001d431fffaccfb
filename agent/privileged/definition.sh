#!/bin/bash
# Runs the scripts of a Ganeti OS definition, as root; see os-definitions.ts.
#
#   definition.sh run SCRATCH SECONDS DIRECTORY SCRIPTS UID GID [MIB DISK]...
#   definition.sh tidy SCRATCH
#
# SCRIPTS is verify, create, or both separated by a comma. Prints their output, then the result as the last line.
# Closing stdin stops them.
#
# Scripts never get the real disks: they run programs they have installed there, which anyone who can write a disk
# could replace. They get empty files in SCRATCH, which are then copied as the disks' owner.
set -uo pipefail
verb=$1 scratch=$2
shift 2

# Lists the loop devices backed by scratch files. Mounts have already vanished with their namespace.
loops() { grep -lsF "/${scratch##*/}/" /sys/block/loop*/loop/backing_file | cut -d / -f 4; }

# Releases a block device, after the devices that kpartx or losetup stacked on it.
release() {
	local above
	for above in "/sys/class/block/$1"/holders/* "/sys/class/block/$1/$1"p*/holders/*; do
		[ ! -e "$above" ] || release "${above##*/}"
	done
	for above in $(grep -lsxE "/dev/$1(p[0-9]+)?" /sys/block/loop*/loop/backing_file | cut -d / -f 4); do release "$above"; done
	case $1 in
	dm-*) dmsetup remove --retry "$(cat "/sys/block/$1/dm/name")" ;;
	# Skip an autoclear loop device, which another process may reuse at any moment.
	loop*) if grep -qsx 0 "/sys/block/$1/loop/autoclear"; then losetup --detach "/dev/$1"; fi ;;
	esac
}

releaseAll() {
	local loop
	for _ in {1..100}; do
		[ -n "$(loops)" ] || return 0
		for loop in $(loops); do release "$loop" 2>/dev/null; done
		sleep 0.2
	done
	return 1
}

tidy() {
	releaseAll
	rm -rf --one-file-system "$scratch"
}

case $verb in
tidy)
	tidy
	exit
	;;
watch)
	# Runs as PID 1 of the new namespaces, so its exit kills all other processes in them.
	trap 'exit 125' HUP INT TERM
	exec 3<&0 </dev/null
	{
		read -rt "$1" _ <&3
		kill -TERM 1
	} &
	"$BASH" "$0" "$2" "$scratch" "${@:3}" 3<&- &
	wait $!
	exit
	;;
script)
	mount --bind "$scratch/tmp" /tmp && cd "$1" || exit
	exported='OS_.*|OSP_.*|DEBUG_LEVEL|PATH' arguments=(parameters) others=(-u _)
	[ "$2" = verify ] || exported+='|INSTANCE_.*|DISK_.*|NIC_.*|HYPERVISOR' arguments=()
	# Filter variables by name only: arguments are visible to all users, and values may be secret.
	for name in $(compgen -e | grep -vxE "$exported"); do others+=(-u "$name"); done
	exec env "${others[@]}" "$1/$2" "${arguments[@]}"
	;;
copy)
	as=(setpriv --reuid="$1" --regid="$2" --init-groups --no-new-privs)
	"${as[@]}" cp --sparse=always -T -- /dev/stdin "$4" <"$3" || exit
	# Unlike cmp, qemu-img skips the holes, which take seconds per GiB to read.
	exec "${as[@]}" qemu-img compare -f raw -F raw -- /dev/stdin "$4" <"$3"
	;;
esac

# A unit that is restarted through systemd has lost its variables, and the scripts must not run without them.
[ -n "${OS_API_VERSION-}" ] || exit 125
echo begun >&2
exec 2>&1
limit=$1 directory=$2 scripts=$3 uid=$4 gid=$5
shift 5
disks=("$@")
asked=
trap asked=yes HUP INT TERM PIPE
umask 022

end() {
	tidy
	printf '\n{"%s":"%s"}\n' "$1" "$2"
	exit 0
}

# Runs one OS installation step in new namespaces. Arguments: the step's name, and what to run.
step() {
	local code=125 left=$((limit - SECONDS))
	if [ -z "$asked" ] && [ $left -gt 0 ]; then
		# Send the script's output through a pipe, because a socket cannot be opened as /dev/stderr.
		unshare --mount --pid --fork --kill-child --mount-proc "$BASH" "$0" watch "$scratch" $left "${@:2}" 2>&1 | cat
		code=${PIPESTATUS[0]}
	fi
	[ "$code" != 0 ] || return 0
	[ $SECONDS -lt "$limit" ] || end error "$1 did not finish within $limit s"
	end error "$1 exited with code $code"
}

mkdir -m 700 "$scratch" || exit
mkdir -m 1777 "$scratch/tmp"
for ((n = 0; n < $# / 2; n++)); do truncate --size="${disks[2 * n]}M" "$scratch/disk$n" || end error "disk $n cannot be created"; done
for script in ${scripts//,/ }; do step "$script" script "$directory" "$script"; done
releaseAll || end error "a disk is still in use"
for ((n = 0; n < $# / 2; n++)); do
	made=$scratch/disk$n
	# An OS definition's script may have replaced the disk file.
	[ "$(stat --format=%s "$made")" -le $((disks[2 * n] << 20)) ] || end error "disk $n is too small"
	truncate --size="${disks[2 * n]}M" "$made" && chmod 644 "$made"
	step "copying disk $n" copy "$uid" "$gid" "$made" "${disks[2 * n + 1]}"
done
end ended well
