#!/bin/bash
# Builds a package from the programs and libraries of an installed one, as a stand-in for a security update, and makes it
# the only package that apt knows. Arguments: the package, and optionally a suffix for its version.
set -euo pipefail

package=$1 root=$(mktemp -d)
mkdir -p /srv/updates "$root/DEBIAN"
chmod 755 "$root"
dpkg --listfiles "$package" | grep -E '^/(usr|lib|lib64|bin|sbin)(/|$)' | while read -r path; do
	# A directory such as /lib may be a link on the host, but not in a package.
	if [ -d "$path" ] && { [ ! -L "$path" ] || [ "${path%/*}" = "" ]; }; then
		mkdir -p "$root$path"
	elif [ -e "$path" ] || [ -L "$path" ]; then
		cp --archive "$path" "$root$path"
	fi
done
dpkg-query --show --showformat="Package: $package
Version: \${Version}${2:-}
Architecture: \${Architecture}
Multi-Arch: \${Multi-Arch}
Provides: \${Provides}
Replaces: \${Replaces}
Maintainer: nobody
Description: update
" "$package" | grep -v ': $' >"$root/DEBIAN/control"

cd /srv/updates
dpkg-deb -Znone --build "$root" "$package.deb" >/dev/null
{
	cat "$root/DEBIAN/control"
	echo "Filename: ./$package.deb"
	echo "Size: $(stat --format=%s "$package.deb")"
	echo "SHA256: $(sha256sum <"$package.deb" | cut -d ' ' -f 1)"
} >Packages
rm -rf "$root" /etc/apt/sources.list.d/*
echo 'deb [trusted=yes] file:/srv/updates ./' >/etc/apt/sources.list
