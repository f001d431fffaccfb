#!/bin/bash
# Appends stdin to output.log and rotates it to output.log.1 when full, so output never exceeds twice the limit, at any
# rate and even without a running agent.
# Arguments: directory, maximum file size in bytes.
trap '' HUP INT TERM # Ignore stop signals, to log the program's output until it ends.
cd "$1" || exit
# Unlike head, dd is specified not to read ahead or hold output back.
# It copies at most $2 reads of $1 bytes, into a pipe, which no implementation can seek in or truncate.
copy() { (($1 == 0)) || dd "bs=$1" "count=$2" | cat; }
while first=$(copy 1 1 | od -An -tx1) && [ -n "$first" ]; do
	size=$(stat --format=%s output.log || echo 0)
	[ "$size" -lt "$2" ] || { mv -f output.log output.log.1 && size=0; }
	room=$(($2 - size - 1)) block=$((room < 4096 ? room : 4096))
	# Discard output while writes fail (e.g. on a full disk), so that the program never blocks.
	{ printf %b "\\x${first# }" && copy $block $((room ? room / block : 0)); } >>output.log || copy 4096 1 >/dev/null
done 2>/dev/null
