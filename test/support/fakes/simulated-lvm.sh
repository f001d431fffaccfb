#!/bin/bash
# Simulates lvm, blkdiscard or mknod, depending on the name it is invoked by, for a 64 MiB volume group in the
# directory $GROUP. Each volume is a file, and newly allocated space contains a previous guest's data.
set -eu
cd "$GROUP"
last=${*: -1}
name=${last##*/}
tags=() size=0 selects=
while [ $# -gt 0 ]; do
	case $1 in
	lv[!_]* | vgs | version) verb=$1 ;;
	--addtag) tags+=("$2") ;;
	--deltag) old=$2 ;;
	--size) size=$((${2%m} << 20)) ;;
	--name) name=$2 && shift ;;
	--offset) offset=$2 ;;
	--length) length=$2 ;;
	--select) selects=yes && shift ;;
	--mode=*) node=$2 ;;
	esac
	shift
done
shopt -s nullglob
free() { echo $(((64 << 20) - $(cat /dev/null ./*.data | wc -c))); }
grow() {
	local more=$((size - $(stat --format=%s "$name.data" 2>/dev/null || echo 0)))
	[ "$more" -le "$(free)" ] || { echo "insufficient free space" >&2 && exit 5; }
	yes former | head -c "$more" >>"$name.data"
}
case ${0##*/}:${verb-} in
blkdiscard:) dd if=/dev/zero "of=$last" bs=1M seek=$((offset >> 20)) count=$((length >> 20)) conv=notrunc ;;
mknod:) ln -s "$GROUP/muster.${node##*/}.data" "$node" ;;
lvm:lvmconfig) cat config 2>/dev/null || echo scan_lvs=0 ;;
lvm:version) echo "Driver version: 4" ;;
lvm:vgs) echo "$(free) $((4 << 20))" ;;
lvm:lvs)
	for file in *.data; do
		name=${file%.data}
		[ -z "$selects" ] || grep -qx muster "$name.tags" || continue
		echo "  $name $(stat --format=%s "$file") $(paste -sd, "$name.tags") $GROUP/$file"
	done
	;;
lvm:lvcreate)
	[ ! -e "$name.data" ] || { echo "$name already exists" >&2 && exit 5; }
	grow
	printf '%s\n' "${tags[@]}" >"$name.tags"
	;;
lvm:lvextend) grow ;;
lvm:lvchange) sed -i "s/^$old\$/${tags[0]}/" "$name.tags" ;;
lvm:lvremove) rm "$name.data" "$name.tags" ;;
*) exit 3 ;;
esac
