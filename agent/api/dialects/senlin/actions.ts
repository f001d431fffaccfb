import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/wire.ts";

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
} from "./action-view.ts";
import type { SenlinDeps } from "./deps.ts";
import { refusal } from "./errors.ts";
import { found, missing } from "./find.ts";
import { demandVersion, shows, WRITE } from "./gates.ts";
import { listed, oneOf, type Listing } from "./lists.ts";
import { knows } from "./service.ts";
import { partOf, textIn } from "./values.ts";

interface Path {
  Params: { readonly id: string };
}

/** The microversion that added `cluster_id` to actions. */
const TELLS_CLUSTER = 14;
/** Statuses in which an action can be canceled. */
const CANCELLABLE = ["INIT", "WAITING", "READY", "RUNNING", "WAITING_LIFECYCLE_COMPLETION"];
const STATUSES = [...CANCELLABLE, "SUCCEEDED", "FAILED", "CANCELLED", "SUSPENDED"];

export const ACTIONS: Listing<Action> = {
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

export const EVENTS: Listing<Event> = {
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
export const actionRoutes: FastifyPluginAsync<SenlinDeps> = async (app, { queries, jobs }) => {
  const known = (identity: string): Action => {
    const actions = actionsOf(queries.registry);
    const action = found(actions, identity);
    if (action === null) throw missing("action", identity);
    return action;
  };

  app.get("/actions", { config: shows(...ACTION_TOPICS) }, async (request) => {
    const isTold = knows(request, TELLS_CLUSTER);
    const actions = listed(request, actionsOf(queries.registry).values(), ACTIONS);
    return { actions: actions.map((action) => toAction(queries.registry, action, { isTold })) };
  });
  app.get<Path>("/actions/:id", { config: shows(...ACTION_TOPICS) }, async (request) => ({
    action: toAction(queries.registry, known(request.params.id), { isTold: knows(request, TELLS_CLUSTER) }),
  }));

  app.post("/actions", { config: WRITE }, async () => {
    throw refusal("Forbidden", "You are not authorized to complete this operation.");
  });

  app.patch<Path>("/actions/:id", { config: WRITE }, async (request, reply) => {
    demandVersion(request, 12);
    const wanted = textIn(partOf(request.body, "action", true), "status");
    if (wanted !== "CANCELLED")
      throw refusal("BadRequest", `Unknown status ${wanted ?? "None"} for action ${request.params.id}.`);
    const { id, job, status } = known(request.params.id);
    if (!CANCELLABLE.includes(status)) {
      const allowed = CANCELLABLE.map((one) => `'${one}'`).join(", ");
      const why = `is in status (${status}) while expected status must be one of ([${allowed}]).`;
      throw refusal("ActionImmutable", `Action (${id.slice(0, 8)}) ${why}`);
    }
    await jobs.cancel(job.id, writeContext(request));
    const message = "The request is accepted for processing.<br /><br />\n\n\n";
    return reply.code(202).send({ message, code: "202 Accepted", title: "Accepted" });
  });

  const shown = ({ headers }: FastifyRequest, event: Event) =>
    toEvent(queries.registry, event, { isPlain: GOPHERCLOUD.test(headers["user-agent"] ?? "") });
  app.get("/events", { config: shows("jobs", "elasticClusters") }, async (request) => ({
    events: listed(request, eventsOf(queries.registry).values(), EVENTS).map((event) =>
      shown(request, event),
    ),
  }));
  app.get<Path>("/events/:id", { config: shows("jobs", "elasticClusters") }, async (request) => {
    const { params } = request;
    const events = eventsOf(queries.registry);
    const event = found(new Map([...events].map(([id, one]) => [id, { ...one, name: "" }])), params.id);
    if (event === null) throw missing("event", params.id);
    return { event: shown(request, event) };
  });
};
