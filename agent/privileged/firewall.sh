#!/bin/bash
# Manages the nftables table that guards workloads' ports, and no others. Usage:
#
# - firewall.sh load: loads the rules from standard input in one transaction, and stores them
# - firewall.sh keep: loads the stored rules again whenever the table is deleted, as by `nft flush ruleset`
# - firewall.sh remove: deletes the table and the stored rules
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

if ! command -v nft >/dev/null; then
	echo "nft is not installed; install the package nftables" >&2
	exit 1
fi
case $1 in
load | remove) locked "$1" ;;
keep) keep ;;
esac
