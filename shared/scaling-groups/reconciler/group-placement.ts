import { effectivePolicies, type EffectivePolicies } from "#shared/scaling-groups/effective-policies.ts";
import { planNewInstances } from "#shared/scaling-groups/plans/new-node-instances.ts";
import { selectNodesToRemove } from "#shared/scaling-groups/scale-in-selection.ts";
import { allocationRequestOf } from "#shared/scaling-groups/template-allocation-request.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { Prng } from "#shared/lib/prng.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { ReconciledGroup } from "#shared/registry/queries/reconciled-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Spot } from "#shared/registry/reducers/scaling-group-step.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import type { NodeState, Placement } from "./reconcile-group.ts";
import { SCALING_GROUP_NODES_MAX, ALL_GROUP_NODES_MAX, INSTANCES_MAX } from "#shared/registry/limits.ts";
import { hostOf, isHostResponsive } from "#shared/instances/job-steps.ts";
import { hasVolumes } from "#shared/registry/queries/instance-volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { templateOf } from "#shared/scaling-groups/profile-instance-template.ts";

type Context = Parameters<typeof planNewInstances>[3];

/** How many hosts and nodes one step may examine for instances that no longer fit their own host. */
const SEARCH_BUDGET = 10_000;

/** Makes the reconciler's decisions about hosts, by the same placement as Senlin's actions. */
export class GroupPlacement implements Placement {
  readonly #view: ClusterView;
  readonly #group: ReconciledGroup;
  readonly #nodes: readonly GroupNode[];
  readonly #policies: EffectivePolicies;
  readonly #spreadsTo: ReadonlySet<MemberId>;
  #template: Context["template"];

  /** `spreadsTo` holds the hosts that may take instances only to spread the group. */
  constructor(
    view: ClusterView,
    group: ReconciledGroup,
    nodes: readonly GroupNode[],
    spreadsTo: ReadonlySet<MemberId>,
  ) {
    this.#view = view;
    this.#group = group;
    this.#nodes = nodes;
    this.#policies = effectivePolicies(view.registry, group);
    this.#spreadsTo = spreadsTo;
  }

  place(count: number, staying: readonly NodeState[]): readonly Spot[] | string {
    const { groupNodes, instances: all } = this.#view.registry;
    const allowed = Math.min(
      SCALING_GROUP_NODES_MAX - this.#nodes.length,
      ALL_GROUP_NODES_MAX - groupNodes.size,
      INSTANCES_MAX - all.size,
    );
    if (allowed <= 0)
      return `A scaling group may have ${SCALING_GROUP_NODES_MAX} instances, and the cluster ${INSTANCES_MAX}.`;
    const needsOwnHosts = this.#policies.affinity?.rule === "anti-affinity";
    const ids = new Set(staying.map(({ id }) => id));
    const nodes = this.#nodes.filter(({ id, move }) => needsOwnHosts || ids.has(id) || move !== undefined);
    return this.#trying((view, { instances }) => {
      // An instance that is about to move needs capacity on both hosts.
      for (const { instance: uuid, move } of this.#nodes) {
        const instance = instances.get(uuid);
        if (instance && move) instances.set(uuid, { ...instance, migration: { to: move.to, index: 0 } });
      }
      const planned = this.#plan(view, Math.min(count, allowed), { nodes, policies: this.#policies });
      return typeof planned === "string" ? planned : planned.spots;
    });
  }

  placeInstead(nodes: readonly NodeState[]): readonly (Spot | string | null)[] {
    const healed = new Set(nodes.flatMap(({ id, due }) => (due === "replace" ? id : [])));
    let budget = SEARCH_BUDGET;
    const freed = new Map<MemberId | null, number>();
    const policies = { ...this.#policies, regions: null, zones: null };
    return this.#trying((view, { instances }) =>
      this.#nodesOf(nodes).map((node) => {
        const old = instances.get(node.instance);
        const host = old === undefined ? null : assignedHostOf(old);
        instances.delete(node.instance);
        freed.set(host, (freed.get(host) ?? 0) + (old?.memory.max ?? 0));
        const inPlace = { nodes: this.#neighborsOf(node), policies, spot: node };
        let planned = host === null ? "" : this.#plan(view, 1, { ...inPlace, host });
        const needsSearch = typeof planned === "string" && !this.#staysWithVolumes(old, healed.has(node.id));
        const isDeferred = needsSearch && budget <= 0;
        const prepared = node.preparesOn === undefined ? [] : [{ spot: node, host: node.preparesOn }];
        for (const where of needsSearch && !isDeferred ? [...prepared, { spot: node }, {}] : []) {
          if (typeof planned !== "string") break;
          planned = this.#plan(view, 1, {
            nodes: this.#nodes.filter((one) => one !== node),
            policies,
            ...where,
          });
          budget -= view.registry.members.size + this.#nodes.length;
        }
        const [spot] = typeof planned === "string" ? [] : planned.spots;
        if (typeof planned === "string" || !spot?.place.host) {
          if (old !== undefined) instances.set(old.uuid, old);
          return isDeferred ? null : typeof planned === "string" ? planned : "";
        }
        const { host: chosen, memory_room: room } = spot.place;
        const next = { ...allocationRequestOf(planned.template, 0), uuid: node.instance, host: chosen };
        if (old !== undefined) instances.set(old.uuid, { ...old, ...next });
        // The registry counts a stopped instance until its host has deleted it.
        return { ...spot, place: { host: chosen, memory_room: room + (freed.get(chosen) ?? 0) } };
      }),
    );
  }

  /** Returns the other nodes that decide whether a node may stay on its host. */
  #neighborsOf(node: GroupNode): readonly GroupNode[] {
    const { rule } = this.#policies.affinity ?? {};
    const placed = this.#nodes.values().filter((one) => one !== node && this.#hostOf(one) !== null);
    return [...(rule === "anti-affinity" ? placed : placed.take(1))];
  }

  /** Another host would give an instance empty volumes. Only healing accepts that, and only if its host is down. */
  #staysWithVolumes(old: Instance | undefined, isHealed: boolean): boolean {
    if (old === undefined || !hasVolumes(old)) return false;
    const host = hostOf(this.#view, old);
    return !isHealed || (host !== null && isHostResponsive(this.#view, host));
  }

  removalOrder(states: readonly NodeState[], count: number): readonly NodeState[] {
    const { deletion, regions, zones } = this.#policies;
    const nodes = this.#nodesOf(states);
    const options = {
      criteria: deletion?.criteria ?? "YOUNGEST_FIRST",
      policies: this.#policies,
      random: new Prng(this.#group.nextIndex),
    };
    const first =
      (deletion ?? regions ?? zones) ? selectNodesToRemove(this.#view.registry, nodes, count, options) : [];
    const order = [...new Set([...first, ...this.#byCrowding(nodes).map(({ node }) => node)])];
    const ranks = new Map(order.map(({ id }, rank) => [id, rank]));
    return states.toSorted((a, b) => (ranks.get(a.id) ?? 0) - (ranks.get(b.id) ?? 0));
  }

  crowded(nodes: readonly NodeState[], countMax: number): readonly NodeState[] {
    const { rule } = this.#policies.affinity ?? {};
    if (this.#spreadsTo.size === 0 || rule === "affinity" || rule === "soft-affinity") return [];
    const hosts = this.#nodesOf(nodes).map((node) => this.#hostOf(node));
    const byHost = Map.groupBy(hosts, (host) => host);
    const counts = [...this.#spreadsTo].map((host) => byHost.get(host)?.length ?? 0);
    const movable = this.#byCrowding(this.#nodesOf(nodes)).filter(({ node, host }) => {
      // A drain moves the instances of a host that is out of service.
      return (
        node.pinnedTo !== host && this.#view.registry.members.get(host ?? "")?.outOfService === undefined
      );
    });
    const leaving = movable.slice(0, countMax).filter(({ crowd }) => {
      const fewest = Math.min(...counts);
      counts[counts.indexOf(fewest)] = fewest + 1;
      return crowd >= fewest + 2;
    });
    for (const tried of leaving.length > 1 ? [leaving, leaving.slice(0, 1)] : [leaving]) {
      const ids = new Set(tried.map(({ node }) => node.id));
      const staying = nodes.filter(({ id }) => !ids.has(id));
      const spots = ids.size === 0 ? "" : this.place(ids.size, staying);
      const targets = typeof spots === "string" ? [] : spots.map(({ place }) => place.host);
      if (targets.length < ids.size || !targets.every((host) => this.#spreadsTo.has(host ?? ""))) continue;
      const after = [...this.#nodesOf(staying).map((node) => this.#hostOf(node)), ...targets];
      if (unevenness(after) < unevenness(hosts)) return nodes.filter(({ id }) => ids.has(id));
    }
    return [];
  }

  /** Orders nodes by how many of them share a host, if the earlier ones are gone. Then the newest comes first. */
  #byCrowding(nodes: readonly GroupNode[]) {
    return [...Map.groupBy(nodes, (node) => this.#hostOf(node))]
      .flatMap(([host, own]) =>
        own
          .toSorted((a, b) => Number(b.pinnedTo === host) - Number(a.pinnedTo === host) || a.index - b.index)
          .map((node, i) => ({ node, host, crowd: i + 1 })),
      )
      .toSorted((a, b) => b.crowd - a.crowd || b.node.index - a.node.index);
  }

  #plan(view: ClusterView, count: number, context: Context) {
    const profile = view.registry.profiles.get(this.#group.profile);
    if (profile === undefined) return `The profile ${this.#group.profile} could not be found.`;
    this.#template ??= templateOf(view, profile);
    const growth = planNewInstances(view, profile, count, { ...context, template: this.#template });
    if (typeof growth === "string") return growth;
    const all = growth.nodes.flatMap(({ count: same, ...spot }) => Array.from({ length: same }, () => spot));
    const spots = all.filter(({ place }) => place.host !== null);
    const [first] = all;
    return spots.length === 0 && first?.place.host === null
      ? first.place.failure
      : { template: growth.template, spots };
  }

  #nodesOf(nodes: readonly NodeState[]): readonly GroupNode[] {
    return nodes.flatMap(({ id }) => this.#view.registry.groupNodes.get(id) ?? []);
  }

  #hostOf({ instance }: GroupNode): MemberId | null {
    const known = this.#view.registry.instances.get(instance);
    return known === undefined ? null : assignedHostOf(known);
  }

  #trying<T>(work: (view: ClusterView, state: RegistryState) => T): T {
    const transaction = beginTransaction(this.#view.registry);
    try {
      return work({ ...this.#view, registry: transaction.state }, transaction.state);
    } finally {
      transaction.rollback();
    }
  }
}

/** Falls whenever instances move from a host to one that then has fewer. */
function unevenness(hosts: readonly (MemberId | null)[]): number {
  return [...Map.groupBy(hosts, (host) => host).values()].reduce((sum, { length }) => sum + length ** 2, 0);
}
