#!/bin/bash
# Lease watchdog: stops writes to the Redis at HOST PORT when its lease expires, even if the agent is dead. On each
# grant or renewal, the agent writes the expiry (ms since boot) to the pipe `lease` in this directory. MEMORY is the
# state file of agent/databases/engines/redis/local-state.ts.
#
# The expiry is armed inside Redis: a connection blocks on an empty stream until then, with a command to pause writes
# queued behind it. A stalled Redis that resumes runs that command before it reads new client requests. If a newer
# lease exists by then, the watchdog unpauses writes; otherwise it fences Redis, which rejects them. The file `armed`
# records the armed expiry.
#
# Redis accepts no connections at `maxclients`, so three stay open: the armed one, a spare for the next lease, and a
# control connection for immediate commands.
#
# OLDER is the directory of a version 0.2.0 watchdog left running by an upgrade, which this process replaces.
set -u
host=$1 port=$2 memory=$3 older=${4-}
export LC_ALL=C # Makes bash count string lengths in bytes and print errors in English.
umask 077
trap '' PIPE

expiry=0 fenced=false # Latest lease expiry from the agent; whether Redis is known to reject writes.
armed="" armed_until=0 # The Redis connection that stops writes at lease expiry, and that expiry.
spare="" control=""
turn=0 pending=false # Number of the last request on the Redis control connection; whether its reply is due.
paused_since="" covers="" # Since when writes may be paused; client id of the connection that may unpause them (see `arm`).
disconnect_in="" sent=0 # Seconds until a fenced Redis's clients are disconnected (empty: never); disconnections so far.
limit="" more=0 # The `maxclients` value to restore while it is raised; the last increase needed.
slow=0 # Extra milliseconds that a busy Redis has recently needed to reply.
declare -A to=() part=() id=() # Per connection: write descriptor, partially read line, Redis client id.

BR=$'\r\n'
PAUSE_MS=600000 # Length of Redis's write pause: longer than it ever takes to unpause or fence.
HELD_MS=2000    # Redis is fenced once writes have been paused this long, plus the time of TURNS slow replies.
TURNS=12
SLOW_MS_MAX=1200

# Reads a connection's next full line into `line`. A partial line read before a timeout is buffered.
read_line() { # CONNECTION [SECONDS]
	local status=0
	IFS= read -r ${2:+-t "$2"} -u "$1" line 2>/dev/null || status=$?
	line=${part[$1]-}$line part[$1]=""
	[ "$status" -le 128 ] || part[$1]=$line
	line=${line%$'\r'}
	return "$status"
}

# Reads one line of an expected Redis reply. After a timeout, later replies are given more time.
await() { # CONNECTION [MILLISECONDS]
	local status=0 ms=$((${2:-300} + slow)) seconds
	printf -v seconds '%d.%03d' $((ms / 1000)) $((ms % 1000))
	read_line "$1" "$seconds" || status=$?
	[ "$status" -le 128 ] || slow_down
	return "$status"
}

slow_down() {
	slow=$((slow + 300 > SLOW_MS_MAX ? SLOW_MS_MAX : slow + 300))
}

# Sends TEXT in a single write. Further writes would be delayed by 40 ms, because a blocked Redis connection sends no
# reply.
send() { # CONNECTION TEXT
	printf '%s' "$2" 2>/dev/null >&"${to[$1]}"
}

close_connection() { # CONNECTION (no-op if empty)
	local from=$1 into=${to[${1:-none}]-}
	[ -n "$from" ] || return 0
	unset "to[$from]" "part[$from]" "id[$from]"
	[ "$into" = "$from" ] || exec {into}>&-
	exec {from}>&-
}

read_lease() { # [SECONDS]
	while read_line 3 "$@"; do
		case $line in
		room) let_agent_in ;;
		"" | *[!0-9]*) ;;
		*) expiry=$((10#$line)) fenced=false ;;
		esac
		read -r -t 0 -u 3 || break # Drain the pipe: only the latest lease expiry matters.
	done
}

catch_up() { # Reads pending lease updates without waiting.
	! read -r -t 0 -u 3 || read_lease 0.05
}

update_time_left() { # Sets `left` to the remaining lease time in milliseconds.
	read -r now _ </proc/uptime
	now=$((10#${now/./} * 10))
	left=$((expiry - now))
}

# Records the lease expiry armed in Redis, overwriting the file in place because the disk may be full.
record_expiry() {
	printf '%-20s\n' "$armed_until" 1<>armed
}

# Loads the expected `run_id` and login from the agent's state, and operator credentials from `access`.
load_credentials() {
	local known="" name
	own="" user=default password="" tls=""
	AUTH=AUTH CLIENT=CLIENT CONFIG=CONFIG INFO=INFO XREAD=XREAD
	timeout_ms=300
	[ -r "$memory" ] && read -r known <"$memory"
	[[ $known =~ \"ownRunId\":\"([^\"]+)\" ]] && own=${BASH_REMATCH[1]}
	[[ $known =~ \"password\":\"([^\"]+)\" ]] && password=${BASH_REMATCH[1]}
	[[ $known =~ \"ownUser\":\"([^\"]+)\" ]] && user=${BASH_REMATCH[1]}
	if [ -r access ]; then
		while IFS= read -r known; do
			name=${known%% *}
			case $name in
			user | password | tls) printf -v "$name" %s "${known#* }" ;;
			command:AUTH | command:CLIENT | command:CONFIG | command:INFO | command:XREAD)
				printf -v "${name#*:}" %s "${known#* }"
				;;
			esac
		done <access
		[ -z "$tls" ] || timeout_ms=1000
	fi
}

# Builds the fencing commands in `FENCE`. Before Redis 7.0 scripts bypass the fence, so the agent supplies extra
# commands that block them.
build_fence() {
	local silence=""
	[ ! -r silence ] || silence=$(<silence)$'\n'
	FENCE="$CONFIG SET min-replicas-to-write 2147483647$BR$silence$CLIENT KILL TYPE normal USER $user$BR"
}

connect() { # Opens a connection to Redis and stores it in `new`. Returns 3 if it is refused.
	local options=(-quiet -no_ign_eof -nocommands -verify_return_error -CAfile ca.pem) place=$host from into
	if ! { exec {new}<>"/dev/tcp/$host/$port"; } 2>/dev/null; then
		[[ $({ : <>"/dev/tcp/$host/$port"; } 2>&1) != *refused* ]] || return 3
		return 1
	fi
	to[$new]=$new
	[ -n "$tls" ] || return 0
	close_connection "$new"
	[ ! -r cert.pem ] || options+=(-cert cert.pem -key key.pem)
	[[ $host != *:* ]] || place="[$host]"
	{
		coproc {
			# Close inherited descriptors, so that openssl sees EOF and exits when this shell does.
			for from in 3 "${to[@]}"; do exec {from}>&-; done
			exec openssl s_client "${options[@]}" -connect "$place:$port"
		}
	} 2>/dev/null
	from=${COPROC[0]} into=${COPROC[1]}
	exec {new}<&"$from" {place}>&"$into" {from}<&- {into}>&-
	to[$new]=$place
}

log_in() { # Authenticates the newly opened connection. Returns 2 if Redis is at `maxclients`.
	local text=""
	[ -z "$password" ] || text="*3$BR\$${#AUTH}$BR$AUTH$BR\$${#user}$BR$user$BR\$${#password}$BR$password$BR"
	send "$new" "$text$CLIENT ID$BR"
	while await "$new" "$timeout_ms" && [ "$line" = +OK ]; do :; done
	if [[ $line == :* ]]; then
		id[$new]=${line#:}
		return
	fi
	close_connection "$new"
	# With TLS, a Redis at `maxclients` closes the connection without an error message.
	[[ $line != *"max number of clients"* && -z $tls ]] || return 2
	return 1
}

identify() { # Sets `run` to the `run_id` of the Redis on the newly opened connection.
	send "$new" "$INFO server$BR"
	while await "$new" "$timeout_ms" && [[ $line != -* && -n $line ]]; do
		case $line in
		run_id:*) run=${line#*:} ;;
		# Redis before 6.2 cannot pause writes.
		redis_version:[0-5].* | redis_version:6.[01].*) pauses=false ;;
		esac
	done
}

# Opens the control connection. Returns 3 if Redis is down or is not the agent's process (which always starts fenced).
# The password is not sent to a server that reports another `run_id` without a login.
open_control() {
	local run=""
	load_credentials
	pauses=true
	connect || return
	identify
	if [ -z "$run" ] || [ "${own:-$run}" = "$run" ]; then
		log_in || return
		[ -n "$run" ] || identify
	fi
	if [ -n "$run" ] && [ "${own:-$run}" = "$run" ]; then
		control=$new pending=false
		return
	fi
	close_connection "$new"
	[ -z "$run" ] || return 3
	return 1
}

read_reply() { # Reads Redis's reply to the last request on the control connection into `reply`.
	local status
	reply=""
	while await "$control" || ! status=$?; do
		if [ "$line" = "turn:$turn" ]; then
			pending=false
			return
		fi
		reply+=$line$'\n'
	done
	if [ "$status" -le 128 ]; then
		close_connection "$control"
		control=""
	fi
	return 1
}

# Sends commands on the control connection, once Redis has replied to the previous ones. Fails like `open_control`. An
# ECHO marks the end of the replies, because PING is rejected while the disk is full.
send_request() { # TEXT
	[ -n "$control" ] || open_control || return
	if $pending; then read_reply || return; fi
	turn=$((turn + 1)) pending=true
	send "$control" "${1}ECHO turn:$turn$BR"
}

request() { # [TEXT]: sends commands and waits for their replies.
	send_request "${1-}" && read_reply
}

# Opens another Redis connection and stores it in `new`. While the control connection responds, no other process can
# own the port, so no identity check is needed.
open_extra() { # [TEXT TEXT]: commands to send just before and after connecting.
	local one
	load_credentials
	send_request "${1-}" && connect || return
	one=$new
	if ! request "${2-}"; then
		close_connection "$one"
		return 1
	fi
	new=$one
	log_in
}

# Opens a connection like `open_extra`, briefly raising `maxclients` if it is reached. Raises it further if another client
# takes the slot first.
force_open_extra() {
	local how=0 tries=0
	open_extra || how=$?
	[ "$more" = 0 ] || more=$((more - 1))
	while [ "$how" = 2 ] && [ "$tries" -lt 50 ] && read_limit; do
		tries=$((tries + 1)) how=0
		open_extra "$CONFIG SET maxclients $((limit + more))$BR" "$CONFIG SET maxclients $limit$BR" || how=$?
		[ "$how" != 2 ] || more=$((more + 1 + tries / 5))
	done
	restore_limit
	return "$how"
}

read_limit() { # Reads Redis's `maxclients` setting into `limit`.
	[ -z "$limit" ] || return 0
	request "$CONFIG GET maxclients$BR" && [[ $reply =~ maxclients$'\n'\$[0-9]+$'\n'([0-9]+) ]] && limit=${BASH_REMATCH[1]}
}

restore_limit() {
	[ -z "$limit" ] || { request "$CONFIG SET maxclients $limit$BR" && limit=""; }
}

let_agent_in() {
	read_limit || return 0
	more=$((more + 2))
	request "$CONFIG SET maxclients $((limit + more))$BR" && read_line "$control" 0.1 # The read only waits for the agent to connect.
	restore_limit
}

# Closes a Redis connection that times a lease. If it fired, it killed the control connection and replaces it.
release() { # CONNECTION [ended]: `ended` if Redis has closed it
	local status=0
	read_line "$1" 0.1 || status=$?
	if [ "$status" = 0 ] && [ -z "${2-}" ]; then
		close_connection "$control"
		control=$1 pending=false paused_since=${paused_since:-$now}
	else
		close_connection "$1"
		[ "$status" = 1 ] || paused_since=${paused_since:-$now} # Only EOF without data proves that writes were not paused.
	fi
}

check_armed() { # Detects that the Redis connection that stops writes at lease expiry has fired.
	[ -n "$armed" ] && read -r -t 0 -u "$armed" || return 0
	release "$armed"
	armed="" armed_until=0
	record_expiry
}

# Arms the lease expiry in Redis. Before pausing writes, the armed connection kills `control`, so that an unread, stale
# UNPAUSE cannot take effect. The timer starts when Redis reads the command; if that took too long, writes would stop
# late, so the attempt is discarded. For a slow Redis, the timer is shortened by the possible delay.
arm() {
	local before former=$armed last early=0
	request || return
	[ -n "$spare" ] || { force_open_extra && spare=$new; } || return
	catch_up
	update_time_left
	before=$left
	[ "$left" -gt 0 ] && [ -n "$control" ] || return 1
	new=$spare spare=""
	build_fence
	last=$FENCE
	if $pauses; then
		last="$CLIENT KILL ID ${id[$control]}$BR$CLIENT PAUSE $PAUSE_MS WRITE$BR"
		early=$((slow > left / 2 ? left / 2 : slow))
	fi
	send "$new" "$CLIENT ID$BR$XREAD BLOCK $((left - early)) STREAMS muster:$RANDOM$RANDOM$RANDOM \$$BR$last"
	await "$new"
	update_time_left
	if [[ $line != :* ]] || [ $((before - left)) -gt $((200 + early)) ]; then
		close_connection "$new"
		slow_down
		paused_since=${paused_since:-$now}
		return 1
	fi
	[ -n "$paused_since" ] || [ $((before - left)) -gt 50 ] || slow=$((slow / 2))
	armed=$new armed_until=$expiry covers=${id[$control]}
	if [ -n "$former" ]; then
		if request "$CLIENT KILL ID ${id[$former]}$BR"; then release "$former" ended; else release "$former"; fi
	fi
	record_expiry
}

# Unpauses writes that are paused despite a valid lease.
unpause() {
	if [ -z "$control" ] || [ "$covers" != "${id[$control]-}" ]; then
		armed_until=0 # The lease expiry must be armed again.
	elif request "$CLIENT UNPAUSE$BR"; then
		paused_since=""
	fi
}

# Succeeds once Redis is certain to reject writes. Also kills the agent's connections, so that pending commands from a
# stalled agent cannot lift the fence.
fence() {
	local how=0
	request || how=$?
	if [ "$how" = 0 ]; then
		build_fence
		request "$FENCE$CLIENT UNPAUSE$BR" && [[ $reply == +OK* ]] || return 1
	elif [ "$how" != 3 ]; then
		return 1
	fi
	close_connection "$armed"
	close_connection "$spare"
	armed="" spare="" armed_until=0 paused_since="" fenced=true
	record_expiry
}

# Disconnects the clients of a fenced primary, because they look up the primary only when connecting. They return if
# there is no new one yet, so this repeats until Redis is a replica. Needed when the agent is dead or partitioned; a
# healthy agent does this itself.
disconnect_clients() {
	local how=0
	request "$INFO replication$BR" || how=$?
	if [ "$how" = 3 ] || { [ "$how" = 0 ] && [[ $reply != *role:master* ]]; }; then
		disconnect_in=""
		return
	fi
	[ "$how" != 0 ] || request "$CLIENT KILL TYPE normal SKIPME yes$BR$CLIENT KILL TYPE pubsub SKIPME yes$BR"
	sent=$((sent + 1))
	disconnect_in=$((sent < 20 ? 3 : 30)) # Failover is usually quick; after that, disturb readers less often.
}

# Kills the previous watchdog once Redis no longer needs it.
stop_predecessor() {
	[ -r "$older/muster.pid" ] && [[ $(<"$older/muster.pid") =~ \"pid\":([0-9]+) ]] &&
		[ "/proc/${BASH_REMATCH[1]}/cwd" -ef "$older" ] && kill -9 -- "-${BASH_REMATCH[1]}"
	rm -rf -- "$older"
	older=""
}

# The shell's first write is line-buffered; later ones are sent whole.
echo >/dev/null
# At startup, continue with the lease that the previous watchdog armed. Without a valid one, fence Redis before reading
# the pipe. If there never was a lease, leave a fenced Redis alone: it cannot have overrun one.
load_credentials
for last in armed ${older:+"$older/armed"}; do
	[ -r "$last" ] && read -r expiry _ <"$last" && break
done
[[ $expiry =~ ^[0-9]+$ ]] || expiry=0
update_time_left
if [ "$left" -gt 20 ] && [ "$left" -lt 60000 ]; then
	paused_since=$now
elif [ "$expiry" = 0 ] && request "$CONFIG GET min-replicas-to-write$BR" && [[ $reply == *2147483647* ]]; then
	fenced=true
else
	expiry=0
	fence
fi
[ -p lease ] || { rm -f lease && mkfifo lease; } || exit 1
exec 3<>lease
while :; do
	check_armed
	restore_limit
	if [ -n "$older" ] && { $fenced || [ "$armed_until" != 0 ]; }; then stop_predecessor; fi
	catch_up
	update_time_left
	if $fenced; then
		read_lease $disconnect_in
		if $fenced && [ -n "$disconnect_in" ]; then disconnect_clients; fi
	elif [ "$left" -le 20 ] || [ $((now - ${paused_since:-$now})) -gt $((HELD_MS + TURNS * slow)) ]; then
		if fence; then disconnect_in=1 sent=0; else read_lease 0.05; fi
	else
		[ "$armed_until" = "$expiry" ] || arm
		if [ -n "$paused_since" ] && [ "$armed_until" != 0 ]; then unpause; fi
		[ -n "$spare" ] || [ "$armed_until" = 0 ] || { force_open_extra && spare=$new; }
		update_time_left
		if [ "$armed_until" = "$expiry" ]; then most=200; elif $pending; then most=10; else most=50; fi
		left=$((left - 20 > most ? most : left - 20))
		if [ "$left" -gt 0 ]; then printf -v left '0.%03d' "$left" && read_lease "$left"; fi
	fi
done
