import type { FastifyRequest } from "fastify";

import { AnyObject, described, Flag, orNull, partial, Text } from "#agent/api/openapi/operation.ts";
import { canMigrate, type MigrationMode } from "#shared/instances/move-plans.ts";
import { planOnLeader, constraintsOf } from "#shared/instances/leader-placement-steps.ts";
import type { ReplaceDisksMode } from "#shared/instances/rebuild-disk-mirror.ts";
import type { InstancePlan } from "#shared/instances/job-steps.ts";
import {
  changeInstance,
  deleteInstance,
  growDisk,
  renameInstance,
  restartInstance,
  startInstance,
  stopInstance,
} from "#shared/instances/operation-plans.ts";
import { reinstallOperations } from "#shared/instances/reinstall-operations.ts";
import { parseSizeMib } from "#shared/lib/parse-size.ts";
import { DISK_TEMPLATES, INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { queryFlag, queryValue, queryValues, optionalFlag } from "./url-query-params.ts";
import { badRequest } from "./errors.ts";
import { WRITE, OPERATE } from "./route-access.ts";
import { parseInstanceChanges, mergedParams } from "./instance-modification-parser.ts";
import {
  wrongAdminState,
  type InstanceOperation,
  instanceOpcodeRoutes,
} from "./register-instance-operation.ts";
import { parseMigrationMode, parsePlacement } from "./instance-spec-parser.ts";
import { findInstance, instanceNameIn } from "./instances.ts";
import { requireName } from "./name-lookup.ts";
import { pythonTypeName, type OpcodeParams } from "./opcode-param-validation.ts";
import { wrongInput, wrongState } from "./failing-job-steps.ts";
import { defineRoutes } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { parametersOf, returnsJob } from "./operation-docs.ts";
import { startByName } from "#shared/instances/start-by-name.ts";

/** Operations on existing instances. Errors of a well-formed request are reported in its job. */
export const instanceOperationRoutes = defineRoutes("Instances", (route, { queries, jobs }) => {
  const instanceRoute = instanceOpcodeRoutes(route, queries, jobs);

  instanceRoute("DELETE /2/instances/:instance", WRITE, "OP_INSTANCE_REMOVE")
    .describe("deleteInstance", "Delete an instance and its disks")
    .handle((instance, params) => {
      const graceS = params["shutdown_timeout"] as number | undefined;
      const force = params["ignore_failures"] === true;
      return deleteInstance(queries, instance, { force, ...(graceS === undefined ? {} : { graceS }) });
    });

  instanceRoute("PUT /2/instances/:instance/startup", OPERATE, "OP_INSTANCE_STARTUP", (request) => ({
    force: queryFlag(request, "force"),
    no_remember: queryFlag(request, "no_remember"),
  }))
    .describe("startInstance", "Start an instance", { omit: ["force"] })
    .handle((instance) => startByName(queries, instance));

  instanceRoute("PUT /2/instances/:instance/shutdown", OPERATE, "OP_INSTANCE_SHUTDOWN", (request) => ({
    no_remember: queryFlag(request, "no_remember"),
  }))
    .describe("stopInstance", "Stop an instance")
    .handle((instance, { timeout }) => {
      if (instance.wanted === "offline") return { steps: [wrongAdminState(instance, "shutdown")] };
      return stopInstance(queries, instance, timeout === undefined ? {} : { graceS: Number(timeout) });
    });

  // All three reboot types do a graceful restart. A stopped instance is started.
  instanceRoute("POST /2/instances/:instance/reboot", OPERATE, "OP_INSTANCE_REBOOT", (request) => {
    const type = queryValue(request, "type");
    return {
      ...(type === undefined ? {} : { reboot_type: type }),
      ...optionalFlag(request, "ignore_secondaries"),
    };
  })
    .describe("rebootInstance", "Reboot an instance")
    .handle((instance, { shutdown_timeout: graceS }) =>
      instance.wanted === "up"
        ? restartInstance(queries, instance, graceS as number | undefined)
        : startInstance(queries, instance),
    );

  instanceRoute("PUT /2/instances/:instance/rename", WRITE, "OP_INSTANCE_RENAME")
    .describe("renameInstance", "Rename an instance")
    .handle((instance, params) => {
      const name = requireName("instance", params["new_name"]);
      return { ...renameInstance(queries, instance, name), result: name };
    });

  instanceRoute("PUT /2/instances/:instance/modify", WRITE, "OP_INSTANCE_SET_PARAMS")
    .describe("changeInstance", "Change an instance's memory, vCPUs, disks, NICs or parameters")
    .with({ omit: ["instance_name", "instance_uuid"] })
    .about('Each item of `disks` and `nics` is a change, such as `["add", -1, {"size": "1G"}]`.')
    .handle((instance, params) => {
      const desired = parseInstanceChanges(queries, instance, params);
      if ("fails" in desired) return { steps: [desired.fails] };
      const { changes, summary } = desired;
      const offline = params["offline"] as boolean | undefined;
      const plans = [
        ...(Object.keys(changes).length === 0 ? [] : [changeInstance(queries, instance, changes)]),
        ...(offline === undefined ? [] : [stopInstance(queries, instance, { offline })]),
      ];
      if (plans.length === 0) return { steps: [wrongInput("No changes submitted")] };
      const state = offline === undefined ? [] : [["admin_state", offline ? "offline" : "down"]];
      return { ...combinePlans(plans), result: [...summary, ...state] };
    });

  instanceRoute("POST /2/instances/:instance/disk/:disk/grow", WRITE, "OP_INSTANCE_GROW_DISK", (request) => ({
    disk: parseDiskIndex(request),
  }))
    .describe("growDisk", "Grow a disk by `amount`, or to `amount` if `absolute` is set")
    .handle((instance, { amount, absolute, disk }) => {
      const more = parseSizeMib(amount);
      if (more === null)
        throw badRequest(
          "amount",
          `'${String(amount)}' is not a valid size; use a number of MiB or a string such as '10G'`,
        );
      const index = Number(disk);
      const known = instance.disks[index];
      if (known === undefined) {
        const there = instance.disks.length === 0 ? "none" : `disks 0 to ${instance.disks.length - 1}`;
        return { steps: [wrongInput(`Invalid disk index: ${index} (instance has ${there})`)] };
      }
      return growDisk(queries, instance, index, absolute === true ? more : known.size + more);
    });

  // Disks are always available to their instance, so activation and deactivation are no-ops.
  instanceRoute("PUT /2/instances/:instance/activate-disks", WRITE, "OP_INSTANCE_ACTIVATE_DISKS", (request) =>
    optionalFlag(request, "ignore_size"),
  )
    .describe("activateDisks", "List an instance's disks, which are always active")
    .handle((instance) => {
      const node = nameOf(queries.registry, assignedHostOf(instance) ?? "");
      return { result: instance.disks.map((_disk, index) => [node, `disk/${index}`, null]) };
    });
  instanceRoute(
    "PUT /2/instances/:instance/deactivate-disks",
    WRITE,
    "OP_INSTANCE_DEACTIVATE_DISKS",
    (request) => optionalFlag(request, "force"),
  )
    .describe("deactivateDisks", "Deactivate an instance's disks (has no effect)")
    .handle((instance, { force }) =>
      instance.wanted === "up" && force !== true
        ? { steps: [wrongAdminState(instance, "shutdown disks")] }
        : { result: null },
    );
  instanceRoute(
    "POST /2/instances/:instance/replace-disks",
    OPERATE,
    "OP_INSTANCE_REPLACE_DISKS",
    parseReplaceDisksQuery,
  )
    .describe("replaceDisks", "Resync an instance's disk replica, or move the replica to another node", {
      body: orNull({ ...parametersOf("OP_INSTANCE_REPLACE_DISKS"), required: [] }),
      query: { mode: described(Text, "Specify `mode` in either the query string or the body.") },
    })
    .handle((instance, params) => {
      const message = "The instance has a strange layout, expected one secondary but found 0";
      if (!DISK_TEMPLATES[instance.diskTemplate].isMirrored)
        return { steps: [wrongState(`replace the disks of ${instance.name}`, message)] };
      const mode = String(params["mode"]).replace("replace_", "") as ReplaceDisksMode;
      if (mode !== "new_secondary" && (params["remote_node"] ?? params["iallocator"]) !== undefined) {
        const only = "The iallocator and new node options can only be used when changing the secondary node";
        return { steps: [wrongInput(only)] };
      }
      const where = parsePlacement(queries, params);
      if ("fails" in where) return { steps: [where.fails] };
      return planOnLeader({ what: "replace_disks", instance: instance.uuid, where, mode });
    });

  const move = (instance: Instance, params: OpcodeParams, migration?: MigrationMode): InstanceOperation => {
    if (params["cleanup"] === true) return { result: null };
    const where = parsePlacement(queries, params);
    if ("fails" in where) return { steps: [where.fails] };
    const at = assignedHostOf(instance);
    if (at !== null && constraintsOf(queries, where).among?.has(at) === true) {
      const message = `Cannot migrate instance ${instance.name} to its primary (${nameOf(queries.registry, at)})`;
      return { steps: [wrongState(`move ${instance.name}`, message)] };
    }
    return planOnLeader({
      what: "move_instance",
      instance: instance.uuid,
      where,
      ...(migration && { migration }),
    });
  };
  instanceRoute("PUT /2/instances/:instance/failover", OPERATE, "OP_INSTANCE_FAILOVER")
    .describe("failOverInstance", "Stop an instance and start it on another node")
    .handle((instance, params) => move(instance, params));
  instanceRoute("PUT /2/instances/:instance/migrate", OPERATE, "OP_INSTANCE_MIGRATE")
    .describe("migrateInstance", "Migrate an instance to another node; a VM keeps running")
    .handle((instance, params) => {
      if (canMigrate(queries, instance)) return move(instance, params, parseMigrationMode(params));
      // A VM migration is expected to preserve memory, so a restart instead needs `allow_failover`.
      const isDown = instance.wanted !== "up" || INSTANCE_KINDS[instance.kind].isVm;
      if (isDown && params["allow_failover"] !== true) {
        const message = `Can't migrate, please use failover: Instance ${instance.name} is not running`;
        return { steps: [wrongState(`move ${instance.name}`, message)] };
      }
      const plan = move(instance, params);
      return {
        ...plan,
        log: [" - INFO: the instance will be stopped and restarted on the target node", ...(plan.log ?? [])],
      };
    });

  route("POST /2/instances/:instance/reinstall", WRITE)
    .describe("reinstallInstance", "Reinstall an instance from an image")
    .with(returnsJob({ body: orNull(partial({ os: Text, start: Flag, osparams: AnyObject })) }))
    .handle((request) => {
      const { os: image, start, osparams } = parseReinstall(request);
      const instance = findInstance(queries, request);
      const params = instance && mergedParams(queries, instance, osparams);
      const reinstall = { text: instanceNameIn(request), image, start, osparams, params };
      return submit(jobs, request, ...reinstallOperations(queries, instance, reinstall));
    });
});

function combinePlans(plans: readonly InstancePlan[]): Pick<InstancePlan, "steps" | "locks" | "log"> {
  return {
    steps: plans.flatMap(({ steps }) => steps),
    locks: plans.flatMap(({ locks }) => locks),
    log: plans.flatMap(({ log }) => log),
  };
}

function parseDiskIndex({ params }: FastifyRequest): number {
  const { disk } = params as { readonly disk: string };
  if (!/^\d{1,2}$/.test(disk)) throw badRequest("disk", `'${disk}' is not a valid disk index`);
  return Number(disk);
}

/** Reads replace-disks parameters from the query, as documented in 2010 and still sent by clients. */
function parseReplaceDisksQuery(request: FastifyRequest): OpcodeParams {
  const disks = queryValues(request, "disks").flatMap((text) => text.split(","));
  const wrong = disks.find((text) => !/^\s*\d+\s*$/.test(text));
  if (wrong !== undefined)
    throw badRequest(
      "disks",
      `Invalid disk index passed: invalid literal for int() with base 10: '${wrong}'`,
    );
  const texts = ["mode", "remote_node", "iallocator"].map((key) => [key, queryValue(request, key)] as const);
  return {
    ...Object.fromEntries(texts.filter(([, value]) => value !== undefined)),
    ...(disks.length === 0 ? {} : { disks: disks.map(Number) }),
  };
}

/** Reads reinstall parameters from the body or the legacy query form. Throws `bad_request` if both are used. */
function parseReinstall(request: FastifyRequest) {
  const os = queryValue(request, "os");
  const isOld = os !== undefined || queryValue(request, "nostartup") !== undefined;
  const body = (request.body ?? {}) as OpcodeParams;
  if (Object.keys(body).length === 0) return { os, start: !queryFlag(request, "nostartup"), osparams: {} };
  if (isOld) throw badRequest("body", "Can't combine query and body parameters");
  const { os: image, start = true, osparams = {} } = body;
  const wrong = (key: string, value: unknown, type: string): Error =>
    badRequest(key, `'${key}' parameter: Type is '${pythonTypeName(value)}', but '${type}' is expected`);
  if (image !== undefined && image !== null && typeof image !== "string") throw wrong("os", image, "str");
  if (typeof start !== "boolean") throw wrong("start", start, "bool");
  if (typeof osparams !== "object" || osparams === null) throw wrong("osparams", osparams, "dict");
  return { os: image ?? undefined, start, osparams: osparams as OpcodeParams };
}
