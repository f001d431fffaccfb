#!/bin/bash
# Boots a Debian VM with its own kernel, for the package tests. Called by test/package/systemd/debian-vm.ts. Usage:
#
# - debian-vm.sh build DIR RELEASE: build the disk, kernel, initrd and SSH key once, and print their directory
# - debian-vm.sh hold DIR: run the VM of DIR/base at 203.0.113.2, until this process exits. The disk's changes end with it
# - debian-vm.sh enter DIR SCRIPT: run a shell script in the VM as root
#
# `hold` and `enter` share a network namespace, which is the VM's gateway 203.0.113.1 and leads nowhere else.
set -euo pipefail

verb=$1 dir=$2
packages=linux-image-cloud-amd64,systemd,systemd-sysv,dbus,udev,kmod,apparmor,openssh-server,ufw,docker.io
packages=$packages,curl,procps,iproute2,nftables,wireguard-tools,dnsmasq-base,conntrack,e2fsprogs,runc,catatonit,skopeo,umoci
packages=$packages,qemu-utils,qemu-system-common,nbdkit,libnbd-bin

build() {
	local release=$1 extra=""
	local dir=$dir/$release
	local base part=$dir/base.part
	base=$dir/base-$(declare -f build | cat - <(echo "$packages") | cksum | cut -d ' ' -f 1)
	mkdir -p "$dir"
	exec 9>"$dir/lock" && flock 9
	if [ ! -d "$base" ]; then
		rm -rf "$dir"/base*
		mkdir "$part" && cd "$part"
		[ "$release" = bookworm ] || extra=,docker-cli # Docker's client is a separate package since Debian 13.
		unshare --mount --pid --fork --mount-proc \
			mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io --include="$packages$extra" "$release" tree >&2
		ssh-keygen -q -t ed25519 -N '' -C tests -f key
		cp key.pub tree/etc/ssh/authorized_keys
		printf 'UsePAM no\nAuthorizedKeysFile /etc/ssh/authorized_keys\n' >tree/etc/ssh/sshd_config.d/tests.conf
		echo vm >tree/etc/hostname
		echo '127.0.0.1 localhost vm' >tree/etc/hosts
		echo 'nameserver 203.0.113.1' >tree/etc/resolv.conf
		echo '/dev/vda / ext4 defaults 0 0' >tree/etc/fstab
		: >tree/etc/machine-id
		printf '[Match]\nName=en*\n\n[Network]\nAddress=203.0.113.2/24\nGateway=203.0.113.1\nIPv6AcceptRA=no\n' \
			>tree/etc/systemd/network/10-lan.network
		chroot tree systemctl --quiet enable systemd-networkd.service
		cp tree/boot/vmlinuz-* kernel
		cp tree/boot/initrd.img-* initrd
		mke2fs -q -t ext4 -d tree disk 12G >&2
		rm -r tree
		mv "$part" "$base"
	fi
	echo "$base"
}

hold() {
	cd "$dir"
	ip link set lo up
	ip tuntap add vm mode tap
	ip address add 203.0.113.1/24 dev vm
	ip link set vm up
	# The VM is always emulated, because KVM is missing or unreliable on machines that are VMs themselves.
	# It has one CPU, because with two emulated ones the kernel can panic while it patches its own code at boot.
	exec qemu-system-x86_64 -nodefaults -no-user-config -display none -accel tcg -smp 1 -m 2G \
		-kernel base/kernel -initrd base/initrd -append 'root=/dev/vda console=ttyS0 mitigations=off' \
		-drive file=base/disk,format=raw,if=virtio,snapshot=on -device virtio-rng-pci -serial file:console \
		-netdev tap,id=lan,ifname=vm,script=no,downscript=no -device virtio-net-pci,netdev=lan
}

# Commands share one SSH connection, because an emulated key exchange takes seconds.
enter() {
	cd "$dir"
	exec ssh -F none -T -i base/key -o IdentitiesOnly=yes -o BatchMode=yes -o LogLevel=ERROR \
		-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o ConnectTimeout=20 \
		-o ControlMaster=auto -o ControlPath=ssh -o ControlPersist=yes -o ServerAliveInterval=5 -o ServerAliveCountMax=24 \
		root@203.0.113.2 "bash --norc -euo pipefail -c ${1@Q}"
}

shift 2
"$verb" "$@"
