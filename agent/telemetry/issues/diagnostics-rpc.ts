import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatabaseBackupSetting } from "#agent/ports/database-backups.ts";
import type { DatagramKey } from "#agent/ports/database-logins.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { Diagnostics, WorkloadLogQuery } from "#agent/ports/issues-and-diagnostics.ts";
import type { LogText } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { NetworkHealth } from "#agent/ports/network.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { findPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { Finding } from "#shared/contract/issues-and-diagnostics.ts";
import { watchedNodeOf } from "#shared/databases/ha/failsafe-delegation.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { AppError, isPeerLost } from "#shared/errors/app-error.ts";
import { findingsOf, type DoctorMeasurements, type PortProbe } from "#shared/issues/doctor-checks.ts";
import { clocksOff } from "#shared/issues/hosts.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { HOSTS_QUERIED_MAX } from "#shared/lib/limits.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { RPC } from "./host-rpcs.ts";

import { probeMemberPorts, probeWatchdog, measureSyncLatency } from "./port-and-disk-probes.ts";
import { readOutput, type OutputLocation } from "./workload-output.ts";
import type { KeptOutputs } from "./kept-outputs.ts";
import type { KeptOutput, KeptOutputQuery } from "#shared/model/kept-output.ts";
import { isRehearsal, isVacant } from "#shared/registry/queries/rehearsal.ts";

const APPLIED_TIMEOUT_MS = 1000;
const PROBE_TIMEOUT_MS = 4000;
const OUTPUT_TIMEOUT_MS = 10_000;
const SYNC_MS_MAX = 10_000;

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest" | "connected">;
  readonly registry: Pick<Registry, "state" | "status">;
  readonly membership: Pick<Membership, "view" | "isAlive">;
  readonly inventory: Pick<Inventory, "current">;
  readonly datagramKey: Pick<DatagramKey, "current">;
  readonly clock: Clock;
  readonly certificate: () => DoctorMeasurements["certificate"];
  /** Returns a workload's output directory and systemd unit name, or null if it is not on this host. */
  readonly programOf: (query: WorkloadLogQuery) => OutputLocation | null;
  readonly keptOutputs: Pick<KeptOutputs, "list">;
  readonly network?: Pick<NetworkHealth, "probe">;
}

interface Options {
  readonly name: string;
  readonly dataDir: string;
  readonly database: { readonly backups: DatabaseBackupSetting };
}

/** Fetches and serves diagnostic data that is not gossiped, when an operator requests it. */
export class MeshDiagnostics implements Diagnostics {
  readonly #deps: Deps;
  readonly #options: Options;
  /** In-flight probes of registry lag, disk sync latency and the backup location, shared by concurrent callers. */
  #lags: Promise<ReadonlyMap<MemberId, number>> | null = null;
  #sync: Promise<number | string> | null = null;
  #backupProbe: Promise<string | null> | null = null;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
  }

  start(): void {
    const { transport, registry } = this.#deps;
    RPC.applied.handle(transport, () => ({ applied: registry.state.index }));
    // Probe ports only at the requesting member's own addresses.
    RPC.probePorts.handle(transport, async (_request, from) => {
      const member = registry.state.members.get(from);
      return { knocks: member === undefined ? [] : await this.#probePorts(member) };
    });
    RPC.readOutput.handle(transport, (query) => this.#output(query));
    RPC.keptOutputs.handle(transport, (query) => ({ outputs: this.#deps.keptOutputs.list(query) }));
  }

  lags(): Promise<ReadonlyMap<MemberId, number>> {
    this.#lags ??= this.#queryLags().finally(() => (this.#lags = null));
    return this.#lags;
  }

  async keptOutputs(host: MemberId, query: KeptOutputQuery): Promise<readonly KeptOutput[]> {
    const { transport, keptOutputs } = this.#deps;
    if (host === transport.self) return keptOutputs.list(query);
    return (await RPC.keptOutputs.call(transport, host, query, { timeoutMs: PROBE_TIMEOUT_MS })).outputs;
  }

  async logs(host: MemberId, query: WorkloadLogQuery): Promise<LogText> {
    const { transport, registry } = this.#deps;
    if (host === transport.self) return this.#output(query);
    const peer = nameOf(registry.state, host);
    const options = { timeoutMs: OUTPUT_TIMEOUT_MS };
    return RPC.readOutput.call(transport, host, query, options).catch((error: unknown) => {
      const isUnreachable = isPeerLost(error);
      throw isUnreachable ? new AppError("peer_unreachable", { peer }) : error;
    });
  }

  async examine(): Promise<readonly Finding[]> {
    const { transport, registry, membership, inventory, clock, certificate } = this.#deps;
    const { name: host, dataDir: directory } = this.#options;
    const { state } = registry;
    const peers = [...state.members.keys()].filter((peer) => !isVacant({ peer }));
    const unresponsive = peers.filter((peer) => !membership.isAlive(peer));
    const members = this.#selectPeers([...unresponsive, ...peers]).flatMap(
      (peer) => state.members.get(peer) ?? [],
    );
    const others = members.map(async (member) => {
      const back = RPC.probePorts.call(transport, member.peer, {}, { timeoutMs: PROBE_TIMEOUT_MS }).then(
        ({ knocks: probes }) => ({ responds: true, back: probes }),
        () => ({ responds: false, back: null }),
      );
      const [tunnel = null, ...there] = await Promise.all([
        this.#deps.network?.probe(member.peer),
        this.#probePorts(member),
        this.#probeWatchdog(member.peer),
      ]);
      const { rttMs } = membership.view(member.peer);
      return { host: member.name, address: member.addr, rttMs, tunnel, there: there.flat(), ...(await back) };
    });
    const [syncMs, backups, ...reached] = await Promise.all([
      this.#syncTime(),
      this.#backupDirectory(),
      ...others,
    ]);
    return findingsOf({
      host,
      address: state.members.get(transport.self)?.addr ?? "",
      now: clock.now(),
      directory,
      syncMs,
      ...(backups && { backups }),
      isSynchronized: inventory.current().live.clock.synchronized,
      clocksOff: clocksOff({ self: transport.self, membership, registry: state }),
      certificate: certificate(),
      others: reached,
    });
  }

  #probePorts(member: Member): Promise<PortProbe[]> {
    const { registry, membership } = this.#deps;
    return probeMemberPorts({ registry: registry.state, membership }, member);
  }

  /** Only the hosts of replicas run a watchdog. */
  async #probeWatchdog(peer: MemberId): Promise<PortProbe[]> {
    const {
      registry: { state },
      datagramKey,
    } = this.#deps;
    const replica = state.members
      .get(peer)
      ?.engines?.find(({ uuid }) => appliedSetOf(state, uuid) !== undefined);
    const key = datagramKey.current();
    if (replica === undefined || key === null) return [];
    return probeWatchdog(watchedNodeOf(state, replica.uuid, peer), key);
  }

  #selectPeers(peers: readonly MemberId[]): MemberId[] {
    const { transport, registry } = this.#deps;
    const all = new Set([...registry.status().config.voters, ...peers]);
    return [...all].filter((peer) => peer !== transport.self).slice(0, HOSTS_QUERIED_MAX);
  }

  async #queryLags(): Promise<ReadonlyMap<MemberId, number>> {
    const { transport, registry, membership } = this.#deps;
    const { index } = registry.state;
    const lags = new Map<MemberId, number>();
    let newest = index;
    const targets = this.#selectPeers(transport.connected()).filter((peer) => membership.isAlive(peer));
    await Promise.allSettled(
      targets.map(async (peer) => {
        const { applied } = await RPC.applied.call(transport, peer, {}, { timeoutMs: APPLIED_TIMEOUT_MS });
        lags.set(peer, Math.max(0, index - applied));
        newest = Math.max(newest, applied);
      }),
    );
    return lags.set(transport.self, Math.max(0, newest - registry.state.index));
  }

  async #syncTime(): Promise<number | string> {
    const { clock } = this.#deps;
    this.#sync ??= measureSyncLatency(this.#options.dataDir, clock).finally(() => (this.#sync = null));
    return raceTimeout(clock, SYNC_MS_MAX, this.#sync, () => "the test write timed out");
  }

  async #backupDirectory(): Promise<DoctorMeasurements["backups"]> {
    const { dataDir, database } = this.#options;
    const { place: path, bucket, refusal } = database.backups;
    if (isRehearsal(this.#deps.registry.state)) return undefined;
    if (refusal !== undefined) return { path, fault: refusal };
    if (bucket !== undefined) return undefined;
    this.#backupProbe ??= new BackupDirectory({ path, dataDir })
      .checkWritable()
      .finally(() => (this.#backupProbe = null));
    const late = (): string => `${path} does not respond`;
    return { path, fault: await raceTimeout(this.#deps.clock, SYNC_MS_MAX, this.#backupProbe, late) };
  }

  async #output(query: WorkloadLogQuery): Promise<LogText> {
    const program = this.#deps.programOf(query);
    if (program === null)
      throw new AppError("not_found", {
        what: `an agent-managed process for that ${query.kind} on ${this.#options.name}`,
      });
    return readOutput(program, query, await findPrivileged());
  }
}
