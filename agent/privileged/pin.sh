#!/bin/bash
# Bind-mounts directories at STAGE/0, STAGE/1, … until its input ends, as root in the host's mount namespace: see unit-bind-mount-staging.ts.
#
#   pin.sh STAGE [DEVICE:INODE DIRECTORY]...
set -euo pipefail
stage=$1
shift

release() {
	set +e
	for pin in "$stage"/[0-9]*; do
		# Unmounting a bind mount with shared propagation would also unmount the file systems below the original.
		mount --make-rslave "$pin" && umount --lazy "$pin"
		rmdir "$pin"
	done
	rm -f "$stage/variables" "$stage"/secret-*
	rmdir "$stage"
} 2>/dev/null
trap release EXIT

for ((n = 0; $# > 0; n++)); do
	exec 3<"$2/."
	if [ "$(stat --dereference --format=%d:%i /proc/self/fd/3)" != "$1" ]; then
		echo "$2 was replaced after it was checked" >&2
		exit 1
	fi
	mkdir "$stage/$n"
	mount --no-canonicalize --rbind --make-rslave /proc/self/fd/3 "$stage/$n"
	shift 2
done
echo pinned
read -r _ || true
