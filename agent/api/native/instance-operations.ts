import type { FastifyReply, FastifyRequest } from "fastify";

import { waiveFinalBackup } from "#shared/instances/disk-removal.ts";
import { commands, refusedPlan, type InstancePlan } from "#shared/instances/job-steps.ts";
import { planOnLeader, type PlacementRequest } from "#shared/instances/leader-placement-steps.ts";
import { canMigrate } from "#shared/instances/move-plans.ts";
import {
  deleteInstance,
  exportInstance,
  growDisk,
  renameInstance,
  restartInstance,
  startInstance,
  stopInstance,
} from "#shared/instances/operation-plans.ts";
import { reinstallOperations } from "#shared/instances/reinstall-operations.ts";
import { instanceView } from "#shared/instances/status-views.ts";
import { mibOf } from "#shared/manifest/section.ts";
import { DISK_TEMPLATES, INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { instanceOfPath, requireInstance, requireInstanceName } from "./instances.ts";
import { requireInstanceHost } from "./name-lookup.ts";
import { defineRoutes, OPERATE, orDeployer, WRITE } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";
import { startByName } from "#shared/instances/start-by-name.ts";

const REPLICA_MODES = { catch_up: "auto", resync: "on_secondary", move: "new_secondary" } as const;

type Plan = Omit<InstancePlan, "host"> & { readonly result?: unknown };

/** Operations on existing instances. Each is a job, named as in Ganeti, whose API lists the same jobs. */
export const instanceOperationRoutes = defineRoutes("Instances", (route, { queries, jobs }) => {
  const submit = (
    request: FastifyRequest & { readonly params: { readonly instance: string } },
    reply: Pick<FastifyReply, "code">,
    name: string,
    plan: (instance: Instance) => Plan,
  ) => {
    const instance = instanceOfPath(queries, request);
    return submitJob(jobs, request, reply, {
      name,
      params: { instance_name: instance.name },
      result: null,
      ...plan(instance),
    });
  };
  const at = (host?: string): PlacementRequest =>
    host === undefined ? {} : { host: requireInstanceHost(queries, host).peer };
  const move = (instance: Instance, where: PlacementRequest, migration?: "live"): Plan =>
    where.host === assignedHostOf(instance)
      ? refusedPlan(`move ${instance.name}`, "it is on that host already")
      : planOnLeader({
          what: "move_instance",
          instance: instance.uuid,
          where,
          ...(migration && { migration }),
        });

  route("DELETE /instances/:instance", WRITE)
    .describe("deleteInstance", "Delete an instance and its disks")
    .handle((request, reply) =>
      submit(request, reply, "OP_INSTANCE_REMOVE", (one) => {
        const { force = false, backup = true } = request.query;
        const plan = deleteInstance(queries, one, { force });
        if (backup || plan.host === null) return plan;
        return { ...plan, steps: [commands(waiveFinalBackup(one)), ...plan.steps] };
      }),
    );

  route("POST /instances/:instance/start", OPERATE)
    .describe("startInstance", "Start an instance")
    .handle((request, reply) =>
      submit(request, reply, "OP_INSTANCE_STARTUP", (one) =>
        startByName(queries, one, { withoutData: request.body?.without_data }),
      ),
    );

  route("POST /instances/:instance/stop", OPERATE)
    .describe("stopInstance", "Stop an instance until it is started again")
    .handle((request, reply) =>
      submit(request, reply, "OP_INSTANCE_SHUTDOWN", (one) => {
        const graceS = request.body?.grace_s;
        return stopInstance(queries, one, {
          offline: one.wanted === "offline",
          ...(graceS !== undefined && { graceS }),
        });
      }),
    );

  route("POST /instances/:instance/restart", orDeployer(OPERATE))
    .describe("restartInstance", "Restart an instance, or start a stopped one")
    .handle((request, reply) =>
      submit(request, reply, "OP_INSTANCE_REBOOT", (one) =>
        one.wanted === "up"
          ? restartInstance(queries, one, request.body?.grace_s)
          : startInstance(queries, one),
      ),
    );

  route("POST /instances/:instance/move", OPERATE)
    .describe("moveInstance", "Stop an instance and start it on another host")
    .handle((request, reply) => {
      const { to, even_if_behind: evenIfBehind } = request.body ?? {};
      return submit(request, reply, "OP_INSTANCE_FAILOVER", (one) =>
        move(one, { ...at(to), ...(evenIfBehind && { evenIfBehind }) }),
      );
    });

  route("POST /instances/:instance/migrate", OPERATE)
    .describe(
      "migrateInstance",
      "Live-migrate a running VM; any other running instance restarts on the new host",
    )
    .handle((request, reply) =>
      submit(request, reply, "OP_INSTANCE_MIGRATE", (one) => {
        if (canMigrate(queries, one)) return move(one, at(request.body?.to), "live");
        return one.wanted === "up" && !INSTANCE_KINDS[one.kind].isVm
          ? move(one, at(request.body?.to))
          : refusedPlan(`migrate ${one.name}`, "it is not running; use `muster instances move`");
      }),
    );

  route("POST /instances/:instance/rename", WRITE)
    .describe("renameInstance", "Rename a stopped instance")
    .handle((request, reply) => {
      const { instance } = request.params;
      const name = requireInstanceName(request.body.name);
      return submitJob(jobs, request, reply, {
        name: "OP_INSTANCE_RENAME",
        params: { instance_name: instance, new_name: name },
        ...renameInstance(queries, requireInstance(queries, instance), name),
        result: name,
      });
    });

  route("POST /instances/:instance/reinstall", WRITE)
    .describe("reinstallInstance", "Replace the first disk with a fresh copy of an image")
    .about("A running instance is stopped, and started again.")
    .handle((request, reply) => {
      const instance = requireInstance(queries, request.params.instance);
      const reinstall = {
        text: request.params.instance,
        image: request.body?.image,
        start: instance.wanted === "up",
      };
      return submitJob(jobs, request, reply, ...reinstallOperations(queries, instance, reinstall));
    });

  route("POST /instances/:instance/grow", WRITE)
    .describe("growDisk", "Enlarge a disk, by default the first, to `size`")
    .handle((request, reply) =>
      submit(request, reply, "OP_INSTANCE_GROW_DISK", (one) =>
        growDisk(queries, one, request.body.disk ?? 0, mibOf(request.body.size)),
      ),
    );

  route("POST /instances/:instance/export", WRITE)
    .describe("exportInstance", "Export an instance to a host; it is stopped meanwhile")
    .handle((request, reply) =>
      submit(request, reply, "OP_BACKUP_EXPORT", (one) => ({
        ...exportInstance(queries, one, requireInstanceHost(queries, request.body.to)),
        result: [true, one.disks.map(() => true)],
      })),
    );

  route("POST /instances/:instance/rebuild", OPERATE)
    .describe("rebuildInstance", "Replace a stopped instance's lost disks with empty ones")
    .about("If its host is down, the instance moves to another.")
    .handle((request, reply) =>
      submit(request, reply, "OP_INSTANCE_RECREATE_DISKS", (one) => {
        const elsewhere = instanceView(queries, one).status.startsWith("ERROR_node");
        return planOnLeader({
          what: "remake_disks",
          instance: one.uuid,
          where: { ...at(request.body?.to), elsewhere },
        });
      }),
    );

  route("POST /instances/:instance/replica", OPERATE)
    .describe("replaceDiskReplica", "Wait for the disk replica to catch up, resync it, or move it")
    .handle((request, reply) =>
      submit(request, reply, "OP_INSTANCE_REPLACE_DISKS", (one) => {
        const { to, mode = to === undefined ? "catch_up" : "move" } = request.body ?? {};
        return DISK_TEMPLATES[one.diskTemplate].isMirrored
          ? planOnLeader({
              what: "replace_disks",
              instance: one.uuid,
              where: at(to),
              mode: REPLICA_MODES[mode],
            })
          : refusedPlan(`replace the disk replica of ${one.name}`, "its disks have none");
      }),
    );
});
