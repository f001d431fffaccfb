#!/bin/bash
# Runs a container, as root. See container-config.ts.
# Arguments: start deadline (whole seconds since boot, or - for none), runtime, required owner of the disks (- for
# any), disks.
# MUSTER_CONTAINER holds config.json; MUSTER_HOSTS, MUSTER_HOSTNAME and MUSTER_RESOLVER hold the files for /etc.
# MUSTER_IDS holds the first ID used on the disks and the number of IDs. Each MUSTER_SECRET_NAME holds a file for
# /run/secrets, in base64. MUSTER_STOP_SIGNAL names the signal that stops the container's program.
# MUSTER_ROOT is the container's `root`, and MUSTER_IMAGE its image directory; see agent/ports/privileged.ts.
# Each MUSTER_FILE_N holds a file in base64. MUSTER_VOLUMES has four lines per volume: its mount point here, the name
# of its device or - for a disk, its path in the container, and the subdirectory to mount there. MUSTER_SCRIPTS is the
# directory of the scripts for those. MUSTER_USER holds the program's UID and GID. With MUSTER_NETWORK, see container-network.sh.
set -uo pipefail
childrenOf() { for pid; do cat /proc/"$pid"/task/*/children 2>/dev/null; done; }

if [ $$ != 1 ]; then
	asked=
	trap asked=yes HUP INT TERM
	# Re-run this script as PID 1 of new namespaces, so that any exit removes its processes, mounts and loop devices.
	setsid unshare --mount --pid --fork --kill-child --mount-proc "$BASH" "$0" "$@" &
	isolated=$!
	[ -n "$asked" ] || wait $isolated
	code=$?
	[ -n "$asked" ] || exit $code
	trap '' HUP INT TERM
	# Send one signal to the container's program. If it has not started yet, killing it is safe.
	init=
	# shellcheck disable=SC2046 # lists of process IDs
	for one in $(childrenOf $(childrenOf $(childrenOf $isolated))); do
		if grep -qszx /dev/init "/proc/$one/cmdline" && [ -n "$(childrenOf "$one")" ]; then init=$one; fi
	done
	if [ -n "$init" ]; then kill "-$MUSTER_STOP_SIGNAL" "$init" || kill -TERM "$init"; else kill -KILL $isolated; fi
	wait $isolated
	exit
fi

set -e
read -r now _ </proc/uptime
[ "$1" = - ] || [ "${now%%.*}" -lt "$1" ] || exit 125
runtime=$2 owner=$3
shift 3
umask 022
resolver=$(cat /etc/resolv.conf 2>/dev/null || true)
[ -z "$MUSTER_RESOLVER" ] || resolver=$(printf '%s\n' "$MUSTER_RESOLVER" && sed -nE '/^(search|domain)\s/p' <<<"$resolver")
upstream=$(cat /run/systemd/resolve/resolv.conf 2>/dev/null || true)
mount -t tmpfs -o mode=755 bundle /run
cd /run
printf '%s\n' "$MUSTER_HOSTNAME" >hostname
config=$MUSTER_CONTAINER
unset MUSTER_CONTAINER
mkdir secrets
for name in "${!MUSTER_SECRET_@}"; do
	printf %s "${!name}" | base64 --decode >"secrets/${name#MUSTER_SECRET_}"
	unset "$name"
done

# Arguments: file, its required owner, mount point, -r or -w, further options.
mountFile() {
	# Pin the file with a bind mount, so that it cannot be swapped after its type and owner are checked.
	# The agent finds the loop device by this name.
	local held
	held=/run/held-${1##*/}@$(stat --format=%i "$1")
	: >"$held"
	mount --bind "$1" "$held"
	if [ ! -f "$held" ] || { [ "$2" != - ] && [ "$(stat --format=%u "$held")" != "$2" ]; }; then
		echo "$1 is not a disk of this container" >&2
		exit 125
	fi
	mkdir -p "$3"
	mount "$4" -t ext4 -o "loop,nodev$5" "$held" "$3"
	mounts+=("/run/$3")
}

# An overlay's directories are on disks that the agent can write, so no link may lead out of them.
layer=
[ "$MUSTER_ROOT" != overlay ] || layer=,nosymfollow
place=0 mounts=()
for disk; do
	mountFile "$disk" "$owner" "disk$place" -w ",discard,errors=remount-ro$([ $place != 0 ] || echo "$layer")"
	place=$((place + 1))
done
volumes=()
if [ -n "$MUSTER_VOLUMES" ]; then
	mapfile -t volumes <<<"$MUSTER_VOLUMES"
	# shellcheck source=volumes/volume-device.sh
	. "$MUSTER_SCRIPTS/volume-device.sh"
	# shellcheck source=volumes/container-volumes.sh
	. "$MUSTER_SCRIPTS/container-volumes.sh"
fi
for ((at = 0; at < ${#volumes[@]}; at += 4)); do
	[ "${volumes[at + 1]}" != - ] || continue
	mountVolume "${volumes[at + 1]}" "/run/${volumes[at]}"
	mounts+=("/run/${volumes[at]}")
done
mkdir input image
if [ -n "$MUSTER_IMAGE" ]; then
	mount --bind "$MUSTER_IMAGE" input
	# mount(8) reuses the file's loop device, so all containers of an image share its page cache.
	[ ! -e input/image.ext4 ] || mountFile input/image.ext4 "$(stat --format=%u input)" image -r "$layer"
fi

# No other container has the loop device of this root disk while it is mounted, so the device's number selects a free range of ids.
# The ranges lie just below the stored one, among those that systemd's docs/UIDS-GIDS reserves for containers.
RANGES=4095
read -r stored count <<<"$MUSTER_IDS"
device=$(findmnt --noheadings --output SOURCE --mountpoint /run/disk0)
range=$((${device#/dev/loop} + 1))
first=$((stored - range * count)) mapped=0
if ((range > RANGES)); then mapped=3; else perl "${0%/*}/idmap.pl" "$stored" "$first" "$count" "${mounts[@]}" || mapped=$?; fi
case $mapped in
0) config=${config//\"hostID\":$stored/\"hostID\":$first} ;;
3 | 127) echo "muster: this container shares its user ids with others: a range of its own needs Linux 5.12 and perl" >&2 ;;
*) exit 125 ;;
esac

printf '%s\n' "$MUSTER_HOSTS" >hosts
if [ -n "$MUSTER_NETWORK" ]; then
	# shellcheck source=container-network.sh
	. "${0%/*}/container-network.sh"
	prepareNetwork
fi
printf '%s\n' "$resolver" >resolv.conf

if [ "$MUSTER_ROOT" = overlay ]; then
	mkdir -p disk0/work
	if [ ! -e disk0/changes ]; then
		mkdir -p disk0/new
		chown --reference=image/tree disk0/new
		chmod --reference=image/tree disk0/new
		mv disk0/new disk0/changes
	fi
	# As on a disk, directories can be renamed, and all files have one device number.
	mount -t overlay -o nodev,redirect_dir=on,xino=on,index=off,metacopy=off \
		-o lowerdir=image/tree,upperdir=disk0/changes,workdir=disk0/work root disk0
fi

((mapped == 0)) || first=$stored

# Sets $uid and $gid, as the host sees them, and $mode to those of a directory in the container. The default is root's.
readOwner() {
	read -r uid gid mode < <(perl -e 'chroot shift and chdir "/" or exit; my @is = stat shift;
		printf "%d %d %o\n", @is[4, 5], $is[2] & 07777 | 0700 if -d _' disk0 "$1") || uid=0 gid=0 mode=755
	((uid >= first && uid < first + count && gid >= first && gid < first + count)) || uid=$first gid=$first
}

readOwner /run
printf -v options '"uid=%d","gid=%d","mode=%s","tmpcopyup"' $((uid - first)) $((gid - first)) "$mode"
printf '%s\n' "${config/\"mode=755\",\"tmpcopyup\"/$options}" >config.json

mkdir files
for name in "${!MUSTER_FILE_@}"; do
	file=files/${name#MUSTER_FILE_}
	printf %s "${!name}" | base64 --decode >"$file"
	unset "$name"
	chown "$first:$first" "$file"
	if printf '#!' | cmp --silent --bytes=2 - "$file"; then chmod 555 "$file"; else chmod 444 "$file"; fi
done

for ((at = 0; at < ${#volumes[@]}; at += 4)); do
	prepareVolume $((at / 4)) "/run/${volumes[at]}" "${volumes[at + 2]}" "${volumes[at + 3]}"
done

# Make cgroups read-only, so that the container stays in the ones used to limit and kill it.
findmnt --noheadings --list --output TARGET --types cgroup,cgroup2 | while read -r groups; do mount -o remount,bind,ro "$groups"; done
case $runtime in
runc) run=(runc --root /run/state --rootless=true) ;;
crun) run=(crun --root /run/state --cgroup-manager=disabled) ;;
esac
perl "${0%/*}/exec.pl" "${1%/*}" "${run[@]}" &
[ -z "$MUSTER_NETWORK" ] || connectWhenCreated
# Many images log to /dev/stdout. They can open a pipe with this mode, but not the journal's socket.
{ chmod 666 /proc/self/fd/1 && exec "${run[@]}" run --no-new-keyring guest; } 2>&1 | cat
