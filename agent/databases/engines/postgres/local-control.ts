import {
  CfgRefused,
  type DesiredEngineState,
  type Lease,
} from "#agent/databases/engines/engine-interface.ts";
import { writeLeaseFile } from "#agent/databases/engines/lease-file.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { ADMIN_DATABASE } from "#shared/databases/engines/postgres/server-settings.ts";
import { majorOf } from "#shared/databases/engines/postgres/logic.ts";
import { ENGINE_CHANGE_MS_MAX, ENGINE_RESPONSE_MS_MAX } from "#shared/lib/limits.ts";
import { applyCatalog, endForbiddenSessions } from "./catalog.ts";
import type { PeerStatus, PostgresControl, ServerStatus } from "./control.ts";
import { DamageRecord } from "./damage-record.ts";
import { recentCollationOf } from "./describe-installations.ts";
import { diskControlOf } from "./disk-control.ts";
import { callGuard } from "./guard-client.ts";
import type { GuardReply, GuardRequest } from "./guard/messages.ts";
import { statusOfClosed } from "./closed-status.ts";
import { hasExtension } from "./describe-installations.ts";
import { localSessions, openPeerSession } from "./open-session.ts";
import { NotAccepting, type Session } from "./session.ts";
import { queryPeerStatus, queryStatus } from "./status-queries.ts";
import { WalRetention } from "./wal-retention.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import type { TlsFiles } from "./cluster-tls.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";

interface Deps {
  readonly clock: Clock;
  /** Absent where no database uses the cluster's TLS. */
  readonly tlsFiles?: TlsFiles | undefined;
  /** A path in the agent's own directory. */
  readonly damageFile: string;
  readonly retainRewoundWal: () => Promise<void>;
}

/** Reaches a replica through the unix sockets in its directory. */
export class LocalControl implements PostgresControl {
  readonly walRetention: WalRetention;
  readonly damage: DamageRecord;
  readonly disk = diskControlOf(this);
  readonly #deps: Deps;
  readonly #workDir: string;
  readonly #port: number;
  /** The session for status queries. It stays open, so that it needs neither a free connection nor a new process. */
  #session: Session | null = null;
  #inspection: Promise<unknown> = Promise.resolve();

  constructor(deps: Deps, { workDir, port }: { readonly workDir: string; readonly port: number }) {
    this.damage = new DamageRecord(deps.damageFile);
    this.#deps = deps;
    this.#workDir = workDir;
    this.#port = port;
    this.walRetention = new WalRetention({
      clock: deps.clock,
      inStatusSession: (work) => this.inStatusSession(work),
      open: () => this.#open(),
      openPeer: (address, desired) => this.#openPeer(address, desired),
    });
  }

  guard(request: GuardRequest, timeoutMs = ENGINE_RESPONSE_MS_MAX): Promise<GuardReply> {
    return callGuard(this.#deps.clock, this.#workDir, request, timeoutMs);
  }

  storeLease(lease: Lease): Promise<void> {
    return writeLeaseFile(this.#workDir, lease);
  }

  async inspect(): Promise<ServerStatus | null> {
    const found = await this.#inspectServer();
    if (found === null) return null;
    const { checksumFailedAt = null, ...status } = found;
    const damage = await this.damage.observe(checksumFailedAt);
    const collation = await recentCollationOf(majorOf(status.version));
    return { ...status, ...(damage !== null && { damage }), ...(collation !== null && { collation }) };
  }

  forgetDamage(): Promise<void> {
    return this.damage.set(null);
  }

  async #inspectServer(): Promise<(ServerStatus & { readonly checksumFailedAt?: string | null }) | null> {
    if (this.#session?.isOpen !== true) {
      // The server would log each session that it refuses.
      const { isOpen, closed, state } = await this.guard({ type: "inspectClosed" });
      if (isOpen !== true) return closed === undefined ? null : statusOfClosed(closed, state.version);
    }
    const space = await readDiskSpace(this.#workDir);
    return this.inStatusSession((session) => queryStatus(session, space));
  }

  /** A new session has the postmaster's settings, which that has signaled to all its processes before. */
  async hasStoppedReceiving(): Promise<boolean | null> {
    if ((await this.guard({ type: "inspectClosed" })).isOpen !== true) return null;
    using session = await this.#open();
    const [row] = await session.query<{ hasStopped: boolean }>(
      `SELECT current_setting('primary_conninfo') = '' AND count(*) FILTER (WHERE backend_type = 'walreceiver') = 0
         AND bool_or(backend_type = 'startup' AND wait_event = 'RecoveryRetrieveRetryInterval') AS "hasStopped"
       FROM pg_stat_activity`,
    );
    return row?.hasStopped === true;
  }

  async inspectPeer(address: string, desired: DesiredEngineState): Promise<PeerStatus> {
    using session = await this.#openPeer(address, desired);
    return await queryPeerStatus(session);
  }

  async checkpointPeer(address: string, desired: DesiredEngineState): Promise<void> {
    using session = await this.#openPeer(address, desired);
    const [row] = await session.query<{ isDue: boolean }>(
      `SELECT lpad(upper(to_hex(timeline_id)), 8, '0') <> left(pg_walfile_name(pg_current_wal_flush_lsn()), 8) AS "isDue"
       FROM pg_control_checkpoint()`,
    );
    if (row?.isDue !== false) await session.query("CHECKPOINT", [], ENGINE_CHANGE_MS_MAX);
  }

  async checkpoint(): Promise<void> {
    using session = await this.#open();
    await session.query("CHECKPOINT", [], ENGINE_CHANGE_MS_MAX);
  }

  hasExtension(major: number | null, name: string): Promise<boolean> {
    return hasExtension(major, name);
  }

  async endSessions(): Promise<void> {
    using session = await this.#open();
    await session.query(
      "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND client_addr IS NOT NULL",
    );
  }

  async endForbiddenSessions(desired: DesiredEngineState): Promise<void> {
    await this.inStatusSession((session) => endForbiddenSessions(session, desired));
  }

  async tlsFiles({ replicaSet: set }: DesiredEngineState): ReturnType<TlsFiles> {
    if (set?.tls === undefined) return {};
    if (this.#deps.tlsFiles === undefined) throw new CfgRefused("tls", "this host issues no certificates");
    return this.#deps.tlsFiles(set.tls);
  }

  applyCatalog(desired: DesiredEngineState): Promise<readonly string[]> {
    return applyCatalog((database, settings) => this.#open(database, settings), desired);
  }

  /** Opens a session of the superuser. */
  openSession(): Promise<Session> {
    return this.#open();
  }

  /** For brief work. Returns null while the server starts or stops. */
  inStatusSession<T>(work: (session: Session) => Promise<T>): Promise<T | null> {
    const result = this.#inspection.then(async () => {
      try {
        if (this.#session?.isOpen !== true) this.#session = await this.#open();
        return await work(this.#session);
      } catch (error) {
        if (error instanceof NotAccepting) return null;
        throw error;
      }
    });
    this.#inspection = result.catch(() => {});
    return result;
  }

  retainRewoundWal(): Promise<void> {
    return this.#deps.retainRewoundWal();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#inspection;
    this.#session?.[Symbol.dispose]();
  }

  #open(database = ADMIN_DATABASE, settings: Settings = {}): Promise<Session> {
    return localSessions(this.#deps.clock, { workDir: this.#workDir, port: this.#port })(database, settings);
  }

  #openPeer(address: string, desired: DesiredEngineState): Promise<Session> {
    return openPeerSession(this.#deps.clock, address, desired);
  }
}
