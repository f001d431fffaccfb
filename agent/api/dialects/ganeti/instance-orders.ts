import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import type { Jobs, Queries } from "#agent/api/ports.ts";
import { canMigrate, type MigrationMode } from "#shared/instances/moves.ts";
import { ordered, wishesOf } from "#shared/instances/orders.ts";
import type { Replacement } from "#shared/instances/replacing.ts";
import type { InstanceWork } from "#shared/instances/steps.ts";
import {
  changeInstance,
  growDisk,
  reinstallInstance,
  renameInstance,
  restartInstance,
  startInstance,
  stopInstance,
} from "#shared/instances/work.ts";
import { sizeIn } from "#shared/lib/sizes.ts";
import { DISK_TEMPLATES, INSTANCE_KINDS } from "#shared/model/instances.ts";
import { placeOf } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { flagIn, textIn, textsIn } from "./arguments.ts";
import { badRequest } from "./errors.ts";
import { WRITE } from "./gates.ts";
import { changesOf, mergedParams } from "./instance-changes.ts";
import { marked, orderServer, type Order } from "./instance-order.ts";
import { migrationModeIn, placeIn } from "./instance-wish.ts";
import { findInstance, instanceNameIn, notKnown } from "./instances.ts";
import { demandName } from "./names.ts";
import type { OpcodeName } from "./opcodes.ts";
import { typeNameOf, type Parameters } from "./parameters.ts";
import { wrongInput, wrongState } from "./sentences.ts";
import { serve } from "./serve.ts";
import { submit, type Work } from "./submit.ts";

interface Deps {
  readonly queries: Queries;
  readonly jobs: Jobs;
}

/** Operations on existing instances. Errors of a well-formed request are reported in its job. */
export const instanceOrderRoutes: FastifyPluginAsync<Deps> = async (app, { queries, jobs }) => {
  const base = "/2/instances/:instance";
  const serveOrder = orderServer(app, { queries, jobs });

  serveOrder({
    method: "PUT",
    path: "startup",
    opcode: "OP_INSTANCE_STARTUP",
    fixed: (request) => ({ force: flagIn(request, "force"), no_remember: flagIn(request, "no_remember") }),
    order: (instance) => startInstance(queries, instance),
  });

  serveOrder({
    method: "PUT",
    path: "shutdown",
    opcode: "OP_INSTANCE_SHUTDOWN",
    fixed: (request) => ({ no_remember: flagIn(request, "no_remember") }),
    order: (instance, { timeout }) => {
      if (instance.wanted === "offline") return { steps: [marked(instance, "shutdown")] };
      return stopInstance(queries, instance, timeout === undefined ? {} : { graceS: Number(timeout) });
    },
  });

  // All three reboot types do a graceful restart. A stopped instance is started.
  serveOrder({
    method: "POST",
    path: "reboot",
    opcode: "OP_INSTANCE_REBOOT",
    fixed: (request) => {
      const type = textIn(request, "type");
      return {
        ...(type === undefined ? {} : { reboot_type: type }),
        ...(textIn(request, "ignore_secondaries") === undefined
          ? {}
          : { ignore_secondaries: flagIn(request, "ignore_secondaries") }),
      };
    },
    order: (instance, { shutdown_timeout: graceS }) =>
      instance.wanted === "up"
        ? restartInstance(queries, instance, graceS as number | undefined)
        : startInstance(queries, instance),
  });

  serveOrder({
    method: "PUT",
    path: "rename",
    opcode: "OP_INSTANCE_RENAME",
    order: (instance, params) => {
      const name = demandName("instance", params["new_name"]);
      return { ...renameInstance(queries, instance, name), result: name };
    },
  });

  serveOrder({
    method: "PUT",
    path: "modify",
    opcode: "OP_INSTANCE_SET_PARAMS",
    order: (instance, params) => {
      const wanted = changesOf(queries, instance, params);
      if ("fails" in wanted) return { steps: [wanted.fails] };
      const { changes, told } = wanted;
      const offline = params["offline"] as boolean | undefined;
      const works = [
        ...(Object.keys(changes).length === 0 ? [] : [changeInstance(queries, instance, changes)]),
        ...(offline === undefined ? [] : [stopInstance(queries, instance, { offline })]),
      ];
      if (works.length === 0) return { steps: [wrongInput("No changes submitted")] };
      const state = offline === undefined ? [] : [["admin_state", offline ? "offline" : "down"]];
      return { ...together(works), result: [...told, ...state] };
    },
  });

  serveOrder({
    method: "POST",
    path: "disk/:disk/grow",
    opcode: "OP_INSTANCE_GROW_DISK",
    fixed: (request) => ({ disk: diskIn(request) }),
    order: (instance, { amount, absolute, disk }) => {
      const more = sizeIn(amount);
      if (more === null) throw badRequest("amount", `'${String(amount)}' is no size`);
      const place = Number(disk);
      const known = instance.disks[place];
      if (known === undefined) {
        const there = instance.disks.length === 0 ? "none" : `disks 0 to ${instance.disks.length - 1}`;
        return { steps: [wrongInput(`Invalid disk index: ${place} (instance has ${there})`)] };
      }
      return growDisk(queries, instance, place, absolute === true ? more : known.size + more);
    },
  });

  // Disks are always available to their instance, so activation and deactivation are no-ops.
  serveOrder({
    method: "PUT",
    path: "activate-disks",
    opcode: "OP_INSTANCE_ACTIVATE_DISKS",
    fixed: (request) =>
      textIn(request, "ignore_size") === undefined ? {} : { ignore_size: flagIn(request, "ignore_size") },
    order: (instance) => {
      const node = nameOf(queries.registry, placeOf(instance) ?? "");
      return { result: instance.disks.map((_disk, place) => [node, `disk/${place}`, null]) };
    },
  });
  serveOrder({
    method: "PUT",
    path: "deactivate-disks",
    opcode: "OP_INSTANCE_DEACTIVATE_DISKS",
    fixed: (request) => (textIn(request, "force") === undefined ? {} : { force: flagIn(request, "force") }),
    order: (instance, { force }) =>
      instance.wanted === "up" && force !== true
        ? { steps: [marked(instance, "shutdown disks")] }
        : { result: null },
  });
  serveOrder({
    method: "POST",
    path: "replace-disks",
    opcode: "OP_INSTANCE_REPLACE_DISKS",
    fixed: replacementIn,
    order: (instance, params) => {
      const sentence = "The instance has a strange layout, expected one secondary but found 0";
      if (!DISK_TEMPLATES[instance.diskTemplate].isMirrored)
        return { steps: [wrongState(`replace the disks of ${instance.name}`, sentence)] };
      const mode = String(params["mode"]).replace("replace_", "") as Replacement;
      if (mode !== "new_secondary" && (params["remote_node"] ?? params["iallocator"]) !== undefined) {
        const only = "The iallocator and new node options can only be used when changing the secondary node";
        return { steps: [wrongInput(only)] };
      }
      const where = placeIn(queries, params);
      if ("fails" in where) return { steps: [where.fails] };
      return ordered({ what: "replace_disks", instance: instance.uuid, where, mode });
    },
  });

  const move = (instance: Instance, params: Parameters, migration?: MigrationMode): Order => {
    if (params["cleanup"] === true) return { result: null };
    const where = placeIn(queries, params);
    if ("fails" in where) return { steps: [where.fails] };
    const at = placeOf(instance);
    if (at !== null && wishesOf(queries, where).among?.has(at) === true) {
      const sentence = `Cannot migrate instance ${instance.name} to its primary (${nameOf(queries.registry, at)})`;
      return { steps: [wrongState(`move ${instance.name}`, sentence)] };
    }
    return ordered({
      what: "move_instance",
      instance: instance.uuid,
      where,
      ...(migration && { migration }),
    });
  };
  serveOrder({
    method: "PUT",
    path: "failover",
    opcode: "OP_INSTANCE_FAILOVER",
    order: (instance, params) => move(instance, params),
  });
  serveOrder({
    method: "PUT",
    path: "migrate",
    opcode: "OP_INSTANCE_MIGRATE",
    order: (instance, params) => {
      if (canMigrate(queries, instance)) return move(instance, params, migrationModeIn(params));
      // A VM migration is expected to preserve memory, so a restart instead needs `allow_failover`.
      const isDown = instance.wanted !== "up" || INSTANCE_KINDS[instance.kind].isMachine;
      if (isDown && params["allow_failover"] !== true) {
        const sentence = `Can't migrate, please use failover: Instance ${instance.name} is not running`;
        return { steps: [wrongState(`move ${instance.name}`, sentence)] };
      }
      const work = move(instance, params);
      return {
        ...work,
        log: [" - INFO: it ends on its node and begins anew on the other", ...(work.log ?? [])],
      };
    },
  });

  // A reinstall is one job: shutdown, reinstall and optionally startup.
  serve(app, { method: "POST", url: `${base}/reinstall`, config: WRITE }, (request) => {
    const asked = instanceNameIn(request);
    const { os, start, osparams } = reinstallationIn(request);
    const instance = findInstance(queries, request);
    const params = { instance_name: asked };
    const told = { ...params, ...(os === undefined ? {} : { os_type: os }), osparams };
    const part = (name: OpcodeName, given: Parameters, order: (one: Instance) => InstanceWork): Work => ({
      name,
      params: given,
      ...(instance === undefined ? { steps: [notKnown(asked)] } : order(instance)),
      result: null,
    });
    return submit(
      jobs,
      request,
      part("OP_INSTANCE_SHUTDOWN", params, (one) => stopInstance(queries, one)),
      part("OP_INSTANCE_REINSTALL", told, (one) => {
        const system = os === undefined ? {} : { system: os };
        return reinstallInstance(queries, one, { ...system, params: mergedParams(one, osparams) });
      }),
      ...(start ? [part("OP_INSTANCE_STARTUP", params, (one) => startInstance(queries, one))] : []),
    );
  });
};

function together(works: readonly InstanceWork[]): Pick<InstanceWork, "steps" | "locks" | "log"> {
  return {
    steps: works.flatMap(({ steps }) => steps),
    locks: works.flatMap(({ locks }) => locks),
    log: works.flatMap(({ log }) => log),
  };
}

function diskIn({ params }: FastifyRequest): number {
  const { disk } = params as { readonly disk: string };
  if (!/^\d{1,2}$/.test(disk)) throw badRequest("disk", `'${disk}' is no place of a disk`);
  return Number(disk);
}

/** Reads replace-disks parameters from the query, as documented in 2010 and still sent by clients. */
function replacementIn(request: FastifyRequest): Parameters {
  const disks = textsIn(request, "disks").flatMap((text) => text.split(","));
  const wrong = disks.find((text) => !/^\s*\d+\s*$/.test(text));
  if (wrong !== undefined)
    throw badRequest(
      "disks",
      `Invalid disk index passed: invalid literal for int() with base 10: '${wrong}'`,
    );
  const texts = ["mode", "remote_node", "iallocator"].map((key) => [key, textIn(request, key)] as const);
  return {
    ...Object.fromEntries(texts.filter(([, value]) => value !== undefined)),
    ...(disks.length === 0 ? {} : { disks: disks.map(Number) }),
  };
}

/** Reads reinstall parameters from the body or the legacy query form. Throws `bad_request` if both are used. */
function reinstallationIn(request: FastifyRequest) {
  const os = textIn(request, "os");
  const isOld = os !== undefined || textIn(request, "nostartup") !== undefined;
  const body = (request.body ?? {}) as Parameters;
  if (Object.keys(body).length === 0) return { os, start: !flagIn(request, "nostartup"), osparams: {} };
  if (isOld) throw badRequest("body", "Can't combine query and body parameters");
  const { os: system, start = true, osparams = {} } = body;
  const wrong = (key: string, value: unknown, type: string): Error =>
    badRequest(key, `'${key}' parameter: Type is '${typeNameOf(value)}', but '${type}' is expected`);
  if (system !== undefined && system !== null && typeof system !== "string") throw wrong("os", system, "str");
  if (typeof start !== "boolean") throw wrong("start", start, "bool");
  if (typeof osparams !== "object" || osparams === null) throw wrong("osparams", osparams, "dict");
  return { os: system ?? undefined, start, osparams: osparams as Parameters };
}
