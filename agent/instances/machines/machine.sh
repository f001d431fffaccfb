#!/bin/bash
# Runs QEMU, whose arguments these are, and presses its power button when it is asked to end: also by a host that goes down, or with no agent there. QEMU
# itself would take that signal for a pulled plug. What the guest prints on its serial port comes out here.
exec 4> >(trap '' HUP INT TERM && exec cat)
exec 5<> <(:) 6<> <(:) # The first leads to QEMU's monitor. Nothing ever comes on the second: to read from it is to wait.
asked=
trap asked=yes HUP INT TERM
env --block-signal=HUP,INT,TERM "$@" <&5 >/dev/null 5<&- 6<&- &
qemu=$!
while kill -0 "$qemu" 2>/dev/null; do
	if [ -z "$asked" ]; then
		wait "$qemu"
	else
		# Again and again: a guest that is just booting does not hear it.
		((presses++ % 20)) || echo system_powerdown >&5
		read -r -t 0.1 -u 6
	fi
done
wait "$qemu"
