import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  nextMemberUpdate,
  planMemberRename,
  type OwnMemberFacts,
} from "#shared/cluster/bootstrap/member-record-updates.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";

const COMMIT_TIMEOUT_MS = 15_000;
const BACKOFF_MS_MIN = 250;
const BACKOFF_MS_MAX = 30_000;

export interface MemberRecordUpdaterDeps {
  readonly registry: Registry;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns the desired contents of this host's member record, or null until bootstrap is `completed`. */
  readonly own: () => OwnMemberFacts | null;
}

/**
 * Keeps this host's member record in the registry up to date: changes it from `joining` to `active`, and updates addresses, URLs,
 * version, sizes and name. Does nothing before the bootstrap is `completed`: an active member may become a voter, and the log of a voter must
 * not be undone.
 */
export class MemberRecordUpdater implements AsyncDisposable {
  readonly #deps: MemberRecordUpdaterDeps;
  readonly #stop = new AbortController();
  readonly #watches: Disposable[] = [];
  #work: Promise<void> | null = null;
  #dirty = false;
  /** The conflicting host name that was last logged, to avoid repeating the warning. */
  #loggedNameConflict: string | null = null;

  constructor(deps: MemberRecordUpdaterDeps) {
    this.#deps = deps;
  }

  /** Checks the member record now and on every change, as the registry may not contain it right after startup. */
  start(): void {
    const { registry, own } = this.#deps;
    this.#watches.push(
      // A cluster change may raise the rules level, which enables more member fields.
      registry.watch(["cluster"], () => this.check()),
      registry.watch(["members"], (changes) => {
        const peer = own()?.peer;
        if (changes?.some(({ id }) => id === peer) === true) this.check();
      }),
    );
    this.check();
  }

  /** Updates the member record in the background if needed. Call whenever this host's details may have changed. */
  check(): void {
    this.#dirty = true;
    this.#work ??= this.#run().finally(() => {
      this.#work = null;
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const watch of this.#watches) watch[Symbol.dispose]();
    this.#stop.abort();
    await this.#work;
  }

  /** Updates the member record, retrying with backoff. Never rejects. */
  async #run(): Promise<void> {
    const { clock, log } = this.#deps;
    const { signal } = this.#stop;
    let failures = 0;
    while (this.#dirty && !signal.aborted) {
      this.#dirty = false;
      try {
        await this.#update(signal);
        failures = 0;
      } catch (error) {
        if (signal.aborted) return;
        this.#dirty = true;
        const waitMs = backoffMs(failures, BACKOFF_MS_MIN, BACKOFF_MS_MAX);
        log.warn({ err: error, waitMs }, "failed to update this host's member record; retrying");
        await clock.sleep(waitMs, signal).catch(() => undefined);
        failures += 1;
      }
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

  async #update(signal: AbortSignal): Promise<void> {
    const { registry, own, log } = this.#deps;
    for (;;) {
      const facts = own();
      const { members, level } = registry.state;
      const command =
        facts === null
          ? null
          : (nextMemberUpdate(members.get(facts.peer), facts, level) ?? this.#renameCommand(facts));
      if (command === null) return;
      const { result } = await registry.submit(command, {
        by: "agent",
        timeoutMs: COMMIT_TIMEOUT_MS,
        signal,
      });
      if (!result.ok) throw AppError.of(result.refusal);
      log.info({ command: command.type }, "updated this host's member record");
    }
  }
}
