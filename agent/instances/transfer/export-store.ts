import { readdir, rename } from "node:fs/promises";
import { join } from "node:path";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { syncDirectory, writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { SystemUser } from "#agent/host/supervision/run-as-user.ts";
import { SavedSettings } from "#shared/contract/saved-settings.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { comparedSettings, importDifferences } from "#shared/instances/export-lookup.ts";
import { exportOf, settingsForExport } from "#shared/manifest/saved-specs.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { EXPORTS_PER_HOST_MAX, InstanceExport } from "#shared/model/instance-reports.ts";
import { Peer } from "#shared/registry/records/shared-field-schemas.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import {
  placeUnpacked,
  replaceDirectory,
  type ReplacementDeps,
} from "#agent/instances/storage/replace-directory.ts";
import { disksOfExport } from "#shared/instances/saved-disks.ts";
import {
  parseOrBadRequest,
  PlainName,
  PlainUuid,
  requireInstance,
} from "#agent/instances/path-component-validation.ts";
import { renameDisks } from "#agent/instances/storage/received-disks.ts";
import { applySavedSettings } from "./apply-saved-settings.ts";
import type { DiskTransfers } from "./disk-transfers.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { requireValues, type ValueCipher } from "#shared/model/workload-values.ts";

const MANIFEST = "instance.json";

const Manifest = Type.Object({
  ...InstanceExport.properties,
  ...SavedSettings.properties,
  /** UUIDs of the exported disks, which determine their file names. */
  files: Type.Array(PlainUuid),
  /** The setting `files`. */
  containerFiles: SavedSettings.properties.files,
  /** Id of the cluster that wrote the export. Absent before 0.4. */
  cluster: Type.Optional(Type.String()),
  /** See `comparedSettings`. Absent before 0.4. */
  settings: Type.Optional(Type.Record(Type.String(), Type.String())),
});
type Manifest = Static<typeof Manifest>;

/** Task parameters: the instance to export or import into, and the host that holds the source data. */
const ExportParams = Type.Object({ uuid: PlainUuid, from: Peer });
const ImportParams = Type.Object({
  ...ExportParams.properties,
  export: PlainName,
  /** Set if the instance existed before, and keeps its settings. */
  inPlace: Type.Optional(Type.Boolean()),
});

interface Deps extends ReplacementDeps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly cipher: ValueCipher;
  readonly transfers: Pick<DiskTransfers, "download">;
  readonly ownerOf: (image: string) => Promise<SystemUser | null>;
}

interface Options {
  readonly directory: string;
  readonly dataDir: string;
  /** Returns why no export may be written now, or null. */
  readonly refusal?: () => string | null;
}

/** Instance exports stored on this host: one directory per instance name, with its disks and a manifest. */
export class Exports {
  readonly #deps: Deps;
  readonly #rootDirectory: string;
  readonly #directory: BackupDirectory;
  readonly #refusal: Options["refusal"];

  constructor(deps: Deps, options: Options) {
    this.#refusal = options.refusal;
    this.#deps = deps;
    this.#rootDirectory = options.directory;
    this.#directory = new BackupDirectory({ path: options.directory, dataDir: options.dataDir });
  }

  directoryOf(name: string): string {
    return join(this.#rootDirectory, name.toLowerCase());
  }

  async list(): Promise<readonly InstanceExport[]> {
    const names = await readdir(this.#rootDirectory).catch(() => []);
    const found = await Promise.all(
      names.filter(isComplete).map((name) => readManifest(join(this.#rootDirectory, name)).catch(() => null)),
    );
    return found
      .flatMap((one) => (one === null ? [] : [Value.Clean(InstanceExport, one) as InstanceExport]))
      .slice(0, EXPORTS_PER_HOST_MAX);
  }

  /** Returns the directories of this cluster's exports. One from before 0.4 does not name its cluster. */
  async leftoverPaths(): Promise<readonly string[]> {
    // A host that may not write to the directory must not delete from it either.
    if ((this.#refusal?.() ?? null) !== null) return [];
    const own = [undefined, this.#deps.registry.state.cluster?.id];
    const paths = [];
    for (const name of ((await readdir(this.#rootDirectory).catch(ignoreMissing)) ?? []).filter(isComplete)) {
      const found = await readManifest(join(this.#rootDirectory, name)).catch(() => null);
      if (found?.name.toLowerCase() === name && own.includes(found.cluster))
        paths.push(this.directoryOf(name));
    }
    return paths;
  }

  /** Runs the export task on the host that will store the export. */
  async write({ params, signal }: HostTask): Promise<null> {
    const { uuid, from } = parseOrBadRequest(ExportParams, params);
    const instance = requireInstance(this.#deps.registry, uuid);
    const directory = this.directoryOf(instance.name);
    const unfinished = join(this.#rootDirectory, `${UNFINISHED_PREFIX}${uuid}`);
    await this.#requireReplaceable(instance.name);
    await makeDirectory(this.#rootDirectory, 0o700);
    const arrival = { into: unfinished, disks: instance.disks, signal };
    try {
      await this.#deps.transfers.download({ kind: "instance", of: uuid }, from, arrival);
      // Check again that an existing export may be replaced, because copying the disks can take hours.
      await this.#requireReplaceable(instance.name);
    } catch (error) {
      // Remove the partial export: it may never be retried, and can be as large as the disks.
      await WorkloadPath.entry(unfinished).remove();
      throw error;
    }
    const cluster = this.#deps.registry.state.cluster?.id;
    const manifest = `${JSON.stringify({ ...manifestOf(requireValues(instance, this.#deps.cipher)), cluster }, null, 2)}\n`;
    await writeFileAtomic(join(unfinished, MANIFEST), manifest, 0o600);
    // The previous export is deleted only once the new one is in place.
    const previous = `${unfinished}.previous`;
    await WorkloadPath.entry(previous).remove();
    await rename(directory, previous).catch(ignoreMissing);
    await rename(unfinished, directory);
    await syncDirectory(this.#rootDirectory);
    await WorkloadPath.entry(previous).remove();
    return null;
  }

  /** Rejects if exports are disabled, if the share is not mounted, or if the export would replace anything but an earlier export of this cluster. */
  async #requireReplaceable(name: string): Promise<void> {
    const directory = this.directoryOf(name);
    try {
      const refusal = this.#refusal?.() ?? null;
      if (refusal !== null) throw new Error(refusal);
      await this.#directory.requireMounted();
      if (((await readdir(directory).catch(ignoreMissing)) ?? []).length === 0) return;
      const found = await readManifest(directory).catch(() => null);
      const isOwn = [undefined, this.#deps.registry.state.cluster?.id].includes(found?.cluster);
      if (!isOwn || found?.name.toLowerCase() !== name.toLowerCase())
        throw new Error(
          `${directory} already exists and holds something other than this cluster's export of ${name}; move it away first`,
        );
    } catch (error) {
      throw new AppError("change_refused", { what: `export ${name}`, reason: errorMessage(error) });
    }
  }

  /** Runs the import task on the instance's host. A new instance gets the export's settings too. */
  async read(task: HostTask): Promise<null> {
    const { params, signal, appendLog } = task;
    const { uuid, export: name, from, inPlace = false } = parseOrBadRequest(ImportParams, params);
    const { registry, transfers, ownerOf } = this.#deps;
    const instance = requireInstance(registry, uuid);
    const arrival = { disks: instance.disks, owner: await ownerOf(instance.system), signal };
    const manifest = await replaceDirectory(
      this.#deps,
      instance,
      { ...task, isNew: !inPlace },
      async (into) => {
        const directory = inPlace ? join(into, "export") : into;
        await transfers.download({ kind: "export", of: name }, from, { ...arrival, into: directory });
        const found = await readManifest(directory);
        if (inPlace)
          await placeUnpacked(
            { ...disksOfExport(found), directory, files: found.files },
            instance,
            into,
            task,
          );
        else await renameDisks(into, instance.disks, found.files);
        await WorkloadPath.entry(inPlace ? directory : join(into, MANIFEST)).remove();
        return found;
      },
    );
    if (inPlace) return null;
    const { files: _disks, containerFiles = {}, settings, ...saved } = manifest;
    await applySavedSettings(this.#deps, uuid, { ...saved, files: containerFiles }, { appendLog });
    if (saved.env === undefined) appendLog("The export does not record environment variables: check them.");
    for (const line of importDifferences(settings, requireInstance(registry, uuid))) appendLog(line);
    return null;
  }
}

/** Directory name prefix of unfinished exports. No instance name can start with it. */
const UNFINISHED_PREFIX = ".arriving-";

function ignoreMissing(error: unknown): undefined {
  if (errorCode(error) !== "ENOENT") throw error;
}

function isComplete(name: string): boolean {
  return !name.startsWith(UNFINISHED_PREFIX);
}

async function readManifest(directory: string): Promise<Manifest> {
  return Value.Parse(Manifest, JSON.parse(await new WorkloadPath(directory).below(MANIFEST).readText()));
}

function manifestOf(instance: Instance): Manifest {
  const files = instance.disks.map(({ uuid }) => uuid);
  return {
    ...exportOf(instance),
    ...settingsForExport(instance),
    files,
    ...(instance.files && { containerFiles: instance.files }),
    settings: comparedSettings(instance),
  };
}
