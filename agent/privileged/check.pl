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
my $OUTPUT_BYTES_MAX = 4096;
my $READ_BYTES_MAX = 65536;
my $WNOHANG = 1;
my $POLL_S = 0.1;
# The exit codes of a shell for its own failure, and for a command that is not found.
my ($FAILED, $NOT_FOUND) = (125, 127);

# Starts the command in a process group of its own. Returns its pid, and a pipe with its output.
sub start_command {
	pipe(my $reader, my $writer) or exit $FAILED;
	my $pid = fork;
	exit $FAILED if !defined $pid;
	if ($pid == 0) {
		open(STDIN, '<', '/dev/null') or exit $FAILED;
		open(STDOUT, '>&', $writer) or exit $FAILED;
		open(STDERR, '>&', $writer) or exit $FAILED;
		my ($name, $value) = split /=/, $marker, 2;
		$ENV{$name} = $value;
		delete $ENV{PERL_BADLANG};
		setpgrp;
		# In this form, exec never uses a shell.
		exec { $command[0] } @command or print STDERR "$command[0]: $!\n";
		exit $NOT_FOUND;
	}
	close $writer;
	return ($pid, $reader);
}

# Waits for at most that long, and returns the set of the descriptors that can be read.
sub readable_among {
	my ($seconds, @handles) = @_;
	my $bits = '';
	vec($bits, fileno $_, 1) = 1 for @handles;
	return {} if select($bits, undef, undef, $seconds) <= 0;
	return { map { $_ => vec($bits, $_, 1) } map { fileno $_ } @handles };
}

# Returns the command's wait status and the end of its output. The status is undefined if the agent has gone before.
sub await_command {
	my ($pid, $reader) = @_;
	my $output = '';
	my $status;
	# The signal interrupts select. Its timeout covers a signal that comes just before.
	local $SIG{CHLD} = sub { };
	until (defined $status) {
		$status = $? if waitpid($pid, $WNOHANG) > 0;
		my $readable = readable_among(defined $status ? 0 : $POLL_S, \*STDIN, $reader // ());
		last if $readable->{ fileno STDIN };
		next if !$reader || !$readable->{ fileno $reader };
		my $count = sysread($reader, $output, $READ_BYTES_MAX, length $output);
		undef $reader if !$count;
		$output = substr $output, -$OUTPUT_BYTES_MAX if length $output > $OUTPUT_BYTES_MAX;
	}
	return ($status, $output);
}

# Returns an empty text for a process that has exited, or is another user's.
sub content_of {
	my ($path) = @_;
	open(my $file, '<', $path) or return '';
	local $/ = undef;    # Read all lines at once.
	return <$file> // '';
}

sub has_marker {
	my ($pid) = @_;
	my $variables = "\0" . content_of("/proc/$pid/environ");
	return index($variables, "\0$marker\0") >= 0;
}

# Returns the processes in the command's group or with the marker, and their descendants.
sub processes_of_check {
	my ($group) = @_;
	my (%children_of, @pending, @found);
	opendir(my $proc, '/proc') or return;
	for my $pid (grep { /^\d+$/ } readdir $proc) {
		my %status = content_of("/proc/$pid/status") =~ /^(State|PPid|NSpgid):\s+(\w+)/mg;
		next if !%status || $status{State} eq 'Z';
		push @{ $children_of{ $status{PPid} } }, $pid;
		push @pending, $pid if $status{NSpgid} == $group || has_marker($pid);
	}
	while (my $pid = shift @pending) {
		push @found, $pid;
		my $children = delete $children_of{$pid};
		push @pending, @$children if $children;
	}
	return @found;
}

sub kill_processes_of_check {
	my ($group) = @_;
	my $pause_s = 0.01;
	while (my @left = processes_of_check($group)) {
		kill 'KILL', @left;
		select undef, undef, undef, $pause_s;    # Sleep.
		$pause_s *= 2 if $pause_s < 1;
	}
}

# As in a shell, a signal gives 128 plus its number.
sub exit_code_of {
	my ($status) = @_;
	my $signal = $status & 127;
	return $signal ? 128 + $signal : $status >> 8;
}

my ($pid, $reader) = start_command();
$SIG{PIPE} = 'IGNORE';
my ($status, $output) = await_command($pid, $reader);
kill_processes_of_check($pid);
syswrite STDOUT, chr(exit_code_of($status)) . $output if defined $status;
