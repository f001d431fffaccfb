import { lookup } from "node:dns/promises";

import type { Clock } from "#agent/ports/clock.ts";
import type { Source } from "#shared/databases/desired-state.ts";
import { objectionToCutover, type SentinelReport } from "#shared/databases/source/cutover-check.ts";
import type { SourceFacts } from "#shared/databases/source/source-facts.ts";
import { joinAddress, splitAddress } from "#agent/databases/engines/address.ts";
import { connectToSource } from "./source-connection.ts";
import { probeSource } from "./source-probe.ts";

/** A source must get no writes for this long before a cut-over. */
const QUIET_MS = 1000;
/** Exceeds the 10 s between a primary's pings. */
const OBSERVE_MS_MAX = 15_000;
const HELLO_CHARS_MAX = 16_384;
const PRIMARIES_MAX = 8;
/** A Sentinel's hello message ends with its primary's host, port and epoch. */
const HELLO = /,([\w.:-]{1,253}),(\d{1,5}),\d+\r\n/g;

/** Observes a source until its position is known to be final. Otherwise rejects with the reason for the operator. */
export async function probeQuietSource(
  source: Source,
  clock: Pick<Clock, "sleep">,
  signal: AbortSignal,
): Promise<SourceFacts> {
  using connection = await connectToSource(source, 2 * OBSERVE_MS_MAX);
  const [clients, subscribed] = await connection
    .send([
      ["CLIENT", "LIST", "TYPE", "pubsub"],
      ["SUBSCRIBE", "__sentinel__:hello"],
    ])
    .catch(() => []);
  let hellos = "";
  connection.socket.on("data", (text: string) => (hellos = (hellos + text).slice(-HELLO_CHARS_MAX)));
  const { remoteAddress = "", remotePort } = connection.socket;
  const addresses = [source.address, joinAddress(remoteAddress, String(remotePort))];
  let before = await probeSource(source);
  for (let observedMs = QUIET_MS; ; observedMs += QUIET_MS) {
    await clock.sleep(QUIET_MS, signal);
    const after = await probeSource(source);
    const sentinels =
      typeof clients === "string" && Array.isArray(subscribed)
        ? await sentinelReportOf(clients, hellos, addresses)
        : null;
    const objection = objectionToCutover(before, after, sentinels);
    if (objection === null) return after;
    if (objection.isPending !== true || observedMs >= OBSERVE_MS_MAX) throw new Error(objection.reason);
    if (before.savedAtS !== after.savedAtS) before = after;
  }
}

async function sentinelReportOf(
  clients: string,
  hellos: string,
  addresses: readonly string[],
): Promise<SentinelReport> {
  const sentinels = clients.split("\n").filter((line) => line.includes(" name=sentinel-"));
  // The Sentinels may reach the source on another interface than muster does.
  const own = new Set([...addresses, ...sentinels.flatMap((line) => / laddr=(\S+)/.exec(line)?.[1] ?? [])]);
  const named = new Set(hellos.matchAll(HELLO).map(([, host = "", port = ""]) => joinAddress(host, port)));
  const primaries = [...named].slice(0, PRIMARIES_MAX).map(async (address) => {
    const { host, port } = splitAddress(address);
    const resolved = await lookup(host, { all: true }).catch(() => []);
    return { address, isSource: resolved.some((one) => own.has(joinAddress(one.address, port))) };
  });
  return { isWatched: sentinels.length > 0, primaries: await Promise.all(primaries) };
}
