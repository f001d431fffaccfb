import { execFile } from "node:child_process";
import { isIP } from "node:net";
import { promisify } from "node:util";

import type { FirewallRequest, FirewallRules, PrivilegedResponse } from "#agent/ports/privileged.ts";
import { FIREWALL_SCRIPT, FIREWALL_SERVICE, firewallArguments, toolArguments } from "./systemd-units.ts";
import { isActive, stateOf } from "./unit-state.ts";

const run = promisify(execFile);

/** The table's name is also in firewall.sh. */
const TABLE = "inet muster_ports";
/** The ports that the agent may guard. It cannot close others, such as SSH's. */
const GUARDABLE = { first: 10_000, last: 29_999 };

/** Whether a request's rules consist only of addresses, networks and ranges of ports that may be guarded. */
export function areFirewallRules(rules: unknown): rules is FirewallRules {
  const { sources, ports } = (rules ?? {}) as Readonly<Record<string, unknown>>;
  return Array.isArray(sources) && sources.every(isSource) && Array.isArray(ports) && ports.every(isRange);
}

function isSource(source: unknown): boolean {
  const [, address = "", bits = "0"] =
    (typeof source === "string" && /^([\da-f.:]+)(?:\/(0|[1-9]\d{0,2}))?$/i.exec(source)) || [];
  return isIP(address) !== 0 && Number(bits) <= (isIP(address) === 4 ? 32 : 128);
}

function isRange(range: unknown): boolean {
  if (!Array.isArray(range) || range.length !== 2 || !range.every((port) => Number.isInteger(port)))
    return false;
  const [first, last] = range as [number, number];
  return GUARDABLE.first <= first && first <= last && last <= GUARDABLE.last;
}

/**
 * Returns the nft(8) script that replaces the rules. An `accept` ends only this chain, so other firewalls still apply.
 * Matching the first packet of a connection needs no connection tracking. The table is emptied instead of deleted,
 * because firewall.sh reacts to a deletion.
 */
export function firewallRuleset({ sources, ports }: FirewallRules): string {
  const rule = (match: string, elements: readonly string[], verdict: string): string[] =>
    elements.length === 0 ? [] : [`${match} { ${elements.join(", ")} } ${verdict}`];
  const ofFamily = (family: number): string[] =>
    sources.filter((one) => isIP(one.split("/")[0] ?? "") === family);
  const ranges = ports.map(([first, last]) => (first === last ? String(first) : `${first}-${last}`));
  return [
    `add table ${TABLE}`,
    `flush table ${TABLE}`,
    `table ${TABLE} {`,
    "chain admit {",
    'iifname "lo" accept',
    'iifname "musterveth*" accept',
    ...rule("ip saddr", ofFamily(4), "accept"),
    ...rule("ip6 saddr", ofFamily(6), "accept"),
    "counter drop",
    "}",
    "chain input {",
    "type filter hook input priority filter; policy accept;",
    ...rule("tcp flags & (syn | ack) == syn tcp dport", ranges, "jump admit"),
    "}",
    "}\n",
  ].join("\n");
}

/** Loads the rules and starts the unit that keeps them, or removes both. */
export async function setFirewall({ to }: FirewallRequest): Promise<PrivilegedResponse> {
  const isKept = isActive(await stateOf(FIREWALL_SERVICE));
  if (to === null && isKept) await run("systemctl", ["stop", FIREWALL_SERVICE]);
  const command = ["/bin/bash", FIREWALL_SCRIPT, to === null ? "remove" : "load"];
  const running = run("systemd-run", toolArguments(command, "network"));
  // The script's own error explains why it has not read the rules.
  running.child.stdin?.on("error", () => undefined).end(to === null ? "" : firewallRuleset(to));
  await running;
  if (to !== null && !isKept) await run("systemd-run", firewallArguments());
  return {};
}
