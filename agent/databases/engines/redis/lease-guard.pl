#!/usr/bin/perl
# Fences one Redis primary when its lease expires, in case the lease watchdog has died or stalled. If this process is
# killed, the kernel stops Redis. It stays resident, which Node is too large for, and Node has no fcntl.
#
#   lease-guard.pl GROUP [PIPES]
#
# GROUP is Redis's process group, or 0. PIPES is the directory of its unit's signal pipes; see signal-pipes.pl.
# Descriptor 3 is a connection to Redis.
#
# The input has lines of `until MS`, in time since boot, and `fence HEX`, the bytes that fence Redis and make it close the
# connection. SIGUSR1 dismisses the guard. After an upgrade, an older watchdog starts this script, so only add to these.
use strict;
use warnings;
use Fcntl qw(F_SETFL F_SETOWN F_SETSIG O_ASYNC O_NONBLOCK O_WRONLY);

my ($group, $pipes) = @ARGV;
my $SIGSTOP = 19;
my $POLL_S = 0.2;
my $NEVER = 9**9**9;    # Infinity.

pipe(my $reader, my $writer) or die "muster: pipe: $!\n";

# The unit's STOP pipe. Closing its last writer stops Redis.
my $stop;

sub dismiss {
    fcntl($_, F_SETFL, 0) for $reader, $writer;
    # The last guard cannot let go of a unit without stopping it, so it continues it at once.
    if ($stop && close $stop) {
        sysopen(my $continue, "$pipes/CONT", O_WRONLY | O_NONBLOCK);
    }
    exit 0;
}

$SIG{USR1} = \&dismiss;
$SIG{$_} = 'IGNORE' for qw(HUP INT PIPE TERM);
# A hung watchdog is killed with its process group.
setpgrp;
open(my $redis, '+<&=', 3) or die "muster: no connection to Redis: $!\n";

# When one end of a pipe closes, the kernel signals the owner of the other; see F_SETSIG in fcntl(2). It skips the
# processes of other users.
for my $end ($group > 1 ? ($reader, $writer) : ()) {
    fcntl($end, F_SETOWN, -$group) or die "muster: fcntl: $!\n";
    fcntl($end, F_SETSIG, $SIGSTOP) or die "muster: fcntl: $!\n";
    fcntl($end, F_SETFL, O_ASYNC) or die "muster: fcntl: $!\n";
}
# This fails for a unit that was started without pipes.
sysopen($stop, "$pipes/STOP", O_WRONLY | O_NONBLOCK) if $pipes;
syswrite STDOUT, "armed\n";

sub uptime_ms {
    open(my $file, '<', '/proc/uptime') or die "muster: /proc/uptime: $!\n";
    return 1000 * (split ' ', <$file>)[0];
}

sub is_readable {
    my ($handle, $seconds) = @_;
    vec(my $bits = '', fileno $handle, 1) = 1;
    return select($bits, undef, undef, $seconds) > 0;
}

my $input = '';    # What the watchdog has sent of its next line.
my $fence = '';
my $until_ms = $NEVER;
my $has_watchdog = 1;

# Returns whether anything happened within that time. While the watchdog runs, it reads the connection to Redis.
sub wait_for_input {
    my ($seconds) = @_;
    return 0 unless is_readable($has_watchdog ? \*STDIN : $redis, $seconds);
    if (!$has_watchdog) {
        # Redis has exited, or has closed the connection as part of a fence.
        sysread($redis, my $replies, 4096) or dismiss();
    } elsif (!sysread(STDIN, $input, 4096, length $input)) {
        $has_watchdog = 0;
        $until_ms = 0 if $until_ms == $NEVER;
    }
    while ($input =~ s/\A(\w+) (\w*)\n//) {
        my ($name, $value) = ($1, $2);
        $until_ms = $value if $name eq 'until';
        $fence = pack 'H*', $value if $name eq 'fence';
    }
    return 1;
}

while (1) {
    my $left_s = ($until_ms - uptime_ms()) / 1000;
    # The last wait ends one tick of /proc/uptime after the lease.
    my $wait_s = $left_s < $POLL_S ? $left_s + 0.01 : $POLL_S;
    # A renewal that is waiting goes first.
    next if wait_for_input($left_s < 0 ? 0 : $wait_s);
    last if $left_s <= 0;
}
syswrite $redis, $fence;
while (1) {
    my $has_input = wait_for_input($POLL_S);
    last if !$has_input && !$has_watchdog;
}
# Redis has not executed the fence, as during a long script, and no watchdog is left to repeat it. The exit stops Redis.
exit 1;
