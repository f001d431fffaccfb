import { readdir, rename } from "node:fs/promises";
import { join } from "node:path";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { BackupDirectory } from "#agent/files/backup-directory.ts";
import { makeFolder } from "#agent/files/make-folder.ts";
import { syncFolder, writeWhole } from "#agent/files/whole-file.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { SystemUser } from "#agent/supervision/users.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { exportOf, importDifferences, settingsNotImported } from "#shared/instances/exports.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import { EXPORTS_PER_HOST_MAX, INSTANCE_KINDS, InstanceExport } from "#shared/model/instances.ts";
import { Peer } from "#shared/registry/records/fields.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { adopt, ARRIVING, renameDisks } from "./storage.ts";
import { formed, PlainName, PlainUuid } from "./names.ts";
import type { Transfers } from "./transfers.ts";

/** Says what the instance was like. */
const MANIFEST = "instance.json";
/** Until the registry has taken what an export says of an instance. Milliseconds. */
const ANSWER_MS_MAX = 10_000;

const Manifest = Type.Object({
  ...InstanceExport.properties,
  /** Uuids of its disks, by which their files are called. */
  files: Type.Array(PlainUuid),
  params: Type.Record(Type.String(), Type.String()),
  hvparams: Type.Optional(Type.Record(Type.String(), Type.String())),
  /** Id of the cluster that wrote the export. Absent before 0.4. */
  cluster: Type.Optional(Type.String()),
  /** See settingsNotImported. Absent before 0.4. */
  settings: Type.Optional(Type.Record(Type.String(), Type.String())),
});
type Manifest = Static<typeof Manifest>;

/** What jobs say: whose copy is to be kept, or read, and which host has it. */
const Order = Type.Object({ uuid: PlainUuid, from: Peer });
const Reading = Type.Object({ ...Order.properties, export: PlainName });

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly transfers: Pick<Transfers, "bring">;
  /** Where this host has the disks of an instance, and how they are left alone: see InstanceKeeper. */
  readonly folderOf: (uuid: string) => string;
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
  readonly ownerOf: (system: string) => Promise<SystemUser | null>;
}

/** Copies of instances in a folder of this host: one for each name, with its disks as they were, and a file that says the rest. */
export class Exports {
  readonly #deps: Deps;
  readonly #folder: string;
  readonly #directory: BackupDirectory;

  constructor(deps: Deps, options: { readonly folder: string; readonly dataDir: string }) {
    this.#deps = deps;
    this.#folder = options.folder;
    this.#directory = new BackupDirectory({ path: options.folder, dataDir: options.dataDir });
  }

  folderOf(name: string): string {
    return join(this.#folder, name.toLowerCase());
  }

  /** All that can be read. */
  async list(): Promise<readonly InstanceExport[]> {
    const names = await readdir(this.#folder).catch(() => []);
    const found = await Promise.all(
      names.filter(isWhole).map((name) => readManifest(join(this.#folder, name)).catch(() => null)),
    );
    return found
      .flatMap((one) => (one === null ? [] : [Value.Clean(InstanceExport, one) as InstanceExport]))
      .slice(0, EXPORTS_PER_HOST_MAX);
  }

  /** What a job asks of the host that is to keep the copy. */
  async write({ params, signal }: HostTask): Promise<null> {
    const { uuid, from } = formed(Order, params);
    const instance = this.#demand(uuid);
    const folder = this.folderOf(instance.name);
    const unfinished = join(this.#folder, `${UNFINISHED}${uuid}`);
    await this.#requireReplaceable(instance.name);
    await makeFolder(this.#folder, 0o700);
    const arrival = { into: unfinished, disks: instance.disks, signal };
    try {
      await this.#deps.transfers.bring({ kind: "instance", of: uuid }, from, arrival);
      // Copying can take hours.
      await this.#requireReplaceable(instance.name);
    } catch (error) {
      // Nobody may ever ask for it again, and it may be as large as the disks.
      await WorkloadPath.entry(unfinished).remove();
      throw error;
    }
    const cluster = this.#deps.registry.state.cluster?.id;
    const manifest = `${JSON.stringify({ ...manifestOf(instance), cluster }, null, 2)}\n`;
    await writeWhole(join(unfinished, MANIFEST), manifest, 0o600);
    // The previous export is deleted only once the new one is in place.
    const previous = `${unfinished}.previous`;
    await WorkloadPath.entry(previous).remove();
    await rename(folder, previous).catch(ignoreMissing);
    await rename(unfinished, folder);
    await syncFolder(this.#folder);
    await WorkloadPath.entry(previous).remove();
    return null;
  }

  /** Rejects if the share is not mounted, or if the export would replace anything but an earlier export of this cluster. */
  async #requireReplaceable(name: string): Promise<void> {
    const folder = this.folderOf(name);
    try {
      await this.#directory.requireMounted();
      if (((await readdir(folder).catch(ignoreMissing)) ?? []).length === 0) return;
      const found = await readManifest(folder).catch(() => null);
      const isOwn = [undefined, this.#deps.registry.state.cluster?.id].includes(found?.cluster);
      if (!isOwn || found?.name.toLowerCase() !== name.toLowerCase())
        throw new Error(`${folder} is not this cluster's export of that instance: move it away first`);
    } catch (error) {
      throw new AppError("change_refused", { what: `export ${name}`, reason: (error as Error).message });
    }
  }

  /** What a job asks of the host of a new instance: its disks become those of the export, and its program is told the same. */
  async read({ params, signal, tell }: HostTask): Promise<null> {
    const { uuid, export: name, from } = formed(Reading, params);
    const { registry, transfers, folderOf, hold, ownerOf } = this.#deps;
    using _held = await hold(uuid, signal);
    const folder = folderOf(uuid);
    const unfinished = `${folder}${ARRIVING}`;
    await using cleanup = new AsyncDisposableStack();
    cleanup.defer(() => WorkloadPath.entry(unfinished).remove());
    const { disks, system } = this.#demand(uuid);
    const arrival = { into: unfinished, disks, owner: await ownerOf(system), signal };
    await transfers.bring({ kind: "export", of: name }, from, arrival);
    const { files, params: told, hvparams, settings } = await readManifest(unfinished);
    const instance = this.#demand(uuid);
    await new WorkloadPath(unfinished).below(MANIFEST).remove();
    await renameDisks(unfinished, instance.disks, files);
    await adopt(unfinished, folder, instance);
    const isBuilt = hvparams !== undefined && INSTANCE_KINDS[instance.kind].isMachine;
    const change = {
      type: "instance.change",
      uuid,
      params: { ...told, ...instance.params },
      ...(isBuilt && { hvparams: { ...hvparams, ...instance.hvparams } }),
    } as const;
    const { result } = await registry.submit(change, { by: "agent", timeoutMs: ANSWER_MS_MAX });
    if (!result.ok) throw AppError.of(result.refusal);
    for (const line of importDifferences(settings, instance)) tell(line);
    return null;
  }

  #demand(uuid: string): Instance {
    const instance = this.#deps.registry.state.instances.get(uuid);
    if (instance === undefined) throw new AppError("instance_not_found", { instance: uuid });
    return instance;
  }
}

/** No instance is called like that. */
const UNFINISHED = ".arriving-";

function ignoreMissing(error: unknown): undefined {
  if (errorCode(error) !== "ENOENT") throw error;
}

function isWhole(name: string): boolean {
  return !name.startsWith(UNFINISHED);
}

async function readManifest(folder: string): Promise<Manifest> {
  return Value.Parse(Manifest, JSON.parse(await new WorkloadPath(folder).below(MANIFEST).readText()));
}

function manifestOf(instance: Instance): Manifest {
  const files = instance.disks.map(({ uuid }) => uuid);
  const { params, hvparams } = instance;
  return {
    ...exportOf(instance),
    files,
    params,
    settings: settingsNotImported(instance),
    ...(hvparams && { hvparams }),
  };
}
