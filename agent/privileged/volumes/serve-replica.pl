#!/usr/bin/perl
# Serves a volume's replica to its owner, with one qemu-nbd for each connection. The next one starts only when the former
# has exited, so a write that was delayed on an old connection cannot overwrite a newer one.
#
#   serve-replica.pl ADDRESS PORT
use strict;
use warnings;
use POSIX qw(dup2);
use Socket qw(:DEFAULT :addrinfo IPPROTO_TCP TCP_KEEPIDLE TCP_KEEPINTVL TCP_USER_TIMEOUT);

my ($error, $local) = getaddrinfo(@ARGV, { flags => AI_NUMERICHOST, socktype => SOCK_STREAM });
die "$error\n" if $error;
socket(my $listener, $local->{family}, SOCK_STREAM, 0) or die "$!\n";
setsockopt($listener, SOL_SOCKET, $_, 1) for SO_REUSEADDR, SO_KEEPALIVE;
# A connection whose other end is gone must make way for the next.
setsockopt($listener, IPPROTO_TCP, $_, 1) for TCP_KEEPIDLE, TCP_KEEPINTVL;
setsockopt($listener, IPPROTO_TCP, TCP_USER_TIMEOUT, 4000);
bind($listener, $local->{addr}) and listen($listener, 16) or die "port $ARGV[1]: $!\n";
open(my $signals, '+<', '/run/control/signals') or die "$!\n";
syswrite(STDOUT, "\n");

while (1) {
	vec(my $readable = '', fileno $listener, 1) = 1;
	select($readable, undef, undef, undef);
	my $pid = fork // die "$!\n";
	if ($pid == 0) {
		# sd_listen_fds(3). The listener may have that number already, and only a copy stays open across exec.
		dup2(POSIX::dup(fileno $listener), 3);
		@ENV{qw(LISTEN_FDS LISTEN_PID)} = (1, $$);
		# The owner's record of changes assumes that each write that it has seen completed is on the disk.
		exec qw(qemu-nbd --format=raw --cache=writethrough --export-name=volume --tls-creds=key),
			'--object=tls-creds-psk,id=key,endpoint=server,dir=/run/control', '/run/data';
		die "qemu-nbd: $!\n";
	}
	waitpid($pid, 0);
	select(undef, undef, undef, 0.2) if $?;
}
