// oxlint-disable-next-line no-restricted-imports -- the watchdog's files are private
import { constants, readFile, writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";

import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import { LeaseEnforcer } from "./lease-enforcer.ts";
import type { ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import type { Delegation } from "#shared/databases/ha/failsafe-renewer.ts";
import { ENGINE_FENCE_MS, ENGINE_RESTART_GRACE_MS } from "#shared/lib/limits.ts";
import type {
  LeaseEnforcement,
  LeaseHandler,
} from "#agent/databases/engines/watchdog/lease-handler-interface.ts";
import type { LeaseRecipient, WatchdogResponse } from "#agent/databases/engines/watchdog/messages.ts";
import { StoredEntries } from "#agent/databases/engines/watchdog/stored-entries.ts";
import type { RedisRequest, Target } from "./watchdog-messages.ts";

/** What the next watchdog needs to enforce a primary's lease without an agent. */
export interface StoredPrimary {
  readonly leaseFile: string;
  readonly target: Target;
  readonly guards: readonly ProcessIdentity[];
}

interface Deps {
  readonly logger: (prefix: string) => (message: string) => void;
}

/** The leases of this host's Redis databases, each identified by its lease file. */
export class RedisLeases implements LeaseHandler<"redis">, LeaseEnforcement {
  readonly enforcement: LeaseEnforcement = this;
  readonly #deps: Deps;
  readonly #stored: StoredEntries<StoredPrimary>;
  #inherited: readonly StoredPrimary[] = [];
  readonly #enforcers = new Map<
    string,
    { readonly enforcer: LeaseEnforcer; readonly loaded: Promise<void> }
  >();
  /** The primaries that no replica can replace. */
  readonly #alone = new Set<string>();
  /** The newest expiry for each lease file that is being written. */
  readonly #unsaved = new Map<string, number>();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#stored = new StoredEntries({ log: deps.logger("") }, "primaries");
  }

  async load(predecessor: string | null, owner: string): Promise<void> {
    this.#inherited = await this.#stored.load(predecessor, owner);
  }

  async resume(): Promise<void> {
    await Promise.all(this.#inherited.map((primary) => this.#resume(primary)));
  }

  repair(): Promise<void> {
    return this.#stored.repair();
  }

  close(): void {
    this.#stored.close();
  }

  async safeForMs(): Promise<number> {
    const known = [...this.#enforcers.values()];
    await Promise.all(known.map(({ loaded }) => loaded));
    return Math.min(...known.map(({ enforcer }) => enforcer.safeForMs));
  }

  /** Continues where the previous watchdog ended, unless the agent has sent something newer. */
  async #resume({ leaseFile, target, guards }: StoredPrimary): Promise<void> {
    if (!this.#enforcers.has(leaseFile)) await this.call({ type: "watch", leaseFile, target });
    (await this.#enforcerOf(leaseFile))?.guard.inherit(guards);
  }

  async call(request: RedisRequest): Promise<Omit<WatchdogResponse, "id">> {
    const { leaseFile } = request;
    const { enforcer, loaded } = this.#enforcers.get(leaseFile) ?? this.#create(request);
    await loaded;
    enforcer.target = { ...enforcer.target, ...request.target };
    try {
      if (request.type === "release") void this.#saveExpiry(leaseFile, 0);
      if (request.type === "renew") {
        enforcer.renew(request.untilMs);
        void this.#saveExpiry(leaseFile, request.untilMs);
      } else await enforcer[request.type]();
      return { isReady: enforcer.isReady, warning: enforcer.warning };
    } catch {
      return { isReady: false };
    }
  }

  async extend({ leaseFile }: LeaseRecipient<"redis">, lease: Lease, isUnattended: boolean): Promise<void> {
    const enforcer = await this.#enforcerOf(leaseFile);
    if (enforcer?.extend(lease, isUnattended) === true) void this.#saveExpiry(leaseFile, lease.untilMs);
  }

  /** Resolves once the watchdog can no longer lift a fence, and a primary that gets its first replica has a guard. */
  async delegate({ leaseFile }: LeaseRecipient<"redis">, delegation: Delegation | null): Promise<void> {
    const grantors = delegation?.primary?.grantors.length;
    const wasAlone = this.#alone.delete(leaseFile);
    if (grantors === 0) this.#alone.add(leaseFile);
    const enforcer = await this.#enforcerOf(leaseFile);
    await enforcer?.stopReopening();
    if (wasAlone && (grantors ?? 0) > 0) await enforcer?.confirm().catch(() => {});
  }

  async #enforcerOf(leaseFile: string): Promise<LeaseEnforcer | undefined> {
    const known = this.#enforcers.get(leaseFile);
    await known?.loaded;
    return known?.enforcer;
  }

  #create({ leaseFile, target, type }: RedisRequest) {
    const log = this.#deps.logger(`port ${target.port}: `);
    const onChange = (): void => this.#store(leaseFile, enforcer);
    const isAlone = (): boolean => this.#alone.has(leaseFile);
    const enforcer = new LeaseEnforcer({ log, isAlone, onChange }, target);
    const known = {
      enforcer,
      loaded: type === "watch" ? loadExpiry(enforcer, leaseFile) : Promise.resolve(),
    };
    this.#enforcers.set(leaseFile, known);
    return known;
  }

  #store(leaseFile: string, { isEnforcing, target, guard }: LeaseEnforcer): void {
    const primary = isEnforcing ? { leaseFile, target, guards: guard.processes } : null;
    this.#stored.set(leaseFile, primary).catch(() => {});
  }

  /** Overwrites the file in place, because the disk may be full. Expiries that arrive during a write are coalesced. */
  async #saveExpiry(file: string, untilMs: number): Promise<void> {
    const isSaving = this.#unsaved.has(file);
    this.#unsaved.set(file, untilMs);
    if (isSaving) return;
    const options = { flag: constants.O_WRONLY | constants.O_CREAT, mode: 0o600 };
    await writeFile(file, `${String(Math.floor(untilMs)).padEnd(20)}\n`, options).catch(() => {});
    const newest = this.#unsaved.get(file) ?? untilMs;
    this.#unsaved.delete(file);
    if (newest !== untilMs) void this.#saveExpiry(file, newest);
  }
}

/** Continues with the lease that the previous watchdog recorded. */
async function loadExpiry(enforcer: LeaseEnforcer, leaseFile: string): Promise<void> {
  const untilMs = Number(
    await Promise.race([readFile(leaseFile, "utf8").catch(() => {}), sleep(ENGINE_FENCE_MS)]),
  );
  // An expiry beyond the longest lease dates from before a reboot.
  if (untilMs > uptimeMs() && untilMs <= uptimeMs() + ENGINE_RESTART_GRACE_MS) enforcer.renew(untilMs);
}
