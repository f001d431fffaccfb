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

pipe(my $reader, my $writer) or die "muster: pipe: $!\n";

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
    fcntl($end, F_SETOWN, -$group) && fcntl($end, F_SETSIG, $SIGSTOP) && fcntl($end, F_SETFL, O_ASYNC)
        or die "muster: fcntl: $!\n";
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

my ($input, $fence, $until_ms, $has_watchdog) = ('', '', 9**9**9, 1);

# Returns whether anything happened within that time. While the watchdog runs, it reads the connection to Redis.
sub wait_for_input {
    my ($seconds) = @_;
    return 0 unless is_readable($has_watchdog ? \*STDIN : $redis, $seconds);
    if (!$has_watchdog) {
        # Redis has exited, or has closed the connection as part of a fence.
        sysread($redis, my $replies, 4096) or dismiss();
    } elsif (!sysread(STDIN, $input, 4096, length $input)) {
        $has_watchdog = 0;
        $until_ms = 0 if $until_ms == 9**9**9;
    }
    while ($input =~ s/\A(\w+) (\w*)\n//) {
        $until_ms = $2 if $1 eq 'until';
        $fence = pack 'H*', $2 if $1 eq 'fence';
    }
    return 1;
}

while (1) {
    my $left_s = ($until_ms - uptime_ms()) / 1000;
    # A renewal that is waiting goes first.
    next if wait_for_input($left_s < 0 ? 0 : $left_s < $POLL_S ? $left_s + 0.01 : $POLL_S);
    last if $left_s <= 0;
}
syswrite $redis, $fence;
1 while wait_for_input($POLL_S) || $has_watchdog;
# Redis has not executed the fence, as during a long script, and no watchdog is left to repeat it. The exit stops Redis.
exit 1;
