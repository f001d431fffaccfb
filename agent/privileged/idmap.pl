#!/usr/bin/perl
# Covers mounts with ID-mapped copies, in which COUNT user and group ids from STORED on appear from FIRST on: mount_setattr(2).
# mount(8) can do this only since util-linux 2.39, and Node cannot make system calls. Exit code 3: unsupported, and nothing was changed.
#
#   idmap.pl STORED FIRST COUNT MOUNT...
use strict;
use warnings;

my ($stored, $first, $count, @mounts) = @ARGV;
# The numbers of these system calls are the same on amd64 and arm64.
my ($OPEN_TREE, $MOVE_MOUNT, $MOUNT_SETATTR) = (428, 429, 442);
my ($AT_FDCWD, $AT_EMPTY_PATH, $OPEN_TREE_CLONE, $MOVE_MOUNT_F_EMPTY_PATH, $MOUNT_ATTR_IDMAP) = (-100, 0x1000, 1, 4, 0x100000);
my $empty = '';

# The kernel takes a mount's UID and GID mapping from a user namespace.
my $pid = open(my $child, '-|', 'unshare', '--user', 'sh', '-c', 'echo; exec sleep 60') or die "unshare: $!\n";
defined <$child> or die "no user namespace can be created\n";
for my $name ('uid_map', 'gid_map') {
	open(my $map, '>', "/proc/$pid/$name") or die "$name: $!\n";
	# Map the host's root user to itself, so that the container runtime can create mount points.
	syswrite($map, "0 0 1\n$stored $first $count\n") or die "$name: $!\n";
}
open(my $namespace, '<', "/proc/$pid/ns/user") or die "user namespace: $!\n";
kill 'KILL', $pid;
close $child;

my $attributes = pack('Q4', $MOUNT_ATTR_IDMAP, 0, 0, fileno $namespace);
my %copies;
for my $mount (@mounts) {
	my $copy = $copies{$mount} = syscall($OPEN_TREE, $AT_FDCWD, $mount, $OPEN_TREE_CLONE);
	next if $copy >= 0 && syscall($MOUNT_SETATTR, $copy, $empty, $AT_EMPTY_PATH, $attributes, length $attributes) == 0;
	warn "no ID-mapped mount: $!\n";
	exit 3;
}
for my $mount (@mounts) {
	next if syscall($MOVE_MOUNT, $copies{$mount}, $empty, $AT_FDCWD, $mount, $MOVE_MOUNT_F_EMPTY_PATH) == 0;
	warn "$mount: $!\n";
	exit 1;
}
