#!/bin/bash
# Ends the writes of the Redis at HOST PORT when its lease ends, whether or not the agent still lives. Whenever the agent gives or prolongs a lease it
# writes to the pipe `lease` in this folder when that ends (milliseconds since the machine has started). MEMORY is the file of memory.ts.
#
# Redis itself is prepared for the end of the lease, on a connection that waits for a stream in which nothing ever comes, and then has to say that writes
# must wait. A Redis that stands still and goes on later does that before it reads what clients have sent meanwhile. Where there is a newer lease by then,
# the guard lets the writes go on; else it seals Redis, and they are refused. `armed` in this folder tells for which lease Redis is prepared.
#
# A Redis whose clients have used up all connections gives no new ones, so three are kept: the prepared one, one to prepare for the next lease, and one for
# all that has to be said at once.
#
# OLDER is the folder of a guard of version 0.2.0, which an upgrade leaves running. This one takes its place.
set -u
host=$1 port=$2 memory=$3 older=${4-}
export LC_ALL=C # Lengths are in bytes, messages in English.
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
PAUSE_MS=600000 # Longer than anybody needs to let the writes go on, or to seal.
HELD_MS=2000    # How long writes wait for that at most, and the time of TURNS slow answers: then they are refused.
TURNS=12
SLOW_MS_MAX=1200

# Gives the next whole line from a connection in `line`. At its timeout `read` has taken what there was of one: that is kept.
hear() { # CONNECTION [SECONDS]
	local status=0
	IFS= read -r ${2:+-t "$2"} -u "$1" line 2>/dev/null || status=$?
	line=${part[$1]-}$line part[$1]=""
	[ "$status" -le 128 ] || part[$1]=$line
	line=${line%$'\r'}
	return "$status"
}

# The same for an answer that Redis owes. When it does not come in time, the next ones are waited for longer.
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

# As one argument it goes out as one piece. In several, the last ones would be held back for 40 ms, as Redis answers nothing while it waits.
say() { # CONNECTION TEXT
	printf '%s' "$2" 2>/dev/null >&"${to[$1]}"
}

hang_up() { # CONNECTION; none: nothing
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
		read -r -t 0 -u 3 || break # Only its last word counts.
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

# Over what was there, as the disk may be full.
tell_agent() {
	printf '%-20s\n' "$told" 1<>armed
}

# What the agent has written down: which process is its own, its login, and in `access` how to get into a Redis that others have set up.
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

# How Redis is told to take no writes: `SEAL`. Before 7.0 scripts write all the same, and the agent has written down what ends them.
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
			# When this shell ends, so does this, as nobody else can still write to it.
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
	# With TLS it hangs up without a word.
	[[ $line != *"max number of clients"* && -z $tls ]] || return 2
	return 1
}

identify() { # who answers on `new`: `run`
	say "$new" "$INFO server$BR"
	while await "$new" "$patience" && [[ $line != -* && -n $line ]]; do
		case $line in
		run_id:*) run=${line#*:} ;;
		# Before 6.2 writes cannot be made to wait.
		redis_version:[0-5].* | redis_version:6.[01].*) pauses=false ;;
		esac
	done
}

# Opens `control`. 3: Redis does not run, or it is not the agent's own, which begins sealed whenever it starts. Nobody else is told the password who says
# who he is without it.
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

# Says something on `control`. To what a busy Redis has not read yet, nothing is added. Fails as `reach` does. The end of the answers is known by an ECHO:
# a PING is refused while the disk is full.
tell() { # TEXT
	[ -n "$control" ] || reach || return
	if $asked; then answer || return; fi
	turn=$((turn + 1)) asked=true
	say "$control" "${1}ECHO turn:$turn$BR"
}

ask() { # [TEXT]: the same, and waits for the answers
	tell "${1-}" && answer
}

# Opens one more connection: `new`. While `control` answers, nobody else can have the port, so the new one need not be asked who it is.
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

# The same. Where clients have used up all connections, Redis takes one more just then. Somebody else may be quicker: then it takes another one.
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
	ask "$CONFIG SET maxclients $((limit + more))$BR" && hear "$control" 0.1 # Nothing comes there meanwhile.
	put_back
}

# Gives up a connection that was prepared, unless it has ended the writes: then it has ended `control`, too, and takes its place.
release() { # CONNECTION [ended]: `ended`, where Redis has ended it
	local status=0
	hear "$1" 0.1 || status=$?
	if [ "$status" = 0 ] && [ -z "${2-}" ]; then
		hang_up "$control"
		control=$1 asked=false held=${held:-$now}
	else
		hang_up "$1"
		[ "$status" = 1 ] || held=${held:-$now} # Only where nothing came before its end, it surely has not.
	fi
}

notice() { # whether Redis has ended the writes by itself
	[ -n "$armed" ] && read -r -t 0 -u "$armed" || return 0
	release "$armed"
	armed="" told=0
	tell_agent
}

# Prepares Redis for the end of the lease. Where writes are to wait then, it ends `control` first: a word there that they may go on, sent before and not read
# yet, would come too late. The time runs from when Redis reads this: where that took too long, the writes would end late, so it counts for nothing. A
# slow Redis is given a time that is shorter by as much as it may read it late.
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

# Lets writes go on that wait although there is a lease.
let_go() {
	if [ -z "$control" ] || [ "$covers" != "${id[$control]-}" ]; then
		told=0 # Redis has to be prepared anew.
	elif ask "$CLIENT UNPAUSE$BR"; then
		held=""
	fi
}

# Succeeds once Redis surely takes no writes. The agent's connections are ended as well: what an agent that was held up still has to say there must not undo
# the seal.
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

# Clients stay with a master that refuses their writes, and ask who takes them only when they have to connect. There may be nobody yet, and they come back:
# so they are sent away again and again, until it is a replica. An agent that is well does that itself; here it is gone, or cut off.
send_away() {
	local how=0
	ask "$INFO replication$BR" || how=$?
	if [ "$how" = 3 ] || { [ "$how" = 0 ] && [[ $said != *role:master* ]]; }; then
		away=""
		return
	fi
	[ "$how" != 0 ] || ask "$CLIENT KILL TYPE normal SKIPME yes$BR$CLIENT KILL TYPE pubsub SKIPME yes$BR"
	sent=$((sent + 1))
	away=$((sent < 20 ? 3 : 30)) # Mostly there is another master within moments. Later on, those who only read are not to be disturbed often.
}

# Ends the guard before this one, once Redis needs it no more.
succeed() {
	[ -r "$older/muster.pid" ] && [[ $(<"$older/muster.pid") =~ \"pid\":([0-9]+) ]] &&
		[ "/proc/${BASH_REMATCH[1]}/cwd" -ef "$older" ] && kill -9 -- "-${BASH_REMATCH[1]}"
	rm -rf -- "$older"
	older=""
}

# The first that a shell writes goes out line by line, whatever comes later as one piece.
echo >/dev/null
# A guard that has just started goes on with the lease for which the one before it has prepared Redis. Without one it seals before it listens. Where there has
# never been one, a sealed Redis is left alone: nobody can have let it take writes too long.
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
