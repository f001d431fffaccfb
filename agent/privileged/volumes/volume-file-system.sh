#!/bin/bash
# Works on the file system of a volume that volume-copy.sh serves, as root and in a mount namespace of its own.
# Usage: volume-file-system.sh NAME UID:GID COMMAND
#
# - measure: prints the block size, and the total and free numbers of blocks and of inodes.
# - grow MIB: prints `mounted` if the kernel cannot grow it while it is in use, and it is.
set -euo pipefail
name=$1 ids=$2
# shellcheck source-path=SCRIPTDIR
. "${0%/*}/volume-device.sh"

mount -t tmpfs -o mode=755 volume /run
mountVolume "$name" /run/files
[ "$3" = grow ] || exec stat --file-system --format='%S %b %a %c %d' /run/files

device=$(findmnt --noheadings --output SOURCE --mountpoint /run/files)
losetup --set-capacity "$device"
# Growing a mounted file system needs CAP_SYS_RESOURCE, which a host in a container lacks.
! resize2fs "$device" "$4M" >/dev/null 2>&1 || exit 0
exec 4<"$device"
umount /run/files
[ ! -e "/proc/fs/ext4/${device#/dev/}" ] || exec echo mounted
# A workload has written what these programs parse. They open the device exclusively, so nothing mounts it meanwhile.
cp --archive "$device" /run/device
chown "$ids" /run/device
unprivileged=(setpriv --reuid="${ids%:*}" --regid="${ids#*:}" --clear-groups --no-new-privs --)
"${unprivileged[@]}" e2fsck -f -p /run/device >/run/log 2>&1 || (($? == 1)) || { cat /run/log >&2 && exit 1; }
"${unprivileged[@]}" resize2fs /run/device "$4M" >/run/log 2>&1 || { cat /run/log >&2 && exit 1; }
