import { randomUUID } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- reads /proc
import { existsSync } from "node:fs";

import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { SignedDatagrams } from "#agent/lib/signed-datagrams.ts";
import {
  FailsafeRenewer,
  type FailsafeLeases,
  type LeaseMessage,
  type RenewerEffect,
  type WatchdogPing,
} from "#shared/databases/ha/failsafe-renewer.ts";
import type { PrimaryQuery } from "#shared/databases/proxy/control-messages.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { inheritedGrantMs, recordGrant } from "./grant-record.ts";
import type { DelegateRequest, LeaseRecipient } from "./messages.ts";

/** The shortest wait, since the uptime has a resolution of 10 ms. */
const TIMER_MS_MIN = 10;

type Message = LeaseMessage | PrimaryQuery | WatchdogPing;

interface Deps {
  /** Passes a lease on to the database. `isUnattended`: its agent has been silent for a whole lease. */
  readonly extend: (recipient: LeaseRecipient, lease: Lease, isUnattended: boolean) => void;
  readonly log: (message: string) => void;
}

interface Replica {
  readonly renewer: FailsafeRenewer;
  readonly request: DelegateRequest;
  readonly receivedMs: number;
  readonly checkQuorum: (() => void) | null;
  timer?: NodeJS.Timeout;
}

/** Requests and grants the failsafe leases of this host's databases, and shows proxies which replica holds a lease. */
export class FailsafeServer {
  readonly #deps: Deps;
  readonly #session = randomUUID();
  readonly #replicas = new Map<string, Replica>();
  readonly #datagrams: SignedDatagrams<Message>;
  readonly #inheritedUntilMs = inheritedGrantMs(".");
  #grantRecord: "missing" | "writing" | "written" = this.#inheritedUntilMs > 0 ? "written" : "missing";

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#datagrams = new SignedDatagrams({
      onMessage: (message, reply) => this.#receive(message, reply),
      onListenError: ({ message }) => deps.log(`cannot listen for other hosts' watchdogs: ${message}`),
    });
  }

  /** Returns the request with which the next watchdog continues for a replica, if any. */
  resumableOf(node: string): DelegateRequest | null {
    const { request, renewer } = this.#replicas.get(node) ?? {};
    const delegation = renewer?.resumable;
    if (request === undefined || !delegation) return null;
    const { type, recipient, pid, network, mayResume } = request;
    return { type, node, delegation, recipient, pid, network, mayResume };
  }

  /** @param checkQuorum Asks the agent that sent the request. Null if the request is resumed. */
  delegate(request: DelegateRequest, checkQuorum: (() => void) | null): FailsafeLeases {
    const { node, delegation, network } = request;
    const known = this.#replicas.get(node);
    const renewer = known?.renewer ?? new FailsafeRenewer(node, this.#session, this.#inheritedUntilMs);
    clearTimeout(known?.timer);
    const replica = { renewer, request, checkQuorum, receivedMs: checkQuorum ? uptimeMs() : -Infinity };
    this.#replicas.set(node, replica);
    this.#datagrams.configure(network.listen, network.key);
    renewer.delegate(delegation);
    this.#schedule(replica);
    return { grantedUntilMs: renewer.grantedUntilMs, heldUntilMs: renewer.heldUntilMs };
  }

  confirmQuorum(node: string): void {
    this.#replicas.get(node)?.renewer.confirmQuorum();
  }

  /** Stops requesting and granting leases. */
  close(): void {
    for (const { renewer } of this.#replicas.values()) renewer.delegate(null);
    this.#datagrams.configure([], null);
  }

  #schedule(replica: Replica): void {
    const { renewer } = replica;
    if (renewer.dueMs === Infinity) return;
    const poll = (): void => {
      // A lease for a dead database would only delay its failover.
      if (!isRunning(replica)) return;
      this.#execute(replica, renewer.poll(uptimeMs()));
      this.#schedule(replica);
    };
    replica.timer = setTimeout(poll, Math.max(TIMER_MS_MIN, renewer.dueMs - uptimeMs()));
  }

  #receive(message: Message, reply: (message: Message) => void): void {
    if (message.type === "request" || message.type === "grant") {
      const replica = this.#replicas.get(message.type === "request" ? message.grantor : message.primary);
      if (replica !== undefined) this.#execute(replica, replica.renewer.receive(message, uptimeMs()), reply);
    } else if (message.type === "ping") reply({ type: "pong" });
    else if (message.type === "locate") {
      const replica = this.#replicas.get(message.node);
      const term =
        replica !== undefined && isRunning(replica) ? replica.renewer.leasedTerm(uptimeMs()) : null;
      if (term !== null) reply({ ...message, type: "located", term });
    }
  }

  #execute(replica: Replica, effects: readonly RenewerEffect[], reply?: (message: Message) => void): void {
    for (const effect of effects) {
      if (effect.type === "send") for (const to of effect.to) this.#datagrams.send(effect.message, to);
      else if (effect.type === "checkQuorum") replica.checkQuorum?.();
      else if (effect.type === "extend")
        this.#deps.extend(
          replica.request.recipient,
          effect,
          uptimeMs() - replica.receivedMs > ENGINE_LEASE_MS,
        );
      else if (this.#grantRecord === "written") reply?.(effect.message);
      else if (this.#grantRecord === "missing") void this.#recordGrant();
    }
  }

  /** The primary repeats its request, and gets the grant once the file exists. */
  async #recordGrant(): Promise<void> {
    this.#grantRecord = "writing";
    try {
      await recordGrant(".");
      this.#grantRecord = "written";
    } catch (error) {
      this.#grantRecord = "missing";
      this.#deps.log(`cannot grant a failsafe lease: ${errorMessage(error)}`);
    }
  }
}

function isRunning({ request: { pid } }: Replica): boolean {
  return pid === null || existsSync(`/proc/${pid}`);
}
