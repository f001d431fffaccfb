#!/bin/bash
# Makes a file system of an archive. It runs under fakeroot, and so needs no rights. Its arguments: the archive, an empty folder, the disk, and the host's first
# number for the users of containers with their count.
set -euo pipefail
archive=$1 tree=$2 disk=$3 first=$4 count=$5
tar --extract --numeric-owner --same-owner --same-permissions --anchored --exclude='./dev/*' --exclude='dev/*' --file "$archive" --directory "$tree"
cd "$tree"
[ ! -e oci-layout ] && [ ! -e manifest.json ] || { echo "it has layers: docker export makes an archive without" >&2 && exit 1; }
find . -printf '%U %G\n' | sort -u | while read -r user group; do
	chown -hR --from="+$user:+$group" "+$((first + (user < count ? user : count - 2))):+$((first + (group < count ? group : count - 2)))" .
done
/sbin/mke2fs -q -F -t ext4 -E "root_owner=$first:$first" -d . "$disk"
