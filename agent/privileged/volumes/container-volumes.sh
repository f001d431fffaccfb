# shellcheck shell=bash
# Prepares the directories that a container gets from its volumes. container.sh sources this, and provides $first and
# `readOwner`. A volume is the directory `data` of its file system, because programs such as initdb refuse one with
# lost+found in it. Other containers may be using it, so no path inside it is ever followed as root.
# shellcheck disable=SC2154

# Runs a command in a directory, whose path is resolved within ROOT. Arguments: ROOT, path, `create` or -, command.
# Exits with 3 if there is no such directory.
inDirectory() {
	perl -e 'my ($root, $path, $creates, @command) = @ARGV;
		opendir(my $host, "/") or die "$!\n";
		chroot $root and chdir "/" or die "$root: $!\n";
		for my $name (grep { length } split "/", $path) {
			my @owner = (stat ".")[4, 5];
			my $isNew = $creates ne "-" && mkdir $name;
			chdir $name or exit 3;
			chown @owner, "." if $isNew;
		}
		opendir(my $found, ".") or die "$!\n";
		chdir $host and chroot "." and chdir $found or die "$!\n";
		exec @command' "$@"
}

isEmpty() { [ -z "$(find "$1" -mindepth 1 -maxdepth 1 -print -quit)" ]; }

# As under Docker, an empty volume gets the files and the owner that the image has at its path. They are collected
# beside it first, so that a start after a crash completes the copy. Arguments: mount point, path in the container.
fillVolume() {
	local data=$1/data complete=$1/image-files partial=$1/image-files.new code=0
	if [ ! -e "$complete" ] && { [ ! -e "$data" ] || { isEmpty "$data" && [ -n "$2" ]; }; }; then
		rm -rf "$partial"
		mkdir "$partial"
		[ -z "$2" ] || inDirectory disk0 "$2" - cp --archive --one-file-system . "$partial" || code=$?
		((code == 0 || code == 3)) || return 125
		if [ -e "$data" ] && [ "$(stat --format=%u "$data")" != "$first" ] && isEmpty "$partial"; then
			rmdir "$partial"
			return
		fi
		readOwner "$2"
		# A program that is not root could not write to root's directory.
		[ "$uid" != "$first" ] || [ "${MUSTER_USER%:*}" = 0 ] || uid=$((first + ${MUSTER_USER%:*})) gid=$((first + ${MUSTER_USER#*:}))
		chown "$uid:$gid" "$partial"
		chmod "$mode" "$partial"
		sync --file-system "$partial"
		mv "$partial" "$complete"
		sync "$1"
	fi
	if [ ! -e "$data" ]; then
		mv "$complete" "$data"
	elif [ -e "$complete" ]; then
		chown --reference="$complete" "$data"
		chmod --reference="$complete" "$data"
		find "$complete" -mindepth 1 -maxdepth 1 -exec sh -c 'mv --no-clobber --no-target-directory "$1" "$0/${1##*/}" || true' "$data" {} \;
		rm -rf "$complete"
	fi
}

# Makes /run/volumeN the directory to mount. Arguments: N, mount point, path in the container, subdirectory.
prepareVolume() {
	local entry
	# A disk may have been imported, and a link would lead to the host's files.
	for entry in "$2/data" "$2/image-files"; do
		if [ -L "$entry" ] || { [ -e "$entry" ] && [ ! -d "$entry" ]; }; then
			echo "muster: the disk of $3 holds no volume" >&2
			return 125
		fi
	done
	# A subdirectory is not what the image has at that path, and a tool container must leave an empty volume's mode alone.
	exec 9<"$2"
	flock 9
	fillVolume "$2" "$([ "$4" != . ] || [ "$MUSTER_ROOT" = tools ] || printf %s "$3")"
	exec 9<&-
	mkdir "/run/volume$1"
	inDirectory "$2/data" "$4" create mount --no-canonicalize --bind . "/run/volume$1" || {
		echo "muster: $4 is not a directory in the volume of $3" >&2
		return 125
	}
}
