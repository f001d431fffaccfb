import { randomInt } from "node:crypto";

import type { Clock } from "#agent/ports/clock.ts";
import type { Duty, DutyView } from "#agent/ports/duties.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { jobCommand } from "#shared/jobs/wish.ts";
import { Prng } from "#shared/lib/prng.ts";
import { patients, type Patient } from "#shared/elastic/healing.ts";
import { nodeSubject, orderWish } from "#shared/elastic/orders.ts";
import { lookAtNodes, type Sighting } from "#shared/elastic/watching.ts";
import { submitted } from "#shared/orders/planner.ts";
import type { Command } from "#shared/registry/commands.ts";
import { ELASTIC_CLUSTER_NODES_MAX } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Minimum interval between node checks while no node operation is in progress. */
const EVERY_MS = 1000;
/** Operations that complete within this window are handled in one batch. */
const SOON_MS = 20;
/** Maximum number of node recoveries started at once. */
const PATIENTS_MAX = 32;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "state" | "onChange">;
  readonly membership: Pick<Membership, "view" | "onChange">;
  readonly clock: Pick<Clock, "now">;
  readonly log: Log;
}

/**
 * Records the status of elastic cluster nodes from their hosts' instance reports, which completes the actions waiting
 * on them. Also unlocks clusters whose action was canceled or timed out, and recovers nodes as health policies require.
 */
export class ElasticClusters implements Duty {
  readonly #deps: Deps;
  readonly #seen = new Map<string, Sighting>();
  #isDue = true;
  /** Whether a node's status can change merely because time passes. */
  #isOpen = true;
  #looked = { at: "", ms: -Infinity };
  #isChanging = false;
  /** Null while this agent is not the leader. */
  #runAgain: DutyView["runAgain"] | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    // Running instances appear in host reports; deleted ones appear as registry changes.
    deps.membership.onChange(() => this.#hear());
    deps.registry.onChange((changes) => {
      if (changes.some(({ topic }) => topic === "instances")) this.#hear();
    });
  }

  /** Schedules a check, since an operation that an action waits for may have completed. */
  #hear(): void {
    this.#isDue = true;
    if (this.#runAgain !== null && isAtWork(this.#deps.registry.state)) this.#runAgain(SOON_MS);
  }

  run({ state, nowMs, runAgain }: Pick<DutyView, "state" | "nowMs" | "runAgain">): void {
    const { elasticClusters, elasticNodes, topicVersions } = state;
    this.#runAgain = runAgain;
    if (elasticClusters.size + elasticNodes.size === 0 || this.#isChanging) return;
    if (!isAtWork(state) && nowMs - this.#looked.ms < EVERY_MS) return;
    const topics = ["elasticClusters", "elasticNodes", "instances", "jobs"] as const;
    const at = topics.map((topic) => topicVersions[topic]).join(" ");
    if (!this.#isDue && !this.#isOpen && at === this.#looked.at) return;
    this.#isDue = false;
    this.#looked = { at, ms: nowMs };
    const next = this.#next(state, nowMs);
    if (next.length > 0) void this.#submit(next, runAgain);
  }

  reset(): void {
    this.#seen.clear();
    this.#isDue = true;
    this.#runAgain = null;
  }

  #next(state: Readonly<RegistryState>, nowMs: number): readonly Command[] {
    const { membership, clock } = this.#deps;
    const scene = { registry: state, membership };
    const live = new Set(liveJobs(state).map(({ ops }) => ops[0]?.params["id"] as string));
    const all = lookAtNodes(scene, this.#seen, { nowMs, live });
    this.#isOpen = all.isOpen;
    // Nodes that do not fit in one command are picked up by the next run.
    const finished = all.finished.slice(0, ELASTIC_CLUSTER_NODES_MAX);
    const found = all.found.slice(0, ELASTIC_CLUSTER_NODES_MAX);
    const told: Command[] = [
      ...(finished.length === 0 ? [] : [{ type: "elasticnode.finished" as const, nodes: finished }]),
      ...(found.length === 0 ? [] : [{ type: "elasticnode.found" as const, nodes: found }]),
    ];
    const left = [...state.elasticClusters.values()].flatMap(({ id, action }): Command[] =>
      action === null || live.has(action) ? [] : [{ type: "elasticcluster.end", id, action }],
    );
    if (told.length + left.length > 0) return [...told, ...left, { type: "job.advance" }];
    const failed = patients(state, clock.now()).slice(0, PATIENTS_MAX);
    return failed.map((patient) => this.#recovery(state, patient));
  }

  #recovery(state: Readonly<RegistryState>, { node, recovery: operation }: Patient): Command {
    const { membership, clock, log } = this.#deps;
    log.warn({ node: node.name, instance: node.instance, operation }, "recovering a failed node");
    const wanted = {
      action: crypto.randomUUID(),
      cause: "Health Policy",
      inputs: { operation },
    } as const;
    const order = { what: "recover_node", node: node.id, operation, check: false } as const;
    const scene = { registry: state, membership };
    const planning = { scene, at: clock.now(), random: new Prng(randomInt(2 ** 32)) };
    const wish = submitted(planning, orderWish(wanted, nodeSubject(node), order));
    return jobCommand(wish, { name: "agent" });
  }

  /** Never rejects. A later run retries if the commit fails. */
  async #submit(commands: readonly Command[], runAgain: (inMs: number) => void): Promise<void> {
    const { registry, log } = this.#deps;
    this.#isChanging = true;
    try {
      for (const command of commands) await registry.submit(command, { by: "agent" });
    } catch (error) {
      log.warn({ err: error }, "failed to record the status of elastic cluster nodes");
    }
    this.#isChanging = false;
    this.#isDue = true;
    runAgain(0);
  }
}

function isAtWork({ elasticNodes }: Pick<RegistryState, "elasticNodes">): boolean {
  return elasticNodes.values().some(({ work }) => work !== null);
}
