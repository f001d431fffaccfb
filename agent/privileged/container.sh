#!/bin/bash
# Runs a container, as root. Its arguments: when it must not begin any more (whole seconds since the machine has started; -: never), the runtime, the user who
# has to own the disks (-: any), the disks. MUSTER_CONTAINER is its config.json, MUSTER_HOSTS and MUSTER_RESOLVER are its files in /etc.
# MUSTER_IDS is the first id on its disks and their count. See containers.ts.
set -uo pipefail
childOf() { cat /proc/"$1"/task/*/children 2>/dev/null | cut -d ' ' -f 1; }

if [ $$ != 1 ]; then
	asked=
	trap asked=yes HUP INT TERM
	# The rest is the first process of namespaces of its own: however that ends, its processes, mounts and loop devices go with it.
	setsid unshare --mount --pid --fork --kill-child --mount-proc "$BASH" "$0" "$@" &
	apart=$!
	[ -n "$asked" ] || wait $apart
	code=$?
	[ -n "$asked" ] || exit $code
	trap '' HUP INT TERM
	# Its program is asked once. One that has not begun has nothing to lose.
	init=$(childOf "$(childOf "$(childOf $apart)")")
	if grep -qszx /dev/init "/proc/$init/cmdline" && [ -n "$(childOf "$init")" ]; then kill -TERM "$init"; else kill -KILL $apart; fi
	wait $apart
	exit
fi

set -e
read -r now _ </proc/uptime
[ "$1" = - ] || [ "${now%%.*}" -lt "$1" ] || exit 125
runtime=$2 owner=$3
shift 3
umask 022
resolver=${MUSTER_RESOLVER:-$(cat /etc/resolv.conf 2>/dev/null || true)}
mount -t tmpfs -o mode=755 bundle /run
cd /run
printf '%s\n' "$MUSTER_HOSTS" >hosts
printf '%s\n' "$resolver" >resolv.conf
config=$MUSTER_CONTAINER
unset MUSTER_CONTAINER

place=0
for disk; do
	# Here nobody can put another one in its place once it was looked at.
	held=/run/held-${disk##*/}
	: >"$held"
	mount --bind "$disk" "$held"
	if [ ! -f "$held" ] || { [ "$owner" != - ] && [ "$(stat --format=%u "$held")" != "$owner" ]; }; then
		echo "$disk is no disk of this container" >&2
		exit 125
	fi
	mkdir "disk$place"
	mount -w -t ext4 -o loop,nodev,nosuid,discard,errors=remount-ro "$held" "disk$place"
	place=$((place + 1))
done

# No other container has the loop device of this root disk while it is mounted, so the device's number selects a free range of ids.
# The ranges lie just below the stored one, among those that systemd's docs/UIDS-GIDS reserves for containers.
RANGES=4095
read -r stored count <<<"$MUSTER_IDS"
device=$(findmnt --noheadings --output SOURCE --mountpoint /run/disk0)
range=$((${device#/dev/loop} + 1))
first=$((stored - range * count)) mapped=0
if ((range > RANGES)); then mapped=3; else perl "${0%/*}/idmap.pl" "$stored" "$first" "$count" /run/disk[0-9]* || mapped=$?; fi
case $mapped in
0) config=${config//\"hostID\":$stored/\"hostID\":$first} ;;
3 | 127) echo "muster: this container shares its user ids with others: a range of its own needs Linux 5.12 and perl" >&2 ;;
*) exit 125 ;;
esac
printf '%s\n' "$config" >config.json

# It stays in the control groups that limit and end it: the runtime can make no others.
findmnt --noheadings --list --output TARGET --types cgroup,cgroup2 | while read -r groups; do mount -o remount,bind,ro "$groups"; done
case $runtime in
runc) runc --root /run/state --rootless=true run --no-new-keyring guest ;;
crun) crun --root /run/state --cgroup-manager=disabled run --no-new-keyring guest ;;
esac
