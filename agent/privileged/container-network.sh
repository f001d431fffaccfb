#!/bin/bash
# Part of container.sh. Gives a container a network of its own: the namespace /run/network, a veth pair and NAT. All of
# it ends with the container's PID namespace, so nothing is left to clean up, even after a kill.
# MUSTER_NAT holds the chains of its nftables table, and MUSTER_PORTS its ports; see container-network.ts.

# The addresses are link-local, so they collide with no network that a host routes to. The first 256 are for the gateway
# and the container's names.
SUBNET=169.254.64.0/18 GATEWAY=169.254.64.1 CONTAINERS_MAX=16128
GATEWAY_MAC=fe:00:00:00:00:01 CONTAINER_MAC=02:00:00:00:00:02
IPV4=/proc/sys/net/ipv4

refuse() {
	echo "muster: $*" >&2
	exit 125
}

# Arguments: a number that no other container of this host has, and the name server on the host's loopback, if any.
# Sets $address, and $keeper to the process that holds the container's ports and rules.
createNetwork() {
	local device=musterveth$1
	hash nft ip 2>/dev/null || refuse "a container's own network needs nftables and iproute2; install those packages"
	(($1 < CONTAINERS_MAX)) || refuse "this host has no free address for a container"
	address=169.254.$((65 + $1 / 256)).$(($1 % 256))
	enableForwarding
	passIptables
	warnOfDroppingChains
	createLink "$device"
	loadRules "$device" "${2:-${SUBNET%/*}}" # No device has that default.
}

# Replies to a container are forwarded from the NIC at which they arrive. A host that is no router must not become one,
# so it forwards nothing else from those NICs. ip_forward stays off, because Docker secures a host only if it finds it so.
enableForwarding() {
	local nics=() guard='' nic
	if [ "$(<$IPV4/ip_forward)" = 0 ]; then nics=("$IPV4"/conf/*); fi
	for nic in "${nics[@]##*/}"; do
		case $nic in all | default | lo | musterveth*) continue ;; esac
		guard+="iifname \"$nic\" oifname != \"$nic\" drop;"
	done
	nft --file - <<-END || refuse "nftables does not work on this host"
		add table ip muster-forwarding
		delete table ip muster-forwarding
		table ip muster-forwarding {
			# The kernel translates a killed container's last packets only while some NAT chain exists.
			chain translating { type nat hook postrouting priority 90; }
			chain forwarding {
				type filter hook forward priority filter
				iifname "musterveth*" tcp flags syn tcp option maxseg size set rt mtu
				ct state established,related accept
				ct status dnat accept
				$guard
			}
		}
	END
	for nic in "${nics[@]}"; do
		# A device may have vanished meanwhile.
		[[ $nic == */all ]] || { echo 1 >"$nic/forwarding"; } 2>/dev/null || [ ! -e "$nic" ]
	done
	ip route replace unreachable $SUBNET
}

# ufw and Docker make iptables drop what no rule accepts, whatever other tables do.
passIptables() {
	hash iptables 2>/dev/null || return 0
	local rule rules
	{
		flock --wait 10 9 || true # Without the lock, a rule may only be added twice.
		rules=$(iptables --list-rules 2>/dev/null) || return 0
		for rule in "INPUT -i" "OUTPUT -o" "FORWARD -i" "FORWARD -o"; do
			# shellcheck disable=SC2086 # a chain and an option
			[[ $rules == *"-A $rule musterveth+ -j ACCEPT"* ]] || iptables --insert $rule musterveth+ --jump ACCEPT
		done
	} 9</proc/self/ns/net
}

# Other firewalls own their tables, so their administrator must accept the veths.
warnOfDroppingChains() {
	local table
	nft list chains | awk '/^table/ { table = $2 " " $3 } /hook (input|output|forward) .* policy drop/ { print table }' | uniq |
		while read -r table; do
			[[ $table != @(ip\ filter|ip6*|bridge*|arp*) && $(nft list table "$table") != *musterveth* ]] || continue
			echo "muster: the nftables table $table drops by default, which may cut this container off; accept \"musterveth*\" there" >&2
		done || true
}

# The namespace belongs to the host's root user, so the container cannot reconfigure it.
createLink() {
	: >/run/network
	unshare --net=/run/network sh -ec "cd $IPV4; echo 0 >ip_unprivileged_port_start; echo 1 >ip_forward
		echo 0 | tee conf/all/send_redirects >conf/default/send_redirects; echo 0 2147483647 2>/dev/null >ping_group_range || true"
	# The kernel keeps a former container's namespace until its connections have closed.
	[ ! -e "$IPV4/conf/$1" ] || ip link delete "$1" 2>/dev/null || true
	ip -batch - <<-END
		link add $1 address $GATEWAY_MAC type veth peer name eth0 address $CONTAINER_MAC netns /run/network
		link set $1 addrgenmode none
		link set $1 up
		address add $GATEWAY dev $1 scope link
		neighbour add $address lladdr $CONTAINER_MAC dev $1
		route add $address dev $1
	END
	nsenter --net=/run/network ip -batch - <<-END
		link set lo up
		link set eth0 addrgenmode none
		link set eth0 up
		address add $address dev eth0
		neighbour add $GATEWAY lladdr $GATEWAY_MAC dev eth0
		route add default via $GATEWAY dev eth0 onlink
	END
	echo 1 >"$IPV4/conf/$1/route_localnet"
	echo 2 >"$IPV4/conf/$1/rp_filter" # A connection's first packet returns from the container with its client's address.
}

# The table belongs to a resident nft: the kernel removes it with that process, and `nft flush ruleset` skips it.
loadRules() {
	local line said=''
	cat >/run/nat.nft <<-END
		define veth = $1
		define address = $address
		define gateway = $GATEWAY
		define resolver = $2
		table ip $1 {
			flags owner
			$MUSTER_NAT
		}
	END
	coproc NFT { runKeeper 2>&1; }
	disown
	# shellcheck disable=SC2034 # for container.sh
	keeper=$NFT_PID
	read -r -t 30 -u "${NFT[0]}" line || true
	[ "$line" = listening ] || refuse "$line"
	printf 'include "/run/nat.nft"\ndescribe ip saddr\n' >&"${NFT[1]}"
	while read -r -t 30 -u "${NFT[0]}" line && [[ $line != "payload expression"* ]]; do said+=" $line"; done
	[[ -z $said && -n $line ]] || refuse "nft refused the NAT rules, which need Linux 5.12 and nftables 1.0:${said:0:300}"
}

# Becomes that nft. It also listens on the container's ports of the host, which reserves them. A socket filter that drops
# everything keeps it from getting a connection before the rules are loaded.
runKeeper() {
	{ echo -1000 >/proc/self/oom_score_adj; } 2>/dev/null || true # A container must not be able to remove its rules.
	# shellcheck disable=SC2016,SC2086 # a Perl program, and a list of ports
	exec perl -MSocket -e '
		($^F, $|) = (1024, 1); # Sockets stay open in nft, and output is not buffered.
		my ($SO_ATTACH_FILTER, $drop, @held) = (26, pack "SCCL", 6, 0, 0, 0);
		for (@ARGV) {
			my ($address, $port) = split /:/;
			my $socket;
			socket($socket, AF_INET, SOCK_STREAM, 0)
				&& setsockopt($socket, SOL_SOCKET, SO_REUSEADDR, 1)
				&& setsockopt($socket, SOL_SOCKET, $SO_ATTACH_FILTER, pack "S x![P] P", 1, $drop)
				&& bind($socket, pack_sockaddr_in($port, inet_aton $address))
				&& listen($socket, 1)
				or print "cannot listen at $_: $!\n" and sleep;
			push @held, $socket;
		}
		print "listening\n";
		exec qw(nft --interactive)' $MUSTER_PORTS
}
