#!/usr/bin/perl
# Pauses a workload's writes while the agent copies its disks. It runs outside the workload and the agent, so that the
# pause ends whatever happens to either: when its input closes, when the process PID exits, or after SECONDS.
#
#   pause.pl SECONDS PID freeze COUNT      freezes the file systems of a container with COUNT disks; needs root
#   pause.pl SECONDS PID stop USER HOME    stops a program's processes. USER is its unit's, or - without a unit
#
# It prints a line: `paused`, or an error. After a line of input, it prints a tar archive of HOME if there is one, and
# ends the pause. Its output ends with a NUL and either an error, or the pause's duration in milliseconds.
use strict;
use warnings;
use Fcntl qw(F_GETFL F_SETFL O_DIRECTORY O_NOFOLLOW O_NONBLOCK O_RDONLY);
use POSIX qw(WNOHANG);

my ($seconds, $main, $mode, @arguments) = @ARGV;
# The numbers of these requests are the same on amd64 and arm64.
my ($FIFREEZE, $FITHAW, $LOOP_MAJOR) = (0xc0045877, 0xc0045878, 7);
my $POLL_S = 0.02;
# For example, the script of an aborted backup may have thawed the same disks.
my $BROKEN = "another process has ended the pause\n";
my (@frozen, %stopped, $archiver, $startMs, $isEnded);

sub textOf { open(my $file, '<', $_[0]) or return ''; local $/; return <$file> // '' }
sub nowMs { return (split ' ', textOf('/proc/uptime'))[0] * 1000 }

# Waits a moment, and returns whether there is input. Dies if the pause must end.
sub poll {
	vec(my $input = '', 0, 1) = 1;
	my $hasInput = select($_[0] ? $input : undef, undef, undef, $POLL_S) > 0;
	die "the pause was ended by a signal\n" if $isEnded;
	die "the instance has stopped\n" if textOf("/proc/$main/status") !~ /^State:\s+[^ZX]/m;
	die "timeout $seconds\n" if nowMs() - $startMs > $seconds * 1000;
	return $hasInput;
}

# Opens the disks that container.sh has mounted in the namespace of one of PID's descendants. An overlay is skipped.
sub openDisks {
	my ($count) = @_;
	for (my @pids = $main; my $pid = shift @pids;) {
		my %disks = textOf("/proc/$pid/mountinfo") =~ m{^\d+ \d+ \S+ \S+ (/run/disk\d+) .*? - (\S+) }mg;
		push(@pids, map { split ' ', textOf($_) } glob "/proc/$pid/task/*/children"), next if !%disks;
		last if keys %disks < $count;
		return map {
			sysopen(my $disk, "/proc/$pid/root$_", O_RDONLY | O_DIRECTORY | O_NOFOLLOW) or die "$_: $!\n";
			((stat $disk)[0] >> 8 & 0xfff) == $LOOP_MAJOR or die "$_ is not a container's disk\n";
			$disk;
		} grep { $disks{$_} eq 'ext4' } sort keys %disks;
	}
	die "the container has not mounted its disks\n";
}

# Freezing one disk after the other is consistent: no write to a later one can depend on a blocked write to an earlier one.
sub freeze {
	my @disks = openDisks(@_);
	# Freezing blocks writers while it flushes, so most is flushed before.
	system 'sync', '--file-system', map { "/proc/$$/fd/" . fileno $_ } @disks;
	$startMs = nowMs();
	for my $disk (@disks) {
		ioctl($disk, $FIFREEZE, 0) or $!{EBUSY} or die "a disk cannot be frozen: $!\n";
		push @frozen, $disk;
	}
}

# Returns the processes of USER, those in PID's session, and their descendants.
sub processesOf {
	my ($user) = @_;
	my (%parents, %members);
	for my $pid (map { m{(\d+)$} } glob '/proc/[0-9]*') {
		my %status = textOf("/proc/$pid/status") =~ /^(PPid|Uid|NSsid):\s+(\d+)/mg or next;
		$parents{$pid} = $status{PPid};
		$members{$pid} = 1 if $user eq '-' ? $status{NSsid} == $main : $status{Uid} == $user;
	}
	while (my @children = grep { !$members{$_} && $members{ $parents{$_} } } keys %parents) { @members{@children} = (1) x @children }
	return keys %members;
}

sub isRunning { return scalar grep { textOf($_) =~ /^State:\s+[^TtZX]/m } glob "/proc/$_[0]/task/*/status" }

# A process may fork until it has stopped, so this ends only after a search that began with all of them stopped.
sub stop {
	$startMs = nowMs();
	for (my $wasStill = 0; ;) {
		my @running = grep { isRunning($_) } processesOf(@_);
		return if $wasStill && !@running;
		$wasStill = !@running;
		kill('STOP', $_) and $stopped{$_} = 1 or $!{ESRCH} or die "process $_ cannot be stopped: $!\n" for @running;
		poll(0) if @running;
	}
}

# The program's files are untrusted, so tar has only the program's own permissions and view.
sub archive {
	my ($user, $home) = @_;
	my @as = $user eq '-' ? () : ('nsenter', "--target=$main", '--mount', "--setuid=$user", "--setgid=$user", '--');
	fcntl(STDOUT, F_SETFL, fcntl(STDOUT, F_GETFL, 0) & ~O_NONBLOCK);
	open(my $errors, '+>', undef) or die "no temporary file: $!\n";
	$archiver = fork // die "fork: $!\n";
	if (!$archiver) {
		my ($parent, $name) = $home =~ m{^(.*/)([^/]+)$};
		my @tar = (qw(tar --format=gnu --numeric-owner --sparse --warning=none -cf - -C), $parent, "./$name");
		open(STDIN, '<', '/dev/null') && open(STDERR, '>&', $errors) && exec(@as, @tar) or POSIX::_exit(127);
	}
	poll(0) until waitpid($archiver, WNOHANG);
	(my $status, $archiver) = ($?, undef);
	die $BROKEN if grep { isRunning($_) } processesOf($user);
	return if $status == 0;
	seek($errors, 0, 0) && read($errors, my $reason, 300);
	die "its directory cannot be read: " . ($reason // '') =~ s/[\0\n].*//sr . "\n";
}

$| = 1;
$SIG{PIPE} = 'IGNORE';
$SIG{$_} = sub { $isEnded = 1 } for qw(HUP INT TERM);
print STDERR "begun\n";
my $isPaused;
eval {
	$mode eq 'freeze' ? freeze(@arguments) : stop($arguments[0]);
	$isPaused = print "paused\n";
	1 until poll(1);
	sysread(STDIN, my $line, 1) or die "the agent has gone\n";
	archive(@arguments) if $mode eq 'stop';
};
my $error = $@;
ioctl($_, $FITHAW, 0) or $error ||= $BROKEN for reverse @frozen;
kill('KILL', $archiver) && waitpid($archiver, 0) if $archiver;
kill 'CONT', keys %stopped;
print $isPaused ? "\0" : '', $error || int(nowMs() - $startMs) . "\n";
