#!/usr/bin/perl
# Runs further commands in a container for the agent, as root, beside the container's runtime. It stays resident, which
# Node is too large for. shared/contract/exec-frames.ts describes the frames.
#
#   exec.pl DIRECTORY RUNTIME...     listens on DIRECTORY/exec.sock, for root and the directory's owner only
#   exec.pl DIRECTORY --for UID      in place of a program, without root: runs the command itself, for that user only
use strict;
use warnings;
use Socket;

my ($directory, @runtime) = @ARGV;
my ($STDIN, $STDOUT, $STDERR, $EXIT, $SIZE, $START, $CHECK, $START_LAST) = 0 .. 7;
# The numbers of these requests are the same on amd64 and arm64.
my ($TIOCSPTLCK, $TIOCGPTN, $TIOCSWINSZ) = (0x40045431, 0x80045430, 0x5414);
my $TIOCSCTTY = 0x540e;
my $FRAME_BYTES_MAX = 1 << 20;
my $LOCK_EXCLUSIVE_AT_ONCE = 2 | 4;

opendir(my $home, '.');
chdir $directory or die "muster: $directory: $!\n";
my ($server, $owner) = ($$, $runtime[0] eq '--for' ? (splice @runtime)[1] : (stat '.')[4]);
my $umask = umask 0;
socket(my $listener, AF_UNIX, SOCK_STREAM, 0) or die "muster: socket: $!\n";
bind($listener, pack_sockaddr_un('exec.sock')) && listen($listener, 16) or die "muster: exec is unavailable: $!\n";
umask $umask;
chdir(@runtime ? '/' : $home);
closedir $home;
$SIG{CHLD} = 'IGNORE';
while (1) {
	accept(my $client, $listener) or sleep(1), next;
	my (undef, $peer) = unpack 'iI', getsockopt($client, SOL_SOCKET, SO_PEERCRED);
	next if $peer != 0 && $peer != $owner || (fork // 1);
	$SIG{CHLD} = 'DEFAULT';
	close $listener;
	serve($client);
	exit;
}

sub readFrame {
	my ($client) = @_;
	read($client, my $head, 5) == 5 or return;
	my ($type, $length) = unpack 'CN', $head;
	my $data = '';
	$length <= $FRAME_BYTES_MAX && read($client, $data, $length) == $length or return;
	return ($type, $data);
}

sub writeAll {
	my ($handle, $data) = @_;
	while (length $data) { substr($data, 0, syswrite($handle, $data) // return) = '' }
	return 1;
}

# Returns the two ends of a new terminal. SIZE holds the rows and columns.
sub openTerminal {
	my ($size) = @_;
	my ($unlock, $number) = (pack('i', 0), pack('I', 0));
	open(my $master, '+<', '/dev/ptmx') or die "muster: /dev/ptmx: $!\n";
	ioctl($master, $TIOCSPTLCK, $unlock) && ioctl($master, $TIOCGPTN, $number) or die "muster: /dev/ptmx: $!\n";
	resize($master, $size);
	return ($master, '/dev/pts/' . unpack('I', $number));
}

sub resize {
	my ($terminal, $size) = @_;
	my $window = pack 'S4', unpack('n2', $size), 0, 0;
	ioctl($terminal, $TIOCSWINSZ, $window);
}

sub serve {
	my ($client) = @_;
	my ($type, $start) = readFrame($client) or return;
	return check($client, split /\0/, $start, -1) if $type == $CHECK;
	return if $type != $START && $type != $START_LAST;
	my $isLast = $type == $START_LAST;
	my ($size, $words) = unpack 'a4 a*', $start;
	my $isTerminal = $size ne "\0" x 4;
	my ($input, %outputs, @ends);
	if ($isTerminal) {
		($input, my $path) = openTerminal($size);
		open(my $slave, '+<', $path) or die "muster: $path: $!\n";
		%outputs = ($STDOUT => $input);
		@ends = ($slave) x 3;
	} else {
		pipe($ends[0], $input) && pipe($outputs{$STDOUT}, $ends[1]) && pipe($outputs{$STDERR}, $ends[2]) or return;
	}
	my $command = fork // return;
	if (!$command) {
		open(STDIN, '<&', $ends[0]) && open(STDOUT, '>&', $ends[1]) && open(STDERR, '>&', $ends[2]) or exit 125;
		my @command = split /\0/, $words, -1;
		runDirectly($isTerminal, @command) if !@runtime;
		writeProcess("/run/command-$$.json", \@command, $isTerminal) or exit 125;
		exec(@runtime, 'exec', "--process=/run/command-$$.json", $isTerminal ? '--tty' : (), 'guest') or exit 125;
	}
	close $_ for @ends;
	$SIG{PIPE} = 'IGNORE';
	my $reader = fork // return;
	if (!$reader) {
		close $_ for $isTerminal ? () : values %outputs;
		# Input is read to its end even after the command's: a closed socket would make the agent drop unread output.
		while (my ($type, $data) = readFrame($client)) {
			if ($type == $SIZE) { resize($input, $data) && kill('WINCH', $command) if $isTerminal }
			elsif (length $data) { writeAll($input, $data) if defined fileno $input }
			elsif (!$isTerminal) { close $input }
		}
		my $isRunning = parentOf($command) == getppid;
		kill 'HUP', $command if $isRunning;
		exit if !$isLast;
		sleep 2 if $isRunning;
		@runtime ? exec(@runtime, 'kill', 'guest', 'TERM') : kill('TERM', $server);
		exit;
	}
	close $input if !$isTerminal;
	while (%outputs) {
		my $ready = '';
		vec($ready, fileno $_, 1) = 1 for values %outputs;
		select($ready, undef, undef, undef);
		for my $channel (grep { vec($ready, fileno $outputs{$_}, 1) } keys %outputs) {
			my $data;
			sysread($outputs{$channel}, $data, 65536) && writeAll($client, pack('CN/a*', $channel, $data)) or delete $outputs{$channel};
		}
	}
	waitpid $command, 0;
	unlink "/run/command-$command.json" if @runtime;
	writeAll($client, pack('CN/a*', $EXIT, chr($? & 127 ? 128 + ($? & 127) : $? >> 8)));
	waitpid $reader, 0;
}

# Describes a command as the container's own process, from its `env` on. With options instead, crun would drop its user
# and its directory. MARKER is a further variable.
sub writeProcess {
	my ($path, $command, $isTerminal, $marker) = @_;
	open(my $config, '<', '/run/config.json') or return;
	my ($settings) = <$config> =~ /"env":\[(.*?),"mounts":\[/ or return;
	my $arguments = join ',', map { '"' . s/["\\\0-\x1f]/sprintf '\\u%04x', ord $&/ger . '"' } @$command;
	$settings = qq("$marker",$settings) if defined $marker;
	$settings = qq("TERM=xterm",$settings) if $isTerminal && $settings !~ /(?:^|,)"TERM=/;
	my $terminal = $isTerminal ? 'true' : 'false';
	open(my $process, '>', $path) or return;
	print $process qq({"terminal":$terminal,"args":[$arguments],"env":[$settings);
	return close $process;
}

# Replaces this process with the command, in a session of its own.
sub runDirectly {
	my ($isTerminal, @command) = @_;
	require POSIX;
	POSIX::setsid();
	if ($isTerminal) {
		ioctl STDIN, $TIOCSCTTY, 0;
		$ENV{TERM} //= 'xterm';
	}
	no warnings 'exec';
	exec { $command[0] } @command or print STDERR "$command[0]: $!\n";
	exit 127;
}

# Runs one health check at a time, so that none piles up behind one that cannot be killed.
sub check {
	my ($client, @command) = @_;
	open(my $config, '<', '/run/config.json') or return;
	flock($config, $LOCK_EXCLUSIVE_AT_ONCE) or return writeAll($client, chr(125) . 'the previous check is still running');
	my $marker = 'MUSTER_HEALTH_CHECK=1';
	writeProcess('/run/check.json', \@command, 0, $marker) or return;
	open(STDIN, '<&', $client) && open(STDOUT, '>&', $client) or return;
	system $^X, $0 =~ s/exec\.pl$/check.pl/r, $marker, @runtime, 'exec', '--process=/run/check.json', 'guest';
}

# A command's process ID may be reused once it has exited.
sub parentOf {
	open(my $status, '<', "/proc/$_[0]/status") or return -1;
	return (map { /^PPid:\s*(\d+)/ } <$status>)[0] // -1;
}
