import { isDeepStrictEqual } from "node:util";

import type { Log } from "#agent/ports/log.ts";
import type { LocalSettingsReport } from "#agent/ports/settings.ts";
import { type AssignedSettings, PROCESS_SETTINGS, type SettingsReport } from "#shared/model/settings.ts";
import type { Config } from "./config.ts";
import { settingsReport, type SettingsStatus } from "./describe-settings.ts";
import { featureOf, withFeaturesDisabled } from "./disabled-features.ts";
import { mergeAssigned, type CheckChange, type Merged } from "./merge-assigned-settings.ts";
import type { LocalSettings, Resolved } from "./raw-settings.ts";
import { resolveConfig } from "./resolve-config.ts";
import { SETTING_KEYS, type SettingKey } from "./schema.ts";
import { TRAITS, unitOf } from "./setting-traits.ts";
import { lastAssigned, SettingsCache, type CachedSettings } from "./settings-cache.ts";
import { withRehearsalLimits } from "./rehearsal-limits.ts";

/** The settings of a running agent: its own over those that the registry assigns to it. */
export class LiveSettings implements LocalSettingsReport {
  readonly #log: Log;
  readonly #cache: SettingsCache;
  readonly #listeners = new Set<() => void>();
  #local: LocalSettings;
  #desired: Merged;
  #running: Resolved;
  #cached: CachedSettings = { accepted: {}, rejected: {} };
  #isProvisional = true;
  #isRehearsal = false;
  #fileProblems: readonly string[] = [];
  #saveProblems: readonly string[] = [];
  #announced: unknown;

  private constructor(log: Log, cache: SettingsCache, local: LocalSettings, desired: Merged) {
    this.#log = log;
    this.#local = local;
    this.#desired = desired;
    this.#running = desired;
    this.#cache = cache;
  }

  static async open({ log }: { readonly log: Log }, local: LocalSettings): Promise<LiveSettings> {
    const cache = new SettingsCache(local.resolved.config.dataDir);
    const cached = await cache.read(log);
    const sources = { assigned: lastAssigned(cached), previous: cached.accepted };
    const desired = await mergeAssigned(
      local,
      sources,
      async () => "was rejected before the agent restarted",
    );
    const settings = new LiveSettings(log, cache, local, desired);
    settings.#cached = cached;
    settings.#isRehearsal = await cache.readRehearsal();
    return settings;
  }

  /** The configuration in effect. */
  get config(): Config {
    const config = withFeaturesDisabled(this.#running.config, this.#desired.rejected);
    if (this.#isRehearsal) return withRehearsalLimits(config);
    if (!this.#isProvisional) return config;
    const backups = { ...config.database.backups, isProvisional: true };
    return { ...config, database: { ...config.database, backups } };
  }

  get local(): LocalSettings {
    return this.#local;
  }

  get status(): SettingsStatus {
    const [desired, running] = [this.#desired, this.#running];
    const problems = [...this.#fileProblems, ...[...desired.rejected.values()].flat(), ...this.#saveProblems];
    const disabled = [...desired.rejected.keys()].flatMap((unit) => featureOf(unit) ?? []);
    return { desired, running, pending: differingKeys(desired, running), problems, disabled };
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

  /**
   * Applies what needs no restart. Null keeps the assigned settings. Calls must not overlap.
   *
   * @param isProvisional Whether the registry may be about to assign other settings.
   * @param isRehearsal Whether the host is in a rehearsal. Omitted while that is unknown.
   */
  async apply(
    assigned: AssignedSettings | null,
    check: CheckChange,
    isProvisional: boolean,
    isRehearsal = this.#isRehearsal,
  ): Promise<void> {
    // A restart must not find a rehearsal's settings without its limits.
    const unsaved = isRehearsal === this.#isRehearsal ? [] : await this.#cache.writeRehearsal(isRehearsal);
    const given = assigned ?? lastAssigned(this.#cached);
    const desired = await this.preview(given, check);
    const rejected = Object.entries(given).filter(
      ([key]) => desired.rejected.has(unitOf(key)) && featureOf(unitOf(key)) !== undefined,
    );
    this.#cached = { accepted: desired.accepted, rejected: Object.fromEntries(rejected) };
    // Only the registry can replace a damaged copy.
    const isKnown = assigned !== null || this.#cache.isIntact;
    if (isKnown) this.#saveProblems = unsaved.length > 0 ? unsaved : await this.#cache.write(this.#cached);
    this.#isRehearsal = isRehearsal;
    this.#isProvisional = isProvisional || !isKnown;
    this.#desired = desired;
    this.#advance((key) => TRAITS[key].isLive === true);
    const { pending, problems, disabled } = this.status;
    const outcome = [desired.raw, problems, this.#isProvisional, isRehearsal];
    if (isDeepStrictEqual(outcome, this.#announced)) return;
    this.#announced = outcome;
    if (pending.length > 0) this.#log.warn({ settings: pending }, "changed settings need a restart");
    if (problems.length > 0) this.#log.warn({ problems, disabled }, "cannot apply some settings");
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
}

function differingKeys(one: Resolved, other: Resolved): SettingKey[] {
  return SETTING_KEYS.filter((key) => !isDeepStrictEqual(one.effective[key], other.effective[key]));
}
