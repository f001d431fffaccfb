import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { JoinTransport } from "#agent/ports/mesh-transport.ts";
import {
  firstJoinedAddress,
  followAddress,
  settleGuess,
  type OwnAddresses,
} from "#shared/cluster/bootstrap/follow-host-address.ts";
import {
  nextMemberUpdate,
  planMemberRename,
  type OwnMemberFacts,
} from "#shared/cluster/bootstrap/member-record-updates.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { PREVIOUS_LEVEL } from "#shared/registry/rules-level.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

const COMMIT_TIMEOUT_MS = 15_000;
const BACKOFF_MS_MIN = 250;
const BACKOFF_MS_MAX = 30_000;

export interface MemberRecordUpdaterDeps {
  readonly registry: Registry;
  readonly transport: Pick<JoinTransport, "sourceAddressFor">;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns the desired contents of this host's member record, or null until bootstrap is `completed`. */
  readonly own: () => (OwnMemberFacts & OwnAddresses) | null;
}

/**
 * Keeps this host's member record in the registry up to date: changes it from `joining` to `active`, and updates addresses, URLs,
 * version, sizes and name. Does nothing before the bootstrap is `completed`: an active member may become a voter, and the log of a voter must
 * not be undone.
 */
export class MemberRecordUpdater implements AsyncDisposable {
  readonly #deps: MemberRecordUpdaterDeps;
  readonly #loop: Loop;
  readonly #watches: Disposable[] = [];
  /** Consecutive failures to update the member record. */
  #failures = 0;
  /** The conflicting host name that was last logged, to avoid repeating the warning. */
  #loggedNameConflict: string | null = null;

  constructor(deps: MemberRecordUpdaterDeps) {
    this.#deps = deps;
    this.#loop = new Loop(deps, (signal) => this.#attempt(signal), {
      onError: (err) => deps.log.error({ err }, "failed to update this host's member record"),
    });
  }

  /** Checks the member record now and on every change, as the registry may not contain it right after startup. */
  start(): void {
    const { registry, own } = this.#deps;
    this.#watches.push(
      // A cluster change may raise the rules level, which enables more member fields.
      registry.watch(["cluster"], () => this.check()),
      registry.watch(["members"], (changes) => {
        const peer = own()?.peer;
        const isGuess = registry.state.members.get(peer ?? "")?.addrIsGuess === true;
        if (isGuess || changes?.some(({ id }) => id === peer) === true) this.check();
      }),
    );
    this.#loop.start();
  }

  /** Updates the member record in the background if needed. Call whenever this host's details may have changed. */
  check(): void {
    if (this.#failures === 0) this.#loop.wake(); // After a failure, the backoff applies.
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const watch of this.#watches) watch[Symbol.dispose]();
    await this.#loop[Symbol.asyncDispose]();
  }

  /** Updates the member record. After a failure, resolves with the backoff. */
  async #attempt(signal: AbortSignal): Promise<number | void> {
    const failures = this.#failures;
    this.#failures = 0;
    try {
      await this.#update(signal);
    } catch (error) {
      signal.throwIfAborted();
      const waitMs = backoffMs(failures, BACKOFF_MS_MIN, BACKOFF_MS_MAX);
      this.#deps.log.warn({ err: error, waitMs }, "failed to update this host's member record; retrying");
      this.#failures = failures + 1;
      return waitMs;
    }
  }

  #renameCommand(facts: OwnMemberFacts): CommandOf<"member.update"> | null {
    const { registry, log } = this.#deps;
    const found = planMemberRename(registry.state, facts);
    if (found === null || !("taken" in found)) return found;
    if (this.#loggedNameConflict !== facts.name) {
      const known = registry.state.members.get(facts.peer)?.name;
      const text =
        "another member uses this host's new name, so the cluster keeps the old one; change the host name or the `name` setting";
      log.warn({ name: facts.name, member: found.taken, known }, text);
    }
    this.#loggedNameConflict = facts.name;
    return null;
  }

  async #addressCommand(
    facts: OwnAddresses,
  ): Promise<CommandOf<"member.configure" | "member.update"> | null> {
    const { registry, transport } = this.#deps;
    const joined = firstJoinedAddress(registry.state, facts.peer);
    if (joined === null) return followAddress(registry.state, facts);
    const source = (await transport.sourceAddressFor?.(joined)) ?? null;
    return settleGuess(registry.state, facts, source);
  }

  async #update(signal: AbortSignal): Promise<void> {
    const { registry, own, log } = this.#deps;
    for (;;) {
      const facts = own();
      const { members } = registry.state;
      const command =
        facts === null
          ? null
          : (nextMemberUpdate(members.get(facts.peer), facts) ??
            this.#renameCommand(facts) ??
            (await this.#addressCommand(facts)));
      if (command === null) return;
      await submitOrThrow(registry, command, {
        timeoutMs: COMMIT_TIMEOUT_MS,
        signal,
      });
      if ("addr" in command) log.warn({ address: command.addr }, "this host has a new cluster address");
      else log.info({ command: command.type }, "updated this host's member record");
      // An earlier level may drop fields of the update. Its raise needs only the version.
      if (registry.state.level < PREVIOUS_LEVEL) return;
    }
  }
}
