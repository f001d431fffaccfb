#!/bin/bash
# Runs qemu-storage-daemon with the arguments that the agent has written, and replaces it when it exits or when the
# agent sends a line. It cannot be reconfigured instead, because it has no way to drop a connection that hangs.
# The next daemon starts only once the former is gone, so no write of the former can arrive late.
set -u
cd /run/control || exit
exec 3<>signals
while true; do
	mapfile -t arguments <arguments || exit
	qemu-storage-daemon --pidfile /run/daemons/store.pid "${arguments[@]}" 3<&- &
	daemon=$!
	read -r -u 3 _ &
	reader=$!
	wait -n -p ended $daemon $reader
	kill -KILL $daemon $reader 2>/dev/null
	wait 2>/dev/null
	[ "$ended" = $reader ] || sleep 0.2
done
