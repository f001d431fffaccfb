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
export LC_ALL=C # Byte lengths and English error messages.
umask 077
trap '' PIPE

ends=0 sealed=false  # when the lease ends as far as the agent has told; whether Redis surely takes no writes
armed="" told=0      # the prepared connection, and for which lease it is
spare="" control=""  # the other two
turn=0 asked=false   # the number of the last question to `control`, and whether its answer is still to come
held="" covers=""    # since when writes may be waiting, and the number of the connection on which they can be let go on: see `arm`
away="" sent=0       # in how many seconds clients are sent away from a Redis whose lease has ended (none: they may stay), and how often they were
limit="" more=0      # how many connections Redis is to take, while it takes more; how many more it last had to
slow=0               # how many milliseconds longer than usual Redis has lately taken to answer, as its clients keep it busy
declare -A to=() part=() id=() # of each connection: where to write to, what has come of a line, its number in Redis

BR=$'\r\n'
PAUSE_MS=600000 # Longer than it ever takes to unpause or fence.
HELD_MS=2000    # Writes are rejected after a pause this long, plus TURNS slow replies.
TURNS=12
SLOW_MS_MAX=1200

# Reads a connection's next full line into `line`. A partial line read before a timeout is buffered.
hear() { # CONNECTION [SECONDS]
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
	hear "$1" "$seconds" || status=$?
	[ "$status" -le 128 ] || slow_down
	return "$status"
}

slow_down() {
	slow=$((slow + 300 > SLOW_MS_MAX ? SLOW_MS_MAX : slow + 300))
}

# Sends TEXT in a single write. Further writes would be delayed by 40 ms, because a blocked Redis connection sends no
# reply.
say() { # CONNECTION TEXT
	printf '%s' "$2" 2>/dev/null >&"${to[$1]}"
}

hang_up() { # CONNECTION (no-op if empty)
	local from=$1 into=${to[${1:-none}]-}
	[ -n "$from" ] || return 0
	unset "to[$from]" "part[$from]" "id[$from]"
	[ "$into" = "$from" ] || exec {into}>&-
	exec {from}>&-
}

hear_agent() { # [SECONDS]
	while hear 3 "$@"; do
		case $line in
		room) let_agent_in ;;
		"" | *[!0-9]*) ;;
		*) ends=$((10#$line)) sealed=false ;;
		esac
		read -r -t 0 -u 3 || break # Drain the pipe: only the latest expiry matters.
	done
}

catch_up() { # with what the agent has said meanwhile
	! read -r -t 0 -u 3 || hear_agent 0.05
}

look() { # how many milliseconds of the lease are left
	read -r now _ </proc/uptime
	now=$((10#${now/./} * 10))
	left=$((ends - now))
}

# Records the armed expiry, overwriting the file in place because the disk may be full.
tell_agent() {
	printf '%-20s\n' "$told" 1<>armed
}

# Loads the expected `run_id` and login from the agent's state, and operator credentials from `access`.
know() {
	local known="" name
	own="" user=default password="" tls=""
	AUTH=AUTH CLIENT=CLIENT CONFIG=CONFIG INFO=INFO XREAD=XREAD
	patience=300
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
		[ -z "$tls" ] || patience=1000
	fi
}

# Builds the fencing commands in `SEAL`. Before Redis 7.0 scripts bypass the fence, so the agent supplies extra
# commands that block them.
word_seal() {
	local silence=""
	[ ! -r silence ] || silence=$(<silence)$'\n'
	SEAL="$CONFIG SET min-replicas-to-write 2147483647$BR$silence$CLIENT KILL TYPE normal USER $user$BR"
}

connect() { # to what has the port: `new`. 3: nobody has it
	local options=(-quiet -no_ign_eof -nocommands -verify_return_error -CAfile ca.pem) place=$host from into
	if ! { exec {new}<>"/dev/tcp/$host/$port"; } 2>/dev/null; then
		[[ $({ : <>"/dev/tcp/$host/$port"; } 2>&1) != *refused* ]] || return 3
		return 1
	fi
	to[$new]=$new
	[ -n "$tls" ] || return 0
	hang_up "$new"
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

log_in() { # on `new`. 2: Redis takes no more connections
	local text=""
	[ -z "$password" ] || text="*3$BR\$${#AUTH}$BR$AUTH$BR\$${#user}$BR$user$BR\$${#password}$BR$password$BR"
	say "$new" "$text$CLIENT ID$BR"
	while await "$new" "$patience" && [ "$line" = +OK ]; do :; done
	if [[ $line == :* ]]; then
		id[$new]=${line#:}
		return
	fi
	hang_up "$new"
	# With TLS, a Redis at `maxclients` closes the connection without an error message.
	[[ $line != *"max number of clients"* && -z $tls ]] || return 2
	return 1
}

identify() { # who answers on `new`: `run`
	say "$new" "$INFO server$BR"
	while await "$new" "$patience" && [[ $line != -* && -n $line ]]; do
		case $line in
		run_id:*) run=${line#*:} ;;
		# Redis before 6.2 cannot pause writes.
		redis_version:[0-5].* | redis_version:6.[01].*) pauses=false ;;
		esac
	done
}

# Opens `control`. Returns 3 if Redis is down or is not the agent's process (which always starts fenced). The password
# is not sent to a server that reports another `run_id` without a login.
reach() {
	local run=""
	know
	pauses=true
	connect || return
	identify
	if [ -z "$run" ] || [ "${own:-$run}" = "$run" ]; then
		log_in || return
		[ -n "$run" ] || identify
	fi
	if [ -n "$run" ] && [ "${own:-$run}" = "$run" ]; then
		control=$new asked=false
		return
	fi
	hang_up "$new"
	[ -z "$run" ] || return 3
	return 1
}

answer() { # to the last question: `said`
	local status
	said=""
	while await "$control" || ! status=$?; do
		if [ "$line" = "turn:$turn" ]; then
			asked=false
			return
		fi
		said+=$line$'\n'
	done
	if [ "$status" -le 128 ]; then
		hang_up "$control"
		control=""
	fi
	return 1
}

# Sends commands on `control`, but only after Redis has replied to the previous ones. Fails like `reach`. An ECHO marks
# the end of the replies, because PING is rejected while the disk is full.
tell() { # TEXT
	[ -n "$control" ] || reach || return
	if $asked; then answer || return; fi
	turn=$((turn + 1)) asked=true
	say "$control" "${1}ECHO turn:$turn$BR"
}

ask() { # [TEXT]: the same, and waits for the answers
	tell "${1-}" && answer
}

# Opens another connection, `new`. While `control` responds, no other process can own the port, so no identity check is
# needed.
join() { # [TEXT TEXT]: what is said right before and right after
	local one
	know
	tell "${1-}" && connect || return
	one=$new
	if ! ask "${2-}"; then
		hang_up "$one"
		return 1
	fi
	new=$one
	log_in
}

# Opens a connection like `join`, briefly raising `maxclients` if it is reached. Raises it further if another client
# takes the slot first.
enter() {
	local how=0 tries=0
	join || how=$?
	[ "$more" = 0 ] || more=$((more - 1))
	while [ "$how" = 2 ] && [ "$tries" -lt 50 ] && learn_limit; do
		tries=$((tries + 1)) how=0
		join "$CONFIG SET maxclients $((limit + more))$BR" "$CONFIG SET maxclients $limit$BR" || how=$?
		[ "$how" != 2 ] || more=$((more + 1 + tries / 5))
	done
	put_back
	return "$how"
}

learn_limit() { # how many connections Redis takes
	[ -z "$limit" ] || return 0
	ask "$CONFIG GET maxclients$BR" && [[ $said =~ maxclients$'\n'\$[0-9]+$'\n'([0-9]+) ]] && limit=${BASH_REMATCH[1]}
}

put_back() {
	[ -z "$limit" ] || { ask "$CONFIG SET maxclients $limit$BR" && limit=""; }
}

let_agent_in() {
	learn_limit || return 0
	more=$((more + 2))
	ask "$CONFIG SET maxclients $((limit + more))$BR" && hear "$control" 0.1 # The read is only a delay.
	put_back
}

# Closes an armed connection. If it has already fired, it has also killed `control`, and replaces it.
release() { # CONNECTION [ended]: `ended` if Redis has closed it
	local status=0
	hear "$1" 0.1 || status=$?
	if [ "$status" = 0 ] && [ -z "${2-}" ]; then
		hang_up "$control"
		control=$1 asked=false held=${held:-$now}
	else
		hang_up "$1"
		[ "$status" = 1 ] || held=${held:-$now} # Only EOF without data proves that writes were not paused.
	fi
}

notice() { # whether Redis has ended the writes by itself
	[ -n "$armed" ] && read -r -t 0 -u "$armed" || return 0
	release "$armed"
	armed="" told=0
	tell_agent
}

# Arms the lease expiry in Redis. Before pausing writes, the armed connection kills `control`, so that an unread, stale
# UNPAUSE cannot take effect. The timer starts when Redis reads the command; if that took too long, writes would stop
# late, so the attempt is discarded. For a slow Redis, the timer is shortened by the possible delay.
arm() {
	local before former=$armed last early=0
	ask || return
	[ -n "$spare" ] || { enter && spare=$new; } || return
	catch_up
	look
	before=$left
	[ "$left" -gt 0 ] && [ -n "$control" ] || return 1
	new=$spare spare=""
	word_seal
	last=$SEAL
	if $pauses; then
		last="$CLIENT KILL ID ${id[$control]}$BR$CLIENT PAUSE $PAUSE_MS WRITE$BR"
		early=$((slow > left / 2 ? left / 2 : slow))
	fi
	say "$new" "$CLIENT ID$BR$XREAD BLOCK $((left - early)) STREAMS muster:$RANDOM$RANDOM$RANDOM \$$BR$last"
	await "$new"
	look
	if [[ $line != :* ]] || [ $((before - left)) -gt $((200 + early)) ]; then
		hang_up "$new"
		slow_down
		held=${held:-$now}
		return 1
	fi
	[ -n "$held" ] || [ $((before - left)) -gt 50 ] || slow=$((slow / 2))
	armed=$new told=$ends covers=${id[$control]}
	if [ -n "$former" ]; then
		if ask "$CLIENT KILL ID ${id[$former]}$BR"; then release "$former" ended; else release "$former"; fi
	fi
	tell_agent
}

# Unpauses writes that are paused despite a valid lease.
let_go() {
	if [ -z "$control" ] || [ "$covers" != "${id[$control]-}" ]; then
		told=0 # The lease expiry must be armed again.
	elif ask "$CLIENT UNPAUSE$BR"; then
		held=""
	fi
}

# Succeeds once Redis is certain to reject writes. Also kills the agent's connections, so that pending commands from a
# stalled agent cannot lift the fence.
seal() {
	local how=0
	ask || how=$?
	if [ "$how" = 0 ]; then
		word_seal
		ask "$SEAL$CLIENT UNPAUSE$BR" && [[ $said == +OK* ]] || return 1
	elif [ "$how" != 3 ]; then
		return 1
	fi
	hang_up "$armed"
	hang_up "$spare"
	armed="" spare="" told=0 held="" sealed=true
	tell_agent
}

# Disconnects the clients of a fenced primary, because they look up the primary only when connecting. They return if
# there is no new one yet, so this repeats until Redis is a replica. Needed when the agent is dead or partitioned; a
# healthy agent does this itself.
send_away() {
	local how=0
	ask "$INFO replication$BR" || how=$?
	if [ "$how" = 3 ] || { [ "$how" = 0 ] && [[ $said != *role:master* ]]; }; then
		away=""
		return
	fi
	[ "$how" != 0 ] || ask "$CLIENT KILL TYPE normal SKIPME yes$BR$CLIENT KILL TYPE pubsub SKIPME yes$BR"
	sent=$((sent + 1))
	away=$((sent < 20 ? 3 : 30)) # Failover is usually quick; after that, disturb readers less often.
}

# Kills the previous watchdog once Redis no longer needs it.
succeed() {
	[ -r "$older/muster.pid" ] && [[ $(<"$older/muster.pid") =~ \"pid\":([0-9]+) ]] &&
		[ "/proc/${BASH_REMATCH[1]}/cwd" -ef "$older" ] && kill -9 -- "-${BASH_REMATCH[1]}"
	rm -rf -- "$older"
	older=""
}

# The shell's first write is line-buffered; later ones are sent whole.
echo >/dev/null
# At startup, continue with the lease that the previous watchdog armed. Without a valid one, fence Redis before reading
# the pipe. If there never was a lease, leave a fenced Redis alone: it cannot have overrun one.
know
for last in armed ${older:+"$older/armed"}; do
	[ -r "$last" ] && read -r ends _ <"$last" && break
done
[[ $ends =~ ^[0-9]+$ ]] || ends=0
look
if [ "$left" -gt 20 ] && [ "$left" -lt 60000 ]; then
	held=$now
elif [ "$ends" = 0 ] && ask "$CONFIG GET min-replicas-to-write$BR" && [[ $said == *2147483647* ]]; then
	sealed=true
else
	ends=0
	seal
fi
[ -p lease ] || { rm -f lease && mkfifo lease; } || exit 1
exec 3<>lease
while :; do
	notice
	put_back
	if [ -n "$older" ] && { $sealed || [ "$told" != 0 ]; }; then succeed; fi
	catch_up
	look
	if $sealed; then
		hear_agent $away
		if $sealed && [ -n "$away" ]; then send_away; fi
	elif [ "$left" -le 20 ] || [ $((now - ${held:-$now})) -gt $((HELD_MS + TURNS * slow)) ]; then
		if seal; then away=1 sent=0; else hear_agent 0.05; fi
	else
		[ "$told" = "$ends" ] || arm
		if [ -n "$held" ] && [ "$told" != 0 ]; then let_go; fi
		[ -n "$spare" ] || [ "$told" = 0 ] || { enter && spare=$new; }
		look
		if [ "$told" = "$ends" ]; then most=200; elif $asked; then most=10; else most=50; fi
		left=$((left - 20 > most ? most : left - 20))
		if [ "$left" -gt 0 ]; then printf -v left '0.%03d' "$left" && hear_agent "$left"; fi
	fi
done
