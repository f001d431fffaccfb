import type { Queries } from "#agent/api/ports.ts";
import { findExport } from "#shared/instances/exports.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { InstanceExport } from "#shared/model/instances.ts";
import type { JobOp } from "#shared/registry/records/job.ts";

import { HYPERVISORS } from "./hypervisors.ts";
import { diskSizeIn } from "./instance-wish.ts";
import { findNode } from "./names.ts";
import type { Parameters } from "./parameters.ts";
import { wrongInput } from "./sentences.ts";

/** An export of which an instance is to be made: whose it is, and the parameters with all that it adds to them. */
interface Source {
  readonly from: { readonly peer: MemberId; readonly name: string };
  readonly params: Parameters;
}

/** Longest that the report of a host may take to come here. Milliseconds. */
const REPORT_MS_MAX = 5000;

/** The job of an export may end before its host's report of it is here: an import that comes right after it waits for that. */
export async function untilReported(
  queries: Pick<Queries, "registry" | "membership">,
  params: Parameters,
): Promise<void> {
  if (params["mode"] !== "import") return;
  const name = nameIn(params).toLowerCase();
  const isReported = (): boolean => findExport(queries, name) !== null;
  const hasMade = ({ name: opcode, status, params: of }: JobOp): boolean =>
    opcode === "OP_BACKUP_EXPORT" &&
    status === "success" &&
    `${name}.`.startsWith(`${String(of["instance_name"]).toLowerCase()}.`);
  if (isReported() || !queries.registry.jobs.values().some(({ ops }) => ops.some(hasMade))) return;
  const { promise, resolve } = Promise.withResolvers<void>();
  const late = setTimeout(resolve, REPORT_MS_MAX);
  using _news = queries.membership.onChange(() => {
    if (isReported()) resolve();
  });
  await promise;
  clearTimeout(late);
}

function nameIn(params: Parameters): string {
  const path = params["src_path"] as string | undefined;
  return path?.split("/").findLast((part) => part !== "") ?? String(params["instance_name"]);
}

/** The export that is meant: by its path or its name, else by the name of the new instance; on a node, or on any. */
export function sourceOf(queries: Queries, params: Parameters): Source | { readonly fails: StepWish } {
  const name = nameIn(params);
  const asked = params["src_node"] as string | undefined;
  const node = asked === undefined ? undefined : findNode(queries, asked);
  if (asked !== undefined && node === undefined)
    return { fails: { do: "fail", error: { kind: "member_not_found", facts: { peer: asked } } } };
  const known = findExport(queries, name, node === undefined ? undefined : [node]);
  if (known === null) return { fails: wrongInput(`No export found for relative path ${name}`) };
  const { host, found } = known;
  const disks = disksOf(found, params["disks"] as readonly Parameters[]);
  if ("fails" in disks) return disks;
  return { from: { peer: host.peer, name: found.name }, params: { ...withAllOf(found, params), ...disks } };
}

/** What is said counts, and the export says the rest. */
function withAllOf(found: InstanceExport, params: Parameters): Parameters {
  const { memory, vcpus, spindles, networks } = found;
  const nics = params["nics"] as readonly unknown[];
  // An address of before may be in use by now.
  const cards = networks.map((network) => (network === null ? {} : { network, ip: "pool" }));
  const said = params["beparams"] as Parameters | undefined;
  const sizes = said?.["memory"] === undefined ? { minmem: memory.min, maxmem: memory.max } : {};
  const template = params["disk_template"] ?? found.diskTemplate;
  const keepsFormat = found.diskFormat !== undefined && template === found.diskTemplate;
  return {
    os_type: found.system,
    hypervisor: HYPERVISORS[found.kind],
    disk_template: found.diskTemplate,
    ...(keepsFormat && { file_driver: found.diskFormat }),
    ...params,
    mode: "create",
    beparams: { ...sizes, vcpus, spindle_use: spindles, ...said },
    nics: nics.length === 0 ? cards : nics,
  };
}

function disksOf(
  { disks }: InstanceExport,
  given: readonly Parameters[],
): { readonly disks: readonly Parameters[] } | { readonly fails: StepWish } {
  if (given.length === 0) return { disks: disks.map((size) => ({ size })) };
  const fits = given.length >= disks.length && disks.every((size, i) => diskSizeIn(given[i] ?? {}) >= size);
  if (fits) return { disks: given };
  return { fails: wrongInput(`The export has disks of ${disks.join(", ")} MiB, which need as much room`) };
}
