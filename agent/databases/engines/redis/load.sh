#!/bin/sh
# Loads a dump into a Redis that has no TCP port and saves nothing. Succeeds once all data is loaded.
#
#   load.sh SERVER CLIENT DUMP DATABASES
"$1" --port 0 --unixsocket open.sock --dir . --dbfilename "$3" --databases "$4" --appendonly no --save '' --loglevel warning &
server=$!
trap 'kill -KILL $server 2>/dev/null; wait' EXIT
while :; do
	keys=$("$2" -s open.sock DBSIZE 2>/dev/null)
	# Give up if the database was deleted: the socket is gone too, and the host's other backups are waiting.
	[ -e "$3" ] || { echo "the dump file was removed" >&2 && exit 1; }
	case $keys in [0-9]*) exit 0 ;; esac
	kill -0 $server 2>/dev/null || exit 1
	sleep 0.1
done
