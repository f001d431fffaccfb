import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";

import { Value } from "typebox/value";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Log } from "#agent/ports/log.ts";
import type { LocalSettingsReport } from "#agent/ports/settings.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { AssignedSettings, PROCESS_SETTINGS, type SettingsReport } from "#shared/model/settings.ts";
import type { Config } from "./config.ts";
import { settingsReport, type SettingsStatus } from "./describe-settings.ts";
import { mergeAssigned, type CheckChange, type Merged } from "./merge-assigned-settings.ts";
import type { LocalSettings, Resolved } from "./raw-settings.ts";
import { resolveConfig } from "./resolve-config.ts";
import { SETTING_KEYS, type SettingKey } from "./schema.ts";
import { TRAITS } from "./setting-traits.ts";

/** A copy of the accepted settings, because the agent needs some of them before it can open the registry. */
const CACHE_FILE = "cluster-settings.json";

/** The settings of a running agent: its own over those that the registry assigns to it. */
export class LiveSettings implements LocalSettingsReport {
  readonly #log: Log;
  readonly #listeners = new Set<() => void>();
  #local: LocalSettings;
  #desired: Merged;
  #running: Resolved;
  #saved: AssignedSettings;
  #fileProblems: readonly string[] = [];
  #saveProblems: readonly string[] = [];
  #announced: unknown;

  private constructor(log: Log, local: LocalSettings, desired: Merged) {
    this.#log = log;
    this.#local = local;
    this.#desired = desired;
    this.#running = desired;
    this.#saved = desired.accepted;
  }

  static async open({ log }: { readonly log: Log }, local: LocalSettings): Promise<LiveSettings> {
    const path = join(local.resolved.config.dataDir, CACHE_FILE);
    const cached = tryParseJson(await readFile(path, "utf8").catch(() => "{}"));
    const assigned = Value.Check(AssignedSettings, cached) ? cached : {};
    if (assigned !== cached) log.warn({ path }, "ignoring a damaged copy of the cluster's settings");
    const settings = new LiveSettings(
      log,
      local,
      await mergeAssigned(local, { assigned, previous: assigned }, async () => null),
    );
    settings.#saved = assigned;
    return settings;
  }

  /** The configuration in effect. */
  get config(): Config {
    return this.#running.config;
  }

  get local(): LocalSettings {
    return this.#local;
  }

  get status(): SettingsStatus {
    const [desired, running] = [this.#desired, this.#running];
    const problems = [...this.#fileProblems, ...[...desired.rejected.values()].flat(), ...this.#saveProblems];
    return { desired, running, pending: differingKeys(desired, running), problems };
  }

  get report(): SettingsReport {
    return settingsReport(this.status);
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  /** Calls back whenever the selected part of the configuration changes, until the agent restarts. */
  watch<T>(select: (config: Config) => T, listener: (value: T) => void): void {
    let last = select(this.config);
    this.onChange(() => {
      const value = select(this.config);
      if (JSON.stringify(value) !== JSON.stringify(last)) listener((last = value));
    });
  }

  /** Returns options whose fields follow the configuration. A component must read them on each use. */
  options<T extends object>(select: (config: Config) => T): T {
    const options = { ...select(this.config) };
    this.watch(select, (value) => Object.assign(options, value));
    return options;
  }

  /** Reads the host's own settings again, for the next `apply`. Invalid ones are reported and ignored. */
  reread(): void {
    const next = this.#local.reread();
    this.#fileProblems = "problems" in next ? next.problems : [];
    if (!("problems" in next)) this.#local = next;
  }

  /** Returns what `apply` would make of these settings. */
  preview(assigned: AssignedSettings, check: CheckChange): Promise<Merged> {
    return mergeAssigned(this.#local, { assigned, previous: this.#desired.accepted }, check);
  }

  /** Applies what needs no restart. Null keeps the assigned settings. Calls must not overlap. */
  async apply(assigned: AssignedSettings | null, check: CheckChange): Promise<void> {
    const desired = await this.preview(assigned ?? this.#desired.accepted, check);
    await this.#save(desired.accepted);
    this.#desired = desired;
    this.#advance((key) => TRAITS[key].isLive === true);
    const { pending, problems } = this.status;
    const outcome = [desired.raw, problems];
    if (isDeepStrictEqual(outcome, this.#announced)) return;
    this.#announced = outcome;
    if (pending.length > 0) this.#log.warn({ settings: pending }, "changed settings need a restart");
    if (problems.length > 0) this.#log.warn({ problems }, "cannot apply some settings");
    for (const listener of this.#listeners) listener();
  }

  /** Applies the settings that waited for a restart. The components that used the old ones must have stopped. */
  prepareRestart(): void {
    this.#listeners.clear();
    this.#advance((key) => !PROCESS_SETTINGS.includes(key));
  }

  #advance(mayChange: (key: SettingKey) => boolean): void {
    const raw = new Map([
      ...[...this.#running.raw].filter(([key]) => !mayChange(key)),
      ...[...this.#desired.raw].filter(([key]) => mayChange(key)),
    ]);
    if (isDeepStrictEqual(raw, this.#running.raw)) return;
    const next = resolveConfig(raw, this.#local.hostname);
    // New values that conflict with old ones wait for the restart too.
    if ("problems" in next) return;
    const settings = differingKeys(next, this.#running);
    if (settings.length > 0) this.#log.info({ settings }, "applied changed settings");
    this.#running = next;
  }

  async #save(accepted: AssignedSettings): Promise<void> {
    const path = join(this.config.dataDir, CACHE_FILE);
    try {
      if (!isDeepStrictEqual(accepted, this.#saved))
        await writeFileAtomic(path, JSON.stringify(accepted), 0o600);
      [this.#saved, this.#saveProblems] = [accepted, []];
    } catch (error) {
      this.#saveProblems = [`cannot write ${path}: ${errorMessage(error)}`];
    }
  }
}

function differingKeys(one: Resolved, other: Resolved): SettingKey[] {
  return SETTING_KEYS.filter((key) => !isDeepStrictEqual(one.effective[key], other.effective[key]));
}
