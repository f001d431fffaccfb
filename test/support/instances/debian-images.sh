#!/bin/bash
# Builds full Debian images as the OCI layout DIR/layout. They share their first layer, and start like Docker's official
# images of those programs. Usage: debian-images.sh DIR TAG…, with the tags nginx, postgres, python, mariadb, gitea,
# wordpress and redmine
set -euo pipefail
version=$(cksum <"$0")
mkdir -p "$1" && cd "$1"
shift
tags=" $* "
exec 9>lock && flock 9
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
	[[ $tags = *" $tag "* ]] || return 0
	umoci unpack --image layout:base bundle
	printf '#!/bin/sh\nexit 101\n' | install -m 755 /dev/stdin bundle/rootfs/usr/sbin/policy-rc.d
	cp /etc/hosts /etc/resolv.conf bundle/rootfs/etc/
	DEBIAN_FRONTEND=noninteractive chroot bundle/rootfs sh -ec "apt-get update -qq
		apt-get install -y -qq --no-install-recommends $packages; apt-get clean; rm -r /var/lib/apt/lists/*" </dev/null >apt.log 2>&1
	[ "$tag" != gitea ] || cp /opt/muster-tests/gitea/bin/gitea bundle/rootfs/usr/bin/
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

build mariadb mariadb-server --config.entrypoint /entrypoint --config.cmd mariadbd --config.volume /var/lib/mysql <<'END'
rm -r /var/lib/mysql
install -d -o mysql -g mysql /var/lib/mysql
install -d -o mysql -g mysql -m 1777 /run/mysqld
sed -i '/^bind-address/d' /etc/mysql/mariadb.conf.d/50-server.cnf
printf '[mariadbd]\nhost-cache-size=0\nskip-name-resolve\n' >/etc/mysql/mariadb.conf.d/05-skipcache.cnf
install -m 755 /dev/null /entrypoint && cat >/entrypoint <<'SCRIPT'
#!/bin/bash -e
if [ "$(id -u)" = 0 ]; then
	chown -R mysql: /var/lib/mysql
	exec setpriv --reuid mysql --regid mysql --init-groups "$0" "$@"
fi
if [ ! -d /var/lib/mysql/mysql ]; then
	: "${MARIADB_ROOT_PASSWORD:?}"
	mariadb-install-db --datadir=/var/lib/mysql --auth-root-authentication-method=normal --skip-test-db
	"$@" --skip-networking &
	until mariadb-admin --user=root --silent ping; do kill -0 $! && sleep 0.2 || exit 1; done
	mariadb --user=root <<SQL
CREATE DATABASE $MARIADB_DATABASE;
GRANT ALL ON $MARIADB_DATABASE.* TO '$MARIADB_USER'@'%' IDENTIFIED BY '$MARIADB_PASSWORD';
DELETE FROM mysql.global_priv WHERE user = 'root' AND host != 'localhost';
SET PASSWORD FOR root@localhost = PASSWORD('$MARIADB_ROOT_PASSWORD');
SHUTDOWN;
SQL
	wait
fi
exec "$@"
SCRIPT
END

# Neither Gitea nor git syncs a pushed object or reference by default.
build gitea git --config.entrypoint /entrypoint --config.user git --config.env GITEA_WORK_DIR=/data --config.volume /data <<'END'
useradd --home-dir /data git
install -d -o git -g git /data /data/custom /data/custom/conf
install -o git -g git /dev/null /data/custom/conf/app.ini && cat >/data/custom/conf/app.ini <<'INI'
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2_v1
[repository]
ENABLE_PUSH_CREATE_USER = true
[git.config]
core.fsync = all
INI
install -m 755 /dev/null /entrypoint && cat >/entrypoint <<'SCRIPT'
#!/bin/sh -e
if [ ! -e /data/ready ]; then
	gitea migrate
	gitea admin user create --username dev --password "$GITEA_PASSWORD" --email dev@example.com --must-change-password=false
	touch /data/ready && sync
fi
exec gitea web
SCRIPT
END

# The extension php-redis, which the official image lacks, lets tests query Redis from the container.
build wordpress "wordpress wordpress-theme-twentytwentythree apache2 libapache2-mod-php php-xml php-redis" \
	--config.entrypoint /entrypoint --config.cmd apache2-foreground --config.stopsignal SIGWINCH \
	--config.workingdir /var/www/html --config.volume /var/www/html <<'END'
cp -rL /usr/share/wordpress /usr/src/wordpress
cp -rL /var/lib/wordpress/wp-content /usr/src/wordpress/
rm -r /usr/src/wordpress/wp-config.php /usr/src/wordpress/.htaccess /var/www/html
install -d -o www-data -g www-data -m 1777 /var/www/html /run/apache2 /run/lock/apache2
ln -sf /dev/stdout /var/log/apache2/access.log
ln -sf /dev/stderr /var/log/apache2/error.log
cat >/usr/src/wordpress/wp-config-docker.php <<'SCRIPT'
<?php
define('DB_HOST', getenv('WORDPRESS_DB_HOST') ?: 'mysql');
define('DB_NAME', getenv('WORDPRESS_DB_NAME') ?: 'wordpress');
define('DB_USER', getenv('WORDPRESS_DB_USER') ?: 'example username');
define('DB_PASSWORD', getenv('WORDPRESS_DB_PASSWORD') ?: 'example password');
define('DB_CHARSET', 'utf8');
$table_prefix = 'wp_';
eval(getenv('WORDPRESS_CONFIG_EXTRA') ?: '');
defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
SCRIPT
install -m 755 /dev/null /usr/local/bin/apache2-foreground && cat >/usr/local/bin/apache2-foreground <<'SCRIPT'
#!/bin/sh -e
. /etc/apache2/envvars
mkdir -p "$APACHE_RUN_DIR" "$APACHE_LOCK_DIR"
rm -f "$APACHE_PID_FILE"
exec apache2 -DFOREGROUND "$@"
SCRIPT
install -m 755 /dev/null /entrypoint && cat >/entrypoint <<'SCRIPT'
#!/bin/bash -e
[ -e index.php ] || tar -c -C /usr/src/wordpress --owner www-data --group www-data . | tar -x --no-overwrite-dir
[ -s wp-config.php ] || cp wp-config-docker.php wp-config.php
exec "$@"
SCRIPT
END

build redmine "redmine redmine-pgsql dbconfig-no-thanks puma" --config.user www-data --config.workingdir /usr/share/redmine \
	--config.volume /var/lib/redmine/default/files --config.env RAILS_ENV=production --config.env RAILS_LOG_TO_STDOUT=1 \
	--config.cmd bundle --config.cmd exec --config.cmd puma --config.cmd --port=3000 <<'END'
cd /usr/share/redmine
echo 'production: { adapter: postgresql, encoding: utf8 }' >/etc/redmine/default/database.yml
echo 'gem "puma"' >Gemfile.local
bundle install --local --quiet
END
echo "$version" >version
