#!/usr/bin/perl
# Starts a unit's program with the read ends of its signal pipes, and leaves no process behind. When the last writer
# closes a pipe, the kernel sends the signal that it is named after to the program's process group; see F_SETSIG in
# fcntl(2). That works only if the program's own user has asked for it.
#
#   signal-pipes.pl DIRECTORY COMMAND...
use strict;
use warnings;
use Fcntl qw(F_SETFD F_SETFL F_SETOWN F_SETSIG O_ASYNC O_NONBLOCK O_RDONLY);

my ($directory, @command) = @ARGV;
my %SIGNALS = (CONT => 18, STOP => 19);

my @pipes = map {
    my $pipe;
    sysopen($pipe, "$directory/$_", O_RDONLY | O_NONBLOCK)
        && fcntl($pipe, F_SETOWN, -getpgrp())
        && fcntl($pipe, F_SETSIG, $SIGNALS{$_})
        && fcntl($pipe, F_SETFL, O_ASYNC)
        && fcntl($pipe, F_SETFD, 0)
        or die "muster: $directory/$_: $!\n";
    $pipe;
} sort keys %SIGNALS;

delete $ENV{PERL_BADLANG};
exec { $command[0] } @command or die "muster: $command[0]: $!\n";
