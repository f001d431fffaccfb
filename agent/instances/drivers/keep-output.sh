#!/bin/bash
# Appends stdin to output.log and rotates it to output.log.1 when full, so output never exceeds twice the limit, at any
# rate and even without a running agent.
# Arguments: directory, maximum file size in bytes.
trap '' HUP INT TERM # Ignore stop signals, to log the program's output until it ends.
cd "$1" || exit
while first=$(head -c 1 | od -An -tx1) && [ -n "$first" ]; do
	size=$(stat --format=%s output.log || echo 0)
	[ "$size" -lt "$2" ] || { mv -f output.log output.log.1 && size=0; }
	# Discard output while writes fail (e.g. on a full disk), so that the program never blocks.
	{ printf %b "\\x${first# }" && stdbuf -o0 head -c $(($2 - size - 1)); } >>output.log || head -c 4096 >/dev/null
done 2>/dev/null
