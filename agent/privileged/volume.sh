#!/bin/bash
# Manages VM disks as logical volumes, as root; see lvm-volumes.ts. All sizes are in MiB.
# Usage: volume.sh NODES GROUP COMMAND
#
# - room: prints the total capacity for muster's volumes.
# - list PREFIX: prints the name and usable size of each matching volume.
# - make NAME SIZE USER UNIT: prints its progress. At SIZE, USER can open NODES/NAME, also in UNIT.
# - remove NAME
# - fill|dump NAME FROM FILE UID GID COPIER...: copies from or to that user's file; see copy-volume.ts.
#
# Volumes without the tag `muster` are ignored. A second tag records how far a volume was zeroed; nothing beyond that
# is exposed. Long operations work for a few seconds and must be called again.
set -euo pipefail
nodes=$1 group=$2 verb=$3 name=${4-}
volume=$group/muster.$name
STEP=256 TURN_S=10
RULES=/run/udev/rules.d/57-muster-volumes.rules

fail() {
	echo "$1" >&2
	exit 1
}

# Prints one line per volume: name, bytes, tags, device.
all() { lvm lvs --noheadings --units b --nosuffix -o lv_name,lv_size,lv_tags,lv_path --select 'lv_tags = {muster}' -- "$group"; }

zeroedIn() { [[ ,$1, =~ ,muster\.zeroed=([0-9]+), ]] && echo "${BASH_REMATCH[1]}"; }

# Looks up the LVM volume and sets `size`, `zeroed` and `device`. Returns false if it does not exist.
look() {
	local lines one bytes tags
	lines=$(all) || exit
	while read -r one bytes tags device; do
		[ "$one" = "muster.$name" ] || continue
		size=$((bytes >> 20)) zeroed=$(zeroedIn "$tags") || fail "$volume has lost its tag muster.zeroed"
		return 0
	done <<<"$lines"
	return 1
}

numbersOf() { stat --dereference --format='0x%t 0x%T' -- "$1" 2>/dev/null; }

# Stops udev from scanning guest data and exposing its file systems and arrays to the host by label.
shield() {
	[[ $nodes == /dev/* && -d /run/udev && ! -e $RULES ]] || return 0
	mkdir -p "${RULES%/*}"
	echo 'ENV{DM_LV_NAME}=="muster.*", ENV{DM_UDEV_DISABLE_DISK_RULES_FLAG}="1", ENV{DM_UDEV_DISABLE_OTHER_RULES_FLAG}="1", OPTIONS:="nowatch"' >$RULES
	udevadm control --reload || true
}

# Activates and locks the volume, since a request from a crashed agent may still be running.
hold() {
	look || fail "volume $volume does not exist"
	if [ ! -e "$device" ]; then
		shield
		lvm lvchange --activate y --ignoreactivationskip -- "$volume" >&2
	fi
	exec 9<"$device"
	flock 9
	look
}

zero() {
	local at=$zeroed length
	while ((at < size)); do
		length=$((size - at < STEP ? size - at : STEP))
		blkdiscard --force --zeroout --offset $((at << 20)) --length $((length << 20)) "$device" 2>/dev/null || fail "$volume cannot be zeroed"
		at=$((at + length))
		((SECONDS < TURN_S)) || break
	done
	((at > zeroed)) || return 0
	sync "$device"
	lvm lvchange --deltag "muster.zeroed=$zeroed" --addtag "muster.zeroed=$at" -- "$volume" >&2
	zeroed=$at
}

# Creates a separate device node for the volume, because udev resets the ownership of its own.
offer() {
	local node=$nodes/$name
	(umask 066 && mkdir -p "$nodes")
	if [ "$(numbersOf "$node")" != "$(numbersOf "$device")" ]; then
		rm -f "$node"
		# shellcheck disable=SC2046
		mknod --mode=600 "$node" b $(printf '%d ' $(numbersOf "$device"))
	fi
	[ "$2" != - ] || return 0
	chown "$1:$1" "$node"
	if systemctl is-active --quiet "$2"; then systemctl set-property --runtime "$2" "DeviceAllow=$node rw"; fi
}

case $verb in
room)
	[ "$(lvm lvmconfig --typeconfig full devices/scan_lvs)" = scan_lvs=0 ] ||
		fail "LVM could mistake guest data for this host's volumes; set scan_lvs = 0 in /etc/lvm/lvm.conf"
	output=$(lvm vgs --noheadings --units b --nosuffix -o vg_free,vg_extent_size -- "$group")
	read -r room extent <<<"$output"
	(((4 << 20) % extent == 0)) || fail "the extent size of volume group $group must divide 4 MiB; run \`vgchange --physicalextentsize 4m $group\`"
	[[ $(lvm version 2>/dev/null) == *"Driver version"* ]] || fail "this host's kernel has no device-mapper, which volumes need"
	lines=$(all)
	while read -r _ bytes _; do room=$((room + ${bytes:-0})); done <<<"$lines"
	echo $((room >> 20))
	;;
list)
	lines=$(all)
	while read -r one bytes tags device; do
		[[ $one == "muster.$name"* ]] || continue
		one=${one#muster.} usable=$((bytes >> 20))
		[ "$(zeroedIn "$tags")" = $usable ] && [ -e "$device" ] && [ "$(numbersOf "$nodes/$one")" = "$(numbersOf "$device")" ] || usable=0
		echo "$one $usable"
	done <<<"$lines"
	;;
make)
	if ! look; then
		shield
		lvm lvcreate --yes --zero n --wipesignatures n --setactivationskip y --ignoreactivationskip \
			--addtag muster --addtag muster.zeroed=0 --size "$5m" --name "muster.$name" -- "$group" >&2
	fi
	hold
	if ((size < $5)); then
		lvm lvextend --size "$5m" -- "$volume" >&2
		look
	fi
	zero
	if ((zeroed < size)); then
		echo $((zeroed < $5 ? zeroed : $5 - 1))
	else
		offer "$6" "$7"
		echo "$5"
	fi
	;;
remove)
	# LVM refuses to remove a volume that is open.
	if look; then lvm lvremove --yes -- "$volume" >&2; fi
	rm -f "$nodes/$name"
	;;
fill | dump)
	hold
	as=()
	# Root opens only the volume. The file named by the caller is opened as the given user.
	[ "$7" = "$EUID" ] || as=(setpriv --reuid="$7" --regid="$8" --clear-groups --no-new-privs)
	if [ "$verb" = fill ]; then exec 3<>"$device"; else exec 3<"$device"; fi
	"${as[@]}" "${@:9}" "$verb" "$6" "$zeroed" "$5" $TURN_S 9<&-
	;;
esac
