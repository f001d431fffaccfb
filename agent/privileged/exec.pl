#!/usr/bin/perl
# Runs further commands in a container for the agent, as root, beside the container's runtime. It stays resident, which
# Node is too large for. shared/contract/exec-frames.ts describes the frames.
#
#   exec.pl DIRECTORY RUNTIME...     listens on DIRECTORY/exec.sock, for root and the directory's owner only
#   exec.pl DIRECTORY --for UID      in place of a program, without root: runs the command itself, for that user only
#
# Each connection has three processes: the command, one that relays its input, and their parent, which relays its output.
use strict;
use warnings;
use Socket;

my ($directory, @runtime) = @ARGV;
my $program_client_uid;
if ($runtime[0] eq '--for') {
	$program_client_uid = $runtime[1];
	@runtime = ();
}
my $is_container = @runtime > 0;
my $server_pid = $$;
my ($perl, $own_path) = ($^X, $0);

my %FRAME = (stdin => 0, stdout => 1, stderr => 2, exit => 3, size => 4, start => 5, check => 6, startLast => 7);
my $FRAME_HEAD_BYTES = 5;
my $FRAME_BYTES_MAX = 1 << 20;
my $READ_BYTES_MAX = 65536;
my $NO_TERMINAL = "\0" x 4;
# The numbers of these requests are the same on amd64 and arm64; see ioctl_tty(2) and flock(2).
my ($TIOCSPTLCK, $TIOCGPTN, $TIOCSWINSZ, $TIOCSCTTY) = (0x40045431, 0x80045430, 0x5414, 0x540e);
my ($LOCK_EX, $LOCK_NB) = (2, 4);
# The exit codes of a shell for its own failure, and for a command that is not found.
my ($FAILED, $NOT_FOUND) = (125, 127);
my $CONTAINER_CONFIG = '/run/config.json';

# A socket's path is limited to 107 bytes, so it is bound from within its directory. Also returns that directory's owner.
sub create_listener {
	opendir(my $home, '.');
	chdir $directory or die "muster: $directory: $!\n";
	my $owner_uid = (stat '.')[4];
	# Anyone may connect, and the peer's user is checked then.
	my $umask = umask 0;
	socket(my $listener, AF_UNIX, SOCK_STREAM, 0) or die "muster: socket: $!\n";
	bind($listener, pack_sockaddr_un('exec.sock')) or die "muster: exec is unavailable: $!\n";
	listen($listener, 16) or die "muster: exec is unavailable: $!\n";
	umask $umask;
	chdir($is_container ? '/' : $home);
	return ($listener, $owner_uid);
}

sub uid_of_peer {
	my ($client) = @_;
	my ($pid, $uid) = unpack 'i I', getsockopt($client, SOL_SOCKET, SO_PEERCRED);    # struct ucred
	return $uid;
}

# Returns a frame's type and data, or nothing at the end of the connection.
sub read_frame {
	my ($client) = @_;
	read($client, my $head, $FRAME_HEAD_BYTES) == $FRAME_HEAD_BYTES or return;
	my ($type, $length) = unpack 'C N', $head;
	return if $length > $FRAME_BYTES_MAX;
	my $data = '';
	read($client, $data, $length) == $length or return;
	return ($type, $data);
}

# Returns whether all of the data was written.
sub write_all {
	my ($handle, $data) = @_;
	while (length $data) {
		my $count = syswrite $handle, $data;
		return 0 if !defined $count;
		$data = substr $data, $count;
	}
	return 1;
}

sub write_frame {
	my ($client, $type, $data) = @_;
	return write_all($client, pack('C N', $type, length $data) . $data);
}

sub resize {
	my ($terminal, $size) = @_;
	my ($rows, $columns) = unpack 'n n', $size;
	my $window = pack 'S4', $rows, $columns, 0, 0;    # struct winsize
	return ioctl($terminal, $TIOCSWINSZ, $window);
}

# The streams of a command. `input` and `outputs`, by frame type, are this script's ends. `stdio` has the command's.
sub open_terminal {
	my ($size) = @_;
	my ($unlock, $number) = (pack('i', 0), pack('I', 0));
	open(my $master, '+<', '/dev/ptmx') or die "muster: /dev/ptmx: $!\n";
	ioctl($master, $TIOCSPTLCK, $unlock) or die "muster: /dev/ptmx: $!\n";
	ioctl($master, $TIOCGPTN, $number) or die "muster: /dev/ptmx: $!\n";
	resize($master, $size);
	my $path = '/dev/pts/' . unpack('I', $number);
	open(my $slave, '+<', $path) or die "muster: $path: $!\n";
	return {
		is_terminal => 1,
		input => $master,
		outputs => { $FRAME{stdout} => $master },
		stdio => [$slave, $slave, $slave],
	};
}

# Returns streams like those of open_terminal.
sub open_pipes {
	pipe(my $stdin, my $input) or return;
	pipe(my $output, my $stdout) or return;
	pipe(my $errors, my $stderr) or return;
	return {
		is_terminal => 0,
		input => $input,
		outputs => { $FRAME{stdout} => $output, $FRAME{stderr} => $errors },
		stdio => [$stdin, $stdout, $stderr],
	};
}

sub json_string {
	my ($text) = @_;
	$text =~ s/(["\\\0-\x1f])/sprintf '\\u%04x', ord $1/ge;
	return qq("$text");
}

# Describes a command as the container's own process, from its `env` on. With options instead, crun would drop its user
# and its directory. MARKER is a further variable. Returns whether the file was written.
sub write_process_file {
	my ($path, $command, $is_terminal, $marker) = @_;
	open(my $config, '<', $CONTAINER_CONFIG) or return;
	# Debian's essential Perl has no JSON parser, so container-config.ts keeps these keys in this order.
	my ($settings) = <$config> =~ /"env":\[(.*?),"mounts":\[/ or return;
	$settings = qq("$marker",$settings) if defined $marker;
	$settings = qq("TERM=xterm",$settings) if $is_terminal && $settings !~ /(?:^|,)"TERM=/;
	my $arguments = join ',', map { json_string($_) } @$command;
	my $terminal = $is_terminal ? 'true' : 'false';
	open(my $file, '>', $path) or return;
	print $file qq({"terminal":$terminal,"args":[$arguments],"env":[$settings);
	return close $file;
}

sub process_file_of {
	my ($pid) = @_;
	return "/run/command-$pid.json";
}

# Replaces this process with the container's runtime, which runs the command.
sub exec_in_container {
	my ($is_terminal, @command) = @_;
	my $path = process_file_of($$);
	write_process_file($path, \@command, $is_terminal) or exit $FAILED;
	exec(@runtime, 'exec', "--process=$path", $is_terminal ? '--tty' : (), 'guest') or exit $FAILED;
}

# Replaces this process with the command, in a session of its own.
sub exec_directly {
	my ($is_terminal, @command) = @_;
	require POSIX;
	POSIX::setsid();
	if ($is_terminal) {
		ioctl STDIN, $TIOCSCTTY, 0;
		$ENV{TERM} //= 'xterm';
	}
	no warnings 'exec';
	# In this form, exec never uses a shell.
	exec { $command[0] } @command or print STDERR "$command[0]: $!\n";
	exit $NOT_FOUND;
}

# Returns the command's pid, or nothing if it cannot be started.
sub start_command {
	my ($streams, @command) = @_;
	my ($stdin, $stdout, $stderr) = @{ $streams->{stdio} };
	my $pid = fork;
	return if !defined $pid;
	if ($pid == 0) {
		open(STDIN, '<&', $stdin) or exit $FAILED;
		open(STDOUT, '>&', $stdout) or exit $FAILED;
		open(STDERR, '>&', $stderr) or exit $FAILED;
		exec_in_container($streams->{is_terminal}, @command) if $is_container;
		exec_directly($streams->{is_terminal}, @command);
	}
	close $_ for $stdin, $stdout, $stderr;
	return $pid;
}

# Input is read to its end even after the command's: a closed socket would make the agent drop unread output.
sub relay_input {
	my ($client, $streams, $command_pid) = @_;
	my ($input, $is_terminal) = ($streams->{input}, $streams->{is_terminal});
	while (my ($type, $data) = read_frame($client)) {
		if ($type == $FRAME{size}) {
			kill 'WINCH', $command_pid if $is_terminal && resize($input, $data);
		} elsif (length $data) {
			my $is_open = defined fileno $input;
			write_all($input, $data) if $is_open;
		} elsif (!$is_terminal) {
			close $input;
		}
	}
}

# Returns at the end of all outputs. One that the client does not take any more is closed.
sub relay_output {
	my ($client, $outputs) = @_;
	while (%$outputs) {
		my $readable = '';
		vec($readable, fileno $_, 1) = 1 for values %$outputs;
		select($readable, undef, undef, undef);
		for my $type (keys %$outputs) {
			next if !vec($readable, fileno $outputs->{$type}, 1);
			my $count = sysread($outputs->{$type}, my $data, $READ_BYTES_MAX);
			delete $outputs->{$type} if !$count || !write_frame($client, $type, $data);
		}
	}
}

sub parent_of {
	my ($pid) = @_;
	open(my $status, '<', "/proc/$pid/status") or return -1;
	while (my $line = <$status>) {
		return $1 if $line =~ /^PPid:\s*(\d+)/;
	}
	return -1;
}

# Runs in the command's sibling when the client has gone. After a last command, it also ends the instance.
sub hang_up {
	my ($command_pid, $is_last) = @_;
	# The command's pid may be reused once it has exited.
	my $is_running = parent_of($command_pid) == getppid;
	kill 'HUP', $command_pid if $is_running;
	return if !$is_last;
	sleep 2 if $is_running;
	if ($is_container) {
		exec @runtime, 'kill', 'guest', 'TERM';
	} else {
		kill 'TERM', $server_pid;
	}
}

# As in a shell, a signal gives 128 plus its number.
sub exit_code_of {
	my ($status) = @_;
	my $signal = $status & 127;
	return $signal ? 128 + $signal : $status >> 8;
}

# START is the data of a `start` frame: the terminal's size, and the command's words.
sub run_command {
	my ($client, $start, $is_last) = @_;
	my ($size, $words) = unpack 'a4 a*', $start;
	my $streams = $size eq $NO_TERMINAL ? open_pipes() : open_terminal($size);
	return if !$streams;
	my $command_pid = start_command($streams, split /\0/, $words, -1);
	return if !$command_pid;
	$SIG{PIPE} = 'IGNORE';

	my $input_pid = fork;
	return if !defined $input_pid;
	if ($input_pid == 0) {
		if (!$streams->{is_terminal}) {
			close $_ for values %{ $streams->{outputs} };
		}
		relay_input($client, $streams, $command_pid);
		hang_up($command_pid, $is_last);
		exit;
	}

	close $streams->{input} if !$streams->{is_terminal};
	relay_output($client, $streams->{outputs});
	waitpid $command_pid, 0;
	my $exit_code = exit_code_of($?);
	unlink process_file_of($command_pid) if $is_container;
	write_frame($client, $FRAME{exit}, chr $exit_code);
	waitpid $input_pid, 0;
}

# Runs one health check at a time, so that none piles up behind one that cannot be killed.
sub run_check {
	my ($client, @command) = @_;
	open(my $lock, '<', $CONTAINER_CONFIG) or return;
	if (!flock($lock, $LOCK_EX | $LOCK_NB)) {
		write_all($client, chr($FAILED) . 'the previous check is still running');
		return;
	}
	my ($path, $marker) = ('/run/check.json', 'MUSTER_HEALTH_CHECK=1');
	write_process_file($path, \@command, 0, $marker) or return;
	open(STDIN, '<&', $client) or return;
	open(STDOUT, '>&', $client) or return;
	my $check_script = $own_path =~ s/exec\.pl$/check.pl/r;
	system $perl, $check_script, $marker, @runtime, 'exec', "--process=$path", 'guest';
}

sub serve {
	my ($client) = @_;
	my ($type, $data) = read_frame($client) or return;
	if ($type == $FRAME{check}) {
		run_check($client, split /\0/, $data, -1);
	} elsif ($type == $FRAME{start} || $type == $FRAME{startLast}) {
		run_command($client, $data, $type == $FRAME{startLast});
	}
}

my ($listener, $owner_uid) = create_listener();
my $client_uid = $program_client_uid // $owner_uid;
# The kernel then reaps the processes of connections.
$SIG{CHLD} = 'IGNORE';
while (1) {
	my $client;
	if (!accept($client, $listener)) {
		sleep 1;
		next;
	}
	my $peer_uid = uid_of_peer($client);
	next if $peer_uid != 0 && $peer_uid != $client_uid;
	my $pid = fork;
	if (defined $pid && $pid == 0) {
		$SIG{CHLD} = 'DEFAULT';
		close $listener;
		serve($client);
		exit;
	}
}
