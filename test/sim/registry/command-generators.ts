import type { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { DeclaredEngine, NewMember } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { makeCluster, makeMember, VERIFIER } from "#test/support/registry-log.ts";

import { plaintextLogin } from "./oracle.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

/** Generates a random registry command. Small value pools cause collisions, so about half are rejected. */
export function randomCommand(prng: Prng, state?: Readonly<RegistryState>): Command {
  const n = (): number => 1 + prng.below(5);
  const zone = (): number => prng.below(7);
  const name = `zone ${n()}`;
  const uuid = `uuid-${n()}`;
  const peer = `peer-${n()}`;
  // Usually use the host's own name and UUID, but sometimes another host's, as with a cloned disk.
  const own = n();
  const facts = randomFacts(prng);
  const member = prng.chance(0.8)
    ? makeMember(own, facts)
    : makeMember(own, { ...facts, uuid, name: `tnt${n()}.public.i` });
  // Replacement hosts need a fresh peer id, because a removed peer id can never rejoin.
  const fresh = { ...member, peer: `peer-${prng.below(500)}` };
  const want = { want_uid: 1 + prng.below(6), override_rack_id: prng.chance(0.3) };
  const id = `token ${prng.below(2)}`;
  const account = `user ${prng.below(3)}`;
  const role = prng.chance(0.1) ? "operator" : prng.pick(["admin", "viewer"] as const);
  const group = `group-${prng.below(3)}`;
  const tags = ["a", "b", "a"].slice(0, prng.below(4));
  const version = prng.chance(0.8) ? SOFTWARE_VERSION : "0.6.0";
  const command: () => Command = prng.pick<() => Command>([
    () => ({ ...makeCluster(member), rack_aware: prng.chance(0.6) }) as Command,
    () => ({ type: "member.add", member }),
    () => ({ type: "member.add", member }),
    () => ({ type: "member.add", member, token: id }),
    () => ({ type: "member.add", member: fresh, ...want }),
    () => ({ type: "member.add", member: fresh, ...want }),
    () => ({ type: "member.add", member: fresh, ...want }),
    () => ({ type: "member.add", member: fresh, ...want, token: id }),
    () => ({
      type: "member.configure",
      peer,
      ...(prng.chance(0.5) ? { rack_id: rack(prng) } : { max_listeners: n() }),
    }),
    () => ({
      type: "member.update",
      peer,
      ...(prng.chance(0.3)
        ? { name: `tnt${n()}.public.i` }
        : { memory_bytes: 3200 + n(), flash_bytes: 3200 + n() }),
    }),
    () => ({ type: "token.create", id, keys: KEYS, ttl_ms: 1000, created_by: account, note: "" }),
    () => (prng.chance(0.3) ? { type: "token.revoke", id } : { type: "member.activate", peer }),
    () => ({
      type: "login_token.create",
      id: `login ${n()}`,
      keys: KEYS,
      user: account,
      login: { uid: n(), salt: VERIFIER.salt },
      ttl_ms: 1000 * n(),
      ...(prng.chance(0.5) ? { parent: `login ${n()}` } : {}),
    }),
    () => ({ type: "login_token.revoke", id: `login ${n()}` }),
    () => randomNetwork(prng, group),
    () => ({ type: "user.create", name: account, role, verifier: VERIFIER }),
    () => ({ type: "user.update", name: prng.chance(0.6) ? "admin@example.com" : account, role }),
    () => ({ type: "user.update", name: account, display_name: `${n()}`, verifier: VERIFIER }),
    () => randomAccessCommand(prng),
    () => ({ type: "user.delete", name: prng.chance(0.3) ? "admin@example.com" : account }),
    () => randomSettings(prng),
    () => ({ type: "member.activate", peer }),
    () => ({ type: "member.update", peer, software_version: version }),
    () => ({ type: "member.update", peer, software_version: version }),
    () => ({ type: "member.update", peer, engines: randomEngines(prng) }),
    () => ({ type: "node.register", uuid: `db-${n()}`, zone_id: zone(), uri: `u:${n()}`, cfg: {} }),
    () => ({ type: "level.raise", to: 2 }),
    () => ({ type: "group.create", uuid: group, name: `g${n()}`, tags }),
    () => ({ type: "group.update", uuid: group, ...(prng.chance(0.5) ? { name: `g${n()}` } : { tags }) }),
    () => ({ type: "group.delete", uuid: group }),
    () => ({ type: "member.configure", peer, group: prng.chance(0.8) ? group : "" }),
    () => ({ type: "group.assign", uuid: group, members: prng.chance(0.8) ? [peer, `peer-${n()}`] : [] }),
    () => randomTagging(prng, { group, peer }),
    () => randomTagging(prng, { group, peer }),
    () => randomRole(prng, peer),
    () => randomRole(prng, peer),
    () => (prng.chance(0.4) ? { type: "member.remove", peer } : { type: "member.activate", peer }),
    () => ({ type: "member.set_failed", peer, failed: prng.chance(0.8) }),
    () => ({ type: "member.set_failed", peer, failed: true }),
    () => ({
      type: "member.set_network",
      peer,
      range: prng.chance(0.8) ? "10.208.0.0/12" : "10.0.0.0/8",
      isConfigured: prng.chance(0.5),
    }),
    () => ({ type: "cluster.configure", candidate_pool_size: n() }),
    () => ({ type: "zone.create", name }),
    () => ({ type: "zone.create", name }),
    () => ({ type: "zone.rename", id: zone(), name }),
    () => ({ type: "zone.delete", id: zone() }),
    () => ({ type: "zone.delete", id: zone() }),
    () => ({ type: "zones.set_weights", weights: randomWeights(prng) }),
    () => ({ type: "node.register", uuid, zone_id: zone(), uri: `u:${n()}`, cfg: { [`b${n()}`]: 1, a: -0 } }),
    () => ({ type: "node.register", uuid, zone_id: zone(), uri: `u:${n()}`, cfg: {} }),
    () => ({ type: "node.register", uuid, zone_id: zone(), uri: `u:${n()}`, cfg: {} }),
    () => ({ type: "node.update", uuid, zone_id: zone(), uri: `u:${n()}` }),
    () => ({ type: "node.update", uuid, ...randomLogin(prng) }),
    () => ({ type: "node.update", uuid, uri: `u:${n()}`, ...(prng.chance(0.5) && { zone_id: zone() }) }),
    () => ({ type: "node.unregister", uuid }),
    () => randomConfigCommand(prng),
    () => randomServices(prng),
    () => randomServices(prng),
    () => randomInstance(prng, peer, state),
    () => randomInstance(prng, peer, state),
    () => randomInstance(prng, peer, state),
    () => randomNetwork(prng, group),
    () => randomJob(prng),
    () => randomJob(prng),
    () => ({ type: "job.cancel", id: prng.below(4) }),
  ]);
  return command();
}

/** Generates a step of the CA's replacement or renewal. */
export function randomAuthorityCommand(prng: Prng, { cluster }: Readonly<RegistryState>): Command {
  const [certificate, key] = [`CA ${prng.below(3)}`, `key ${prng.below(3)}`];
  return prng.pick<Command>([
    { type: "authority.set", certificate, key },
    { type: "authority.prepare", certificate, key, instead_of: null },
    { type: "authority.prepare", certificate, key, instead_of: prng.chance(0.5) ? key : null },
    { type: "authority.switch", certificate: cluster?.nextAuthority?.certificate ?? certificate },
    { type: "authority.cancel" },
    { type: "authority.retire", replaced_at: cluster?.formerAuthority?.replacedAt ?? epochMs(1) },
  ]);
}

/** Generates a command that grants or revokes user access. */
export function randomAccessCommand(prng: Prng): Command {
  const name = prng.pick(["admin@example.com", "user 0", "user 1", "user 2"]);
  const id = `token ${prng.below(4)}`;
  return prng.pick<() => Command>([
    () => ({ type: "user.create", name, role: prng.pick(["admin", "admin", "viewer"]), verifier: VERIFIER }),
    () => ({ type: "user.update", name, role: prng.pick(["admin", "admin", "operator"]) }),
    () => ({ type: "user.update", name, verifier: VERIFIER }),
    () => ({ type: "token.create", id, keys: KEYS, ttl_ms: 5000, created_by: name, note: "" }),
    () => ({
      type: "login_token.issue",
      id: `login ${1 + prng.below(5)}`,
      keys: KEYS,
      user: name,
      login: { uid: 1 + prng.below(2), salt: VERIFIER.salt },
      ttl_ms: 300 * (1 + prng.below(5)),
      note: "a script",
    }),
    () => ({
      type: "user.revoke",
      name,
      since: 1000 + 20 * prng.below(300),
      ...(prng.chance(0.9) ? { verifier: VERIFIER } : {}),
    }),
  ])();
}

/** Command types that are allowed in jobs and whose random instances are always well-formed. */
const IN_JOBS =
  /^(?:instance\.(?:create|start|stop|delete|release)$|(?:zone|group|network|router|config)\.|replicaset\.(?!reserve)|member\.(?:activate|set_failed|remove)$)/;

/** Generates a job that applies a few commands atomically. */
function randomJob(prng: Prng): Command {
  const candidates = Array.from({ length: 12 }, () => randomCommand(prng));
  const commands = candidates.filter(({ type }) => IN_JOBS.test(type)).slice(0, 1 + prng.below(3));
  const steps = commands.length === 0 ? [] : [{ do: "commands" as const, commands }];
  return { type: "job.submit", by: "a", uid: null, ops: [{ name: "TEST", params: {}, steps }] };
}

/** Returns the commands that create a cluster with five registered database nodes. */
export function clusterSetupCommands(): readonly Command[] {
  const hosts = [1, 2, 3, 4, 5];
  return [
    makeCluster(),
    ...hosts.slice(1).map((n): Command => ({ type: "member.add", member: makeMember(n) })),
    ...hosts.map((n): Command => ({ type: "zone.create", name: `zone ${n}` })),
    ...hosts.map((n): Command => ({
      type: "node.register",
      uuid: `uuid-${n}`,
      zone_id: n,
      uri: `u:${n}`,
      cfg: {},
    })),
  ];
}

/** Generates a command for replica sets, routers or configuration versions. */
export function randomConfigCommand(prng: Prng): Command {
  const node = `uuid-${1 + prng.below(5)}`;
  const n = 1 + prng.below(5);
  const key = (): string => `key${prng.below(2)}`;
  const called = prng.chance(0.7) ? node : `tnt${n}.public.i:${prng.pick(["tnt", "db-"])}${n}`;
  const uuid = `set-${prng.below(3)}`;
  const nodes = ["uuid-1", "uuid-2", "uuid-3", "uuid-4", "uuid-5"]
    .filter(() => prng.chance(0.3))
    .map((one, i) => ({ uuid: one, master: prng.chance(0.9) === (i === 0), off: prng.chance(0.1) }));
  const role = {
    ...(prng.chance(0.5) && { master: true }),
    ...(prng.chance(0.3) && { off: prng.chance(0.5) }),
  };
  return prng.pick<() => Command>([
    () => ({ type: "replicaset.create", uuid, nodes: n === 1 ? [] : nodes }),
    () => ({ type: "replicaset.create", uuid, nodes: [{ uuid: node, master: true }] }),
    () => ({ type: "replicaset.update", uuid, nodes }),
    () => ({
      type: "replicaset.update",
      uuid,
      nodes,
      ...(prng.chance(0.7) && { promise: prng.pick(["fast", "safe"]) }),
      ...(prng.chance(0.5) && { name: prng.pick(["shop", "cache"]) }),
    }),
    () => ({ type: "replicaset.add_node", uuid, node: called, ...role }),
    () => ({ type: "replicaset.add_node", uuid, node }),
    () => ({ type: "replicaset.add_node", uuid, node }),
    () => ({ type: "replicaset.set_master", uuid, node: called }),
    () => ({ type: "replicaset.delete", uuid }),
    () => ({ type: "replicaset.delete", uuid }),
    () => ({ type: prng.chance(0.7) ? "router.assign" : "router.release", uuid: node }),
    () => ({
      type: "sharding.set",
      ...(prng.chance(0.3) && { bucket_count: 1 + prng.below(2) }),
      ...(prng.chance(0.2) && { force: true }),
    }),
    () => ({ type: "config.apply" }),
    () =>
      prng.chance(0.7)
        ? { type: "config.apply" }
        : { type: "replicaset.reserve_uid", ...(prng.chance(0.3) && { uid: 1 + prng.below(40) }) },
    () => ({ type: "config.restore", version: 1 + prng.below(16) }),
    () => ({ type: "node.update", uuid: node, ...randomLogin(prng) }),
    () => ({
      type: "login_key.use",
      id: key(),
      instead_of: prng.chance(0.3) ? null : key(),
      as_of: prng.below(9),
    }),
    () =>
      prng.chance(0.8)
        ? { type: "config.clean", nodes: prng.chance(0.2) }
        : { type: "node.unregister", uuid: node },
  ])();
}

/** Generates one of muster's own changes of a database or of sharding, which publish nothing else. */
export function randomDatabaseChange(prng: Prng, state: Readonly<RegistryState>): Command {
  const uuid = `set-${prng.below(3)}`;
  const { nodes: applied = [], replicaSets = [] } = appliedConfiguration(state) ?? {};
  const set = replicaSets.find((one) => one.uuid === uuid);
  const own = set?.nodes.map((node) => node.uuid) ?? [];
  const all = [1, 2, 3, 4, 5, 6].map((n) => `uuid-${n}`);
  const replicas = all
    .filter((node) => prng.chance(own.includes(node) ? 0.7 : 0.15))
    .map((node) => {
      const isNew = !state.nodes.has(node) && !applied.some((one) => one.uuid === node);
      return { uuid: node, ...(prng.chance(isNew ? 0.9 : 0.03) && { uri: `u:${node.slice(-1)}` }) };
    });
  const logins = own.map((node) => ({ uuid: node, user: { sealed: `1.key0.login${prng.below(3)}` } }));
  // New replicas get the login of an existing one, as from the host's task.
  const scale = (listed: typeof replicas): Command => {
    const model = listed.find((one) => own.includes(one.uuid))?.uuid ?? set?.master;
    const { user } = applied.find((one) => one.uuid === model) ?? {};
    const added = user === undefined ? [] : listed.filter(({ uri }) => uri !== undefined);
    const login = { user: { sealed: `1.key1.${plaintextLogin(user ?? "")}` } };
    return {
      type: "database.change",
      uuid,
      replicas: listed,
      logins: added.map((one) => ({ uuid: one.uuid, ...login })),
    };
  };
  return prng.pick<() => Command>([
    () => scale(replicas),
    () => scale(replicas.toReversed()),
    () => ({ type: "database.change", uuid, logins }),
    () => ({ type: "database.change", uuid, name: prng.pick(["shop", "cache"]) }),
    () => ({ type: "database.change", uuid, promise: prng.pick(["fast", "safe"]) }),
    () => ({ type: "database.promote", uuid, node: prng.pick([...own, "uuid-1"]) }),
    () => ({
      type: "sharding.change",
      ...(prng.chance(0.5) && { bucket_count: 1 + prng.below(2) }),
      ...(prng.chance(0.3) && { force: true }),
    }),
  ])();
}

/** Generates a command about a replica set's primary, usually with an applied set, its current term and its nodes. */
export function randomPrimaryCommand(prng: Prng, state: Readonly<RegistryState>): Command {
  const sets = appliedConfiguration(state)?.replicaSets ?? [];
  const set = sets.length > 0 && prng.chance(0.9) ? prng.pick(sets) : null;
  const replicaset = set?.uuid ?? `set-${prng.below(3)}`;
  const known = state.masters.get(replicaset);
  const of = { replicaset, term: prng.chance(0.9) ? (known?.term ?? 0) : prng.below(9) };
  const node = set !== null && prng.chance(0.8) ? prng.pick(set.nodes).uuid : `uuid-${1 + prng.below(5)}`;
  const position = prng.chance(0.3) ? null : `${prng.below(9)}`;
  const version = prng.below(5);
  const release = (): Command => ({
    type: "master.release",
    ...of,
    next: prng.chance(0.3) ? null : node,
    version,
  });
  const released = (): Command => ({ type: "master.released", ...of, position });
  const grant = (): Command => ({ type: "master.grant", ...of, node, position, version });
  if (prng.chance(0.05)) return { type: "master.restore", replicaset, node, job: prng.below(9) };
  const applicable =
    known === undefined ? [grant] : known.node === null ? [released, grant] : [release, released];
  if (prng.chance(0.1)) return { type: "master.writes", ...of };
  if (prng.chance(0.3)) {
    const nodes = (set?.nodes ?? []).map(({ uuid }) => uuid).filter(() => prng.chance(0.6));
    const among = prng.chance(0.2) ? [...nodes, ...nodes] : nodes;
    return { type: "master.synced", ...of, nodes: nodes.slice(prng.below(2)), among };
  }
  const command = prng.pick(prng.chance(0.8) ? applicable : [release, released, grant])();
  if (command.type !== "master.released" || version % 2 === 0) return command;
  return { type: "master.serve", ...of, lease_ms: version === 1 ? null : version };
}

/** Generates a service cluster report or an operator's change to a service cluster. */
function randomServices(prng: Prng): Command {
  const id = 1 + prng.below(6);
  const clusters = ["a", "b", "a"]
    .filter(() => prng.chance(0.5))
    .map((name) => ({
      name,
      binary: `daemon ${prng.below(2)}`,
      hosts: [3, 1, 2, 1].filter(() => prng.chance(0.4)),
    }));
  return prng.pick<() => Command>([
    () => ({ type: "servicecluster.report", clusters }),
    () => ({ type: "servicecluster.report", clusters }),
    () => ({ type: "servicecluster.enable", id }),
    () => ({ type: "servicecluster.disable", id, reason: prng.pick([null, "", "repair"]) }),
    () => ({
      type: "servicecluster.set",
      id,
      ...(prng.chance(0.5) && { replication_status: prng.pick([null, "enabled", "not-capable"]) }),
      ...(prng.chance(0.5) && { frozen: prng.chance(0.3) }),
      ...(prng.chance(0.3) && { active_backend_id: prng.pick([null, "b2"]) }),
    }),
  ])();
}

/** Generates an instance, network or member activation command. */
export function randomHostingCommand(prng: Prng, state: Readonly<RegistryState>): Command {
  const peer = `peer-${1 + prng.below(5)}`;
  return prng.pick<() => Command>([
    () => randomInstance(prng, peer, state),
    () => randomInstance(prng, peer, state),
    () => randomNetwork(prng, `group-${prng.below(3)}`),
    () => ({ type: "member.activate", peer }),
  ])();
}

/** Generates a command for a diskless instance, of which a host fits a few. Usually uses the current term. */
function randomInstance(prng: Prng, peer: string, state?: Readonly<RegistryState>): Command {
  const uuid = `i-${prng.below(4)}`;
  const name = prng.pick(["web", "WEB", "db", "mail", "dns"]);
  const host = prng.chance(0.8) ? peer : null;
  const known = state?.instances.get(uuid);
  const term = prng.chance(0.8) ? (known?.term ?? 0) : prng.below(300);
  const create = (): Command => ({
    type: "instance.create",
    uuid,
    name,
    kind: uuid > "i-1" ? "vm" : "fake",
    system: "none",
    memory: { min: prng.below(4), max: 1 + prng.below(9) },
    vcpus: 1,
    spindles: 1,
    disks: [],
    nics: [],
    params: {},
    metadata: {},
    disk_template: "diskless",
    auto_balance: true,
    tags: [],
    wanted: prng.pick(["up", "down", "offline"] as const),
    host,
    ...(prng.chance(0.5) && { memory_room: 9 }),
  });
  if (known === undefined && prng.chance(0.8)) return create();
  // Usually complete a pending deletion, move or migration.
  if (known?.deleting && prng.chance(0.6)) return { type: "instance.deleted", uuid, term };
  if (known?.host === null && prng.chance(0.6))
    return known.released
      ? { type: "instance.place", uuid, term, host: peer }
      : { type: "instance.released", uuid, term };
  const migration = known?.migration?.index ?? term;
  if (known?.kind === "vm" && prng.chance(0.5))
    return known.migration === undefined && prng.chance(0.8)
      ? { type: "instance.migrate", uuid, to: peer }
      : { type: prng.pick(["instance.migrated", "instance.stays"] as const), uuid, migration };
  return prng.pick<() => Command>([
    create,
    () => ({ type: "instance.rename", uuid, name }),
    () => ({ type: "instance.start", uuid }),
    () => ({ type: "instance.stop", uuid, ...(prng.chance(0.5) && { offline: true }) }),
    () => ({ type: prng.chance(0.5) ? "instance.restart" : "instance.reinstall", uuid }),
    () => ({ type: "instance.delete", uuid, ...(prng.chance(0.1) && { force: true }) }),
    () => ({ type: "instance.release", uuid, next: host }),
    () => ({ type: "instance.release", uuid, next: host }),
    () => ({
      type: prng.pick(["instance.released", "instance.deleted", "instance.arrived"] as const),
      uuid,
      term,
    }),
    () => ({ type: "instance.place", uuid, term, host: peer }),
  ])();
}

/** Generates a command for a network, or for a job filter that matches no job. */
function randomNetwork(prng: Prng, group: string): Command {
  const uuid = `net-${prng.below(2)}`;
  const name = `net${prng.below(2)}`;
  const [third, fourth] = [prng.below(2), prng.below(9)];
  const address = `10.0.${third}.${fourth}`;
  const gateway = prng.pick([null, address]);
  const reserve = [address, `10.0.${third}.${prng.below(9)}`];
  const rule = `rule-${prng.below(3)}`;
  const predicates = [{ of: "opcode" as const, is: ["=", "OP_ID", "NONE"] }];
  return prng.pick<() => Command>([
    () => ({ type: "network.create", uuid, name, subnet: `10.0.${third}.0/24`, gateway, reserve }),
    () => ({ type: "network.create", uuid, name, subnet: prng.chance(0.3) ? "10.0.0.0/8" : "10.0.0.0/24" }),
    () => ({ type: "network.update", uuid, name }),
    () => ({ type: "network.update", uuid, gateway, reserve: [address], release: reserve.slice(1) }),
    () => ({ type: "network.connect", uuid, group, mode: "bridged", link: "br0" }),
    () => ({ type: "network.connect", uuid, group, mode: "bridged", link: "br0" }),
    () => ({ type: "network.disconnect", uuid, group }),
    () => ({ type: "network.delete", uuid }),
    () => ({
      type: "job_filter.set",
      uuid: rule,
      priority: fourth,
      predicates,
      action: prng.pick(["pause", "reject", "limit"] as const),
    }),
    () => ({ type: "job_filter.delete", uuid: rule }),
  ])();
}

/** Generates the leader's command to re-encrypt stored logins, usually based on each node's latest version. */
export function randomLoginEncryption(prng: Prng, state: Readonly<RegistryState>): Command {
  const version = prng.chance(0.5) ? undefined : prng.pick([0, ...state.configVersions.keys()]);
  const nodes = version === undefined ? [...state.nodes.values()] : state.configVersions.get(version)?.nodes;
  const encrypted = (nodes ?? [])
    .filter(() => prng.chance(0.5))
    .map(({ uuid, user = "none" }) => ({
      uuid,
      ...(version === undefined && { as_of: versionOf(state, "nodes", uuid) }),
      user: { sealed: `1.key${prng.below(2)}.${plaintextLogin(user)}` },
    }));
  const outdated = { uuid: "uuid-1", as_of: 1, user: { sealed: "1.key0.outdated" } };
  const isOutdated = version === undefined && versionOf(state, "nodes", "uuid-1") !== 1 && prng.chance(0.2);
  return {
    type: "logins.seal",
    ...(version !== undefined && { version }),
    nodes: isOutdated ? [outdated] : encrypted,
  };
}

function randomLogin(prng: Prng): Pick<CommandOf<"node.update">, "user" | "sealed_user"> {
  const login = `login${prng.below(3)}`;
  return prng.chance(0.5) ? { user: login } : { sealed_user: { sealed: `1.key${prng.below(2)}.${login}` } };
}

function randomEngines(prng: Prng): DeclaredEngine[] {
  const uuids = ["db-1", "db-2", "db-3"].filter(() => prng.chance(0.5));
  return uuids.map((uuid) => ({ uuid, name: uuid, engine: "redis" }));
}

function randomTagging(
  prng: Prng,
  { group, peer }: { readonly group: string; readonly peer: string },
): Command {
  const of = prng.pick(["cluster", "group", "member", "instance", "network"] as const);
  const instance = `i-${prng.below(4)}`;
  const id = { cluster: "", group, member: peer, instance, network: `net-${prng.below(2)}` }[of];
  const tags = ["a", "b", "c", ...(prng.chance(0.1) ? ["no tag"] : [])].filter(() => prng.chance(0.4));
  return { type: prng.chance(0.6) ? "tags.add" : "tags.remove", of, id, tags };
}

function randomRole(prng: Prng, peer: string): Command {
  const role = prng.pick(["candidate", "regular", "drained", "offline"] as const);
  const seen = { leads: prng.chance(0.1), candidate: prng.chance(0.7), answers: prng.chance(0.8) };
  return prng.chance(0.8)
    ? { type: "member.assign_role", peer, role, promote: prng.chance(0.3), ...seen }
    : {
        type: "member.set_host_parameters",
        peer,
        host_parameters: prng.chance(0.5) ? { spindle_count: 2 } : {},
      };
}

const KEYS = { stored_key: "c3Q=", server_key: "c2s=" };

const rack = (prng: Prng): string => prng.pick(["a", "A", "b", "B", "c"]);

/** Generates host facts, rarely with settings that would prevent a join. */
function randomFacts(prng: Prng): Partial<NewMember> {
  return {
    ...(prng.chance(0.5) ? { rack_id: rack(prng) } : {}),
    ...(prng.chance(0.6) ? { memory_bytes: 3000 + prng.below(300) } : {}),
    ...(prng.chance(0.6) ? { flash_bytes: 3000 + prng.below(300) } : {}),
    software_version: prng.chance(0.95) ? SOFTWARE_VERSION : "0.6.0",
    ...(prng.chance(0.1) ? { use_internal_ipv6: prng.chance(0.5) } : {}),
    ...(prng.chance(0.1) ? { socket_directory: `/run/${prng.below(3)}` } : {}),
  };
}

function randomSettings(prng: Prng): Command {
  const type = "cluster.configure";
  return prng.pick<() => Command>([
    () => ({ type, repair_policy: prng.pick(["replace", "open"] as const) }),
    () => ({ type, rack_aware: prng.chance(0.7) }),
    () => ({ type, policy: { default_shards_placement: prng.pick(["dense", "sparse"] as const) } }),
    () => ({ type, license: `${prng.below(3)}`, trusted_ca: `${prng.below(3)}` }),
    () => ({ type, password_min_length: 1 + prng.below(3), automatic_failover: prng.chance(0.5) }),
    () => ({ type, dns_suffixes: [{ name: `${prng.below(3)}.example` }] }),
  ])();
}

function randomWeights(prng: Prng): Record<string, Record<string, number>> {
  const ids = ["1", "2", "3", "4"].filter(() => prng.chance(0.5));
  const row = (): Record<string, number> =>
    Object.fromEntries(ids.filter(() => prng.chance(0.4)).map((id) => [id, prng.below(3)]));
  return Object.fromEntries(ids.map((id) => [id, row()]));
}
