import { existsSync } from "node:fs";
import { readFile, rm } from "node:fs/promises";
import { isDeepStrictEqual } from "node:util";

import { Value } from "typebox/value";

import { allListeners } from "#agent/host/supervision/listening-sockets.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { Debouncer } from "#agent/lib/clock/debounce.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { raceAbort, raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { FirewallRules } from "#agent/ports/privileged.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  Admission,
  admissionOf,
  guardedPortsOf,
  isPublicListener,
  replicaPortsOf,
  sourcesOf,
} from "#shared/cluster/firewall/port-admission.ts";
import { privatePortsOf } from "#shared/databases/proxy/private-ports.ts";
import type { IssueObservation } from "#shared/issues/issue-tracking.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { SCALING_GROUPS_TOPIC, type Topic } from "#shared/registry/tables.ts";

const TOPICS: readonly Topic[] = [
  "members",
  "nodes",
  "configVersions",
  "instances",
  SCALING_GROUPS_TOPIC,
  "policies",
];
/** A new member's first packet may precede its rule. It is dropped, so TCP repeats it a second later. */
const UPDATE_EVERY_MS = 500;
/** How long workloads wait for the rules when the agent starts. */
const START_MS_MAX = 10_000;
const RETRY_MS = 15_000;
const CATCH_UP_POLL_MS = 1000;
/** When listeners are checked without the setting: after a change, which a workload needs time to follow, and anyway. */
const LISTENERS_MS = { afterChange: 5000, every: 60_000 };
const NO_HELPER = "its agent has no root helper";

interface Deps {
  readonly self: MemberId;
  readonly registry: Pick<Registry, "state" | "status" | "watch">;
  readonly membership: Pick<Membership, "view" | "onChange">;
  readonly inventory: Pick<Inventory, "current">;
  readonly instances: LocalInstances;
  readonly findPrivileged: () => Promise<Privileged | null>;
  readonly clock: Clock;
  readonly log: Log;
}

export interface FirewallOptions {
  /** The networks that are admitted besides the members, or null if the setting is off. */
  readonly networks: readonly string[] | null;
  readonly ownPorts: readonly number[];
  readonly hasPrivatePorts: boolean;
  /** Where the agent stores its `Admission`. */
  readonly file: string;
  /** The root helper's file that exists while rules are loaded. */
  readonly loadedFile: string;
}

/**
 * Has the root helper enforce `workload_ports_from`. The rules outlive the agent. Without the setting, it looks for
 * workloads that listen on a public address.
 */
export class WorkloadFirewall implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: FirewallOptions;
  readonly #stack = new AsyncDisposableStack();
  readonly #loop: Loop;
  readonly #changes: Debouncer;
  readonly #firstRun = Promise.withResolvers<void>();
  #wasMember = false;
  #isCurrent = false;
  #stored: Admission | null = null;
  /** The rules that this agent has loaded; null after their removal, and undefined if unknown. */
  #loaded: FirewallRules | null | undefined;
  #failure: { readonly why: string; readonly rules: FirewallRules | null; readonly atMs: number } | null =
    null;
  #isPublic = false;

  constructor(deps: Deps, options: FirewallOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#loop = this.#stack.use(
      new Loop(deps, (signal) => this.#run(signal).finally(this.#firstRun.resolve), {
        retryMs: RETRY_MS,
        onError: (err) => deps.log.warn({ err }, "failed to check the ports of this host's workloads"),
      }),
    );
    this.#changes = this.#stack.use(new Debouncer(deps, () => this.refresh(), { everyMs: UPDATE_EVERY_MS }));
  }

  get issues(): readonly IssueObservation[] {
    if (this.#failure !== null) return [{ kind: "firewall_failed", of: "", why: this.#failure.why }];
    return this.#isPublic ? [{ kind: "ports_public", of: "", why: "" }] : [];
  }

  /** Resolves once the rules are loaded, have failed, or take too long. */
  async start({ isMember }: { readonly isMember: boolean }): Promise<void> {
    const { registry, membership, instances, clock } = this.#deps;
    this.#wasMember = isMember;
    const stored = tryParseJson(await readFile(this.#options.file, "utf8").catch(() => ""));
    if (Value.Check(Admission, stored)) this.#stored = stored;
    const isOn = (): boolean => this.#options.networks !== null;
    const changed = (): void => this.#changes.schedule(isOn() ? 0 : LISTENERS_MS.afterChange);
    this.#stack.use(registry.watch(TOPICS, changed));
    this.#stack.use(membership.onChange(() => isOn() && changed()));
    this.#stack.use(instances.onChange(() => isOn() || changed()));
    this.#loop.start();
    if (isOn()) await raceTimeout(clock, START_MS_MAX, this.#firstRun.promise);
  }

  /** Applies changed options. */
  refresh(): void {
    this.#loop.wake();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }

  async #run(signal: AbortSignal): Promise<number> {
    const { registry, membership, self } = this.#deps;
    const { networks, ownPorts, hasPrivatePorts } = this.#options;
    this.#isCurrent ||= registry.status().ageMs !== null && registry.state.members.has(self);
    const isOn = networks !== null && (this.#wasMember || registry.state.members.has(self));
    const context = { self, ownPorts, hasPrivatePorts, isCurrent: this.#isCurrent, before: this.#stored };
    const admission = isOn ? admissionOf({ registry: registry.state, membership }, context) : null;
    await this.#load(
      admission && { sources: sourcesOf(admission, networks ?? []), ports: admission.ports },
      signal,
    );
    this.#isPublic = networks === null && (await this.#hasPublicListener());
    await this.#store(admission);
    if (isOn && !this.#isCurrent) return CATCH_UP_POLL_MS;
    return this.#failure === null ? LISTENERS_MS.every : RETRY_MS;
  }

  async #load(rules: FirewallRules | null, signal: AbortSignal): Promise<void> {
    const { findPrivileged, clock, log } = this.#deps;
    if (isDeepStrictEqual(rules, this.#loaded)) return;
    const failure = this.#failure;
    if (failure && isDeepStrictEqual(rules, failure.rules) && clock.monotonicMs() - failure.atMs < RETRY_MS)
      return;
    this.#loaded = undefined;
    try {
      const isNeeded = rules !== null || existsSync(this.#options.loadedFile);
      const privileged = isNeeded ? await findPrivileged() : null;
      if (privileged !== null) await raceAbort(privileged({ do: "firewall", to: rules }), signal);
      else if (rules !== null) throw new Error(NO_HELPER);
      [this.#loaded, this.#failure] = [rules, null];
    } catch (err) {
      signal.throwIfAborted();
      const [why = ""] = errorMessage(err).split("\n");
      if (why !== failure?.why) log.warn({ err }, "cannot apply the setting workload_ports_from");
      this.#failure = { why, rules, atMs: clock.monotonicMs() };
    }
  }

  async #store(admission: Admission | null): Promise<void> {
    if (isDeepStrictEqual(admission, this.#stored) || (admission !== null && !this.#isCurrent)) return;
    const { file } = this.#options;
    await (admission === null
      ? rm(file, { force: true })
      : writeFileAtomic(file, JSON.stringify(admission), 0o600));
    this.#stored = admission;
  }

  async #hasPublicListener(): Promise<boolean> {
    const { registry, inventory, instances, self } = this.#deps;
    const addresses = inventory.current().static.addresses.map(({ address }) => address);
    if (!isPublicListener("::", addresses)) return false;
    const used = new Set([
      ...instances.reports().instances.flatMap(({ port }) => port ?? []),
      ...replicaPortsOf(registry.state),
      ...privatePortsOf(registry.state),
    ]).intersection(guardedPortsOf(registry.state, { ...this.#options, self }));
    if (used.size === 0) return false;
    return (await allListeners()).some(
      ({ address, port }) => used.has(port) && isPublicListener(address.replaceAll(/[[\]]/g, ""), addresses),
    );
  }
}
