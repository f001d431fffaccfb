#!/bin/bash
# Connects a container's network namespace: a veth pair, and a name server. Both end with container.sh's PID namespace.
# The host's side is in network/. container.sh calls `prepareNetwork` and `connectWhenCreated`.
# MUSTER_NETWORK holds the container's address, its gateway, and the name of its device on the host.

GATEWAY_MAC=fe:00:00:00:00:01 CONTAINER_MAC=02:00:00:00:00:02
IPV4=/proc/sys/net/ipv4
# Docker's address for a container's name server, which configurations of nginx name.
NAME_SERVER=127.0.0.11 NAME_SERVER_PORT=61053

read -r address gateway veth <<<"$MUSTER_NETWORK"

inside() { nsenter --net --target "$pid" "$@"; }

createLink() {
	# The kernel keeps a former container's namespace until its connections have closed.
	[ ! -e "$IPV4/conf/$veth" ] || ip link delete "$veth" 2>/dev/null || true
	ip -batch - <<-END
		link add $veth address $GATEWAY_MAC type veth peer name eth0 address $CONTAINER_MAC netns $pid
		link set $veth addrgenmode none
		link set $veth up
		address add $gateway dev $veth scope link
		neighbour add $address lladdr $CONTAINER_MAC dev $veth
		route add $address dev $veth
	END
	inside ip -batch - <<-END
		link set eth0 addrgenmode none
		link set eth0 up
		address add $address dev eth0
		neighbour add $gateway lladdr $GATEWAY_MAC dev eth0
		route add default via $gateway dev eth0 onlink
	END
	echo 1 >"$IPV4/conf/$veth/route_localnet"
	echo 1 >"$IPV4/conf/$veth/forwarding"
}

# Other firewalls than iptables own their tables, so their administrator must accept muster's devices.
warnOfDroppingChains() {
	local table
	nft list chains | awk '/^table/ { table = $2 " " $3 } /hook (input|output|forward) .* policy drop/ { print table }' | uniq |
		while read -r table; do
			[[ $table != @(ip\ filter|ip6*|bridge*|arp*) && $(nft list table "$table") != *'"muster'?(-)'*"'* ]] || continue
			echo "muster: the nftables table $table drops by default, which may cut this container off; accept \"muster*\" there" >&2
		done || true
}

# Prints the host's resolv.conf as the container's network can use it. Arguments: its text, and systemd-resolved's own.
upstreamOf() {
	local text=$1
	# systemd-resolved listens only on the loopback device, so the container asks its servers. Others are forwarded.
	if [[ $text =~ nameserver[[:space:]]+127\.0\.0\.53 && $2 == *$'\n'nameserver* ]]; then text=$2; fi
	sed -E "s/^(\s*nameserver\s+)(127\.[0-9.]+|0\.0\.0\.0)\b/\1$gateway/" <<<"$text"
}

# Starts dnsmasq, which resolves the names of /run/hosts, and passes others to the servers of /run/upstream. As under
# Docker it has another port than 53, which stays free for the container. Returns once queries would get a response.
startNameServer() {
	local name names
	# A query for a name's IPv6 address gets an empty response, instead of the outside's denial that the name exists.
	local_names=()
	while read -r _ names; do for name in $names; do local_names+=("--local=/$name/"); done; done </run/hosts
	inside nft "table ip names { chain output { type nat hook output priority -100;
		ip daddr $NAME_SERVER meta l4proto { tcp, udp } th dport 53 dnat to $NAME_SERVER:$NAME_SERVER_PORT; }; }" &
	local rules=$!
	runNameServer
	wait $rules
	{
		while sleep 2; do [ -e "/proc/$(</run/dnsmasq.pid)" ] || runNameServer || true; done
	} </dev/null >/dev/null 2>&1 &
}

runNameServer() {
	inside dnsmasq --conf-file=/dev/null --user=nobody --group=nogroup --pid-file=/run/dnsmasq.pid \
		--listen-address=$NAME_SERVER --port=$NAME_SERVER_PORT --bind-interfaces --log-facility=/dev/null \
		--no-hosts --addn-hosts=/run/hosts --resolv-file=/run/upstream --no-poll --cache-size=0 "${local_names[@]}"
}

# Changes $resolver of container.sh to use the name server.
prepareNetwork() {
	warnOfDroppingChains &
	resolver=$(upstreamOf "$resolver" "${upstream:-}")
	hash dnsmasq 2>/dev/null || return 0
	printf '%s\n' "$resolver" >/run/upstream
	resolver=$(echo "nameserver $NAME_SERVER" && sed -nE '/^\s*(search|domain|options)\s/p' <<<"$resolver")
}

connect() {
	[[ $(</run/created) =~ \"pid\":\ *([0-9]+) ]]
	pid=${BASH_REMATCH[1]}
	inside ip link set lo up
	createLink &
	local link=$!
	[ ! -e /run/upstream ] || startNameServer
	wait $link
}

# The runtime's hook writes the container's state to one pipe, and reads the exit status from the other; see
# container-config.ts. The hook cannot start the name server itself, because crun does not exit before its descendants.
connectWhenCreated() {
	mkfifo --mode=600 /run/created /run/connected
	{
		set +e
		(set -e; connect)
		echo $? >/run/connected
	} &
}
