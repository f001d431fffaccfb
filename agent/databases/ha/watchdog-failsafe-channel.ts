import { isDeepStrictEqual } from "node:util";

import type { FailsafeChannel } from "./failsafe-delegate.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatagramKey } from "#agent/ports/database-logins.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";
import {
  resumablePartOf,
  type Delegation,
  type FailsafeLeases,
} from "#shared/databases/ha/failsafe-renewer.ts";
import { ACTION_MS } from "#shared/databases/ha/timing.ts";
import { ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { revokeDelegations } from "#agent/databases/engines/watchdog/control-socket.ts";
import { inheritedGrantMs } from "#agent/databases/engines/watchdog/grant-record.ts";
import { WatchdogLink } from "#agent/databases/engines/watchdog/link.ts";
import { QUORUM_CHECK, type LeaseRecipient } from "#agent/databases/engines/watchdog/messages.ts";

const POLL_MS = 20;
const NO_LEASES: FailsafeLeases = { grantedUntilMs: 0, heldUntilMs: 0 };

type Link = Pick<WatchdogLink, "start" | "isOpen" | "call" | typeof Symbol.asyncDispose>;

/** The agent's access to the watchdog's socket and files. */
export interface WatchdogAccess {
  readonly openLink: (options: ConstructorParameters<typeof WatchdogLink>[1]) => Link;
  readonly revokeDelegations: typeof revokeDelegations;
  readonly inheritedGrantMs: typeof inheritedGrantMs;
}

interface Deps {
  readonly clock: Clock;
  readonly supervisor: Supervisor;
  readonly datagramKey: DatagramKey;
  readonly hasQuorum: () => Promise<boolean>;
  /** Defaults to the real socket and files. */
  readonly access?: WatchdogAccess;
}

interface Options {
  readonly directory: string;
  readonly listen: readonly SocketAddress[];
  readonly node: string;
  readonly workDir: string;
  readonly recipient: LeaseRecipient;
}

/** The agent's end of one database's failsafe leases in the watchdog. */
export class WatchdogFailsafeChannel implements FailsafeChannel {
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #access: WatchdogAccess;
  readonly #link: Link;
  readonly #keyWatch: Disposable;
  #delegation: Delegation | null = null;
  /** The bound on the grants of a watchdog, from when it was first found dead. */
  #inheritedUntilMs: number | null = null;
  /** Whether the watchdog has confirmed that it stored the delegation. */
  #isStored = false;
  /** Whether the stored delegations were revoked since the last connection. */
  #isRevoked = false;
  #isChecking = false;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    const openLink: WatchdogAccess["openLink"] = (link) => new WatchdogLink(deps, link);
    this.#access = deps.access ?? { openLink, revokeDelegations, inheritedGrantMs };
    this.#link = this.#access.openLink({
      directory: options.directory,
      onConnect: () => {
        [this.#inheritedUntilMs, this.#isRevoked] = [null, false];
        void this.#call();
      },
      onResponse: ({ id }) => void (id === QUORUM_CHECK && this.#checkQuorum()),
    });
    this.#keyWatch = deps.datagramKey.onChange(() => void this.#call());
  }

  async delegate(delegation: Delegation | null): Promise<FailsafeLeases> {
    const { clock, supervisor } = this.#deps;
    const { directory } = this.#options;
    const resumable = resumablePartOf(delegation);
    if (!isDeepStrictEqual(resumable, resumablePartOf(this.#delegation))) this.#isStored = false;
    this.#delegation = delegation;
    this.#link.start();
    const deadlineMs = clock.monotonicMs() + ACTION_MS;
    while (this.#link.isOpen) {
      const response = await this.#call();
      if (response !== undefined && response.isPending !== true) {
        this.#isStored = true;
        return response.leases ?? NO_LEASES;
      }
      const isLate = clock.monotonicMs() >= deadlineMs;
      if (response === undefined) {
        if (isLate) await supervisor.kill(directory, { timeoutMs: ACTION_MS });
        if ((isLate || (await supervisor.hasEnded(directory))) && (await this.#revokeIfOutdated())) break;
      }
      if (isLate) throw new Error(`the lease watchdog has not stored its delegation in ${directory}`);
      await clock.sleep(POLL_MS);
    }
    return {
      ...NO_LEASES,
      grantedUntilMs: (this.#inheritedUntilMs ??= this.#access.inheritedGrantMs(directory)),
    };
  }

  /** Returns whether the next watchdog will act on the latest delegation or on none. */
  async #revokeIfOutdated(): Promise<boolean> {
    if (this.#isStored) return true;
    if (!(await this.#access.revokeDelegations(this.#options.directory))) return false;
    // A watchdog that resumed the former delegation may have granted a lease until now.
    if (!this.#isRevoked) this.#inheritedUntilMs = null;
    return (this.#isRevoked = true);
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#keyWatch[Symbol.dispose]();
    return this.#link[Symbol.asyncDispose]();
  }

  #call() {
    const { node, workDir, recipient, listen } = this.#options;
    const network = { listen, key: this.#deps.datagramKey.current() };
    const pid = this.#deps.supervisor.pidOf(workDir);
    const request = { node, delegation: this.#delegation, recipient, pid, network };
    return this.#link.call({ type: "delegate", ...request, mayResume: true }, ENGINE_FENCE_MS);
  }

  async #checkQuorum(): Promise<void> {
    if (this.#isChecking) return;
    this.#isChecking = true;
    if (await this.#deps.hasQuorum())
      void this.#link.call({ type: "confirmQuorum", node: this.#options.node }, ENGINE_FENCE_MS);
    this.#isChecking = false;
  }
}
