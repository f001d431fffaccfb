#!/usr/bin/perl
# Reads from a mirrored volume's replica every second, with or without an agent. The replica's host takes over only
# after these reads have stopped, and this script ends the volume's service when they have failed for as long; see
# OWNER_SILENCE_MS in shared/instances/volumes/takeover.ts. The file `silent` shows the agent that the last one failed.
#
#   heartbeat.pl LOOP_DEVICE
use strict;
use warnings;
use Socket;

my ($device) = @ARGV;
my ($SILENCE_S, $STUCK_S) = (8, 60);
my $replica;
chdir '/run/control' or die "$!\n";
$SIG{PIPE} = 'IGNORE';

sub contents { open(my $file, '<', shift) or return ''; local $/; return <$file> }
sub uptime { return (split ' ', contents('/proc/uptime'))[0] }

sub receive {
	my ($length, $data) = (shift, '');
	while (length $data < $length) {
		vec(my $readable = '', fileno $replica, 1) = 1;
		select($readable, undef, undef, 1) > 0 and sysread($replica, $data, $length - length $data, length $data) or die;
	}
	return $data;
}

# "The NBD protocol": NBD_OPT_EXPORT_NAME, and NBD_CMD_READ of one sector.
sub readReplica {
	if (!$replica) {
		socket($replica, AF_UNIX, SOCK_STREAM, 0) and connect($replica, pack_sockaddr_un('store.sock')) or die;
		receive(18);
		syswrite($replica, pack('N a8 N N/a*', 3, 'IHAVEOPT', 1, 'replica'));
		receive(10);
	}
	syswrite($replica, pack('N n n x16 N', 0x25609513, 0, 0, 512));
	unpack('x4 N', receive(16)) == 0 or die;
	return receive(512);
}

my $heard = uptime();
# For reads and for writes: how many have completed, and when that last changed or none was pending.
my @done = (0, 0);
my @flowed = ($heard, $heard);
while (1) {
	my $isMirrored = contents('arguments') =~ /driver=quorum/;
	my $isHeard = !$isMirrored || eval { readReplica() };
	my ($now, @completed) = (uptime(), (split ' ', contents("/sys/block/$device/stat"))[0, 4]);
	my @pending = split ' ', contents("/sys/block/$device/inflight");
	# On a slow link, a read may wait behind writes, which prove the replica's responses too.
	$heard = $now if $isHeard || $completed[1] != $done[1];
	$flowed[$_] = $now for grep { !$isMirrored || $pending[$_] == 0 || $completed[$_] != $done[$_] } 0, 1;
	die "the replica has not responded for $SILENCE_S s\n" if $now - $heard >= $SILENCE_S;
	die "the volume's disk has not responded for $STUCK_S s\n" if grep { $now - $_ >= $STUCK_S } @flowed;
	@done = @completed;
	if ($isHeard) {
		unlink 'silent';
	} else {
		undef $replica;
		open(my $marker, '>>', 'silent');
	}
	select(undef, undef, undef, $isHeard ? 1 : 0.2);
}
