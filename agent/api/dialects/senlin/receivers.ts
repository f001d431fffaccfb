import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import { baseUrl } from "#agent/api/openstack/links.ts";
import type { Principal } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/wire.ts";
import { clusterSubject, orderWish } from "#shared/elastic/orders.ts";
import { type Receiver, ReceiverKind } from "#shared/registry/records/receiver.ts";
import { loginOf } from "#shared/registry/rights.ts";

import { CLUSTER_ACTION_NAMES } from "./action-view.ts";
import { accepted, begin, demandFree } from "./begin.ts";
import { isActionName, triggered } from "./cluster-actions.ts";
import type { SenlinDeps } from "./deps.ts";
import { malformed, refusal } from "./errors.ts";
import { demanded, found } from "./find.ts";
import { FORMS } from "./forms.ts";
import { shows, TRIGGER, WRITE } from "./gates.ts";
import { listed, oneOf, type Listing } from "./lists.ts";
import { notify } from "./messages.ts";
import { byOf, changed } from "./profiles.ts";
import { choiceIn, formed, isMap, mapIn, nameIn, partOf, textIn, type Values } from "./values.ts";
import { toReceiver } from "./views.ts";

interface Path {
  Params: { readonly id: string };
}

export const RECEIVER_LISTING: Listing<Receiver> = {
  id: ({ id }) => id,
  filters: {
    name: { of: ({ name }) => name },
    type: { of: ({ kind }) => kind, read: oneOf(ReceiverKind.enum) },
    cluster_id: { of: ({ cluster }) => cluster },
    action: { of: ({ action }) => action, read: oneOf(CLUSTER_ACTION_NAMES) },
    user: { of: ({ by }) => by },
  },
  sorts: {
    name: ({ name }) => name,
    created_at: ({ createdAt }) => createdAt,
    type: ({ kind }) => kind,
    action: ({ action }) => action,
    cluster_id: ({ cluster }) => cluster,
    user: ({ by }) => by,
  },
};

/** Routes for receivers: URLs that trigger a cluster action, for example from a monitoring system. */
export const receiverRoutes: FastifyPluginAsync<SenlinDeps> = async (app, deps) => {
  const { queries, commands } = deps;
  const { agent } = queries;
  const known = (identity: string): Receiver => {
    const byId = new Map(queries.registry.receivers.values().map((one) => [one.id, one]));
    return demanded(byId, "receiver", identity);
  };
  const shown = (request: FastifyRequest, receiver: Receiver) =>
    toReceiver(queries.registry, receiver, baseUrl(request, agent));

  // Receiver ids are secrets, so reading them needs write access.
  const SHOWS = { ...shows("receivers"), gate: WRITE.gate };
  app.get("/receivers", { config: SHOWS }, async (request) => {
    const { cluster_id: identity } = request.query as Record<string, string | undefined>;
    if (identity !== undefined) {
      const cluster = found(queries.registry.elasticClusters, identity);
      Object.assign(request.query as object, { cluster_id: cluster?.id ?? identity });
    }
    return {
      receivers: listed(request, queries.registry.receivers.values(), RECEIVER_LISTING).map((one) =>
        shown(request, one),
      ),
    };
  });
  app.get<Path>("/receivers/:id", { config: SHOWS }, async (request) => ({
    receiver: shown(request, known(request.params.id)),
  }));

  app.post("/receivers", { config: WRITE }, async (request, reply) => {
    const given = formed(partOf(request.body, "receiver"), FORMS.newReceiver);
    const name = nameIn(given) ?? "";
    const kind = choiceIn(given, "type", ReceiverKind.enum) ?? "webhook";
    const identity = textIn(given, "cluster_id");
    if (identity === undefined && kind === "webhook")
      throw refusal("BadRequest", "Cluster identity is required for creating webhook receiver.");
    const action = actionOf(given);
    if (action === undefined && kind === "webhook")
      throw refusal("BadRequest", "Action name is required for creating webhook receiver.");
    const cluster = identity === undefined ? null : found(queries.registry.elasticClusters, identity);
    if (cluster === null && identity !== undefined)
      throw refusal("BadRequest", `The referenced cluster '${identity}' could not be found.`);
    const id = crypto.randomUUID();
    const uid = request.principal?.login?.uid ?? null;
    const own = {
      key: crypto.randomUUID(),
      id,
      name,
      kind,
      cluster: cluster?.id ?? null,
      action: action ?? null,
      params: mapIn(given, "params") ?? {},
      by: byOf(request),
      uid,
    };
    await commands.submit({ type: "receiver.create", ...own }, writeContext(request));
    return reply.code(201).send({ receiver: shown(request, known(id)) });
  });

  app.patch<Path>("/receivers/:id", { config: WRITE }, async (request) => {
    const given = formed(partOf(request.body, "receiver", true), FORMS.receiverChange);
    const wished = { name: nameIn(given), action: actionOf(given), params: mapIn(given, "params") };
    const receiver = known(request.params.id);
    const changes = changed(receiver, wished);
    await commands.submit({ type: "receiver.update", key: receiver.key, ...changes }, writeContext(request));
    return { receiver: shown(request, known(receiver.id)) };
  });

  app.delete<Path>("/receivers/:id", { config: WRITE }, async (request, reply) => {
    const { key } = known(request.params.id);
    await commands.submit({ type: "receiver.delete", key }, writeContext(request));
    return reply.code(204).send();
  });

  app.post<Path>("/receivers/:id/notify", { config: WRITE }, async (request, reply) => {
    await notify(deps, request, known(request.params.id));
    return reply.code(204).send();
  });
};

function actionOf(given: Values): string | undefined {
  const action = textIn(given, "action");
  if (action === undefined || isActionName(action)) return action;
  if (/^CLUSTER_(?:CREATE|DELETE|UPDATE|OPERATION)$/.test(action))
    throw refusal("BadRequest", `Action name cannot be any of ['${action}'].`);
  throw malformed(`Value '${action}' is not acceptable for field 'action'.`);
}

/** Webhook trigger routes. The receiver id is the only credential. */
export const webhookRoutes: FastifyPluginAsync<SenlinDeps> = async (app, deps) => {
  const { queries } = deps;

  const webhookOf = (request: FastifyRequest<Path>) => {
    const { V: version } = request.query as Record<string, string | undefined>;
    if (version === undefined) throw malformed("V query parameter is required in webhook trigger URL");
    const id = request.params.id.toLowerCase();
    const receiver = queries.registry.receivers.values().find((one) => one.id === id);
    const { kind, cluster: target = null, action: name = null } = receiver ?? {};
    if (receiver === undefined || kind !== "webhook" || target === null || name === null)
      throw refusal("ResourceNotFound", `The receiver '${request.params.id}' could not be found.`);
    return { version, receiver, target, name };
  };
  // A caller without a valid id is refused before the body is read.
  const onRequest = async (request: FastifyRequest<Path>): Promise<void> => void webhookOf(request);

  app.post<Path>("/webhooks/:id/trigger", { config: TRIGGER, onRequest }, async (request, reply) => {
    const { version, receiver, target, name } = webhookOf(request);
    request.principal = ownerOf(queries, receiver);
    const body = isMap(request.body) ? request.body : {};
    const { params } = body;
    const given = version === "1" ? (isMap(params) ? params : {}) : body;
    const asked = triggered(name, { own: receiver.params, given }, deps);
    const about = { inputs: asked.inputs, cause: "Receiver" } as const;
    const { action } = await begin(deps, writeContext(request), about, (wanted) => {
      const cluster = demanded(queries.registry.elasticClusters, "cluster", target);
      demandFree(queries.registry, cluster, asked.name);
      return orderWish(wanted, clusterSubject(cluster), asked.order(cluster));
    });
    return accepted(request, reply, queries.agent, action).send({ action });
  });
};

/** Returns the user a receiver acts as. Throws if its creator is no longer an administrator. */
function ownerOf(queries: SenlinDeps["queries"], { by, uid }: Receiver): Principal {
  if (uid === null) return { name: by, role: "admin" };
  const user = queries.registry.users.get(by);
  if (user?.uid === uid && user.role === "admin") return { name: by, role: "admin", login: loginOf(user) };
  throw refusal("Forbidden", "Whoever made this receiver may not change the cluster any more.");
}
