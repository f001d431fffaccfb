#!/bin/bash
# Runs the given QEMU command and turns termination signals into a power button press, also at host shutdown or without
# an agent. QEMU itself would cut the power on such a signal. The guest's serial output goes to stdout.
exec 4> >(trap '' HUP INT TERM && exec cat)
exec 5<> <(:) 6<> <(:) # Descriptor 5 feeds QEMU's monitor; 6 is an empty pipe used to sleep.
blocking=(env --block-signal=HUP,INT,TERM)
# The env of uutils may lack that option.
"${blocking[@]}" true 2>/dev/null ||
	blocking=(perl -MPOSIX -e 'sigprocmask(SIG_BLOCK, POSIX::SigSet->new(SIGHUP, SIGINT, SIGTERM)); exec @ARGV or die "$ARGV[0]: $!\n"' --)
asked=
trap asked=yes HUP INT TERM
"${blocking[@]}" "$@" <&5 >/dev/null 5<&- 6<&- &
qemu=$!
while kill -0 "$qemu" 2>/dev/null; do
	if [ -z "$asked" ]; then
		wait "$qemu"
	else
		# Keep pressing the power button, because a guest that is still booting misses it.
		((presses++ % 20)) || echo system_powerdown >&5
		read -r -t 0.1 -u 6
	fi
done
wait "$qemu"
