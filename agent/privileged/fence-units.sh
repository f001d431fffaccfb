#!/bin/bash
# Kills instances that run as systemd units when their leases expire, even if the agent is dead. The argument is the
# directory of the agent's `leases` file, which has one line per instance: the expiry in milliseconds since boot, and
# the UUID.
set -u
exec 3<> <(:) # An empty pipe: a timed read from it acts as a sleep.
units=/sys/fs/cgroup/system.slice/muster-instance-
idle=0
while [ "$idle" -lt 60 ]; do # Exit when idle; the next instance start launches this script again.
	read -r now _ </proc/uptime
	now=$((10#${now/./} * 10)) rest=1000
	while read -r until uuid; do
		[[ $until =~ ^[0-9]+$ && $uuid =~ ^[0-9A-Za-z_-]+$ && -d $units$uuid.service ]] || continue
		left=$((10#$until - now))
		if [ "$left" -gt 0 ]; then
			[ "$left" -lt "$rest" ] && rest=$left
			continue
		fi
		rest=50
		echo 1 2>/dev/null >"$units$uuid.service/cgroup.kill" || systemctl kill --signal=KILL "muster-instance-$uuid.service"
	done 2>/dev/null <"$1/leases"
	if compgen -G "$units*" >/dev/null; then idle=0; else idle=$((idle + 1)); fi
	printf -v rest '%d.%03d' $((rest / 1000)) $((rest % 1000))
	read -r -t "$rest" -u 3
done
