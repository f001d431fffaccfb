#!/usr/bin/perl
# Stays beside a program, with its user, sandbox and environment, and runs its health checks one at a time. It loads no
# module, because every program has one. check.pl describes the connection.
#
#   accept-checks.pl DIRECTORY UID CHECK_SCRIPT     listens on DIRECTORY/check.sock, for that user only

my ($directory, $agent, $script) = @ARGV;
# These numbers are the same on amd64 and arm64.
my ($AF_UNIX, $SOCK_STREAM, $SOL_SOCKET, $SO_PEERCRED) = (1, 1, 1, 17);

opendir(my $home, '.') && chdir $directory or exit 1;
unlink 'check.sock';
socket(my $listener, $AF_UNIX, $SOCK_STREAM, 0) or exit 1;
bind($listener, pack('S Z108', $AF_UNIX, 'check.sock')) && listen($listener, 4) && chdir $home or exit 1;
while (1) {
	accept(my $client, $listener) or sleep(1), next;
	next if (unpack 'iI', getsockopt($client, $SOL_SOCKET, $SO_PEERCRED))[1] != $agent;
	read($client, my $head, 5) == 5 or next;
	read($client, my $words, unpack('xN', $head)) or next;
	my $check = fork // next;
	if (!$check) {
		open(STDIN, '<&', $client) && open(STDOUT, '>&', $client) or exit 1;
		exec $^X, $script, "MUSTER_HEALTH_CHECK=$ENV{MUSTER_INSTANCE}", split(/\0/, $words, -1) or exit 1;
	}
	waitpid $check, 0;
}
