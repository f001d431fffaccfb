import type { FastifyPluginAsync } from "fastify";

import { seesSecrets, writeContext } from "#agent/api/wire.ts";
import { nodeName } from "#shared/registry/queries/elastic.ts";
import { instanceCalled } from "#shared/registry/queries/instances.ts";
import { actionWish, type ElasticOrder, nodeSubject, orderWish } from "#shared/elastic/orders.ts";
import { commands } from "#shared/elastic/plans/action.ts";
import { newNodeOf, sizeWithOneMore } from "#shared/elastic/plans/nodes.ts";
import { faultIn } from "#shared/elastic/sizes.ts";
import { namedType, profileType } from "#shared/elastic/specs.ts";
import type { Command } from "#shared/registry/commands.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import { ElasticNodeStatus, type ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { accepted, begin, demandFree, demandIdle, isBusy, soon, takesNodes } from "./begin.ts";
import { recoveryIn } from "./cluster-actions.ts";
import { forceIn } from "./clusters.ts";
import type { SenlinDeps } from "./deps.ts";
import { malformed, refusal } from "./errors.ts";
import { demanded, found, missing, specified } from "./find.ts";
import { FORMS } from "./forms.ts";
import { demandVersion, READ, shows, WRITE } from "./gates.ts";
import { askedFor, keptLists } from "./kept.ts";
import { inLine } from "./line.ts";
import { listed, oneOf, queryFlag, type Listing } from "./lists.ts";
import { toDetails } from "./node-view.ts";
import { operationOf } from "./operations.ts";
import { allowedForNode } from "./operators.ts";
import { byOf, changed, demandUnused } from "./profiles.ts";
import { knows } from "./service.ts";
import { flagIn, formed, isMap, mapIn, nameIn, onlyOne, partOf, textIn, type Values } from "./values.ts";
import { toNode, UNTOUCHED } from "./views.ts";

interface Path {
  Params: { readonly id: string };
}

/** Maximum queued node deletions per cluster. */
const DELETIONS_MAX = 256;
/** The microversion that added `tainted` to nodes. */
const TAINTED = 13;
const SHOWN = ["elasticNodes", "elasticClusters", "profiles", "instances"] as const;

export const NODE_LISTING: Listing<ElasticNode> = {
  id: ({ id }) => id,
  filters: {
    cluster_id: { of: ({ cluster }) => cluster },
    name: { of: ({ name }) => name },
    status: {
      of: ({ status }) => status.toUpperCase(),
      read: oneOf([...ElasticNodeStatus.enum.map((status) => status.toUpperCase()), "INIT"]),
    },
  },
  sorts: {
    init_at: ({ initAt }) => initAt,
    index: ({ index }) => index,
    name: ({ name }) => name,
    status: ({ status }) => status,
    created_at: ({ createdAt }) => createdAt,
    updated_at: ({ updatedAt }) => updatedAt,
  },
};

/** Senlin node routes. A node is an instance, standalone or in an elastic cluster. */
export const nodeRoutes: FastifyPluginAsync<SenlinDeps> = async (app, deps) => {
  const { queries } = deps;
  const known = (identity: string): ElasticNode => demanded(queries.registry.elasticNodes, "node", identity);
  const clusterOf = ({ cluster }: ElasticNode): ElasticCluster | null =>
    cluster === null ? null : (queries.registry.elasticClusters.get(cluster) ?? null);

  const kept = keptLists(app, queries, SHOWN);
  app.get("/nodes", { config: shows(...SHOWN) }, async (request, reply) => {
    const text = kept.text(askedFor(request), () => {
      const query = request.query as Record<string, string | undefined>;
      const { cluster_id: identity } = query;
      if (identity !== undefined && identity !== "") {
        const cluster = found(queries.registry.elasticClusters, identity);
        if (cluster === null) throw refusal("BadRequest", `Cannot find the given cluster: ${identity}.`);
        query["cluster_id"] = cluster.id;
      }
      const isTold = knows(request, TAINTED);
      const nodes = listed(request, queries.registry.elasticNodes.values(), NODE_LISTING);
      return { nodes: nodes.map((node) => toNode(queries.registry, node, { isTold })) };
    });
    return reply.type("application/json").send(text);
  });

  app.get<Path>("/nodes/:id", { config: READ }, async (request) => {
    const isDetailed = queryFlag(request.query as Record<string, string>, "show_details") ?? false;
    const node = known(request.params.id);
    const shown = toNode(queries.registry, node, { isTold: knows(request, TAINTED) });
    return {
      node: isDetailed ? { ...shown, details: toDetails(queries, node, seesSecrets(request)) } : shown,
    };
  });

  app.post("/nodes", { config: WRITE }, async (request, reply) => {
    const given = formed(partOf(request.body, "node"), FORMS.newNode);
    const own = {
      name: nameIn(given) ?? "",
      role: textIn(given, "role") ?? "",
      metadata: mapIn(given, "metadata") ?? {},
    };
    const profile = specified(queries.registry.profiles, "profile", textIn(given, "profile_id") ?? "");
    const wanted = textIn(given, "cluster_id") ?? "";
    const owner = wanted === "" ? null : specified(queries.registry.elasticClusters, "cluster", wanted);
    const drawn: string = crypto.randomUUID();
    let id = drawn;
    const { action, wish } = await begin(deps, writeContext(request), { inputs: {} }, (wanted) => {
      const cluster = owner === null ? null : demanded(queries.registry.elasticClusters, "cluster", owner.id);
      if (cluster === null) {
        const order = { what: "create_node", id, ...own, by: byOf(request), profile: profile.id } as const;
        return orderWish(wanted, nodeSubject({ id, name: own.name, cluster }), order);
      }
      if (queries.registry.profiles.get(cluster.profile)?.type !== profile.type)
        throw refusal("BadRequest", "Node and cluster have different profile type, operation aborted.");
      if (!takesNodes(queries.registry, cluster)) demandFree(queries.registry, cluster, "NODE_CREATE");
      const desired = sizeWithOneMore(queries, cluster);
      const fault = faultIn(cluster, { desired, minSize: null, maxSize: null, strict: true });
      if (fault !== null) throw refusal("BadRequest", fault);
      id = newNodeOf(queries.registry, cluster, drawn);
      const { role, metadata } = own;
      const order = { what: "create_member", id, role, metadata, profile: profile.id } as const;
      const name = nodeName(cluster, cluster.nextIndex, id);
      return orderWish(wanted, nodeSubject({ id, name, cluster: cluster.id }), order);
    });
    const isTold = knows(request, TAINTED);
    const made = soon(deps, wish, (state) =>
      toNode(state, demanded(state.elasticNodes, "node", id), { isTold }),
    );
    const node = { ...made, ...UNTOUCHED };
    return accepted(request, reply, queries.agent, action).send({ node: { ...node, physical_id: null } });
  });

  app.patch<Path>("/nodes/:id", { config: WRITE }, async (request, reply) => {
    const { tainted: _tainted, ...older } = FORMS.nodeChange;
    const form = knows(request, TAINTED) ? FORMS.nodeChange : older;
    const given = formed(partOf(request.body, "node", true), form);
    const wished = {
      name: nameIn(given),
      role: textIn(given, "role"),
      metadata: mapIn(given, "metadata"),
      tainted: flagIn(given, "tainted"),
    };
    const node = known(request.params.id);
    const wanted = textIn(given, "profile_id");
    const profile =
      wanted === undefined ? undefined : specified(queries.registry.profiles, "profile", wanted);
    if (profile !== undefined && profile.type !== queries.registry.profiles.get(node.profile)?.type) {
      const why = "Cannot update a node to a different profile type, operation aborted.";
      throw refusal("BadRequest", why);
    }
    const { profile: another, ...changes } = changed(node, { ...wished, profile: profile?.id });
    const before = toNode(queries.registry, node, { isTold: knows(request, TAINTED) });
    const { action } = await begin(deps, writeContext(request), { inputs: given }, (wanted) => {
      const now = known(node.id);
      demandIdle(now, "NODE_UPDATE");
      const order = { what: "update_node", node: now.id, changes, profile: another ?? null } as const;
      return orderWish(wanted, nodeSubject(now), order);
    });
    return accepted(request, reply, queries.agent, action).send({ node: before });
  });

  app.delete<Path>("/nodes/:id", { config: WRITE }, async (request, reply) => {
    const isForced = forceIn(request);
    const { id } = known(request.params.id);
    const { action } = await begin(deps, writeContext(request), { inputs: {} }, (wanted) => {
      const node = known(id);
      const cluster = clusterOf(node);
      if (!isForced && node.work !== null) {
        const why = `The node '${request.params.id}' is in status ${node.status.toUpperCase()}.`;
        throw refusal("ActionInProgress", why, 1);
      }
      if (!isForced) demandUnused(queries.registry, "node", id);
      const order = { what: "delete_node", node: id, isForced } as const;
      const subject = nodeSubject(node);
      if (cluster === null) return orderWish(wanted, subject, order);
      if (isBusy(queries.registry, cluster)) {
        const wait = { order, subject, most: DELETIONS_MAX, what: "deletions" };
        return inLine(queries.registry, wanted, cluster, wait);
      }
      demandFree(queries.registry, cluster, "NODE_DELETE");
      return orderWish(wanted, subject, order);
    });
    return accepted(request, reply, queries.agent, action).type("application/json").send("null");
  });

  const act = async (
    request: Parameters<typeof accepted>[0],
    reply: Parameters<typeof accepted>[1],
    { name, inputs, order }: { name: string; inputs: Values; order: (node: ElasticNode) => ElasticOrder },
  ) => {
    const { id } = known((request.params as Path["Params"]).id);
    const { action } = await begin(deps, writeContext(request), { inputs }, (wanted) => {
      const node = known(id);
      demandIdle(node, name);
      return orderWish(wanted, nodeSubject(node), allowedForNode(request, node, order(node)));
    });
    return accepted(request, reply, queries.agent, action).send({ action });
  };

  app.post<Path>("/nodes/:id/actions", { config: WRITE }, async (request, reply) => {
    const [key, given] = onlyOne(request.body, "action", ".");
    if (key !== "check" && key !== "recover") throw malformed(`Unrecognized action '${key}' specified`);
    if (!isMap(given)) throw malformed("The params provided is not a map.");
    if (key === "check") {
      const order = (node: ElasticNode) => ({ what: "check_node", node: node.id }) as const;
      return act(request, reply, { name: "NODE_CHECK", inputs: given, order });
    }
    const fields = ["operation", "operation_params", "check", "delete_timeout", "force_recreate"];
    const order = (node: ElasticNode) =>
      ({ what: "recover_node", node: node.id, ...recoveryIn(given, fields) }) as const;
    return act(request, reply, { name: "NODE_RECOVER", inputs: given, order });
  });

  app.post<Path>("/nodes/:id/ops", { config: WRITE }, async (request, reply) => {
    demandVersion(request, 4);
    const only = onlyOne(request.body, "operation", ".");
    const order = (node: ElasticNode) => {
      const { operation } = operationOf(only, queries.registry.profiles.get(node.profile)?.type ?? "");
      return { what: "operate_node", node: node.id, operation } as const;
    };
    return act(request, reply, { name: "NODE_OPERATION", inputs: Object.fromEntries([only]), order });
  });

  const adoptedIn = (body: unknown) => {
    const given = formed(isMap(body) ? body : {}, FORMS.adoption);
    const type = textIn(given, "type") ?? "";
    if (profileType(type) === undefined) throw missing("profile_type", type);
    const identity = textIn(given, "identity") ?? "";
    const instance = instanceCalled(queries.registry, identity);
    if (instance === undefined) throw refusal("BadRequest", `The instance '${identity}' could not be found.`);
    return { given, type, instance, spec: specOf(instance, type, mapIn(given, "overrides") ?? {}) };
  };

  app.post("/nodes/adopt-preview", { config: WRITE }, async (request) => {
    demandVersion(request, 7);
    return { node_profile: { node_preview: adoptedIn(request.body).spec } };
  });

  app.post("/nodes/adopt", { config: WRITE }, async (request) => {
    demandVersion(request, 7);
    const { given, type, instance, spec } = adoptedIn(request.body);
    const own = {
      id: crypto.randomUUID(),
      name: nameIn(given) ?? instance.name,
      role: textIn(given, "role") ?? "",
      metadata: mapIn(given, "metadata") ?? {},
      by: byOf(request),
    };
    const profile = crypto.randomUUID();
    await begin(deps, writeContext(request), { inputs: given }, (wanted) => {
      const made: Command = {
        type: "profile.create",
        id: profile,
        name: `prof-${own.name}`.slice(0, 255),
        kind: type,
        spec,
        metadata: {},
        by: own.by,
      };
      const adopt: Command = {
        type: "elasticnode.adopt",
        ...own,
        profile,
        instance: instance.uuid,
        action: wanted.action,
      };
      const subject = nodeSubject({ ...own, cluster: null });
      return actionWish(wanted, "NODE_ADOPT", subject, [commands(made, adopt)]);
    });
    const node = found(queries.registry.elasticNodes, own.id);
    if (node === null) throw refusal("BadRequest", `The instance '${instance.name}' is a node already.`);
    return { node: toNode(queries.registry, node, { isTold: knows(request, TAINTED) }) };
  });
};

/** Derives a profile spec that would reproduce this instance. */
function specOf({ name, system, memory, vcpus, params, disks }: Instance, full: string, overrides: Values) {
  const [, type = "", version = ""] = /^(.*)-([^-]*)$/.exec(full) ?? [];
  if (type === "os.heat.stack") throw refusal("BadRequest", `The instance '${name}' is no stack.`);
  const { command } = params;
  const own =
    type === "os.nova.server"
      ? { name, flavor: `${vcpus}x${memory.max}`, image: system, metadata: params }
      : type === "container.dockerinc.docker"
        ? { name, image: system, ...(command === undefined ? {} : { command }) }
        : { system, memory: memory.max, vcpus, params, disks: disks.map(({ size }) => size) };
  const spec = { type, version, properties: { ...own, ...overrides } };
  return namedType(spec) === full ? spec : { ...spec, version };
}
