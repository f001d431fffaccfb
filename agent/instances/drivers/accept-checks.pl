#!/usr/bin/perl
# Stays beside a program, with its user, sandbox and environment, and runs its health checks one at a time. It loads no
# module, because every program has one. check.pl describes the connection.
#
#   accept-checks.pl DIRECTORY UID CHECK_SCRIPT     listens on DIRECTORY/check.sock, for that user only

my ($directory, $agent_uid, $check_script) = @ARGV;
# These numbers are the same on amd64 and arm64.
my ($AF_UNIX, $SOCK_STREAM, $SOL_SOCKET, $SO_PEERCRED) = (1, 1, 1, 17);
my $FRAME_HEAD_BYTES = 5;

# A socket's path is limited to 107 bytes, so it is bound from within its directory.
sub create_listener {
	opendir(my $home, '.') or exit 1;
	chdir $directory or exit 1;
	unlink 'check.sock';
	socket(my $listener, $AF_UNIX, $SOCK_STREAM, 0) or exit 1;
	my $address = pack 'S Z108', $AF_UNIX, 'check.sock';    # struct sockaddr_un
	bind($listener, $address) or exit 1;
	listen($listener, 4) or exit 1;
	chdir $home or exit 1;
	return $listener;
}

sub uid_of_peer {
	my ($client) = @_;
	my ($pid, $uid) = unpack 'i I', getsockopt($client, $SOL_SOCKET, $SO_PEERCRED);    # struct ucred
	return $uid;
}

# Returns the words of a `check` frame; see shared/contract/exec-frames.ts.
sub read_command {
	my ($client) = @_;
	read($client, my $head, $FRAME_HEAD_BYTES) == $FRAME_HEAD_BYTES or return;
	my ($type, $length) = unpack 'C N', $head;
	read($client, my $words, $length) or return;
	return split /\0/, $words, -1;
}

sub run_check {
	my ($client, @command) = @_;
	my $pid = fork;
	return if !defined $pid;
	if ($pid == 0) {
		open(STDIN, '<&', $client) or exit 1;
		open(STDOUT, '>&', $client) or exit 1;
		my $perl = $^X;
		exec($perl, $check_script, "MUSTER_HEALTH_CHECK=$ENV{MUSTER_INSTANCE}", @command) or exit 1;
	}
	waitpid $pid, 0;
}

my $listener = create_listener();
while (1) {
	my $client;
	if (!accept($client, $listener)) {
		sleep 1;
		next;
	}
	next if uid_of_peer($client) != $agent_uid;
	my @command = read_command($client);
	run_check($client, @command) if @command;
}
