import type { FastifyRequest } from "fastify";
import { Type } from "typebox";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { each, object, Text } from "#agent/api/openapi/operation.ts";

import {
  type Action,
  ACTION_NAMES,
  ACTION_TOPICS,
  actionsOf,
  type Event,
  eventsOf,
  LEVELS,
  toAction,
  toEvent,
  typeOf,
  ActionView,
  EventView,
} from "./action-view.ts";
import { badRequest, senlinError } from "./errors.ts";
import { requireResource } from "./find-resource.ts";
import { requireVersion, readsTopics, WRITE, defineRoutes, OPERATE } from "./route-access.ts";
import { applyListQuery, oneOf, type Listing } from "./list-query.ts";
import { hasMicroversion } from "./microversions.ts";
import { unwrapBody, stringField } from "./body-validation.ts";
import { queryOf, returnsList, returnsOne, under } from "./operation-docs.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

/** The microversion that added `cluster_id` to actions. */
const CLUSTER_ID_SINCE = 14;
const CANCELLABLE = ["INIT", "WAITING", "READY", "RUNNING", "WAITING_LIFECYCLE_COMPLETION"];
const STATUSES = [...CANCELLABLE, "SUCCEEDED", "FAILED", "CANCELLED", "SUSPENDED"];

const ACTIONS: Listing<Action> = {
  id: ({ id }) => id,
  filters: {
    name: { of: ({ name, target }) => `${name.toLowerCase()}_${target.slice(0, 8)}` },
    cluster_id: { of: ({ cluster }) => cluster },
    target: { of: ({ target }) => target },
    action: { of: ({ name }) => name, read: oneOf(ACTION_NAMES) },
    status: { of: ({ status }) => status, read: oneOf(STATUSES) },
  },
  sorts: {
    created_at: ({ job }) => job.id,
    name: ({ name }) => name,
    target: ({ target }) => target,
    action: ({ name }) => name,
    status: ({ status }) => status,
  },
};

const EVENTS: Listing<Event> = {
  id: ({ id }) => id,
  filters: {
    oid: { of: ({ action }) => action.target },
    oname: { of: ({ action }) => action.of },
    otype: { of: ({ action }) => typeOf(action) },
    cluster_id: { of: ({ action }) => action.cluster },
    action: { of: ({ action }) => action.name, read: oneOf(ACTION_NAMES) },
    level: { of: ({ level }) => level, read: oneOf(LEVELS, { WARN: "WARNING" }) },
  },
  sorts: {
    timestamp: ({ at }) => at,
    level: ({ level }) => level,
    otype: ({ action }) => typeOf(action),
    oname: ({ action }) => action.of,
    action: ({ action }) => action.name,
    status: ({ status }) => status,
    oid: ({ action }) => action.target,
    cluster_id: ({ action }) => action.cluster,
  },
};

/** Gophercloud clients fail to parse an event list if `cluster` is an object. */
const GOPHERCLOUD = /\bgophercloud\//i;

/** Routes for Senlin actions, which are jobs, and their events. */
export const actionRoutes = defineRoutes("Actions", (route, { queries, jobs }, app) => {
  const requireAction = (identity: string): Action =>
    requireResource(actionsOf(queries.registry), "action", identity);
  const formatAction = (request: FastifyRequest, action: Action) =>
    toAction(queries.registry, action, { includesClusterId: hasMicroversion(request, CLUSTER_ID_SINCE) });

  route("GET /actions", readsTopics(...ACTION_TOPICS))
    .describe("listActions", "List actions", returnsList("actions", ActionView, queryOf(ACTIONS)))
    .handle(async (request) => {
      const actions = applyListQuery(request, actionsOf(queries.registry).values(), ACTIONS);
      return { actions: actions.map((action) => formatAction(request, action)) };
    });
  route("GET /actions/:id", readsTopics(...ACTION_TOPICS))
    .describe("getAction", "Get an action", returnsOne("action", ActionView))
    .handle(async (request) => ({ action: formatAction(request, requireAction(request.params.id)) }));

  app.post("/actions", { config: WRITE }, async () => {
    throw senlinError("Forbidden", "You are not authorized to complete this operation.");
  });

  route("PATCH /actions/:id", OPERATE)
    .describe("cancelAction", "Cancel an action (since 1.12)", {
      body: under("action", under("status", Type.Literal("CANCELLED"))),
      responses: { 202: { body: object(each("code title message", Text)) } },
    })
    .handle(async (request, reply) => {
      requireVersion(request, 12);
      const desired = stringField(unwrapBody(request.body, "action", true), "status");
      if (desired !== "CANCELLED")
        throw badRequest(`Unknown status ${desired ?? "None"} for action ${request.params.id}.`);
      const { id, job, status } = requireAction(request.params.id);
      if (!CANCELLABLE.includes(status)) {
        const allowed = CANCELLABLE.map((one) => `'${one}'`).join(", ");
        const why = `is in status (${status}) while expected status must be one of ([${allowed}]).`;
        throw senlinError("ActionImmutable", `Action (${id.slice(0, 8)}) ${why}`);
      }
      await jobs.cancel(job.id, writeContext(request));
      const message = "The request is accepted for processing.<br /><br />\n\n\n";
      return reply.code(202).send({ message, code: "202 Accepted", title: "Accepted" });
    });

  const formatEvent = ({ headers }: FastifyRequest, event: Event) =>
    toEvent(queries.registry, event, { omitsCluster: GOPHERCLOUD.test(headers["user-agent"] ?? "") });
  route("GET /events", readsTopics("jobs", SCALING_GROUPS_TOPIC))
    .describe("listEvents", "List events (the start and end of each action)")
    .with(returnsList("events", EventView, queryOf(EVENTS)))
    .handle(async (request) => ({
      events: applyListQuery(request, eventsOf(queries.registry).values(), EVENTS).map((event) =>
        formatEvent(request, event),
      ),
    }));
  route("GET /events/:id", readsTopics("jobs", SCALING_GROUPS_TOPIC))
    .describe("getEvent", "Get an event", returnsOne("event", EventView))
    .handle(async (request) => {
      const events = new Map([...eventsOf(queries.registry)].map(([id, one]) => [id, { ...one, name: "" }]));
      return { event: formatEvent(request, requireResource(events, "event", request.params.id)) };
    });
});
