#!/bin/bash
# Builds a file system from an archive: of a root file system, of an OCI layout, or from `docker save`. Runs under
# fakeroot, so it needs no privileges. For an image with layers, it leaves the files config, passwd and group in the
# working directory.
# Arguments: archive, disk (one of 0 bytes is sized to fit), first host ID for container users, number of IDs, and
# optionally the bytes to which the archive or a layer may expand (0 for any).
set -euo pipefail
archive=$1 disk=$2 first=$3 count=$4
SPARE_MIB=1024
RECORD_BYTES=10240 limit=()
((${5:-0} == 0)) || limit=(--checkpoint=$(($5 / RECORD_BYTES)) --checkpoint-action='exec=echo Not enough space >&2; kill $PPID')

extract() {
	mkdir -m 755 "$2"
	tar --extract "${limit[@]}" --numeric-owner --same-owner --same-permissions --xattrs --xattrs-include=security.capability \
		--anchored --exclude='./dev/*' --exclude='dev/*' --file "$1" --directory "$2"
	# tar creates a file with capabilities by mknod(2), for which fakeroot records no file type. A copy has one again.
	find "$2" ! -type d -printf '%M %p\0' | sed -zn 's/^?[^ ]* //p' | while IFS= read -r -d '' path; do
		cp --preserve=mode,ownership,timestamps,xattr "$path" copy
		mv -T copy "$path"
	done
}

# Merges ./layer into ./tree as overlayfs would (OCI Image Format Specification, "Applying Changesets"). find lists a
# directory before its content, and it replaces anything else at its path, so no path leads through a symbolic link.
applyLayer() {
	local type path name
	find layer -type d -printf 'd %P\0' -o -name '.wh.*' -printf 'w %P\0' -o -printf 'f %P\0' >entries
	while IFS= read -r -d '' path; do
		type=${path%% *} path=tree/${path#? } name=${path##*/}
		if [ "$type" = d ]; then
			if [ -L "$path" ] || [ ! -d "$path" ]; then rm -f "$path"; fi
		elif [ "$name" = .wh..wh..opq ]; then
			[ ! -d "${path%/*}" ] || find "${path%/*}" -mindepth 1 -delete
		elif [ "$type" = w ]; then
			case ${name#.wh.} in '' | . | ..) ;; *) rm -rf "${path%/*}/${name#.wh.}" ;; esac
		elif [ -d "$path" ]; then
			rm -rf "$path"
		fi
	done <entries
	find layer ! -type d -name '.wh.*' -delete
	cp --archive --link --remove-destination layer/. tree
	rm -rf layer
}

extract "$archive" tree
if [ -e tree/oci-layout ] || [ -e tree/manifest.json ]; then
	command -v skopeo >/dev/null || { echo "it has layers, which need \`apt-get install skopeo\` on the host" >&2 && exit 1; }
	ln -s "$archive" archive.link # The name of a source cannot contain a colon.
	if [ -e tree/manifest.json ]; then source=docker-archive:archive.link; else source=oci:tree; fi
	skopeo --insecure-policy --tmpdir . copy --quiet "$source" dir:image
	skopeo inspect --config dir:image >config
	layers=$(skopeo inspect --format '{{range .Layers}}{{.}} {{end}}' dir:image)
	rm -rf tree && mkdir tree
	for digest in $layers; do
		extract "image/${digest#*:}" layer
		applyLayer
	done
	for name in passwd group; do
		if [ ! -L tree/etc ] && [ ! -L tree/etc/$name ] && [ -f tree/etc/$name ]; then cat tree/etc/$name; fi >$name
	done
fi

find tree -printf '%U %G\n' | sort -u | while read -r user group; do
	chown -hR --from="+$user:+$group" "+$((first + (user < count ? user : count - 2))):+$((first + (group < count ? group : count - 2)))" tree
done
sizing=()
if [ ! -s "$disk" ]; then
	truncate --size "$(($(du -sm tree | cut -f 1) * 5 / 4 + SPARE_MIB))M" "$disk"
	sizing=(-m 0 -i 8192)
fi
/sbin/mke2fs -q -F -t ext4 "${sizing[@]}" -E "root_owner=$first:$first" -d tree "$disk"
