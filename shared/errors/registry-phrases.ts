// The phrases in a reducer's refusal cannot be reworded at their source: a failed job stores them, and agents of all
// versions must compute the same registry hash. They are translated here, for display only.

const PHRASES: ReadonlyMap<string, string> = new Map([
  ["a diskless instance has none", "must be empty for a diskless instance"],
  ["a host has given it up", "a host aborted its task"],
  ["a job that has to wait", "the queued job"],
  ["a node is named twice", "a node is listed twice"],
  ["change the authority", "change the CA"],
  ["clusters of services", "service groups"],
  ["each needs a uuid of its own", "every disk must have a unique UUID"],
  ["elastic clusters", "scaling groups"],
  ["exactly one node must be the master", "exactly one node must be the primary"],
  ["is needed: the former one ends", "is required, because the current password will be revoked"],
  ["is that of a replica set", "is already used by a replica set"],
  ["is that of another replica set", "is already used by another replica set"],
  ["it does not run", "the instance is not running"],
  ["it has changed meanwhile", "it was modified concurrently; try again"],
  ["it has changed since", "it was modified concurrently; try again"],
  ["it is changing its host", "the instance is moving to another host"],
  ["it is there already", "the instance is already on that host"],
  ["must be HOST:PORT, without a login", "must be HOST:PORT, without credentials"],
  ["must be a text", "must be a string"],
  ["must be of letters, digits, _ and -", "may contain only letters, digits, _ and -"],
  ["must be one that jobs may have", "is not allowed in a job"],
  [
    "no administrator would be left; make one first",
    "no administrator would remain; create another one first",
  ],
  ["node groups", "host groups"],
  ["nodes of elastic clusters", "instances in all scaling groups"],
  ["nodes of one cluster", "instances per scaling group"],
  ["only virtual machines move while they run", "only virtual machines support live migration"],
  ["policies of one cluster", "policies per scaling group"],
  ["recreate disks", "recreate the disks of"],
  ["take a disk from", "remove a disk from"],
  ["the answer", "the task result"],
  ["the key for logins", "the encryption key for database credentials"],
  ["the master cannot be off", "the primary cannot be switched off"],
  ["the queue of jobs", "the job queue"],
  ["tokens made from one another", "login tokens in a chain of derived tokens"],
  ["was not reserved for it", "was not reserved for this replica set"],
  ["what it waited for has not come about in time", "a step timed out"],
]);

/** Phrases that contain a name or number, and their replacements. */
const PATTERNS: readonly (readonly [RegExp, string])[] = [
  [/^change the master of /, "change the primary of "],
  [/^say who runs the instance /, "assign a host to instance "],
  [/^take back what (.*) has made$/, "revoke what $1 created"],
  [/^make an? (?:viewer|operator) of /, "demote "],
  [/^the configuration version /, "topology version "],
  [/^this host is the node (\d+) of the cluster already$/, "this host is already a member, with uid $1"],
  [/^the cluster has no node /, "the cluster has no member with uid "],
  [/^the node (\d+ .*) has not failed; .*/, "host $1 has not failed; only a failed host can be replaced"],
  [/^the node (\d+) is in the rack (.*); join in that one/, "host $1 is in rack $2; join with the same rack"],
  [/^is also that of the node /, "is already used by node "],
  [
    /^Tarantool wants a UUID .*/,
    "Tarantool requires a UUID as the set's ID; omit the ID to have one generated",
  ],
  [/ has a replica that is behind$/, " has only an outdated replica of its disks"],
  [/ has been given other instances meanwhile$/, " no longer has enough free memory"],
  [/ is no IPv4 network /, " is not an IPv4 subnet "],
  [/ is not the beginning of a hardware address,/, " is not a MAC address prefix,"],
];

/** Returns a phrase of a refusal in today's terms. Other text is returned unchanged. */
export function displayPhrase(phrase: string): string {
  return PHRASES.get(phrase) ?? PATTERNS.reduce((text, [pattern, to]) => text.replace(pattern, to), phrase);
}
