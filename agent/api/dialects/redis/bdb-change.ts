import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/wire.ts";
import type { SetChange } from "#shared/databases/changing.ts";
import { HOST } from "#shared/databases/founding.ts";
import {
  databaseSteps,
  databaseWish,
  planned,
  type DatabaseOrder,
} from "#shared/databases/founding-orders.ts";
import { memoryInUse } from "#shared/databases/losses.ts";
import { placesOf } from "#shared/databases/seats.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { ROLLBACK_SINCE } from "#shared/registry/records/job.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";

import { bdbOf, toBdb, type Bdb } from "./bdb-list.ts";
import { cfgOf, keepingOf } from "./bdb-options.ts";
import { BdbView, type BdbFacts } from "./bdb-view.ts";
import {
  BdbBody,
  copiesOf,
  demandName,
  demandPort,
  demandRacks,
  LOGIN,
  memoryOfEach,
  refuseMissing,
} from "./bdb-wish.ts";
import { BdbPath, demandIdle, isRehearsal, Mode } from "./bdbs.ts";
import type { RedisDeps } from "./deps.ts";
import { NotAcceptable } from "./errors.ts";
import { WRITE } from "./gates.ts";

/** Database update route. Omitted fields stay unchanged, and a GET response can be sent back as is. */
export const bdbChangeRoutes: FastifyPluginAsyncTypebox<RedisDeps> = async (
  app,
  { commands, queries, jobs },
) => {
  const schema = {
    params: BdbPath,
    body: BdbBody,
    querystring: Mode,
    response: { 200: Type.Partial(BdbView) },
  };
  app.put("/v1/bdbs/:uid", { schema, config: WRITE }, async (request) => {
    const { params, body, query } = request;
    const bdb = bdbOf(queries, params.uid);
    const { orders, facts } = changeOf(queries, bdb, body);
    for (const one of orders) if (one.what === "change_database") await demandRoom(queries, bdb, one, facts);
    const login = newLogin(queries, bdb, body);
    const { replicaset, set } = bdb;
    // A new login is applied by a `change_database` order, even if nothing else changes.
    const isAlone = login !== null && orders[0]?.what !== "change_database";
    const [order, ...after] = isAlone
      ? [{ what: "change_database", replicaset } as const, ...orders]
      : orders;
    if (isRehearsal(query) || order === undefined) return { ...toBdb(queries, bdb), ...facts };
    demandIdle(bdb);
    const context = writeContext(request);
    const { key: _key, ...once } = context;
    const isAtomic = queries.registry.level >= ROLLBACK_SINCE;
    const sealed = login !== null &&
      isAtomic && { user: await queries.logins.seal(login, replicaset, context.signal) };
    // Older agents apply only a staged login. A dry run ends at its first write, which has to be the job.
    if (login !== null && !isAtomic && context.review !== "dry_run")
      for (const { uuid } of set?.nodes ?? [])
        await commands.submit({ type: "node.update", uuid, user: login }, once);
    const job = await jobs.submit(
      databaseWish({ ...order, ...sealed }, bdb.facts.name, { after: after.map(planned) }),
      context,
    );
    const status = "active-change-pending" as const;
    return { ...toBdb(queries, bdb), ...facts, status, action_uid: String(job) };
  });
};

interface Change {
  /** Run in sequence. Empty if nothing needs to change. */
  readonly orders: readonly DatabaseOrder[];
  /** The database settings after the change. */
  readonly facts: BdbFacts;
}

/** Throws `NotAcceptable`, or the planner's error if the change is not possible now. */
function changeOf(queries: Queries, bdb: Bdb, body: BdbBody): Change {
  refuseMissing(body);
  const { registry, membership } = queries;
  const { replicaset, set, facts } = bdb;
  if (body.uid !== undefined && body.uid !== facts.uid)
    throw new NotAcceptable("setting_not_supported", { field: "uid", rule: `must stay ${facts.uid}` });
  if (set === null) {
    const rule = `the database ${facts.name} is not active`;
    throw new NotAcceptable("bdb_not_active", { field: "uid", rule });
  }
  const { name = facts.name, port = facts.port, memory_size = facts.memory_size } = body;
  if (name !== facts.name) demandName(registry, name, replicaset);
  demandPort(registry, port, facts.port);
  const before = set.nodes.length;
  const copies = (body.replication ?? facts.replication) === facts.replication ? before : copiesOf(body);
  const cfg = registry.nodes.get(set.nodes[0]?.uuid ?? "")?.cfg ?? {};
  const asked = cfgOf(body, cfg);
  const options = Object.fromEntries(
    Object.entries(asked).filter(([option, value]) => cfg[option] !== value),
  );
  const isSame = memory_size === facts.memory_size && copies === before;
  const memory = isSame ? undefined : memoryOfEach(memory_size, copies);
  const isLimited = memory !== undefined && memory !== (Number(cfg[ENGINES.redis.memory.option]) || null);
  const change: SetChange = {
    replicaset,
    ...(name === facts.name ? {} : { name }),
    ...(port === 0 || port === facts.port ? {} : { port }),
    ...(isLimited ? { memory } : {}),
    ...(Object.keys(options).length === 0 ? {} : { options }),
  };
  const uuids = Array.from({ length: copies }, () => crypto.randomUUID());
  const orders: DatabaseOrder[] = [
    ...(Object.keys(change).length === 1 ? [] : [{ what: "change_database", ...change } as const]),
    ...(copies === before ? [] : [{ what: "scale_database", replicaset, count: copies, uuids } as const]),
  ];
  const isApart = body.rack_aware === true && !facts.rack_aware;
  if (isApart) demandRacks(registry, copies);
  const places = placesOf(registry);
  const hosts = set.nodes.map(({ uuid }) => places.get(uuid)?.peer ?? "");
  for (const order of orders) {
    const { steps } = databaseSteps({ registry, membership }, order);
    const [first] = steps;
    if (first?.do === "fail") throw AppError.of(first.error);
    if (first?.do === "hosts" && first.work === HOST) hosts.push(...first.tasks.map(({ peer }) => peer));
  }
  const racks = new Set(hosts.map((peer) => registry.members.get(peer)?.rack_id)).size;
  if (isApart && racks < copies) {
    const rule = `needs its copies in ${copies} racks, and they would be in ${racks}`;
    throw new NotAcceptable("rack_awareness_violation", { field: "rack_aware", rule });
  }
  return {
    orders,
    facts: {
      ...facts,
      name,
      port: port === 0 ? facts.port : port,
      memory_size,
      replication: copies > 1,
      rack_aware: isApart || (facts.rack_aware && copies > 1),
      ...keepingOf({ ...cfg, ...options }, set.promise),
    },
  };
}

/** Throws `NotAcceptable` if the data exceeds the new memory limit: Redis would evict keys or reject writes. */
async function demandRoom(
  { registry, engines }: Queries,
  { set, facts: before }: Bdb,
  { memory }: SetChange,
  { memory_size, replication }: BdbFacts,
): Promise<void> {
  const node = registry.masters.get(set?.uuid ?? "")?.node ?? set?.master ?? "";
  const peer = placesOf(registry).get(node)?.peer;
  if (typeof memory !== "number" || peer === undefined) return;
  const said = (await engines?.of([peer]))?.get(peer)?.find(({ uuid }) => uuid === node);
  const used = said?.report ? memoryInUse(said.report) : 0;
  if (used <= memory) return;
  const isSpread = replication && !before.replication;
  const rule = `${memory_size} leaves ${memory} for each copy, and the data takes ${used}`;
  const code = isSpread ? "replication_size_violation" : "insufficient_resources";
  throw new NotAcceptable(code, { field: "memory_size", rule });
}

/** Returns the new login, or null if unchanged. Throws `NotAcceptable` if clients use a non-default user. */
function newLogin(
  { registry, logins }: Queries,
  { set }: Bdb,
  { authentication_redis_pass: password }: BdbBody,
): string | null {
  const first = set?.nodes[0]?.uuid;
  // Compare with the applied configuration: a previously staged login may never have been applied.
  const node = appliedConfiguration(registry)?.nodes.find(({ uuid }) => uuid === first);
  if (password === undefined || node === undefined) return null;
  const login = `${LOGIN}:${password}`;
  const { user = "" } = logins.open(node);
  if (user === login) return null;
  const [name = ""] = user.split(":", 1);
  if (name === LOGIN) return login;
  const rule = `cannot be set: clients of this database log in as ${name === "" ? "nobody" : name}; see muster databases change`;
  throw new NotAcceptable("redis_acl_unsupported", { field: "authentication_redis_pass", rule });
}
