#!/bin/bash
# Bind-mounts directories at STAGE/0, STAGE/1, …, as root in the host's mount namespace: see unit-bind-mount-staging.ts.
# Holds one stage at a time. For each, it reads these NUL-terminated words, and then prints a line:
#
#   STAGE [DEVICE:INODE DIRECTORY]... ""
#
# One more word, or the end of the input, removes the stage.
set -euo pipefail
export LC_ALL=C # Paths are read as bytes.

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

word() { IFS= read -r -d '' "$1"; }

while word stage; do (
	trap release EXIT
	for ((n = 0; ; n++)); do
		word identity
		[ -n "$identity" ] || break
		word directory
		exec 3<"$directory/."
		if [ "$(stat --dereference --format=%d:%i /proc/self/fd/3)" != "$identity" ]; then
			echo "$directory was replaced after it was checked" >&2
			exit 1
		fi
		mkdir "$stage/$n"
		mount --no-canonicalize --rbind --make-rslave /proc/self/fd/3 "$stage/$n"
	done
	echo pinned
	word _ || true
); done
