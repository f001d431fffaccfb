import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type, type Static } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/wire.ts";
import { databaseSteps, databaseWish } from "#shared/databases/founding-orders.ts";
import type { SetWish } from "#shared/databases/founding.ts";
import { backUpWish, lockOf } from "#shared/databases/orders.ts";
import { placesOf } from "#shared/databases/seats.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import { demandKnown } from "#shared/registry/requirements.ts";
import { watchedSets } from "#shared/sentinel/watched-sets.ts";

import { bdbOf, bdbsIn, toBdb, type Bdb } from "./bdb-list.ts";
import { keepingOf } from "./bdb-options.ts";
import { BdbView, type BdbFacts } from "./bdb-view.ts";
import { BdbBody, LOGIN, setWishOf } from "./bdb-wish.ts";
import type { RedisDeps } from "./deps.ts";
import { Coded, NotAcceptable } from "./errors.ts";
import { READ, READ_BDBS, WRITE } from "./gates.ts";
import { knowsLeader } from "./liveness.ts";
import { onceSettled } from "./settled.ts";

export const BdbPath = Type.Object({ uid: Type.String({ maxLength: 16 }) });
const Fields = Type.Object({ fields: Type.Optional(Type.String({ maxLength: 4096 })) });
export const Mode = Type.Object({ dry_run: Type.Optional(Type.Enum(["", "true", "1", "false", "0"])) });
/** Partial because the `fields` parameter can select a subset. */
const Shown = Type.Partial(BdbView);

/** Database routes. A database is a Redis replica set that the cluster places on hosts. */
export const bdbRoutes: FastifyPluginAsyncTypebox<RedisDeps> = async (app, deps) => {
  const { commands, queries, jobs } = deps;
  const all = { querystring: Fields, response: { 200: Type.Array(Shown) } };
  app.get("/v1/bdbs", { schema: all, config: READ_BDBS }, async ({ query }) =>
    bdbsIn(queries).map((bdb) => only(toBdb(queries, bdb), query.fields)),
  );

  const one = { params: BdbPath, querystring: Fields, response: { 200: Shown } };
  app.get("/v1/bdbs/:uid", { schema: one, config: READ_BDBS }, async ({ params, query }) =>
    only(toBdb(queries, bdbOf(queries, params.uid)), query.fields),
  );

  const create = { body: BdbBody, querystring: Mode, response: { 200: Shown } };
  app.post("/v1/bdbs", { schema: create, config: WRITE }, async (request) => {
    const { body } = request;
    const context = writeContext(request);
    const set = await onceSettled(deps, () => judged(queries, body), context.signal);
    if (isRehearsal(request.query)) return toBdb(queries, planned(set, body));
    const [first = ""] = set.copies;
    const login = `${LOGIN}:${body.authentication_redis_pass ?? ""}`;
    const user = await queries.logins.seal(login, first, context.signal);
    const uid = await reserved(body.uid);
    const facts = factsOf({ ...set, uid }, body);
    const wish = databaseWish({ what: "create_database", set: { ...set, uid, user } }, set.name);
    const ops = wish.ops.map((op) => ({ ...op, params: { ...op.params, database: facts } }));
    const job = await jobs.submit({ ...wish, ops }, context);
    return { ...toBdb(queries, planned({ ...set, uid }, body)), action_uid: String(job) };

    async function reserved(wanted: number | undefined): Promise<number> {
      const command = {
        type: "replicaset.reserve_uid",
        ...(wanted === undefined ? {} : { uid: wanted }),
      } as const;
      // No idempotency key: a repeated request asks for another database.
      const { key: _key, ...rest } = context;
      try {
        return (await commands.submit(command, rest)).result.value.uid;
      } catch (error) {
        if (!(error instanceof AppError) || error.kind !== "bad_request") throw error;
        throw new Coded("uid_exists", "bad_request", error.facts as { field: string; rule: string });
      }
    }
  });

  const rehearse = { body: BdbBody, response: { 200: Shown } };
  app.post("/v1/bdbs/dry-run", { schema: rehearse, config: WRITE }, async ({ body }) =>
    toBdb(queries, planned(judged(queries, body), body)),
  );

  const drop = { params: BdbPath, response: { 200: Type.Object({}) } };
  app.delete("/v1/bdbs/:uid", { schema: drop, config: WRITE }, async (request) => {
    const bdb = bdbOf(queries, request.params.uid);
    demandIdle(bdb);
    const { replicaset, set, facts } = bdb;
    const { name } = facts;
    // A failed creation left no replica set, so a no-op job just removes it from the list.
    const forgotten = {
      ops: [
        {
          name: "DELETE_DATABASE",
          params: { name, replicaset },
          steps: [{ do: "answer", result: {} } as const],
        },
      ],
      locks: [lockOf(replicaset)],
    };
    const order = { what: "delete_database", replicaset } as const;
    const wish = set === null ? forgotten : databaseWish(order, name, { before: lastBackup(queries, set) });
    const ops = wish.ops.map((op) => ({ ...op, params: { ...op.params, database: facts } }));
    await jobs.submit({ ...wish, ops }, writeContext(request));
    return {};
  });

  const check = { schema: { params: BdbPath, response: { 200: Type.Object({}) } }, config: READ };
  app.get("/v1/bdbs/:uid/availability", check, async ({ params }) => {
    demandWrites(queries, bdbOf(queries, params.uid), "bdb_unavailable");
    return {};
  });
  app.get("/v1/local/bdbs/:uid/endpoint/availability", check, async ({ params }) => {
    const bdb = bdbOf(queries, params.uid);
    demandWrites(queries, bdb, "bdb_endpoint_unavailable");
    const { port } = bdb.facts;
    const closed = queries.membership.view(queries.agent.peer).report?.closedPorts ?? [];
    const reason = closed.find((one) => one.port === port)?.reason;
    if (reason === undefined) return {};
    const what = `the port ${port}`;
    throw new Coded(
      "bdb_endpoint_unavailable",
      "overloaded",
      { what },
      `${what} is not open here: ${reason}`,
    );
  });
};

export function isRehearsal({ dry_run = "false" }: Static<typeof Mode>): boolean {
  return dry_run !== "false" && dry_run !== "0";
}

/** Throws `no_quorum`, or `code` if the database does not accept writes. */
function demandWrites(
  queries: Queries,
  { replicaset, facts }: Bdb,
  code: "bdb_unavailable" | "bdb_endpoint_unavailable",
): void {
  const { registry, membership } = queries;
  if (!knowsLeader(queries)) throw new Coded("no_quorum", "quorum_lost", { leader: null, missing: [] });
  const sets = watchedSets(registry, (peer) => membership.isAlive(peer));
  const seen = sets.find(({ uuid }) => uuid === replicaset);
  if (seen?.takesWrites === true && seen.master.isUp) return;
  const what = `the database ${facts.name}`;
  throw new Coded(code, "overloaded", { what }, `${what} takes no writes at the moment`);
}

/** Returns the replica set spec if it can be created now. Throws `NotAcceptable` or the planner's error. */
function judged(queries: Queries, body: BdbBody): SetWish {
  const { registry, membership } = queries;
  demandKnown(registry, { type: "config.apply_set", uuid: "" });
  const set = setWishOf(registry, body);
  const scene = { registry, membership };
  const whyNot = (wish: SetWish): AppError | null => {
    const [first] = databaseSteps(scene, { what: "create_database", set: wish }).steps;
    return first?.do === "fail" ? AppError.of(first.error) : null;
  };
  const error = whyNot(set);
  if (error === null) return set;
  if (error.kind !== "change_refused") throw error;
  const { reason: rule } = error.facts as { readonly reason: string };
  const isSpread =
    set.copies.length > 1 && whyNot({ ...set, apart: false, copies: set.copies.slice(0, 1) }) === null;
  if (!isSpread) throw new NotAcceptable("insufficient_resources", { field: "memory_size", rule });
  if (set.apart === true && whyNot({ ...set, apart: false }) === null)
    throw new NotAcceptable("rack_awareness_violation", { field: "rack_aware", rule });
  throw new NotAcceptable("invalid_replication", { field: "replication", rule });
}

function planned(set: SetWish, body: BdbBody): Bdb {
  const facts = factsOf(set, body);
  return { replicaset: set.replicaset, set: null, action: null, facts, status: "pending" };
}

function factsOf({ uid = 0, name, port, copies, apart = false, cfg = {} }: SetWish, body: BdbBody): BdbFacts {
  return {
    uid,
    name,
    memory_size: body.memory_size ?? 0,
    port: port ?? 0,
    replication: copies.length > 1,
    rack_aware: apart,
    ...keepingOf(cfg),
  };
}

/** Throws `busy` if an action is running on the database. */
export function demandIdle({ action, facts }: Bdb): void {
  if (action === null) return;
  const what = `change the database ${facts.name}`;
  throw new Coded("busy", "change_refused", {
    what,
    reason: `action ${action.job.id} is at work on it; try again`,
  });
}

/** Callers of this API expect the deletion to succeed. If the backup fails, the planner keeps the files instead. */
function lastBackup({ registry }: Queries, { master, nodes }: NonNullable<Bdb["set"]>): readonly StepWish[] {
  const places = placesOf(registry);
  const node = [master, ...nodes.map(({ uuid }) => uuid)].find((uuid) => places.has(uuid)) ?? master;
  const peer = places.get(node)?.peer;
  if (peer === undefined) return [];
  const steps = backUpWish(peer, node).ops.flatMap((op) => op.steps);
  return steps.map((step) => (step.do === "hosts" ? { ...step, lenient: true } : step));
}

/** Keeps only the fields in a comma-separated list. */
function only(view: BdbView, fields = ""): Static<typeof Shown> {
  if (fields.trim() === "") return view;
  const wanted = fields.split(",").map((field) => field.trim());
  return Object.fromEntries(Object.entries(view).filter(([name]) => wanted.includes(name)));
}
