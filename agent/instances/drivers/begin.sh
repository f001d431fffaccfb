#!/bin/sh
# Executes the program of an isolated instance, unless its lease has already expired.
# Arguments: start deadline (whole seconds since boot, or - for none), the program and its arguments.
read -r now _ </proc/uptime
[ "$1" = - ] || [ "${now%%.*}" -lt "$1" ] || exit 125
shift
exec "$@"
