import type { FailsafeChannel } from "./failsafe-delegate.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatagramKey } from "#agent/ports/database-logins.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";
import type { Delegation, FailsafeLeases } from "#shared/databases/ha/failsafe-renewer.ts";
import { ACTION_MS } from "#shared/databases/ha/timing.ts";
import { ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { inheritedGrantMs } from "#agent/databases/engines/watchdog/grant-record.ts";
import { WatchdogLink } from "#agent/databases/engines/watchdog/link.ts";
import { QUORUM_CHECK, type LeaseRecipient } from "#agent/databases/engines/watchdog/messages.ts";

const POLL_MS = 20;
const NO_LEASES: FailsafeLeases = { grantedUntilMs: 0, heldUntilMs: 0 };

interface Deps {
  readonly clock: Clock;
  readonly supervisor: Supervisor;
  readonly datagramKey: DatagramKey;
  readonly hasQuorum: () => Promise<boolean>;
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
  readonly #link: WatchdogLink;
  readonly #keyWatch: Disposable;
  #delegation: Delegation | null = null;
  /** The bound on the grants of a watchdog, from when it was first found dead. */
  #inheritedUntilMs: number | null = null;
  #isChecking = false;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#link = new WatchdogLink(deps, {
      directory: options.directory,
      onConnect: () => {
        this.#inheritedUntilMs = null;
        void this.#call();
      },
      onResponse: ({ id }) => void (id === QUORUM_CHECK && this.#checkQuorum()),
    });
    this.#keyWatch = deps.datagramKey.onChange(() => void this.#call());
  }

  async delegate(delegation: Delegation | null): Promise<FailsafeLeases> {
    const { clock, supervisor } = this.#deps;
    const { directory } = this.#options;
    this.#delegation = delegation;
    this.#link.start();
    const deadlineMs = clock.monotonicMs() + ACTION_MS;
    while (this.#link.isOpen) {
      const response = await this.#call();
      if (response !== undefined) return response.leases ?? NO_LEASES;
      if (clock.monotonicMs() >= deadlineMs) await supervisor.kill(directory, { timeoutMs: ACTION_MS });
      if (clock.monotonicMs() >= deadlineMs || (await supervisor.hasEnded(directory))) break;
      await clock.sleep(POLL_MS);
    }
    // The next watchdog does nothing for this database until it has the latest delegation.
    return { ...NO_LEASES, grantedUntilMs: (this.#inheritedUntilMs ??= inheritedGrantMs(directory)) };
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#keyWatch[Symbol.dispose]();
    return this.#link[Symbol.asyncDispose]();
  }

  #call() {
    const { node, workDir, recipient, listen } = this.#options;
    const network = { listen, key: this.#deps.datagramKey.current() };
    const pid = this.#deps.supervisor.pidOf(workDir);
    const delegation = this.#delegation;
    return this.#link.call({ type: "delegate", node, delegation, recipient, pid, network }, ENGINE_FENCE_MS);
  }

  async #checkQuorum(): Promise<void> {
    if (this.#isChecking) return;
    this.#isChecking = true;
    if (await this.#deps.hasQuorum())
      void this.#link.call({ type: "confirmQuorum", node: this.#options.node }, ENGINE_FENCE_MS);
    this.#isChecking = false;
  }
}
