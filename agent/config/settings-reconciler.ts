import { resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";

import { raceTimeout, startTimer } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { HostSettings } from "#shared/contract/settings.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { AssignedSettings } from "#shared/model/settings.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { assignedSettings } from "#shared/registry/queries/settings.ts";
import { checkDirectory, checkFileLocation, checkReadable } from "./assigned-path-checks.ts";
import { describeSettings } from "./describe-settings.ts";
import type { LiveSettings } from "./live-settings.ts";
import type { CheckChange } from "./merge-assigned-settings.ts";
import type { SettingKey } from "./schema.ts";
import { TRAITS, unitOf } from "./setting-traits.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";

const PATH_CHECK_MS_MAX = 3000;
const CATCH_UP_POLL_MS = 250;
/** How long scheduled backups wait for the registry after a start. They must go on in a cluster without quorum. */
const CATCH_UP_MS_MAX = 60_000;
/** Interval at which rejected settings are tried again: root may have created a directory meanwhile. */
const RETRY_MS = 5000;
/** The disk template of the instances whose disks a setting locates. */
const DISK_TEMPLATES: Partial<Record<SettingKey, string>> = {
  shared_path: "sharedfile",
  volume_group: "plain",
};

interface Deps {
  readonly self: MemberId;
  readonly registry: Pick<Registry, "state" | "status" | "watch">;
  readonly settings: LiveSettings;
  readonly clock: Clock;
}

/** Keeps this agent's settings in line with the registry. */
export class SettingsReconciler implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #stack = new DisposableStack();
  /** Unfinished checks by path. Each check of a hung mount would occupy another thread. */
  readonly #pathChecks = new Map<string, Promise<string | null>>();
  /** Set while a restarted member's registry may be older than the settings that it has already applied. */
  #isReplaying = true;
  #isStarted = false;
  #catchUpDeadlineMs = Infinity;
  #wasProvisional = true;
  #assigned: AssignedSettings | null = null;
  #current: Promise<void> = Promise.resolve();
  #isQueued = false;
  #retry: Disposable | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Call once all components watch the settings. */
  start({ isMember }: { readonly isMember: boolean }): void {
    [this.#isStarted, this.#isReplaying] = [true, isMember];
    this.#catchUpDeadlineMs = this.#deps.clock.monotonicMs() + CATCH_UP_MS_MAX;
    this.#stack.use(
      this.#deps.registry.watch(["settings", "members", "groups"], () => void this.reconcile()),
    );
    void this.#schedule();
  }

  /** Resolves once the settings reflect the local registry. */
  reconcile(): Promise<void> {
    const isSame =
      isDeepStrictEqual(this.#fromRegistry(), this.#assigned) &&
      this.#isProvisional() === this.#wasProvisional;
    return isSame ? this.#current : this.#schedule();
  }

  /** Applies the host's settings file again. */
  reload(): Promise<void> {
    this.#deps.settings.reread();
    return this.#schedule();
  }

  async describe(): Promise<HostSettings> {
    await this.reconcile();
    return describeSettings(this.#deps.settings.status);
  }

  /** Returns why this host could not apply the settings `keys` if it were assigned `proposed`. */
  async validate(proposed: AssignedSettings, keys: readonly string[]): Promise<string[]> {
    // A missing file is refused only here. Once committed it applies, so that a missing key or password fails closed.
    const { rejected } = await this.#deps.settings.preview(proposed, async (key, next) => {
      const problem = await this.#check(key, next);
      if (problem !== null || TRAITS[key].path !== "file" || !next.raw.has(key)) return problem;
      return this.#checkPath(String(next.effective[key]), checkReadable);
    });
    return [...new Set(keys.map(unitOf))].flatMap((unit) => rejected.get(unit) ?? []);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stack.dispose();
    await this.#current;
    this.#retry?.[Symbol.dispose]();
  }

  #fromRegistry(): AssignedSettings | null {
    const { registry, self } = this.#deps;
    if (!this.#isStarted) return null;
    this.#isReplaying &&= registry.status().ageMs === null;
    if (this.#isReplaying) return null;
    const member = registry.state.members.get(self);
    return member === undefined ? {} : assignedSettings(registry.state, member);
  }

  /** Whether the host has yet to learn its cluster's settings, because it is joining or catching up. */
  #isProvisional(): boolean {
    const { registry, self, clock } = this.#deps;
    return this.#isReplaying
      ? clock.monotonicMs() < this.#catchUpDeadlineMs
      : !registry.state.members.has(self);
  }

  #schedule(): Promise<void> {
    if (!this.#isQueued) this.#current = this.#current.then(() => this.#apply());
    this.#isQueued = true;
    return this.#current;
  }

  async #apply(): Promise<void> {
    const { settings, registry, clock } = this.#deps;
    this.#isQueued = false;
    if (this.#stack.disposed) return;
    this.#retry?.[Symbol.dispose]();
    this.#assigned = this.#fromRegistry();
    this.#wasProvisional = this.#isProvisional();
    // A registry that is being replayed may still be empty.
    const rehearses = isRehearsal(registry.state) || (this.#assigned === null ? undefined : false);
    await settings.apply(this.#assigned, this.#check, this.#wasProvisional, rehearses);
    if (this.#assigned !== null && settings.status.problems.length === 0) return;
    this.#retry = startTimer(
      clock,
      this.#assigned === null ? CATCH_UP_POLL_MS : RETRY_MS,
      () => void this.#schedule(),
    );
  }

  readonly #check: CheckChange = async (key, { raw, effective, config }) => {
    const { settings, registry, self } = this.#deps;
    const inUse = settings.status.running.effective[key];
    const users = [...registry.state.instances.values()].filter(
      (one) => one.diskTemplate === DISK_TEMPLATES[key] && assignedHostOf(one) === self,
    );
    if (inUse !== undefined && inUse !== effective[key] && users.length > 0)
      return `${formatNameList(users.map(({ name }) => name))} would lose access to their disks; move them to another host first`;
    if (TRAITS[key].path === undefined || !raw.has(key)) return null;
    const path = resolve(String(effective[key]));
    return TRAITS[key].path === "file"
      ? checkFileLocation(path, config, settings.local.fileDirectories)
      : this.#checkPath(path, () => checkDirectory(path, config, { mayWrite: !isRehearsal(registry.state) }));
  };

  #checkPath(path: string, check: (path: string) => Promise<string | null>): Promise<string | null> {
    const running = this.#pathChecks.get(path) ?? check(path).finally(() => this.#pathChecks.delete(path));
    this.#pathChecks.set(path, running);
    return raceTimeout(this.#deps.clock, PATH_CHECK_MS_MAX, running, () => `${path} does not respond`);
  }
}
