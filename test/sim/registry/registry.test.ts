import { expect, test } from "vitest";

import { AppError } from "#shared/errors/app-error.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { Applied, LogEntry } from "#shared/registry/log-entry.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import type { CommandResult, RegistryState } from "#shared/registry/state.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";
import { oncePerSeed, selectSeeds } from "#test/sim/seeds.ts";

import {
  clusterSetupCommands,
  randomCommand,
  randomConfigCommand,
  randomAuthorityCommand,
  randomDatabaseChange,
  randomHostingCommand,
  randomPrimaryCommand,
  randomAccessCommand,
  randomLoginEncryption,
} from "./command-generators.ts";
import { factsOf, RegistryOracle, type Expected } from "./oracle.ts";
import { nodesByUuid } from "#shared/registry/queries/staged-configuration.ts";

// Goal: agents that apply the same entries have equal states and results, regardless of snapshot timing. Results match
// both API references, even after recoveries. A command takes effect once despite duplicated or reordered entries.
// Method: compares the production reducers with an independent oracle, deterministically for each seed. SIM_SEEDS=n
// runs n seeds, and SIM_SEED=k replays one.

const seeds = selectSeeds(300);
const counts = new Map<string, number>();

function count(what: string): void {
  counts.set(what, (counts.get(what) ?? 0) + 1);
}

/** Converts a command result to the oracle's format for comparison. */
function outcomeOf(result: CommandResult | null): Expected | null {
  if (result === null) return null;
  return result.ok ? { value: result.value } : { refused: result.refusal.kind };
}

/** Returns the kind of the `AppError` that `work` throws, or null if it succeeds. */
function refusalOf(work: () => void): string | null {
  try {
    work();
    return null;
  } catch (error) {
    if (error instanceof AppError) return error.kind;
    throw error;
  }
}

/** Serializes each node's `cfg` as clients see it, for a byte-exact comparison. */
function cfgs(state: RegistryState): string[] {
  return nodesByUuid(state).map(({ cfg }) => JSON.stringify(cfg));
}

const simulateReplicas = oncePerSeed((seed) => {
  const prng = new Prng(seed);
  const oracle = new RegistryOracle();
  let steady = emptyState();
  let restarting = emptyState();
  let joiner: RegistryState | null = null;
  let highestZone = 0;
  // Every third seed focuses on configuring an existing cluster. Other seeds may start without a cluster, because
  // creation is rejected for a host without a rack.
  const refused: Command = { ...makeCluster(), rack_aware: true } as Command;
  const script = seed % 3 === 0 ? clusterSetupCommands() : [prng.chance(0.85) ? makeCluster() : refused];
  const configures = seed % 3 === 0 ? 0.85 : 0;

  for (let step = 1; step <= 300; step += 1) {
    const configuring = prng.pick([
      () => randomPrimaryCommand(prng, steady),
      () => (prng.chance(0.3) ? randomLoginEncryption(prng, steady) : randomConfigCommand(prng)),
      () => randomConfigCommand(prng),
      () => (prng.chance(0.15) ? randomAccessCommand(prng) : randomHostingCommand(prng, steady)),
    ]);
    const generated = prng.chance(configures) ? configuring() : randomCommand(prng, steady);
    const command = script[step - 1] ?? generated;
    const by = prng.pick(["a", "user 0", "user 1", "admin@example.com"]);
    const [origin, at] = [`peer-${1 + prng.below(3)}`, 1000 + 20 * step + prng.below(100)];
    const envelope = {
      v: 1,
      origin,
      session: 1,
      seq: step,
      ack: Math.max(1, step - 5),
      by,
      ...(step % 2 === 0 && { via: { api: "native", request: `POST /${step}` } }),
      at,
      command,
    };
    const kind = prng.chance(0.05) ? prng.pick(["noop", "config"] as const) : "command";
    if (steady.cluster !== null && prng.chance(0.008)) {
      const n = prng.chance(0.3) ? 1 + prng.below(5) : 60 + step;
      const member = makeMember(n, { name: `tnt${prng.below(8)}.public.i` });
      const how = {
        member,
        uid: prng.chance(0.5) ? null : 1 + prng.below(5),
        at: epochMs(at),
        incarnation: step,
      };
      const refused = refusalOf(() => {
        steady = recoverState(steady, how);
      });
      if (refused === null) restarting = recoverState(restarting, how);
      if (refused === null && joiner !== null) joiner = recoverState(joiner, how);
      oracle.index = steady.index;
      const expected = oracle.recover({ ...member, uid: how.uid });
      expect(refused === null ? { value: {} } : { refused }).toEqual(expected);
      expect(factsOf(steady)).toEqual(oracle.facts());
      count(`recover ${refused ?? "done"}`);
      if (refused === null) oracle.passes(at);
      highestZone = steady.nextZoneId - 1;
    }
    const entry: LogEntry = {
      index: steady.index + 1,
      term: 1,
      kind,
      data: kind === "command" ? JSON.stringify(envelope) : "",
    };

    if (prng.chance(0.05)) restarting = decodeState(encodeState(restarting));
    if (joiner === null && prng.chance(0.02)) joiner = decodeState(encodeState(steady));
    const removed = steady.tombstones.size;
    const applied = applyEntry(steady, entry);
    expect(applyEntry(restarting, entry)).toEqual(applied);
    if (joiner !== null) expect(applyEntry(joiner, entry)).toEqual(applied);

    if (kind === "command") oracle.passes(at);
    oracle.index = entry.index;
    oracle.by = by;
    const expected = kind === "command" ? oracle.expect(command) : null;
    expect(outcomeOf(applied.result), JSON.stringify(command)).toEqual(expected);
    expect(factsOf(steady)).toEqual(oracle.facts());
    expect(cfgs(restarting)).toEqual(cfgs(steady));
    expect(invariantViolations(steady)).toEqual([]);
    if (expected !== null) count(`${command.type} ${"refused" in expected ? expected.refused : "done"}`);
    if (command.type === "member.add" && applied.result?.ok === true) {
      if (steady.tombstones.size > removed) count("a place is taken");
      if (command.token !== undefined) count("a token is used");
    }
    if (command.type === "zone.create" && expected !== null && "value" in expected) {
      expect(steady.nextZoneId - 1, "zone ids only grow").toBe(highestZone + 1);
    }
    // A job may also have created zones.
    highestZone = steady.nextZoneId - 1;
  }
  expect(encodeState(restarting)).toBe(encodeState(steady));
  if (joiner !== null) expect(encodeState(joiner)).toBe(encodeState(steady));
});

test.each(seeds)("registry replicas stay equal and match the oracle (SIM_SEED=%i)", (seed) =>
  simulateReplicas(seed),
);

const simulateDatabaseChanges = oncePerSeed((seed) => {
  const prng = new Prng(seed);
  const [log, oracle] = [new RegistryLog(), new RegistryOracle()];
  const script = clusterSetupCommands();
  let restarting = emptyState();
  for (let step = 1; step <= 300; step += 1) {
    const generate = prng.pick([
      randomDatabaseChange,
      randomDatabaseChange,
      randomAuthorityCommand,
      randomConfigCommand,
      randomPrimaryCommand,
    ]);
    const command = script[step - 1] ?? generate(prng, log.state);
    const applied = log.apply(command, { by: oracle.by });
    if (prng.chance(0.05)) restarting = decodeState(encodeState(restarting));
    expect(log.entries.slice(-1).map((entry) => applyEntry(restarting, entry))).toEqual([applied]);
    oracle.passes(step);
    oracle.index = log.state.index;
    const expected = oracle.expect(command);
    expect(outcomeOf(applied.result), JSON.stringify(command)).toEqual(expected);
    expect(factsOf(log.state), JSON.stringify(command)).toEqual(oracle.facts());
    expect(invariantViolations(log.state)).toEqual([]);
    count(`${command.type} ${"refused" in expected ? expected.refused : "done"}`);
  }
  expect(encodeState(restarting)).toBe(encodeState(log.state));
});

test.each(seeds)("changes of databases amid staged ones match the oracle (SIM_SEED=%i)", (seed) =>
  simulateDatabaseChanges(seed),
);

/** A client request, which may have an idempotency key and be retried on several agents. */
interface Request {
  readonly id: number;
  readonly key: string | null;
  responses: CommandResult[];
  effects: number;
}

/** A proposed entry that has not reached the log yet. */
interface Proposal {
  readonly request: Request;
  readonly origin: string;
  readonly session: number;
  readonly seq: number;
  readonly ack: number;
}

/** A simulated agent that numbers its commands and acknowledges the responses it receives. */
class Agent {
  readonly origin: string;
  session = 1;
  next = 1;
  readonly open = new Map<number, Request>();

  constructor(origin: string) {
    this.origin = origin;
  }

  send(request: Request): Proposal {
    const seq = this.next;
    this.next += 1;
    this.open.set(seq, request);
    return this.copy(seq, request);
  }

  copy(seq: number, request: Request): Proposal {
    const ack = Math.min(this.next, ...this.open.keys());
    return { request, origin: this.origin, session: this.session, seq, ack };
  }

  restart(): void {
    this.session += 1;
    this.next = 1;
    this.open.clear();
  }
}

const simulateDuplicates = oncePerSeed((seed) => {
  const prng = new Prng(seed);
  const agents = [new Agent("peer-1"), new Agent("peer-2"), new Agent("peer-3")];
  const requests: Request[] = [];
  const state = emptyState();
  const replica = emptyState();
  let wire: Proposal[] = [];
  const numbers = new Set<string>();

  const deliver = (copy: Proposal): void => {
    const { request, origin, session, seq, ack } = copy;
    const agent = agents.find((other) => other.origin === origin);
    // All requests create the same zone, which is deleted immediately so that a duplicate effect would be visible.
    const command = { type: "zone.create", name: "the same", request: request.id };
    const key = request.key === null ? {} : { key: request.key };
    const waiting = agent?.session === session && agent.open.get(seq) === request;
    const applied = commit({ v: 1, origin, session, seq, ack, ...key, by: "a", at: 1, command });
    const { result } = applied;
    if (result === null) throw new Error("no result");
    if (!result.ok && result.refusal.kind === "request_expired") {
      count("expired");
      expect(waiting, "a request that its agent still waits for is never expired").toBe(false);
      return;
    }
    const number = `${origin} ${session} ${seq}`;
    if (applied.repeated) count(numbers.has(number) ? "repeated by number" : "repeated by key");
    numbers.add(number);
    if (applied.changes.length > 0) {
      request.effects += 1;
      const id = result.ok ? result.value["id"] : null;
      commit({ ...outsider(state.index), command: { type: "zone.delete", id } });
    }
    request.responses.push(result);
    if (waiting) agent.open.delete(seq);
  };

  function commit(envelope: object): Applied {
    const entry: LogEntry = {
      index: state.index + 1,
      term: 1,
      kind: "command",
      data: JSON.stringify(envelope),
    };
    const applied = applyEntry(state, entry);
    expect(applyEntry(replica, entry)).toEqual(applied);
    return applied;
  }

  for (let step = 0; step < 200; step += 1) {
    const agent = prng.pick(agents);
    if (prng.chance(0.5)) {
      const request = { id: step, key: prng.chance(0.4) ? `key-${step}` : null, responses: [], effects: 0 };
      requests.push(request);
      wire.push(agent.send(request));
    }
    // The agent re-proposes pending commands, and clients retry on another agent with the same idempotency key.
    for (const [seq, request] of agent.open) if (prng.chance(0.2)) wire.push(agent.copy(seq, request));
    const keyed = requests.filter(({ key }) => key !== null);
    if (keyed.length > 0 && prng.chance(0.2)) wire.push(prng.pick(agents).send(prng.pick(keyed)));
    if (prng.chance(0.02)) agent.restart();

    const due = prng.shuffle(wire.filter(() => prng.chance(0.3)));
    // Keep some delivered proposals in flight so that they arrive again as duplicates.
    wire = wire.filter((copy) => !due.includes(copy) || prng.chance(0.2));
    for (const copy of due) if (prng.chance(0.9)) deliver(copy);
  }
  for (const copy of prng.shuffle(wire)) deliver(copy);

  const effects = requests.map((request) => request.effects);
  expect(Math.max(...effects), "no request took effect twice").toBeLessThanOrEqual(1);
  expect(state.nextZoneId - 1, "the state counts no more zones than requests").toBe(sum(effects));
  for (const { responses } of requests)
    expect(new Set(responses.map((response) => JSON.stringify(response))).size).toBeLessThan(2);
  expect(encodeState(replica)).toBe(encodeState(state));
});

test.each(seeds)("a duplicated or reordered command takes effect at most once (SIM_SEED=%i)", (seed) =>
  simulateDuplicates(seed),
);

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

/** Returns a command envelope from an origin other than the simulated agents. */
function outsider(seq: number): object {
  return { v: 1, origin: "outsider", session: 1, seq: seq + 1, ack: seq + 1, by: "agent", at: 1 };
}

test.skipIf(seeds.length < 100)(
  "the seeds cover the expected command outcomes (skipped with fewer than 100 seeds)",
  async () => {
    for (const seed of seeds) {
      await simulateReplicas(seed);
      await simulateDuplicates(seed);
      await simulateDatabaseChanges(seed);
    }
    const rare = [
      "expired",
      "repeated by key",
      "repeated by number",
      "cluster.create done",
      "cluster.create cluster_exists",
      "member.add done",
      "member.add member_removed",
      "member.add member_name_exists",
      "member.add access_denied",
      "member.add config_error",
      "member.add repair_required",
      "a place is taken",
      "a token is used",
      "member.configure done",
      "cluster.configure done",
      "cluster.configure change_refused",
      "user.create done",
      "user.create user_exists",
      "user.update done",
      "user.update user_not_found",
      "user.update change_refused",
      "user.delete done",
      "user.delete change_refused",
      "user.revoke done",
      "token.create done",
      "token.create bad_request",
      "token.revoke done",
      "token.revoke token_not_found",
      "recover done",
      "recover config_error",
      "member.remove done",
      "member.remove member_removed",
      "member.remove member_not_found",
      "zone.create done",
      "zone.create zone_exists",
      "zone.rename zone_exists",
      "zone.rename zone_not_found",
      "zone.delete done",
      "zone.delete zone_in_use",
      "zone.delete zone_not_found",
      "zones.set_weights done",
      "zones.set_weights zones_weights_error",
      "node.register done",
      "node.register node_already_registered",
      "node.register node_not_discovered",
      "node.register zone_not_found",
      "node.update done",
      "node.update zone_not_found",
      "node.update node_not_registered",
      "node.unregister done",
      "node.unregister node_not_registered",
      "level.raise done",
      "group.create done",
      "group.create group_exists",
      "group.update done",
      "group.update group_not_found",
      "group.delete group_not_found",
      "member.configure group_not_found",
      "replicaset.create done",
      "replicaset.create replicaset_exists",
      "replicaset.create replicaset_empty",
      "replicaset.create node_not_registered",
      "replicaset.update replicaset_not_found",
      "replicaset.delete done",
      "replicaset.add_node done",
      "router.assign done",
      "sharding.set done",
      "config.apply done",
      "config.restore done",
      "config.restore not_found",
      "config.clean done",
      "database.change done",
      "database.change node_in_use",
      "database.change bad_request",
      "database.change node_not_discovered",
      "database.change replicaset_not_found",
      "database.promote done",
      "database.promote node_not_in_replicaset",
      "sharding.change done",
      "sharding.change cfg_error",
      "master.grant done",
      "master.grant change_refused",
      "master.grant node_not_in_replicaset",
      "master.release done",
      "master.release change_refused",
      "master.released done",
      "master.released change_refused",
      "instance.create done",
      "instance.create instance_exists",
      "job.submit done",
      "job.cancel done",
      "job.cancel not_found",
    ];
    const seldom = (names: readonly string[], least: number): string[] =>
      names
        .filter((what) => (counts.get(what) ?? 0) <= least)
        .map((what) => `${what}: ${counts.get(what) ?? 0}`);
    expect(seldom(rare, seeds.length / 6)).toEqual([]);
    const rarest = [
      "instance.released done",
      "instance.place done",
      "instance.delete done",
      "instance.deleted done",
      "instance.stop instance_marked",
      "instance.release done",
      "instance.create no_host_fits",
      "instance.released change_refused",
      "job_filter.set done",
      "config.apply cfg_error",
      "member.configure member_has_rack",
      "network.create done",
      "network.create network_exists",
      "network.create network_refused",
      "network.update done",
      "network.connect done",
      "network.delete done",
      "network.update network_exists",
      "network.delete network_in_use",
      "master.release node_not_in_replicaset",
      "group.update group_exists",
      "group.delete done",
      "group.delete group_in_use",
      "node.unregister node_in_use",
      "replicaset.create node_in_use",
      "replicaset.create bad_request",
      "replicaset.update done",
      "replicaset.update node_in_use",
      "replicaset.set_master done",
      "replicaset.set_master node_not_registered",
      "replicaset.set_master node_not_in_replicaset",
      "replicaset.add_node node_in_use",
      "cluster.create rack_id_required",
      "member.add rack_id_required",
      "member.add node_config_mismatch",
      "member.add socket_directory_mismatch",
      "member.add insufficient_node_memory",
      "member.add insufficient_node_flash",
      "master.synced done",
      "master.writes done",
      "login_token.issue done",
      "recover member_removed",
    ];
    expect(seldom(rarest, 0)).toEqual([]);
  },
);
