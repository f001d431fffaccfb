import { splitAddress } from "#agent/databases/engines/address.ts";
import {
  CfgRefused,
  EngineUnreachable,
  type DesiredEngineState,
  type Peer,
} from "#agent/databases/engines/engine-interface.ts";
import { checkOptions, SHARED_LIMITS, type Settings } from "#shared/databases/engines/postgres/options.ts";
import {
  connectionStringOf,
  passwordFileOf,
  settingsOf,
  standbyNameOf,
} from "#shared/databases/engines/postgres/server-settings.ts";
import { ENGINE_CALL_MS, ENGINE_RESPONSE_MS_MAX } from "#shared/lib/limits.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import { ACCESS_FILE, PASSWORD_FILE, type GuardState } from "./guard/messages.ts";
import type { Replica } from "./replica.ts";
import type { Snapshot } from "./status-report.ts";
import { accessRulesOf } from "#shared/databases/engines/postgres/access.ts";
import { STATISTICS, withStatistics } from "#shared/databases/engines/postgres/statement-statistics.ts";
import { INITIAL_TIMELINE } from "#shared/databases/engines/postgres/timelines.ts";

interface Applied {
  readonly desired: DesiredEngineState;
  readonly upstream: Peer | null;
  /** The replica's own timeline. */
  readonly timeline: number;
  readonly settings: Settings;
}

/** A trial without data runs `initdb`. */
const TRIAL_MS_MAX = 60_000;

/** Any session can override the read-only default. If the database goes on growing that way, only administrators get in. */
export function admittedBy(desired: DesiredEngineState): DesiredEngineState {
  const { diskLimit, logins = [] } = desired;
  if (diskLimit !== "overrun") return desired;
  return { ...desired, user: null, logins: logins.filter(({ role }) => role === "admin") };
}

/** A replica's configuration files, and a primary's logins and database. */
export class Configuration {
  /** What the server's configuration files were last written for. */
  applied: Applied | null = null;
  /** Why a promotion could not apply the logins and the database. */
  warning: string | null = null;
  readonly #replica: Replica;
  /** The last parameters that PostgreSQL has accepted, as JSON. */
  #validated = "";

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  /** Throws `CfgRefused` for options that a change must not store, such as those that the server would not start with. */
  async validate(cfg: DesiredEngineState["cfg"]): Promise<void> {
    const options = await this.checkedOptions(cfg);
    if (Object.keys(options).length === 0) return;
    const { major, memoryBytes } = postgresOptionsOf(cfg);
    const settings = settingsOf(
      { cfg, user: null, replUser: null, replicaSet: null },
      { listen: splitAddress(this.#replica.listen), upstream: null, options, timeline: INITIAL_TIMELINE },
    );
    const { refused } = await this.#replica.guard(
      { type: "tryStart", major, settings, memoryBytes },
      TRIAL_MS_MAX,
    );
    if (refused !== undefined) throw new CfgRefused(refused.option, refused.reason);
  }

  /** Returns the operator's parameters. Throws `CfgRefused`. */
  async checkedOptions(cfg: DesiredEngineState["cfg"]): Promise<Settings> {
    const checked = checkOptions(cfg);
    if ("option" in checked) throw new CfgRefused(checked.option, checked.reason);
    const { settings } = checked;
    if (Object.keys(settings).length === 0 || JSON.stringify(settings) === this.#validated) return settings;
    const { major } = postgresOptionsOf(cfg);
    const { refused } = await this.#replica.guard({ type: "validate", major, settings }, ENGINE_CALL_MS);
    if (refused !== undefined) throw new CfgRefused(refused.option, refused.reason);
    this.#validated = JSON.stringify(settings);
    return settings;
  }

  /** Returns the names of the parameters and files that have changed. */
  async write(desired: DesiredEngineState, upstream: Peer | null): Promise<readonly string[]> {
    const timeline = (await this.#replica.state()).wal?.history.timeline ?? 0;
    const name = standbyNameOf(desired.replicaSet, this.#replica.uuid, timeline);
    const hasStatistics = await this.#replica.control.hasExtension?.(
      postgresOptionsOf(desired.cfg).major,
      STATISTICS,
    );
    const options = await this.checkedOptions(desired.cfg);
    const settings = settingsOf(desired, {
      timeline,
      listen: splitAddress(this.#replica.listen),
      upstream:
        upstream &&
        connectionStringOf(splitAddress(upstream.address), desired, { uuid: name, kind: "server" }),
      options: {
        ...(hasStatistics === true ? withStatistics(options) : options),
        ...(desired.diskLimit !== undefined && { default_transaction_read_only: "on" }),
      },
    });
    const files = {
      ...(await this.#replica.control.tlsFiles(desired)),
      [ACCESS_FILE]: accessRulesOf(admittedBy(desired)),
      [PASSWORD_FILE]: passwordFileOf(desired.replUser),
    };
    const { changed = [] } = await this.#replica.guard(
      { type: "configure", settings, files },
      ENGINE_CALL_MS,
    );
    this.applied = { desired, upstream, timeline, settings };
    return changed;
  }

  /** Whether a standby has reached another timeline than its name states. See `standbyNameOf`. */
  isNameOutdated({ wal, primary }: GuardState): boolean {
    const { applied } = this;
    const hasName = applied?.upstream && applied.desired.replicaSet?.timeline !== undefined;
    return hasName === true && primary === null && wal !== null && wal.history.timeline !== applied?.timeline;
  }

  async updateName(): Promise<void> {
    const state = await this.#replica.state();
    if (this.applied !== null && this.isNameOutdated(state))
      await this.write(this.applied.desired, this.applied.upstream);
  }

  /** For `pg_basebackup` and `pg_rewind`. */
  connectionStringTo({ address }: Peer, desired: DesiredEngineState): string {
    return connectionStringOf(splitAddress(address), desired, { uuid: this.#replica.uuid, kind: "program" });
  }

  async applyToPrimary(desired: DesiredEngineState, { server }: Snapshot): Promise<readonly string[]> {
    const { settings = {} } = this.applied ?? {};
    await this.awaitQuorumSetting();
    const changed = await this.#replica.control.applyCatalog(desired);
    this.warning = null;
    // Limits rise on the standbys first, in a rolling restart. They fall on the primary first.
    const lowest = SHARED_LIMITS.map(
      (name) => [name, String(Math.min(Number(server?.settings[name]), Number(settings[name])))] as const,
    );
    if (lowest.some(([name, value]) => value !== server?.settings[name]))
      await this.#replica.guard({ type: "restartPrimary", overrides: Object.fromEntries(lowest) });
    return changed;
  }

  /** The server reloads its configuration in the background. */
  async awaitQuorumSetting(): Promise<void> {
    const name = "synchronous_standby_names";
    const isSet = await this.#replica.poll(ENGINE_RESPONSE_MS_MAX, async () => {
      const server = await this.#replica.control.inspect();
      return server?.settings[name] === this.applied?.settings[name] || null;
    });
    if (isSet === null) throw new EngineUnreachable("PostgreSQL did not reload its configuration");
  }
}
