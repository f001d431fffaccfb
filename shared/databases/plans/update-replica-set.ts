import { Type, type Static } from "typebox";

import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { optionsThatVoidSafe } from "#shared/model/durability-options.ts";
import { SET_NAME } from "#shared/registry/limits.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import {
  EncryptedLogin,
  type DecryptedNode,
  type RegisteredNode,
} from "#shared/registry/records/database-node.ts";
import {
  MEMORY_FACTOR,
  memoryOf,
  portFor,
  refused,
  SET_PORTS,
  usedPorts,
  whyOverbooked,
  type PlacedSet,
  type Plan,
} from "./provision-replica-set.ts";
import { supportsWriteQuorum, majorityOf } from "#shared/databases/ha/write-quorum.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { usersOfDatabases } from "#shared/registry/queries/workload-references.ts";

// Plans changes to an existing database, applied to all of its replicas at once.

/** Host tasks that validate options, update the set in the registry, and wait for a replica to apply that. */
export const VALIDATE_TASK = "databases.judge";
export const CHANGE_TASK = "databases.change";
export const FOLLOW_TASK = "databases.follow";

/** Engine options by name. A null value restores the engine's default. */
const Options = Type.Record(Type.String({ minLength: 1, maxLength: 256 }), Type.Unknown());

/** A change to a replica set. Absent fields stay unchanged. */
export const SetChange = Type.Object({
  replicaset: Uuid,
  name: Type.Optional(Type.String({ pattern: SET_NAME })),
  promise: Type.Optional(Type.Enum(["fast", "safe"])),
  port: Type.Optional(Type.Integer({ minimum: 1, maximum: 65_535 })),
  /** The replica set's read-only proxy port. Null removes it. */
  read_port: Type.Optional(Type.Union([Type.Integer({ minimum: 1, maximum: 65_535 }), Type.Null()])),
  /** Memory limit per replica, in bytes. Null restores the engine's default. */
  memory: Type.Optional(Type.Union([Type.Integer({ minimum: 1 }), Type.Null()])),
  options: Type.Optional(Options),
  /** Rotates the database password. The task's host generates it, so it is never stored in a job. */
  new_password: Type.Optional(Type.Literal(true)),
  /** A login that the caller chose, encrypted for the replica set. Agents before level 4 ignore it. */
  user: Type.Optional(EncryptedLogin),
});
export type SetChange = Readonly<Static<typeof SetChange>>;

type Cfg = RegisteredNode["cfg"];

export function cfgAfter(cfg: Cfg, { memory, options }: SetChange, engine: EngineKind): Cfg {
  const limit = memory === undefined ? {} : { [ENGINES[engine].memory.option]: memory };
  const changes = { ...options, ...limit };
  // Redis option names are case-insensitive.
  const named = new Set(Object.keys(changes).map((name) => name.toLowerCase()));
  const unchanged = Object.entries(cfg).filter(([name]) => !named.has(name.toLowerCase()));
  return Object.fromEntries([...unchanged, ...Object.entries(changes).filter(([, value]) => value !== null)]);
}

/** Returns the command that stages a new password for a replica. The user name defaults to the set's name. */
export function loginCommands(
  { uuid, user, replUser }: Pick<DecryptedNode, "uuid" | "user" | "replUser">,
  { name, password }: { readonly name: string; readonly password: string },
): CommandOf<"node.update"> {
  const [login = name] = user === undefined || user === "" ? [] : user.split(":", 1);
  const isSame = replUser?.split(":", 1)[0] === login;
  const text = `${login}:${password}`;
  return { type: "node.update", uuid, user: text, ...(isSame ? { repl_user: text } : {}) };
}

const CHANGE_MS_MAX = 120_000;

/** Plans a change to all replicas. Nothing changes if any replica would reject it. */
export function changeSteps(view: ClusterView, { set, places }: PlacedSet, requested: SetChange): Plan {
  const { registry } = view;
  const replicas = set.nodes.flatMap(({ uuid }) => {
    const [node, place] = [registry.nodes.get(uuid), places.get(uuid)];
    return node === undefined || place === undefined ? [] : [{ uuid, node, place }];
  });
  const [first] = replicas;
  const name = set.name ?? set.uuid;
  const what = `change the database ${name}`;
  if (first === undefined) return refused(what, "no host runs the database");
  const { engine } = first.place;
  const others = [...registry.replicaSets.values()].filter((one) => one !== set);
  if (others.some((one) => one.name === requested.name && requested.name !== undefined))
    return refused(what, `a database named ${requested.name} already exists; choose another name`);
  const users = (requested.name ?? name) === name ? undefined : usersOfDatabases(registry).get(name);
  if (users !== undefined) return refused(what, `its name is in the variables of ${formatNameList(users)}`);
  const used = usedPorts(registry);
  if (requested.port !== undefined && requested.port !== set.port && used.has(requested.port))
    return refused(what, `port ${requested.port} is in use; choose another port`);
  const { read_port: reads = null } = requested;
  if (reads !== null && reads !== set.readPort && (used.has(reads) || reads === requested.port))
    return refused(what, `port ${reads} is in use; choose another read port`);
  // A set that is named for the first time gets a proxy port, like other named databases.
  const isAdopted = requested.name !== undefined && set.port === undefined;
  const port = requested.port ?? (isAdopted ? portFor(view, SET_PORTS) : null);
  if (requested.promise === "safe" && !supportsWriteQuorum(engine, port === null ? set : { port }))
    return refused(
      what,
      `durability mode safe needs a database port with ${engine}; also specify \`--port\``,
    );
  const unsafe = whyUnsafe(set, requested, { engine, cfg: first.node.cfg });
  if (unsafe !== null) return refused(what, unsafe);
  const reachable = replicas.filter(({ place }) => liveReportOf(view, place.peer) !== null);
  const unreachable = replicas.filter((replica) => !reachable.includes(replica));
  const [at] = reachable;
  if (at === undefined) return refused(what, "none of the database's hosts is responding");
  for (const { node, place } of reachable) {
    const before = memoryOf(node.cfg, engine);
    const more = typeof requested.memory === "number" && before !== null ? requested.memory - before : 0;
    if (more <= 0) continue;
    const free = liveReportOf(view, place.peer)?.facts.live.memory_free ?? 0;
    const why =
      free < more * MEMORY_FACTOR
        ? `has too little free memory: ${Math.floor(free / 2 ** 20)} MiB free, ${Math.ceil((more * MEMORY_FACTOR) / 2 ** 20)} MiB needed`
        : whyOverbooked(view, place.peer, more);
    if (why !== null) return refused(what, `${node.hostname} ${why}`);
  }
  const change: SetChange = { ...requested, ...(port === null ? {} : { port }) };
  const { replicaset, memory, options } = change;
  const atPort = requested.promise === "safe" && !ENGINES[engine].hasQuorum;
  const validationParams = {
    replicaset,
    ...(memory !== undefined && { memory }),
    ...(options && { options }),
    ...(atPort && { promise: "safe" }),
  };
  const needsValidation = memory !== undefined || options !== undefined || atPort;
  const tasks = (params: object) =>
    reachable.map(({ uuid, place }) => ({ peer: place.peer, params: { ...params, node: uuid } }));
  return {
    steps: [
      ...(needsValidation ? [hostsStep(VALIDATE_TASK, tasks(validationParams))] : []),
      hostsStep(CHANGE_TASK, [{ peer: at.place.peer, params: { ...change, engine } }]),
      hostsStep(FOLLOW_TASK, tasks({})),
      { do: "answer", result: { replicaset, name: requested.name ?? name } },
    ],
    log: unreachable.map(
      ({ node }) =>
        `${node.hostname} is not responding; its replica will apply the change when the host is back`,
    ),
  };
}

/** Returns why a change's options would break `safe` mode, or null. Options that a safe set already has pass. */
function whyUnsafe(
  set: PlacedSet["set"],
  change: SetChange,
  { engine, cfg }: { readonly engine: EngineKind; readonly cfg: Cfg },
): string | null {
  if ((change.promise ?? set.promise) !== "safe") return null;
  const options = set.promise === "safe" ? (change.options ?? {}) : cfgAfter(cfg, change, engine);
  const [option] = optionsThatVoidSafe(engine, options, majorityOf(set.nodes.length));
  if (option === undefined) return null;
  return `this value of ${option} could lose acknowledged writes in durability mode safe; use \`--durability fast\`, or reset the option with \`--option ${option}=\``;
}

function hostsStep(work: string, tasks: { peer: MemberId; params: Record<string, unknown> }[]): StepSpec {
  return { do: "hosts", work, timeout_ms: CHANGE_MS_MAX, tasks };
}
