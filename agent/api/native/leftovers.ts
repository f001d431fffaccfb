import { enforceReview, reviewOf } from "#agent/api/http/dry-run.ts";
import type { Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { DISK_TASK_TIMEOUT_MS, hostTaskStep } from "#shared/instances/job-steps.ts";
import { formatBytes, formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { requestedLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import { DELETE_LEFTOVER_TASK, type Leftover, type LeftoverKey } from "#shared/model/leftovers.ts";
import { ownerOfBackup } from "#shared/registry/queries/backup-ids.ts";
import { backupsOfDeleted, type DataBackup } from "#shared/registry/queries/deleted-subjects.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

import { askAllHosts, listStoredBackups, type HostsView } from "./backup-lookup.ts";
import { JOB_NOTE } from "./jobs.ts";
import type { NativeDeps } from "./native-deps.ts";
import { defineRoutes, READ_CLUSTER, WRITE } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";

type Sources = Pick<NativeDeps, "leftovers" | "instanceBackups"> & {
  readonly queries: HostsView & Pick<Queries, "databaseBackups">;
};

interface Located {
  readonly leftover: Leftover;
  readonly key: LeftoverKey;
  /** The hosts that must delete it. */
  readonly peers: readonly MemberId[];
  /** Whether the cluster made some of the backups before a recovery. */
  readonly isInherited: boolean;
}

/** Routes that list and delete the copies of data that never expire. */
export const leftoverRoutes = defineRoutes("Cluster", (route, deps) => {
  route("GET /leftovers", READ_CLUSTER)
    .describe("listLeftovers", "List former replicas, exports, and the backups of what was deleted")
    .handle(async () => {
      const { found, unreached } = await surveyLeftovers(deps);
      return { leftovers: found.map(({ leftover }) => leftover), not_reached: unreached };
    });

  route("POST /leftovers/delete", WRITE)
    .describe("deleteLeftovers", "Delete leftovers by their IDs")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { queries, jobs } = deps;
      const { found, unreached } = await surveyLeftovers(deps);
      const chosen = [...new Set(request.body.ids)].map((id) => {
        const one = found.find(({ leftover }) => leftover.id === id);
        if (one !== undefined) return one;
        const hint =
          unreached.length === 0
            ? "see `muster backup leftovers`"
            : `no response from ${formatNameList(unreached)}`;
        throw new AppError("not_found", { what: `the leftover ${id} (${hint})` });
      });
      enforceReview(reviewOf(request), { cluster: queries.registry.cluster, losses: chosen.map(lossOf) });
      const operations = chosen.map(({ leftover, key, peers }) => ({
        name: "DELETE_LEFTOVER",
        params: { name: leftover.id },
        steps: peers.map((peer) => hostTaskStep(DELETE_LEFTOVER_TASK, { peer }, key, DISK_TASK_TIMEOUT_MS)),
      }));
      return submitJob(jobs, request, reply, ...operations);
    });
});

/** Asks all hosts for their leftovers. Returns those oldest first, and the hosts that did not respond. */
export async function surveyLeftovers({ queries, leftovers, instanceBackups }: Sources) {
  const [directories, ofDatabases, ofInstances] = await Promise.all([
    askAllHosts(queries, (peer) => leftovers?.on(peer)),
    listStoredBackups(queries, queries.databaseBackups),
    listStoredBackups(queries, instanceBackups),
  ]);
  // Each host of a shared directory lists its exports.
  const distinct = Map.groupBy(directories.found, ({ kind, name, at, host }) =>
    JSON.stringify([kind, name, at, kind === "former" && host]),
  );
  const onHosts = distinct.values().flatMap((copies) =>
    copies.slice(0, 1).map(({ kind, name, at, bytes, host, peer }): Located => {
      const of = kind === "former" ? name.replace(/\.former(?:~\d+)?$/, "") : name;
      const hosts = copies.map((one) => one.host);
      return {
        leftover: { id: `${kind}/${host}/${name}`, kind, of, at_ms: at, bytes, backups: 0, hosts },
        key: { kind, name, at },
        peers: [peer],
        isInherited: false,
      };
    }),
  );
  const found = [
    ...onHosts,
    ...locateBackups(queries, "database", ofDatabases.backups),
    ...locateBackups(
      queries,
      "instance",
      ofInstances.backups.filter(({ isVolume }) => !isVolume),
    ),
    ...locateBackups(
      queries,
      "volume",
      ofInstances.backups.filter(({ isVolume }) => isVolume),
    ),
  ];
  const unreached = new Set([directories, ofDatabases, ofInstances].flatMap((one) => one.unreached));
  return { found: found.toSorted((a, b) => a.key.at - b.key.at), unreached: [...unreached] };
}

function locateBackups(
  { registry }: HostsView,
  kind: "database" | "instance" | "volume",
  newestFirst: readonly (DataBackup & { readonly peer: MemberId })[],
): Located[] {
  return [...backupsOfDeleted(registry, newestFirst)].flatMap(([uuid, backups]) =>
    backups.slice(0, 1).map((newest) => {
      const peers = [...new Set(backups.map(({ peer }) => peer))];
      return {
        leftover: {
          id: `${kind}/${uuid}`,
          kind,
          of: "replicaset" in newest ? (newest.settings?.name ?? newest.node) : newest.name,
          at_ms: newest.at,
          bytes: backups.reduce((sum, { bytes }) => sum + bytes, 0),
          backups: backups.length,
          hosts: peers.map((peer) => nameOf(registry, peer)),
        },
        key: { kind, name: uuid, at: newest.at },
        peers,
        isInherited: backups.some((one) => ownerOfBackup(registry, one) === "ancestor"),
      };
    }),
  );
}

function lossOf({ leftover, key, isInherited }: Located): Loss {
  const { kind, of, at_ms: atMs, bytes, backups, hosts } = leftover;
  const where = formatNameList(hosts);
  const ofDeleted = `${backups === 1 ? "the last backup" : `the last ${backups} backups`} of the deleted ${kind} ${of}`;
  const what = {
    former: `the files of a former replica of ${of}, in databases/${key.name} on ${where}`,
    export: `the export of ${of} on ${where}`,
    database: ofDeleted,
    instance: ofDeleted,
    volume: ofDeleted,
  }[kind];
  const shared = isInherited
    ? " If the cluster that this one was recovered from still runs, it loses them too."
    : "";
  const facts = `${formatBytes(bytes)}, from ${isoSeconds(epochMs(atMs))}`;
  return requestedLoss("data", `This permanently deletes ${what} (${facts}).${shared}`);
}
