#!/bin/bash
# Runs an instance's program and records its exit code, even if the agent is not running.
# Arguments: start deadline (whole seconds since boot, or - for none), memory limit per process (KiB, or - for none),
# output directory, output limit (bytes), the program and its arguments.
# First waits for a line on descriptor 4, sent once the agent has recorded the process. Writes the exit code to
# descriptor 3.
read -r _ <&4 || exit 125
exec 4<&-
read -r now _ </proc/uptime
[ "$1" = - ] || [ "${now%%.*}" -lt "$1" ] || exit 125
[ "$2" = - ] || ulimit -d "$2" || exit 125
{ echo 500 >/proc/self/oom_score_adj; } 2>/dev/null # When memory runs out, the kernel kills applications first.
exec 5<> <(:) # An empty pipe: a timed read from it acts as a sleep.
exec > >(exec "$BASH" "${0%/*}/keep-output.sh" "$3" "$4" 3>&- 5>&-) 2>/dev/null
output_writer=$!
shift 4
# The instance's program receives stop signals too, so the launcher waits for it to exit.
asked=
trap asked=yes HUP INT TERM
[ -n "$asked" ] || "$@" 2>&1 3>&- 5>&-
code=$?
exec >&-
# Let the output be flushed before reporting the exit. The wait is bounded because orphans may keep writing.
for _ in {1..100}; do
	kill -0 "$output_writer" || break
	read -r -t 0.01 -u 5
done
echo $code >&3
