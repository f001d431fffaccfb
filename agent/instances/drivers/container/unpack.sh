#!/bin/bash
# Builds a file system from an archive. Runs under fakeroot, so it needs no privileges.
# Arguments: archive, empty directory, disk, first host ID for container users, number of IDs.
set -euo pipefail
archive=$1 tree=$2 disk=$3 first=$4 count=$5
tar --extract --numeric-owner --same-owner --same-permissions --anchored --exclude='./dev/*' --exclude='dev/*' --file "$archive" --directory "$tree"
cd "$tree"
[ ! -e oci-layout ] && [ ! -e manifest.json ] || { echo "layered images are not supported; create a flat archive with \`docker export\`" >&2 && exit 1; }
find . -printf '%U %G\n' | sort -u | while read -r user group; do
	chown -hR --from="+$user:+$group" "+$((first + (user < count ? user : count - 2))):+$((first + (group < count ? group : count - 2)))" .
done
/sbin/mke2fs -q -F -t ext4 -E "root_owner=$first:$first" -d . "$disk"
