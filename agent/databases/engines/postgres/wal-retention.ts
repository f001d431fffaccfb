import { EngineUnreachable, type DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import type { LogNeed } from "#agent/databases/engines/archive-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { standbyNameOf } from "#shared/databases/engines/postgres/server-settings.ts";
import { SEGMENT_BYTES } from "#shared/databases/engines/postgres/timelines.ts";
import {
  ARCHIVE_SLOT,
  isLimitOutdated,
  SLOT_PREFIX,
  slotChangesFor,
  slotOf,
  standbyNeedsOf,
  walLimitOf,
  type Needs,
  type SlotChange,
  type Slots,
} from "#shared/databases/engines/postgres/wal-retention.ts";
import type { DiskSpace } from "#shared/instances/disk-space-reserve.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINE_CALL_MS } from "#shared/lib/limits.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import type { ServerStatus } from "./control.ts";
import type { GuardState } from "./guard/messages.ts";
import type { Session } from "./session.ts";

/** The pause between rounds while the WAL grows by whole segments, and otherwise. */
const ROUND_MS = { busy: 1000, idle: 10_000 };

const SLOTS = `
  SELECT coalesce(json_object_agg(slot_name, restart_lsn - '0/0'), '{}') AS slots FROM pg_replication_slots
  WHERE starts_with(slot_name, '${SLOT_PREFIX}') AND NOT temporary`;

const STATE = `
  SELECT (${SLOTS}) AS slots,
    (SELECT coalesce(json_agg(json_build_object('name', application_name, 'lsn', flush_lsn - '0/0')), '[]')
      FROM pg_stat_replication WHERE flush_lsn IS NOT NULL) AS readers,
    (SELECT (redo_lsn - '0/0')::float8 FROM pg_control_checkpoint()) AS "redoLsn",
    current_setting('max_replication_slots')::int AS "slotsMax",
    pg_size_bytes(current_setting('wal_keep_size'))::float8 AS "keptBytes",
    pg_size_bytes(current_setting('max_slot_wal_keep_size'))::float8 AS "limitBytes"`;

interface StateRow {
  readonly slots: Readonly<Record<string, number | null>>;
  /** The standbys and copies that stream from the server, by `application_name`. */
  readonly readers: readonly { readonly name: string; readonly lsn: number }[];
  readonly redoLsn: number;
  readonly slotsMax: number;
  readonly keptBytes: number;
  readonly limitBytes: number;
}

const CHANGES = {
  create: "SELECT pg_create_physical_replication_slot($1, true)",
  drop: "SELECT pg_drop_replication_slot($1)",
  advance: "SELECT pg_replication_slot_advance($1, '0/0'::pg_lsn + $2::numeric)",
} as const satisfies Record<SlotChange["type"], string>;

interface Deps {
  readonly clock: Clock;
  readonly inStatusSession: <T>(work: (session: Session) => Promise<T>) => Promise<T | null>;
  readonly open: () => Promise<Session>;
  readonly openPeer: (address: string, desired: DesiredEngineState) => Promise<Session>;
}

/** A server at one moment. */
interface View {
  readonly desired: DesiredEngineState;
  readonly isInRecovery: boolean;
  readonly timeline: number;
  readonly endLsn: number;
  readonly space: DiskSpace;
}

/** Keeps one server's replication slots, and their limit, up to date. See shared/databases/engines/postgres/wal-retention.ts. */
export class WalRetention {
  /** What the archive needs while this server is the primary. Undefined until the archive has reported it. */
  archive: LogNeed | undefined;
  /** Why the last round failed. */
  warning: string | null = null;
  readonly #deps: Deps;
  #round: Promise<void> | null = null;
  #last = { atMs: -Infinity, subject: "", segment: 0 };

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Begins a round if one is due. Runs with each status report. */
  observe(desired: DesiredEngineState | undefined, guard: GuardState, server: ServerStatus | null): void {
    if (desired === undefined || server?.storage === undefined || guard.wal === null) return;
    if (this.#round !== null || guard.primary?.hasLapsed === true) return;
    const { isInRecovery, endLsn, storage: space } = server;
    const [atMs, segment] = [this.#deps.clock.monotonicMs(), Math.floor(endLsn / SEGMENT_BYTES)];
    const { peers } = desired.replicaSet ?? {};
    const subject = JSON.stringify([guard.server, isInRecovery, peers, this.archive]);
    const pauseMs = ROUND_MS[segment === this.#last.segment ? "idle" : "busy"];
    if (subject === this.#last.subject && atMs - this.#last.atMs < pauseMs) return;
    this.#last = { atMs, subject, segment };
    this.#round = this.#run({ desired, isInRecovery, timeline: guard.wal.history.timeline, endLsn, space })
      .then(
        () => void (this.warning = null),
        (error: unknown) => {
          if (!(error instanceof EngineUnreachable))
            this.warning = `it may discard WAL that a replica or the archive needs: ${errorMessage(error)}`;
        },
      )
      .finally(() => (this.#round = null));
  }

  async #run(view: View): Promise<void> {
    const { inStatusSession, open } = this.#deps;
    const [state] = (await inStatusSession((one) => one.queryPrepared<StateRow>("retention", STATE))) ?? [];
    if (state === undefined) return;
    const slots: Slots = new Map(Object.entries(state.slots));
    const needs = view.isInRecovery
      ? await this.#needsOfStandby(view, slots, state)
      : this.#needsOfPrimary(view, slots, state);
    const changes = slotChangesFor(slots, new Map([...needs].slice(0, state.slotsMax)));
    const heldBytes = view.endLsn - Math.min(view.endLsn, ...slots.values().filter((lsn) => lsn !== null));
    const { diskBytes } = postgresOptionsOf(view.desired.cfg);
    const limitBytes = walLimitOf(view.space, { heldBytes, diskBytes, keptBytes: state.keptBytes });
    const isOutdated = needs.size > 0 && isLimitOutdated(state.limitBytes, limitBytes, heldBytes);
    if (changes.length === 0 && !isOutdated) return;
    // These statements wait for the disk, which the session for status queries must not.
    using session = await open();
    const run = (text: string, ...values: unknown[]) => session.query(text, values, ENGINE_CALL_MS);
    if (isOutdated) {
      // Unlike the files that the driver writes, this one has the limit from the first moment of the next start.
      await run(`ALTER SYSTEM SET max_slot_wal_keep_size = '${Math.floor(limitBytes / 2 ** 20)}MB'`);
      await run("SELECT pg_reload_conf()");
    }
    for (const { type, name, ...to } of changes) await run(CHANGES[type], name, ...Object.values(to));
  }

  #needsOfPrimary({ desired: { replicaSet: set }, timeline }: View, slots: Slots, state: StateRow): Needs {
    const needs = new Map<string, number | null>();
    const { archive = slots.has(ARCHIVE_SLOT) ? "unknown" : "nothing" } = this;
    if (archive !== "nothing")
      needs.set(ARCHIVE_SLOT, archive !== "unknown" && archive.timeline === timeline ? archive.lsn : null);
    for (const { uuid } of set?.peers ?? []) {
      // A standby on another timeline may have diverged, and then reports WAL that is not this server's.
      const names = [uuid, standbyNameOf(set, uuid, timeline)];
      const lsns = state.readers.filter(({ name }) => names.includes(name)).map(({ lsn }) => lsn);
      needs.set(slotOf(uuid), lsns.length === 0 ? null : Math.min(...lsns));
    }
    return needs;
  }

  async #needsOfStandby({ desired }: View, slots: Slots, { redoLsn }: StateRow): Promise<Needs> {
    const { master: primary, peers = [] } = desired.replicaSet ?? {};
    const names = peers.map(({ uuid }) => slotOf(uuid));
    const unchanged = [...(slots.has(ARCHIVE_SLOT) ? [ARCHIVE_SLOT] : []), ...names];
    const isFollowing = primary !== undefined && peers.some(({ uuid }) => uuid === primary.uuid);
    const theirs = isFollowing ? await this.#slotsAt(primary.address, desired).catch(() => null) : null;
    return theirs === null
      ? new Map(unchanged.map((name) => [name, null]))
      : standbyNeedsOf(names, theirs, redoLsn);
  }

  async #slotsAt(address: string, desired: DesiredEngineState): Promise<Slots | null> {
    using session = await this.#deps.openPeer(address, desired);
    const [row] = await session.query<Pick<StateRow, "slots">>(SLOTS);
    return row === undefined ? null : new Map(Object.entries(row.slots));
  }
}
