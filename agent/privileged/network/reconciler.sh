#!/bin/bash
# Keeps the workloads' network of this host as the last plan describes it, also while the agent is down.
# Usage: reconciler.sh DIRECTORY [remove]. apply.ts puts a plan into DIRECTORY/next, and writes to the pipe DIRECTORY/wake.
#
# Two tables make the rules fail closed. The plan's table outlives this process. The guard belongs to a resident nft, so
# `nft flush ruleset` skips it; it drops the packets that the plan's table should have seen, and has not.
set -u
umask 077
export LC_ALL=C
cd "$1" || exit 1
directory=$PWD
IPV4=/proc/sys/net/ipv4
TICK_S=2 REPAIR_EVERY_S=8
# The plan's variables; see apply.ts.
table='' prefix='' tunnel='' reflector_out='' reflector_in='' checked='' gateway='' mtu='' forwards=''
guard='' implementation='' userspace=''

fail() {
	echo "$*" >&2
	return 1
}

# Adds the lines of one file of routes and rules, and then deletes those that only the other has.
changeRoutes() {
	local family output
	for family in -4 -6; do
		output=$({
			sed -n "s/^$family route /route replace /p; s/^$family rule /rule add /p" "$1"
			grep -vxFf "$1" "$2" | sed -nE "s/^$family (route|rule) /\1 delete /p"
		} | ip "$family" -force -batch - 2>&1 | grep -vE '^Command failed|File exists|No such (process|file)')
		[ -z "$output" ] || fail "ip: ${output%%$'\n'*}" || return
	done
}

# Gives a device the gateway's address, and lets it carry translated packets.
prepareDevice() {
	echo 2 >"$IPV4/conf/$1/rp_filter" # A reply may take another path than its request, or have passed the reflector.
	echo 1 >"$IPV4/conf/$1/route_localnet"
	echo 1 >"$IPV4/conf/$1/forwarding"
	ip link set "$1" addrgenmode none 2>/dev/null
	printf '%s\n' "address replace $gateway dev $1" "link set $1 ${2:-} up" | ip -batch -
}

createTunnel() {
	hash wg 2>/dev/null || fail "wg is not installed; install the package wireguard-tools" || return
	if ! ip link add "$tunnel" type wireguard 2>/dev/null; then
		hash wireguard-go 2>/dev/null || fail "this kernel has no WireGuard; install the package wireguard-go" || return
		LOG_LEVEL=silent wireguard-go --foreground "$tunnel" >/dev/null 2>wireguard-go.log 3>&- 9>&- &
		userspace=$!
		until wg show "$tunnel" listen-port >/dev/null 2>&1; do
			kill -0 $userspace 2>/dev/null || fail "wireguard-go cannot create a device; it needs /dev/net/tun" || return
			sleep 0.02
		done
	fi
}

removeTunnel() {
	[ ! -e "$IPV4/conf/$tunnel" ] || ip link delete "$tunnel"
	[ -z "$userspace" ] || kill "$userspace" 2>/dev/null
	implementation='' userspace=''
}

ensureTunnel() {
	[ -n "$mtu" ] || { removeTunnel; return 0; }
	[ -e "$IPV4/conf/$tunnel" ] || createTunnel || return
	implementation=wireguard-go
	[[ $(ip -json -details link show "$tunnel") != *'"info_kind":"wireguard"'* ]] || implementation=kernel
	wg syncconf "$tunnel" applied/wireguard.conf && prepareDevice "$tunnel" "mtu $mtu"
}

ensureReflector() {
	local mac=fe:00:00:00:00:02
	[ -n "$forwards" ] || return 0
	[ -e "$IPV4/conf/$reflector_in" ] ||
		ip link add "$reflector_out" address $mac arp off type veth peer name "$reflector_in" address $mac || return
	ip link set "$reflector_out" addrgenmode none 2>/dev/null
	ip link set "$reflector_out" up && prepareDevice "$reflector_in"
}

# Replies to a container are forwarded from the NIC at which they arrive. A host that is no router must not become one,
# so it forwards nothing else from its NICs. ip_forward stays off, because Docker secures a host only if it finds it so.
# Sets $nics to the NICs that forward for containers, and $no_router to their rules.
findNics() {
	local path nic is_router is_on
	nics=() no_router=''
	read -r is_router <$IPV4/ip_forward
	[ "$is_router" = 0 ] || return 0
	for path in "$IPV4"/conf/*; do
		nic=${path##*/}
		[[ $nic != @(all|default|lo|muster*) && $nic =~ ^[[:alnum:]_.@+-]+$ ]] || continue
		# A NIC that was turned on for earlier containers stays guarded.
		[ -n "$forwards" ] || { read -r is_on <"$path/forwarding" && [ "$is_on" = 1 ] && [ -n "$has_forwarded" ]; } || continue
		nics+=("$nic")
		no_router+="iifname \"$nic\" oifname != \"$nic\" drop;"
	done
	[ -z "$no_router" ] || no_router="ct state established,related accept; ct status dnat accept; $no_router"
}

# Loads the guard if it has changed, and only then lets new NICs forward. With an argument, loads it in any case.
ensureGuard() {
	local nics no_router nic line output='' unchecked="meta mark & $checked == 0"
	local uncheck="meta mark & $checked != 0 meta mark set meta mark ^ $checked"
	findNics
	local routing="chain routing { type filter hook forward priority 11; $no_router }"
	[[ $# != 0 || $routing != "$guard" || -z ${NFT_PID:-} ]] || return 0
	# This copy outlives the reconciler.
	nft "add table ip ${table}_routing; delete table ip ${table}_routing; table ip ${table}_routing { $routing; }" || return
	cat >guard.nft <<-END
		add table inet ${table}_guard { flags owner; }
		flush table inet ${table}_guard
		table inet ${table}_guard {
			flags owner
			chain input {
				type filter hook input priority 10
				iifname "${prefix}c*" $unchecked drop
				iifname != { "lo", "$tunnel" } tcp dport >= 1024 tcp flags & (syn | ack | rst | fin) == syn $unchecked drop
			}
			chain forward {
				type filter hook forward priority 10
				iifname "$prefix*" $unchecked drop
				oifname "$prefix*" $unchecked drop
			}
			chain output { type filter hook output priority -115; $(<applied/guard-output.nft); }
			# The mark stays until the guards of all agents on this machine have seen it.
			chain after_input { type filter hook input priority 12; $uncheck; }
			chain after_forward { type filter hook forward priority 12; $uncheck; meta nfproto ipv6 accept; $no_router }
			chain after_output { type filter hook output priority -114; $uncheck; }
		}
	END
	[ -n "${NFT_PID:-}" ] || coproc NFT { exec nft --interactive 2>&1 3>&- 9>&-; }
	printf 'include "%s/guard.nft"\ndescribe ip saddr\n' "/proc/$$/cwd" >&"${NFT[1]}"
	while read -r -t 20 -u "${NFT[0]}" line && [[ $line != *"payload expression"* ]]; do
		[[ $line != *Error* ]] || output+=" $line"
	done
	[[ -z $output && -n $line ]] || fail "nft refused the rules, which need Linux 5.12 and nftables 1.0:${output:0:300}" || return
	guard=$routing
	[ ${#nics[@]} = 0 ] || { : >forwarded && has_forwarded=yes && echo 0 >$IPV4/conf/default/forwarding; }
	for nic in "${nics[@]}"; do { echo 1 >"$IPV4/conf/$nic/forwarding"; } 2>/dev/null || true; done # It may have vanished.
}

iptablesRules() {
	printf '%s\n' "INPUT -i $prefix+" "OUTPUT -o $prefix+" "FORWARD -i $prefix+" "FORWARD -o $prefix+"
}

# ufw and Docker make iptables drop what no rule accepts, whatever other tables do.
passIptables() {
	local program rule rules
	for program in iptables ip6tables; do
		rules=$($program --wait 5 --list-rules 2>/dev/null) || continue
		[[ $rules == *DROP* || $rules == *REJECT* ]] || continue
		while read -r rule; do
			# shellcheck disable=SC2086 # a chain and an option
			[[ $rules == *"-A $rule -j ACCEPT"* ]] || $program --wait 5 --insert $rule --jump ACCEPT
		done < <(iptablesRules)
	done
}

loadRules() { nft --file applied/rules.nft; }

hasTables() { nft "list chain inet $table input; list table ip $table; list table ip ${table}_routing" >/dev/null 2>&1; }

hasChanged() { [[ ! -e former/$1 || $(<"applied/$1") != "$(<"former/$1")" ]]; }

# Carries out the parts of the plan in applied/ that differ from the one in former/. Returns 3 if only the tunnel fails.
applyPlan() {
	local flow before=former/routes is_new=''
	hash nft ip 2>/dev/null || fail "nft or ip is not installed; install the packages nftables and iproute2" || return
	hasChanged variables && is_new=yes
	[ -e $before ] || before=attempted-routes
	[ -z "$is_new" ] || { passIptables && ensureReflector; } || return 1
	{ ! hasChanged rules.nft || loadRules; } && ensureGuard || return 1
	local tunnel_status=0
	if [ -n "$is_new" ] || hasChanged wireguard.conf; then ensureTunnel || tunnel_status=3; fi
	if [ -n "$is_new" ] || hasChanged routes; then
		# The dead ends are needed even if the tunnel has failed.
		changeRoutes applied/routes $before || tunnel_status=3
		cp applied/routes attempted-routes
	fi
	while read -r -a flow; do conntrack --delete "${flow[@]}" >/dev/null 2>&1 || true; done <applied/flows
	return $tunnel_status
}

# Restores what another program has removed.
repair() {
	[[ -z $forwards || -e $IPV4/conf/$reflector_in ]] || { ensureReflector && loadRules; }
	hasTables || { loadRules && ensureGuard again; }
	passIptables
	[[ -z $mtu || -e $IPV4/conf/$tunnel ]] || ensureTunnel
	changeRoutes applied/routes /dev/null
}

removeAll() {
	local nics no_router nic program rule
	[ -n "$table" ] || return 0
	forwards=''
	findNics
	for nic in "${nics[@]}"; do echo 0 >"$IPV4/conf/$nic/forwarding"; done
	removeTunnel
	[ ! -e "$IPV4/conf/$reflector_in" ] || ip link delete "$reflector_in"
	changeRoutes /dev/null <(printf '%s\n' "$routes")
	for program in iptables ip6tables; do
		# shellcheck disable=SC2086 # a chain and an option
		while read -r rule; do $program --wait 5 --delete $rule --jump ACCEPT 2>/dev/null; done < <(iptablesRules)
	done
	[ -z "${NFT_PID:-}" ] || kill "$NFT_PID"
	for rule in "inet $table" "ip $table" "ip ${table}_routing"; do nft "add table $rule; delete table $rule"; done
	rm -rf applied former attempted-routes forwarded
}

readPlan() {
	# shellcheck disable=SC1091 # see apply.ts
	. applied/variables
	routes=$(<applied/routes)
}

takePlan() {
	local id outcome=applied
	rm -rf former taken result-*
	mv next taken || return 0
	id=$(<taken/id)
	if [ ! -e taken/variables ]; then
		removeAll 2>errors
		echo removed >"result-$id"
		exit 0
	fi
	# After a failure, nothing counts as done.
	if [ -e applied ] && [ -z "$has_failed" ]; then mv applied former; else rm -rf applied; fi
	mv taken applied
	readPlan
	has_failed=''
	applyPlan 2>errors
	case $? in
	0) : >errors ;;
	3) has_failed=yes ;;
	*) has_failed=yes outcome=failed ;;
	esac
	printf '%s\n' $outcome "$implementation" "$(<errors)" >result && mv result "result-$id"
}

exec 9<.
flock --wait 10 9 || exit 0
routes='' has_failed=yes has_forwarded=''
[ ! -e forwarded ] || has_forwarded=yes
[ ! -e applied/variables ] || readPlan
[ "${2:-}" != remove ] || { removeAll; exit; }
: >>attempted-routes
[ -p wake ] || mkfifo wake
exec 3<>wake
trap 'kill $(jobs -p) 2>/dev/null' EXIT
if [ -e applied/variables ] && [ ! -e next ]; then
	rm -rf former
	applyPlan && has_failed=''
fi
# This reconciler's own transactions delete the table too, and `repair` then finds it in place.
nft monitor tables 3>&- 9>&- 2>/dev/null > >(exec grep --line-buffered '^delete table' >&3 9>&-) &

repaired_at=$SECONDS
while [ "$directory" -ef . ]; do
	[ ! -e next ] || takePlan
	event=''
	read -r -t $TICK_S -u 3 event
	[[ -e applied/variables && ! -e next ]] || continue
	ensureGuard
	if ((SECONDS - repaired_at >= REPAIR_EVERY_S)) || [[ -n $mtu && ! -e $IPV4/conf/$tunnel ]] ||
		{ [[ $event == "delete table "* ]] && ! hasTables; }; then
		repair
		repaired_at=$SECONDS
	fi 2>/dev/null
done
removeAll
