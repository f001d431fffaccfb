import { randomUUID } from "node:crypto";
import { constants, existsSync } from "node:fs";
import { mkdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { NO_TUNNEL, type HostNetwork, type TunnelState } from "#agent/ports/privileged.ts";
import * as text from "./literals.ts";
import { MARKS, namesOf } from "./names.ts";
import { routesOf, wireguardConfigOf } from "./routing.ts";
import { isForwarding, PROGRAM_GUARD, rulesetOf } from "./ruleset.ts";

export const RECONCILER_SCRIPT = fileURLToPath(new URL("./reconciler.sh", import.meta.url));
const RESULT_MS_MAX = 30_000;
const RESULT_POLL_MS = 4;

export interface Reconciler {
  /** A directory that only root can write. */
  readonly directory: string;
  /** See `namesOf`. */
  readonly tag: string;
  /** Starts reconciler.sh, unless it is about to run anyway. */
  readonly start: () => Promise<void>;
}

/** Returns the files that reconciler.sh reads. Throws if a value is invalid. */
export function networkFilesOf(
  { plan, privateKey, ended }: HostNetwork,
  tag: string,
): Record<string, string> {
  const [names, { tunnel }] = [namesOf(tag), plan];
  const variables = {
    table: names.table,
    prefix: names.prefix,
    tunnel: names.tunnel,
    reflector_out: names.reflector.out,
    reflector_in: names.reflector.in,
    checked: MARKS.checked,
    gateway: text.gatewayOf(plan.subnet),
    mtu: tunnel === null ? "" : text.mtu(tunnel.mtu),
    forwards: isForwarding(plan) ? "yes" : "",
  };
  const flows = [
    ...ended.pending.flatMap((one) =>
      ["udp", "tcp --state SYN_SENT"].map((kind) => `--proto ${kind} --reply-src ${text.ipv4(one)}`),
    ),
    ...ended.all.flatMap((one) => [`--orig-src ${text.ipv4(one)}`, `--reply-src ${one}`]),
  ];
  const lines = (some: readonly string[]): string => some.map((line) => `${line}\n`).join("");
  return {
    variables: lines(Object.entries(variables).map(([name, value]) => `${name}=${value}`)),
    "rules.nft": rulesetOf(plan, names),
    "guard-output.nft": PROGRAM_GUARD,
    routes: lines(routesOf(plan, names)),
    "wireguard.conf": tunnel === null ? "" : wireguardConfigOf(tunnel, privateKey),
    flows: lines(flows),
  };
}

/**
 * Hands a plan to reconciler.sh, and waits until it is in force. Null makes it remove everything and exit. Rejects unless
 * the rules are in force.
 */
export async function applyNetwork(
  to: HostNetwork | null,
  { directory, tag, start }: Reconciler,
): Promise<TunnelState> {
  if (to === null && !existsSync(join(directory, "applied"))) return NO_TUNNEL;
  const id = randomUUID();
  const [draft, result] = [join(directory, `draft-${id}`), join(directory, `result-${id}`)];
  const files = { ...(to && networkFilesOf(to, tag)), id };
  await mkdir(draft, { recursive: true, mode: 0o700 });
  await Promise.all(
    Object.entries(files).map(([name, content]) => writeFile(join(draft, name), content, { mode: 0o600 })),
  );
  await rm(join(directory, "next"), { recursive: true, force: true });
  await rename(draft, join(directory, "next"));
  // Opening the pipe fails if no reconciler reads it. A new one looks for a plan by itself.
  await writeFile(join(directory, "wake"), "plan\n", {
    flag: constants.O_WRONLY | constants.O_NONBLOCK,
  }).catch(start);
  const deadlineMs = performance.now() + RESULT_MS_MAX;
  while (!existsSync(result)) {
    if (performance.now() > deadlineMs) throw new Error("the service muster-network does not respond");
    await sleep(RESULT_POLL_MS);
  }
  const [outcome = "", implementation = "", fault = ""] = (await readFile(result, "utf8")).trim().split("\n");
  await rm(result, { force: true });
  if (outcome === "failed") throw new Error(fault);
  return { implementation, fault };
}
