#!/bin/bash
# Manages the nftables tables that guard workloads' ports, and no others. Usage:
#
# - firewall.sh load: loads the rules from standard input in one transaction, and stores them
# - firewall.sh keep: loads the stored rules again whenever the table is deleted, as by `nft flush ruleset`
# - firewall.sh remove: deletes the table and the stored rules
# - firewall.sh hold [UID...]: drops new connections to the ports on which these users listen, for 5 s or until the next call
set -euo pipefail

table='inet muster_ports'
directory=/run/muster-firewall
rules=$directory/rules.nft

# Runs a command while no other process of this script changes the table.
locked() {
	mkdir -p "$directory"
	{ flock 9 && "$@"; } 9<"$directory"
}

load() { cat >"$rules.new" && nft --file "$rules.new" && mv "$rules.new" "$rules"; }
restore() { [ ! -e "$rules" ] || nft --file "$rules"; }
remove() { nft "add table $table; delete table $table" && rm -f "$rules" "$rules.new"; }

keep() {
	local line
	exec 3< <(exec nft monitor)
	# The monitor does not say when it has subscribed, but then it reports the restore.
	until locked restore && read -r -t 1 -u 3; do sleep 1 && kill -0 $!; done
	while read -r -u 3 line; do
		case $line in "delete table $table" | '# ERROR'*) locked restore ;; esac
	done
	return 1
}

hold() {
	local uid address state ports="" table='inet muster_hold'
	nft "add table $table; delete table $table"
	[ $# -gt 0 ] || return 0
	while read -r _ address _ state _ _ _ uid _; do
		[[ $state != 0A || " $* " != *" $uid "* ]] || ports+="$((16#${address#*:})), "
	done < <(grep -hs ' 0A ' /proc/net/tcp /proc/net/tcp6)
	[ -z "$ports" ] || nft --file - <<-END
		table $table {
			set ports { type inet_service; timeout 5s; elements = { $ports }; }
			chain input {
				type filter hook input priority filter; policy accept;
				tcp flags & (syn | ack) == syn tcp dport @ports drop
			}
		}
	END
}

if ! command -v nft >/dev/null; then
	echo "nft is not installed; install the package nftables" >&2
	exit 1
fi
case $1 in
load | remove) locked "$1" ;;
keep) keep ;;
hold) hold "${@:2}" ;;
esac
