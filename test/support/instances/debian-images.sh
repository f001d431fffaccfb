#!/bin/bash
# Builds full Debian images as the OCI layout DIR/layout, with the tags nginx, postgres and python. They share their
# first layer, and start like Docker's official images of those programs. Usage: debian-images.sh DIR
set -euo pipefail
mkdir -p "$1" && cd "$1"
exec 9>lock && flock 9
version=$(cksum <"$0")
[ "$(cat version 2>/dev/null)" != "$version" ] || exit 0
rm -rf layout bundle version

mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io bookworm base.tar
umoci init --layout layout
umoci new --image layout:base
umoci raw add-layer --image layout:base base.tar
rm base.tar

# Arguments: tag, packages, options of `umoci config`. A script on stdin runs in the image.
build() {
	local tag=$1 packages=$2
	shift 2
	umoci unpack --image layout:base bundle
	printf '#!/bin/sh\nexit 101\n' | install -m 755 /dev/stdin bundle/rootfs/usr/sbin/policy-rc.d
	cp /etc/hosts /etc/resolv.conf bundle/rootfs/etc/
	DEBIAN_FRONTEND=noninteractive chroot bundle/rootfs sh -ec "apt-get update -qq
		apt-get install -y -qq --no-install-recommends $packages; apt-get clean; rm -r /var/lib/apt/lists/*" </dev/null >apt.log 2>&1
	chroot bundle/rootfs sh -e
	umoci repack --image "layout:$tag" bundle
	umoci config --image "layout:$tag" "$@"
	rm -rf bundle
}

build nginx "nginx gettext-base iputils-ping" --config.entrypoint /entrypoint --config.stopsignal SIGQUIT \
	--config.cmd nginx --config.cmd -g --config.cmd 'daemon off;' <<'END'
rm /etc/nginx/sites-enabled/default
ln -sf /dev/stdout /var/log/nginx/access.log
ln -sf /dev/stderr /var/log/nginx/error.log
install -m 755 /dev/null /entrypoint && cat >/entrypoint <<'SCRIPT'
#!/bin/sh -e
for file in /etc/nginx/templates/*.template; do
	[ ! -e "$file" ] || envsubst "$(env | sed 's/=.*//; s/^/$/')" <"$file" >"/etc/nginx/conf.d/$(basename "$file" .template)"
done
exec "$@"
SCRIPT
END

build postgres postgresql-15 --config.entrypoint /entrypoint --config.cmd postgres --config.stopsignal SIGINT \
	--config.volume /var/lib/postgresql/data --config.env PGDATA=/var/lib/postgresql/data \
	--config.env PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin <<'END'
rm -r /var/lib/postgresql/15
install -d -o postgres -g postgres -m 1777 /var/lib/postgresql/data
install -m 755 /dev/null /entrypoint && cat >/entrypoint <<'SCRIPT'
#!/bin/bash -e
if [ "$(id -u)" = 0 ]; then
	chown -R postgres: "$PGDATA" && chmod 700 "$PGDATA"
	exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
	initdb --pwfile=<(echo "$POSTGRES_PASSWORD")
	echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
	echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
fi
exec "$@"
SCRIPT
END

build python "python3 python3-psycopg2 python3-redis" --config.cmd python3 </dev/null
echo "$version" >version
