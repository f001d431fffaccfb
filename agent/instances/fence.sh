#!/bin/bash
# Kills instances on this host. Arguments: the instances directory, and optionally the UUID of an instance to kill now.
#
# Without a UUID, runs forever and kills each instance whose lease expires, even if the agent is dead. The agent writes
# `leases`, with one line per instance: the expiry in milliseconds since boot, and the UUID.
#
# An instance's processes are those with MUSTER_INSTANCE set to its directory, the process groups they lead, and the
# members of the cgroups in its `groups` file. Other agents' instances on this machine are unaffected.
set -u
root=$1
cd "$1" || exit 1
exec 3<> <(:) # An empty pipe: a timed read from it acts as a sleep.
declare -A over=()

sweep() { # Kills all processes of the instances due to be stopped (`over`). Fails if there were none.
	local found=1 entry pid uuid group
	while IFS= read -r -d '' entry; do
		uuid=${entry#*="$root"/}
		[ -n "${over[$uuid]-}" ] || continue
		pid=${entry#/proc/} pid=${pid%%/*}
		kill -9 -- "-$pid" 2>/dev/null
		kill -9 "$pid" 2>/dev/null && found=0
	done < <(grep -szHx 'MUSTER_INSTANCE=.*' /proc/[0-9]*/environ)
	for uuid in "${!over[@]}"; do
		[ -r "$uuid/groups" ] || continue
		while read -r group; do
			[ -r "$group/cgroup.procs" ] || continue
			while read -r pid; do kill -9 "$pid" 2>/dev/null && found=0; done <"$group/cgroup.procs"
		done <"$uuid/groups"
	done
	return $found
}

end() { # Keeps killing the processes of the instances due to be stopped until none is left.
	local tries
	for tries in {1..100}; do
		sweep || return 0
		read -r -t 0.02 -u 3
	done
	return 1
}

if [ $# -gt 1 ]; then
	over[$2]=now
	end
	exit
fi

declare -A ended=()
while [ -d "$1" ]; do # Once the instances directory is gone, there are no leases to enforce.
	read -r now _ </proc/uptime
	now=$((10#${now/./} * 10)) rest=1000 over=()
	if [ -r leases ]; then
		while read -r until uuid; do
			left=$((until - now))
			if [ "$left" -gt 0 ]; then
				[ "$left" -lt "$rest" ] && rest=$left
			elif [ "${ended[$uuid]-}" != "$until" ]; then
				over[$uuid]=$until
			fi
		done <leases
	fi
	if [ ${#over[@]} -gt 0 ]; then
		# Instances that cannot be killed now are retried in the next iteration.
		end && for uuid in "${!over[@]}"; do ended[$uuid]=${over[$uuid]}; done
	else
		printf -v rest '%d.%03d' $((rest / 1000)) $((rest % 1000))
		read -r -t "$rest" -u 3
	fi
done
