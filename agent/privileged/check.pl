#!/usr/bin/perl
# Runs the command of one health check: as root for a container, through its runtime, and as its own user for a program.
#
#   check.pl MARKER COMMAND...
#
# Standard input and output are the agent's connection. It gets the exit code as one byte, and then the end of the output.
# The check ends when the command exits or the agent disconnects. This script exits only when all of its processes are
# gone. Those are the command's descendants, and the processes whose environment has MARKER, which is NAME=VALUE.
use strict;

my ($marker, @command) = @ARGV;
my ($OUTPUT_BYTES_MAX, $WNOHANG) = (4096, 1);

pipe(my $reader, my $writer) or exit 125;
my $command = fork // exit 125;
if (!$command) {
	open(STDIN, '<', '/dev/null') && open(STDOUT, '>&', $writer) && open(STDERR, '>&', $writer) or exit 125;
	my ($name, $value) = split /=/, $marker, 2;
	$ENV{$name} = $value;
	delete $ENV{PERL_BADLANG};
	setpgrp;
	exec { $command[0] } @command or print STDERR "$command[0]: $!\n";
	exit 127;
}
close $writer;
$SIG{PIPE} = 'IGNORE';
# The signal interrupts select. Its timeout covers a signal that comes just before.
$SIG{CHLD} = sub { };
my ($output, $status) = ('');
while (1) {
	$status //= $? if waitpid($command, $WNOHANG) > 0;
	my $ready = '';
	vec($ready, fileno $_, 1) = 1 for \*STDIN, $reader // ();
	select($ready, undef, undef, defined $status ? 0 : 0.1) > 0 or $ready = '';
	last if vec($ready, fileno STDIN, 1);
	if ($reader && vec($ready, fileno $reader, 1)) {
		sysread($reader, $output, 65536, length $output) or undef $reader;
		substr($output, 0, -$OUTPUT_BYTES_MAX) = '' if length $output > $OUTPUT_BYTES_MAX;
	}
	last if defined $status;
}
for (my $pause = 0.01; my @left = processesOfCheck(); $pause *= $pause < 1 ? 2 : 1) {
	kill 'KILL', @left;
	select undef, undef, undef, $pause;
}
syswrite STDOUT, chr($status & 127 ? 128 + ($status & 127) : $status >> 8) . $output if defined $status;

sub processesOfCheck {
	my (%children, @found);
	opendir(my $all, '/proc') or return;
	for my $pid (grep { /^\d+$/ } readdir $all) {
		my ($state, $parent, $group) = contentOf("/proc/$pid/stat") =~ /.*\) (\S) (\d+) (\d+)/s or next;
		next if $state eq 'Z';
		push @{ $children{$parent} }, $pid;
		push @found, $pid if $group == $command || index("\0" . contentOf("/proc/$pid/environ"), "\0$marker\0") >= 0;
	}
	for (my $at = 0; $at < @found; $at++) { push @found, @{ delete $children{ $found[$at] } // [] } }
	return @found;
}

sub contentOf {
	open(my $file, '<', $_[0]) or return '';
	local $/;
	return <$file> // '';
}
