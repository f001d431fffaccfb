#!/bin/bash
# Fake ssh that runs a command on a test host: `ssh.sh OPTION… HOST COMMAND`. MUSTER_HOSTS is the hosts' directory.
exec "$(dirname "$0")/hosts.sh" enter "$MUSTER_HOSTS" "${*: -2:1}" sh -c "${*: -1}"
