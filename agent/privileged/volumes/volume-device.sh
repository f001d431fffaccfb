# shellcheck shell=bash
# Finds the block device that volume-copy.sh provides for a volume.

# Prints the loop device of the volume with this name. Fails if it has none.
deviceOf() {
	local file backing
	for file in /sys/block/loop*/loop/backing_file; do
		if read -r backing 2>/dev/null <"$file" && [ "$backing" = "/run/volume-$1" ]; then
			file=${file#/sys/block/}
			echo "/dev/${file%%/*}"
			return
		fi
	done
	echo "muster: a volume is no longer available on this host" >&2
	return 125
}

# Arguments: the volume's name, mount point. All mounts of a device share one file system, with its locks and page cache.
mountVolume() {
	local device
	device=$(deviceOf "$1") || return
	mkdir -p "$2"
	# Many programs never sync. With these options, what they add reaches both copies within a second or so, and before
	# the names that refer to it. Unused inode tables stay holes in the volume's file.
	local options=nodev,nodelalloc,commit=1,noinit_itable,errors=remount-ro
	# While the device is open, no other file can get its number.
	# shellcheck disable=SC2094 # the device is only held open
	{ [ "$(deviceOf "$1")" = "$device" ] && mount -t ext4 -o $options "$device" "$2"; } <"$device"
}
