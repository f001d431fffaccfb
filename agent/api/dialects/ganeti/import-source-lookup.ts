import type { Queries } from "#agent/api/ports.ts";
import { exportNameOf, findExport } from "#shared/instances/export-lookup.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { parseDisk } from "#shared/manifest/instance-spec.ts";
import { specOfExport } from "#shared/manifest/saved-specs.ts";
import type { InstanceExport } from "#shared/model/instance-reports.ts";

import { HYPERVISORS } from "./hypervisors.ts";
import { parseDiskSize } from "./instance-spec-parser.ts";
import { findNode } from "./name-lookup.ts";
import type { OpcodeParams } from "./opcode-param-validation.ts";
import { type OrFailure, unknownNode, wrongInput } from "./failing-job-steps.ts";
import { isSet } from "#shared/model/instance-fields.ts";
import { namesPortsOrPeers } from "#shared/model/container-network.ts";

/** The instance export to import from, and the request parameters with the export's defaults applied. */
interface Source {
  readonly from: { readonly peer: MemberId; readonly name: string };
  readonly params: OpcodeParams;
  /** The export's vCPUs, which `beparams` cannot hold if they are a fraction. */
  readonly vcpus: number;
}

export function exportNameIn(params: OpcodeParams): string {
  return exportNameOf(params["src_path"] as string | undefined, String(params["instance_name"]));
}

/** Finds the export by path or name (default: the new instance's name), on `src_node` or any node. */
export function resolveImportSource(queries: Queries, params: OpcodeParams): OrFailure<Source> {
  const name = exportNameIn(params);
  const nodeName = params["src_node"] as string | undefined;
  const node = nodeName === undefined ? undefined : findNode(queries, nodeName);
  if (nodeName !== undefined && node === undefined) return { fails: unknownNode(nodeName) };
  const known = findExport(queries, name, node === undefined ? undefined : [node]);
  if (known === null) return { fails: wrongInput(`No export found for relative path ${name}`) };
  const { host, found } = known;
  const spec = specOfExport(found);
  if (isSet(spec.volumes) || namesPortsOrPeers(spec))
    return {
      fails: wrongInput(
        `The export ${name} has volumes or a container port; use \`muster instances import\``,
      ),
    };
  const disks = disksOf(found, params["disks"] as readonly OpcodeParams[]);
  if ("fails" in disks) return disks;
  return {
    from: { peer: host.peer, name: found.name },
    vcpus: found.vcpus,
    params: { ...withExportDefaults(found, params), ...disks },
  };
}

function withExportDefaults(found: InstanceExport, params: OpcodeParams): OpcodeParams {
  const { memory, spindles, firmware } = found;
  const { nics: exportedNics = [], auto_balance } = specOfExport(found);
  const nics = params["nics"] as readonly unknown[];
  // The exported instance's addresses may have been reassigned, so draw new ones from the pool.
  const defaultNics = exportedNics.map((nic) => (nic.network === undefined ? nic : { ...nic, ip: "pool" }));
  const overrides = params["beparams"] as OpcodeParams | undefined;
  const sizes = overrides?.["memory"] === undefined ? { minmem: memory.min, maxmem: memory.max } : {};
  const template = params["disk_template"] ?? found.diskTemplate;
  const keepsFormat = found.diskFormat !== undefined && template === found.diskTemplate;
  return {
    os_type: found.system,
    hypervisor: HYPERVISORS[found.kind],
    disk_template: found.diskTemplate,
    ...(keepsFormat && { file_driver: found.diskFormat }),
    ...params,
    mode: "create",
    // The other parameters arrive with the disks, but the image is installed before that.
    ...(firmware && { osparams: { firmware, ...(params["osparams"] as OpcodeParams | undefined) } }),
    beparams: { ...sizes, spindle_use: spindles, auto_balance, ...overrides },
    nics: nics.length === 0 ? defaultNics : nics,
  };
}

function disksOf(
  found: InstanceExport,
  given: readonly OpcodeParams[],
): OrFailure<{ readonly disks: readonly OpcodeParams[] }> {
  if (given.length === 0) return { disks: (specOfExport(found).disks ?? []).map(parseDisk) };
  const { disks } = found;
  const fits =
    given.length >= disks.length && disks.every((size, i) => parseDiskSize(given[i] ?? {}) >= size);
  if (fits) return { disks: given };
  return {
    fails: wrongInput(
      `The export has disks of ${disks.join(", ")} MiB; specify disks at least that large, or omit 'disks'`,
    ),
  };
}
