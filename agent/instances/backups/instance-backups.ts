import { join } from "node:path";

import PQueue from "p-queue";
import { Type } from "typebox";

import {
  isPlainUuid,
  parseOrBadRequest,
  PlainUuid,
  requireInstance,
} from "#agent/instances/path-component-validation.ts";
import { encrypt, readKeys } from "#agent/lib/backup-store/encryption.ts";
import { MeshBackups } from "#agent/lib/backup-store/mesh-backups.ts";
import { openStore } from "#agent/lib/backup-store/open-store.ts";
import { prune, removeBackups, saveAndPrune } from "#agent/lib/backup-store/retention.ts";
import type { BackupStore, NewBackup } from "#agent/lib/backup-store/store-interface.ts";
import { refusingOnError } from "#agent/lib/task-errors.ts";
import type { BackupStoreSetting } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  DELETE_BACKUP_TASK,
  expiredOfFormerInstance,
  RESTORE_TASK,
  scheduledBackups,
  SNAPSHOT_TASK,
} from "#shared/instances/backup-plans.ts";
import { RESTORE_VOLUME_TASK } from "#shared/instances/volumes/backup-plans.ts";
import { BACKUP_PAUSE_S_DEFAULT, InstanceBackup, whyNoBackups } from "#shared/model/instance-backups.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { incarnationTagOf, newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { backupOfJob, newestUsableBackup } from "#shared/registry/queries/usable-backups.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { usersOf, volumesOn } from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import {
  INSTANCE_BACKUPS,
  makeStaging,
  removeStaging,
  SETTINGS_FILE,
  whileSpaceLasts,
  type Subject,
} from "./backup-files.ts";
import { BackupSchedule } from "./backup-schedule.ts";
import { captureVm, type CaptureDeps } from "./capture-vm.ts";
import { FinalBackups } from "./final-backups.ts";
import type { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import {
  captureNamedVolume,
  requireOwnedVolume,
  restoreNamedVolume,
  type NamedVolumeDeps,
} from "./named-volumes.ts";
import { restoreDisks, type RestoreDeps } from "./restore-disks.ts";
import { captureVolumes, type VolumeCaptureDeps } from "./capture-volumes.ts";
import type { SnapshotOptions } from "#agent/instances/drivers/qemu/disk-snapshots.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { settingsForBackup, specForBackup } from "#shared/manifest/saved-specs.ts";
import { nodeIdOf } from "#shared/registry/queries/instance-owners.ts";
import { decryptValues } from "#shared/model/workload-values.ts";

/** The schedule takes one backup at a time, so a requested snapshot need not wait for it. */
const CONCURRENT_BACKUPS_MAX = 2;
const LIST_MS_MAX = 4000;
const PROGRESS_INTERVAL_MS = 5000;

const InstanceParams = Type.Object({ uuid: PlainUuid });
/** A final backup expires like a scheduled one. */
const SnapshotParams = Type.Object({ uuid: PlainUuid, isFinal: Type.Optional(Type.Boolean()) });
const BackupParams = Type.Object({ backup: InstanceBackup.properties.id });

type Deps = CaptureDeps &
  Omit<VolumeCaptureDeps, "whileUndisturbed"> &
  NamedVolumeDeps &
  RestoreDeps & {
    readonly registry: Registry;
    readonly storage: Pick<InstanceStorage, "beforeRemoval" | "markBackedUp">;
    readonly transport: FileTransport;
    readonly clock: Clock;
    readonly log: Log;
    readonly onChange: () => void;
    /** Runs `work` while the agent neither starts nor stops the instance. */
    readonly runExclusive: VolumeCaptureDeps["whileUndisturbed"];
  };

type Setting = BackupStoreSetting & { readonly dataDir: string };
type Store = BackupStore<InstanceBackup>;
type Request = Omit<SnapshotOptions, "onProgress"> & Pick<InstanceBackup, "job">;
type WhileUndisturbed = VolumeCaptureDeps["whileUndisturbed"];

/** An instance or a named volume, as its backup needs it. */
interface Source {
  readonly uuid: string;
  readonly name: string;
  /** The directory for temporary copies. */
  readonly home: string;
  /** Writes the backup's files into a private directory. Returns their names, and their part of the manifest. */
  readonly capture: (
    into: string,
    options: SnapshotOptions & { readonly isEncrypted: boolean },
  ) => Promise<
    Pick<InstanceBackup, "kind" | "isVolume" | "group" | "guest" | "disks" | "spec"> & {
      readonly files: readonly string[];
    }
  >;
}

const UNLOGGED = { job: null, appendLog: () => undefined, addNote: () => undefined };

/** Backs up this host's instances and named volumes to the backup store, and restores them. */
export class InstanceBackups implements AsyncDisposable {
  readonly mesh: MeshBackups<InstanceBackup>;
  readonly schedule: BackupSchedule;
  readonly final: FinalBackups;
  readonly #deps: Deps;
  readonly #queue = new PQueue({ concurrency: CONCURRENT_BACKUPS_MAX });
  /** By instance or volume, the removal of what the previous agent run has left. */
  readonly #cleanups = new Map<string, Promise<void>>();
  /** By instance on this host, the monotonic time until which its last backup may have paused it. */
  readonly #pausedUntil = new Map<string, number>();
  #pauseS = BACKUP_PAUSE_S_DEFAULT;
  #setting: Setting;
  #opened: Promise<Store> | null = null;

  constructor(deps: Deps, setting: Setting) {
    this.#deps = deps;
    this.#setting = setting;
    this.mesh = new MeshBackups(INSTANCE_BACKUPS, deps);
    this.mesh.serve({
      list: async () => (await this.#store).list(AbortSignal.timeout(LIST_MS_MAX)),
      source: { readChunk: async (...args) => (await this.#store).readChunk(...args) },
      // Peers can list an S3 bucket themselves, so a host without disks does not list it for them.
      listsForPeers: () =>
        this.#setting.bucket === undefined || this.#localInstances.length + this.#localVolumes.length > 0,
    });
    this.final = new FinalBackups({
      ...deps,
      backUp: (instance, record, signal) => this.#backUpFinally({ instance, record }, signal),
    });
    this.schedule = new BackupSchedule({
      ...deps,
      self: deps.transport.self,
      newestOf: async (uuid, signal) => {
        const backups = (await this.#scheduled(await this.#store, signal)).get(uuid);
        return newestUsableBackup(deps.registry.state, backups ?? [])?.at ?? null;
      },
      backUp: (uuid, signal) => this.#backUp(uuid, { ...UNLOGGED, signal }),
      finalErrorOf: (uuid) => this.final.errorOf(uuid),
      isPaused: () => this.#setting.isProvisional === true,
      prune: (signal) => this.#pruneOwn(signal),
    });
  }

  /** Removes the remains of interrupted backups, then starts the schedule. Shared storage may hang, so this is not awaited. */
  start(): void {
    const { storage, driver } = this.#deps;
    const cleanUp = async (one: Instance): Promise<void> => {
      // The reconciler would thaw a guest too, but only with a quorum. A VM that does not run has no monitor.
      if (INSTANCE_KINDS[one.kind].isVm) await driver.snapshots.recover(one.uuid).catch(() => undefined);
      await removeStaging(storage.directoryOf(one));
    };
    for (const one of this.#localInstances)
      this.#cleanups.set(
        one.uuid,
        cleanUp(one).catch(() => undefined),
      );
    for (const id of this.#localVolumes)
      this.#cleanups.set(
        id,
        removeStaging(this.#deps.volumes.directoryOf(id)).catch(() => undefined),
      );
    this.schedule.start();
  }

  configure(setting: BackupStoreSetting): void {
    [this.#setting, this.#opened] = [{ ...setting, dataDir: this.#setting.dataDir }, null];
    this.schedule.refresh();
  }

  /** Sets the longest that a backup may pause the writes of a program or container. */
  limitPause(seconds: number): void {
    this.#pauseS = seconds;
    this.schedule.refresh();
  }

  /** Whether a backup may have paused an instance since a monotonic time. A health check then proves nothing. */
  wasPaused(uuid: string, sinceMs: number): boolean {
    return (this.#pausedUntil.get(uuid) ?? -Infinity) >= sinceMs;
  }

  get taskHandlers(): readonly TaskHandler[] {
    const handler = (name: string, what: string, run: (task: HostTask) => Promise<unknown>): TaskHandler => ({
      name,
      execute: (task) => refusingOnError(what, task.signal, async () => (await run(task)) ?? null),
    });
    return [
      handler(SNAPSHOT_TASK, "take the snapshot", (task) => this.#snapshot(task)),
      handler(RESTORE_TASK, "restore the backup", (task) => this.#restore(task, restoreDisks)),
      handler(RESTORE_VOLUME_TASK, "restore the volume", (task) => this.#restore(task, restoreNamedVolume)),
      handler(DELETE_BACKUP_TASK, "delete the backup", (task) => this.#delete(task)),
    ];
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.schedule[Symbol.asyncDispose]();
  }

  get #store(): Promise<Store> {
    this.#opened ??= openStore(this.#deps, this.#setting, INSTANCE_BACKUPS);
    return this.#opened;
  }

  get #localInstances(): readonly Instance[] {
    const { registry, transport } = this.#deps;
    const all = [...registry.state.instances.values()];
    return all.filter(({ host, disks }) => host === transport.self && disks.length > 0);
  }

  get #localVolumes(): readonly string[] {
    const { owned } = volumesOn(this.#deps.registry.state, this.#deps.transport.self);
    return owned.flatMap(({ id, name }) => (name !== undefined && isPlainUuid(id) ? id : []));
  }

  async #scheduled(store: Store, signal: AbortSignal) {
    return scheduledBackups(await store.list(signal));
  }

  async #snapshot({ params, job, signal, appendLog }: HostTask) {
    const { registry } = this.#deps;
    const { uuid, isFinal = false } = parseOrBadRequest(SnapshotParams, params);
    await this.schedule.interrupt(uuid, signal);
    const stored = (await (await this.#store).list(signal)).filter((one) => one.instance === uuid);
    const notes: string[] = [];
    const addNote = (line: string): void => {
      notes.push(line);
      appendLog(line);
    };
    const { id, bytes, guest } =
      backupOfJob(registry.state, stored, job) ??
      (await this.#backUp(uuid, { job: isFinal ? null : job, signal, appendLog, addNote }));
    this.schedule.refresh(uuid);
    return { id, bytes, guest, ...(notes.length > 0 && { notes }) };
  }

  async #restore(task: HostTask, restore: typeof restoreDisks | typeof restoreNamedVolume): Promise<void> {
    const { uuid } = parseOrBadRequest(InstanceParams, task.params);
    await this.schedule.interrupt(uuid, task.signal);
    await this.#cleanups.get(uuid);
    const { encryptionKeyFile } = this.#setting;
    await restore(this.#deps, { sourceAt: (peer) => this.mesh.sourceAt(peer), encryptionKeyFile }, task);
  }

  async #delete({ params, signal }: HostTask): Promise<void> {
    const { backup: id } = parseOrBadRequest(BackupParams, params);
    if (incarnationTagOf(this.#deps.registry.state, { id, at: 0, host: "" }) === null)
      throw new Error("another cluster made it");
    await (await this.#store).remove(id, signal);
  }

  /** Deletes the expired backups that this host made. */
  async #pruneOwn(signal: AbortSignal): Promise<void> {
    const { registry, transport } = this.#deps;
    const { keepMs, refusal } = this.#setting;
    if (refusal !== undefined) return;
    const [store, host] = [await this.#store, nameOf(registry.state, transport.self)];
    const deps = { ...this.#deps, store };
    for (const backups of (await this.#scheduled(store, signal)).values()) {
      if (!backups.some((one) => one.host === host)) continue;
      await prune(deps, { keepMs, list: async () => backups }, 0, signal);
      await removeBackups(
        deps,
        expiredOfFormerInstance(registry.state, backups, deps.clock.now() - keepMs),
        signal,
      );
    }
  }

  #backUp(uuid: string, request: Request): Promise<InstanceBackup> {
    const { registry, runExclusive } = this.#deps;
    const sourceOf = (): Source => {
      if (registry.state.volumes.has(uuid)) return this.#volumeSource(uuid);
      const instance = requireInstance(registry, uuid);
      return this.#instanceSource({ instance, record: instance }, (_uuid, work) =>
        runExclusive(uuid, () => this.#whilePausing([uuid], work)),
      );
    };
    return this.#queue.add(() => this.#stageAndSave(sourceOf, request));
  }

  /** Runs within the instance's reconciler. A final backup expires like a scheduled one. */
  async #backUpFinally(subject: Subject, signal: AbortSignal): Promise<void> {
    const { uuid, kind } = subject.instance;
    if (this.#setting.isProvisional === true)
      throw new Error("this host does not have the cluster's settings yet");
    // A VM's snapshots must not overlap. Any other backup ends with the change of the record.
    if (INSTANCE_KINDS[kind].isVm) await this.schedule.interrupt(uuid, signal);
    await this.#stageAndSave(() => this.#instanceSource(subject, (_uuid, work) => work()), {
      ...UNLOGGED,
      signal,
    });
  }

  #instanceSource(subject: Subject, whileUndisturbed: WhileUndisturbed): Source {
    const [{ instance }, { transport, storage, cipher }] = [subject, this.#deps];
    const reason =
      instance.host === transport.self ? whyNoBackups(instance) : "the instance has moved to another host";
    if (reason !== null) throw new Error(reason);
    return {
      uuid: instance.uuid,
      name: instance.name,
      home: storage.directoryOf(instance),
      capture: (into, { isEncrypted, ...options }) => {
        // An encrypted backup must not depend on the login keys, and any other must not reveal the values.
        const saved = isEncrypted ? { ...subject, instance: decryptValues(instance, cipher) } : subject;
        return this.#capture(saved, into, options, whileUndisturbed);
      },
    };
  }

  #volumeSource(id: string): Source {
    const [deps, volume] = [this.#deps, requireOwnedVolume(this.#deps, id)];
    const whilePausing = <T>(work: () => Promise<T>): Promise<T> =>
      this.#whilePausing(
        usersOf(deps.registry.state, volume).map(({ uuid }) => uuid),
        work,
      );
    return {
      uuid: id,
      name: volume.name,
      home: deps.volumes.directoryOf(id),
      capture: (into, options) =>
        captureNamedVolume(deps, volume, into, { ...options, pauseS: this.#pauseS, whilePausing }),
    };
  }

  async #stageAndSave(
    sourceOf: () => Source,
    { job, signal, appendLog, addNote }: Request,
  ): Promise<InstanceBackup> {
    const { registry, transport, clock, log } = this.#deps;
    signal.throwIfAborted();
    const { encryptionKeyFile, keepMs, refusal } = this.#setting;
    if (refusal !== undefined) throw new Error(refusal);
    const { uuid, name, home, capture } = sourceOf();
    const store = await this.#store;
    const keys = encryptionKeyFile === undefined ? null : await readKeys(encryptionKeyFile);
    const taken = new Set((await store.list(signal)).map(({ id }) => id));
    const [at, host] = [clock.now(), nameOf(registry.state, transport.self)];
    const id = newBackupId(registry.state, { at, host, node: name }, taken);
    const origin = { version: 1, id, instance: uuid, name, host, at, job } as const;

    await this.#cleanups.get(uuid);
    await removeStaging(home);
    await using staging = await makeStaging(home, 0o700);
    const { path: directory } = staging;
    const staged = await whileSpaceLasts(home, signal, async (guarded) => {
      const options = { signal: guarded, appendLog, addNote, onProgress: progressLogger(clock, appendLog) };
      const { files, ...contents } = await capture(directory, { ...options, isEncrypted: keys !== null });
      const plain: NewBackup<InstanceBackup> = { directory, files, manifest: { ...origin, ...contents } };
      return keys === null ? plain : encrypt(plain, { keys, into: join(directory, "encrypted") }, guarded);
    });

    appendLog(`saving to ${store.location}`);
    // A snapshot never expires, so it must not displace scheduled backups.
    const list = async () => (job === null && (await this.#scheduled(store, signal)).get(uuid)) || [];
    const backup = await saveAndPrune({ ...this.#deps, store }, staged, { list, keepMs }, signal);
    log.info(
      { id, bytes: backup.bytes, guest: backup.guest, place: store.location },
      backup.isVolume ? "backed up a volume" : "backed up an instance",
    );
    return backup;
  }

  /** Writes an instance's disks and settings into a private directory. Returns the files, and their part of the manifest. */
  async #capture(
    subject: Subject,
    into: string,
    options: SnapshotOptions,
    whileUndisturbed: WhileUndisturbed,
  ) {
    const { instance } = subject;
    const { kind, disks } = instance;
    const { isVm } = INSTANCE_KINDS[kind];
    const deps = { ...this.#deps, whileUndisturbed };
    // At a final backup, the node may have its next instance already.
    const group = deps.registry.state.groupNodes.get(nodeIdOf(instance) ?? "")?.cluster;
    const { files, guest } = isVm
      ? await captureVm(deps, subject, into, options)
      : await captureVolumes(deps, subject, into, { ...options, pauseS: this.#pauseS });
    await new WorkloadPath(into).below(SETTINGS_FILE).write(JSON.stringify(settingsForBackup(instance)));
    return {
      files: [...files, SETTINGS_FILE],
      ...(!isVm && { kind }),
      // Without its group, a VM's final backup would never expire, and each release would leave one.
      ...(group && (!isVm || instance.deleting) && { group }),
      guest,
      disks: disks.map(({ size }) => size),
      spec: specForBackup(deps.registry.state, instance),
    };
  }

  /** Runs `work`, during which the health checks of these instances do not count. */
  #whilePausing<T>(uuids: readonly string[], work: () => Promise<T>): Promise<T> {
    const { registry, clock } = this.#deps;
    for (const known of this.#pausedUntil.keys())
      if (!registry.state.instances.has(known)) this.#pausedUntil.delete(known);
    const mark = (untilMs: number): void => uuids.forEach((uuid) => this.#pausedUntil.set(uuid, untilMs));
    mark(Infinity);
    return work().finally(() => mark(clock.monotonicMs()));
  }
}

function progressLogger(clock: Clock, appendLog: HostTask["appendLog"]): (done: number) => void {
  let loggedMs = clock.monotonicMs();
  return (done) => {
    if (clock.monotonicMs() - loggedMs < PROGRESS_INTERVAL_MS) return;
    loggedMs = clock.monotonicMs();
    appendLog(`copying the disks: ${Math.floor(done * 100)} %`);
  };
}
