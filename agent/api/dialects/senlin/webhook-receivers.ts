import type { FastifyRequest } from "fastify";

import { described, each, NO_CONTENT, orNull, partial, Text } from "#agent/api/openapi/operation.ts";
import { baseUrl } from "#agent/api/openstack/base-url.ts";
import type { Principal } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { clusterSubject, orderJobSpec } from "#shared/scaling-groups/action-job-specs.ts";
import { type Receiver, ReceiverKind } from "#shared/registry/records/webhook-receiver.ts";
import { loginOf } from "#shared/registry/permissions.ts";

import { CLUSTER_ACTION_NAMES } from "./action-view.ts";
import { replyAccepted, submitAction, requireClusterUnlocked } from "./submit-action.ts";
import { isActionName, parseWebhookAction } from "./cluster-action-parsers.ts";
import type { SenlinDeps } from "./route-dependencies.ts";
import { badRequest, malformed, senlinError } from "./errors.ts";
import { resourceNotFound, requireResource, findResource } from "./find-resource.ts";
import { BODY_SCHEMAS } from "./body-schemas.ts";
import { readsTopics, TRIGGER, WRITE, defineRoutes } from "./route-access.ts";
import { applyListQuery, oneOf, type Listing } from "./list-query.ts";
import { notify } from "./receiver-messages.ts";
import { userNameOf, requireChanges } from "./profiles-and-policies.ts";
import {
  enumField,
  validateFields,
  isMap,
  mapField,
  nameField,
  unwrapBody,
  stringField,
  type Values,
} from "./body-validation.ts";
import { toReceiver, ReceiverView } from "./response-views.ts";
import {
  exchanges,
  NumberOrString,
  queryOf,
  returnsList,
  returnsOne,
  schemaOf,
  startsAction,
} from "./operation-docs.ts";

interface Path {
  Params: { readonly id: string };
}

const RECEIVER_LISTING: Listing<Receiver> = {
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
export const receiverRoutes = defineRoutes("Receivers", (route, deps) => {
  const { queries, commands } = deps;
  const { agent } = queries;
  const requireReceiver = (identity: string): Receiver => {
    const byId = new Map(queries.registry.receivers.values().map((one) => [one.id, one]));
    return requireResource(byId, "receiver", identity);
  };
  const format = (request: FastifyRequest, receiver: Receiver) =>
    toReceiver(queries.registry, receiver, baseUrl(request, agent));

  // Receiver ids are secrets, so reading them needs write access.
  const READ_SECRET = { ...readsTopics("receivers"), gate: WRITE.gate };
  route("GET /receivers", READ_SECRET)
    .describe("listReceivers", "List receivers")
    .with(returnsList("receivers", ReceiverView, { ...queryOf(RECEIVER_LISTING), cluster_id: Text }))
    .handle(async (request) => {
      const { cluster_id: identity } = request.query as Record<string, string | undefined>;
      if (identity !== undefined) {
        const cluster = findResource(queries.registry.scalingGroups, identity);
        Object.assign(request.query as object, { cluster_id: cluster?.id ?? identity });
      }
      const receivers = applyListQuery(request, queries.registry.receivers.values(), RECEIVER_LISTING);
      return { receivers: receivers.map((one) => format(request, one)) };
    });
  route("GET /receivers/:id", READ_SECRET)
    .describe("getReceiver", "Get a receiver", returnsOne("receiver", ReceiverView))
    .handle(async (request) => ({ receiver: format(request, requireReceiver(request.params.id)) }));

  route("POST /receivers", WRITE)
    .describe("createReceiver", "Create a receiver")
    .with(exchanges("receiver", BODY_SCHEMAS.newReceiver, 201, ReceiverView))
    .handle(async (request, reply) => {
      const given = validateFields(unwrapBody(request.body, "receiver"), BODY_SCHEMAS.newReceiver);
      const name = nameField(given) ?? "";
      const kind = enumField(given, "type", ReceiverKind.enum) ?? "webhook";
      const identity = stringField(given, "cluster_id");
      if (identity === undefined && kind === "webhook")
        throw badRequest("Cluster identity is required for creating webhook receiver.");
      const action = actionOf(given);
      if (action === undefined && kind === "webhook")
        throw badRequest("Action name is required for creating webhook receiver.");
      const cluster = identity === undefined ? null : findResource(queries.registry.scalingGroups, identity);
      if (cluster === null && identity !== undefined)
        throw badRequest(`The referenced cluster '${identity}' could not be found.`);
      const id = crypto.randomUUID();
      const uid = request.principal?.login?.uid ?? null;
      const own = {
        key: crypto.randomUUID(),
        id,
        name,
        kind,
        cluster: cluster?.id ?? null,
        action: action ?? null,
        params: mapField(given, "params") ?? {},
        by: userNameOf(request),
        uid,
      };
      await commands.submit({ type: "receiver.create", ...own }, writeContext(request));
      return reply.code(201).send({ receiver: format(request, requireReceiver(id)) });
    });

  route("PATCH /receivers/:id", WRITE)
    .describe("changeReceiver", "Change a receiver")
    .with(exchanges("receiver", BODY_SCHEMAS.receiverChange, 200, ReceiverView))
    .handle(async (request) => {
      const given = validateFields(unwrapBody(request.body, "receiver", true), BODY_SCHEMAS.receiverChange);
      const requested = {
        name: nameField(given),
        action: actionOf(given),
        params: mapField(given, "params"),
      };
      const receiver = requireReceiver(request.params.id);
      const changes = requireChanges(receiver, requested);
      await commands.submit(
        { type: "receiver.update", key: receiver.key, ...changes },
        writeContext(request),
      );
      return { receiver: format(request, requireReceiver(receiver.id)) };
    });

  route("DELETE /receivers/:id", WRITE)
    .describe("deleteReceiver", "Delete a receiver", NO_CONTENT)
    .handle(async (request, reply) => {
      const { key } = requireReceiver(request.params.id);
      await commands.submit({ type: "receiver.delete", key }, writeContext(request));
      return reply.code(204).send();
    });

  route("POST /receivers/:id/notify", WRITE)
    .describe("notifyReceiver", "Queue an action to run when the cluster is idle")
    .with({ ...NO_CONTENT, body: orNull(schemaOf(BODY_SCHEMAS.message)) })
    .handle(async (request, reply) => {
      await notify(deps, request, requireReceiver(request.params.id));
      return reply.code(204).send();
    });
});

function actionOf(given: Values): string | undefined {
  const action = stringField(given, "action");
  if (action === undefined || isActionName(action)) return action;
  if (/^CLUSTER_(?:CREATE|DELETE|UPDATE|OPERATION)$/.test(action))
    throw badRequest(`Action name cannot be any of ['${action}'].`);
  throw malformed(`Value '${action}' is not acceptable for field 'action'.`);
}

/** Webhook trigger routes. The receiver id is the only credential. */
export const webhookRoutes = defineRoutes("Receivers", (route, deps, app) => {
  const { queries } = deps;

  const webhookOf = (request: FastifyRequest<Path>) => {
    const { V: version } = request.query as Record<string, string | undefined>;
    if (version === undefined) throw malformed("V query parameter is required in webhook trigger URL");
    const id = request.params.id.toLowerCase();
    const receiver = queries.registry.receivers.values().find((one) => one.id === id);
    const { kind, cluster: target = null, action: name = null } = receiver ?? {};
    if (receiver === undefined || kind !== "webhook" || target === null || name === null)
      throw resourceNotFound("receiver", request.params.id);
    return { version, receiver, target, name };
  };
  // A webhook caller without a valid receiver id is refused before the body is read.
  app.addHook<Path>("onRequest", async (request) => void webhookOf(request));

  route("POST /webhooks/:id/trigger", TRIGGER)
    .describe("triggerWebhook", "Call a webhook", {
      ...startsAction(orNull(partial(each("count number", NumberOrString)))),
      pathParams: { id: "The full ID of the receiver, which acts as its secret." },
      query: {
        V: described(
          Text,
          "Webhook version. `2` reads parameters from the top level of the body; `1` reads them from the body's `params`.",
        ),
      },
      needs: ["V"],
    })
    .about("The body can specify the number of nodes. A number in the receiver's `params` takes precedence.")
    .handle(async (request, reply) => {
      const { version, receiver, target, name } = webhookOf(request);
      request.principal = ownerOf(queries, receiver);
      const body = isMap(request.body) ? request.body : {};
      const { params } = body;
      const given = version === "1" ? (isMap(params) ? params : {}) : body;
      const parsed = parseWebhookAction(name, { own: receiver.params, given }, deps);
      const about = { inputs: parsed.inputs, cause: "Receiver" } as const;
      const { action } = await submitAction(deps, request, about, (desired) => {
        const cluster = requireResource(queries.registry.scalingGroups, "cluster", target);
        requireClusterUnlocked(queries.registry, cluster, parsed.name);
        return orderJobSpec(desired, clusterSubject(cluster), parsed.order(cluster));
      });
      return replyAccepted(request, reply, queries.agent, action).send({ action });
    });
});

/** Returns the user a receiver acts as. Throws if its creator is no longer an administrator. */
function ownerOf(queries: SenlinDeps["queries"], { by, uid }: Receiver): Principal {
  if (uid === null) return { name: by, role: "admin" };
  const user = queries.registry.users.get(by);
  if (user?.uid === uid && user.role === "admin") return { name: by, role: "admin", login: loginOf(user) };
  throw senlinError(
    "Forbidden",
    "The user who created this receiver is no longer allowed to change the cluster.",
  );
}
