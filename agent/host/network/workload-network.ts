import { isDeepStrictEqual } from "node:util";

import { portBindError } from "#agent/host/supervision/port-bind-check.ts";
import { Debouncer } from "#agent/lib/clock/debounce.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { HostDelay } from "#agent/lib/host-delay.ts";
import { raceAbort, raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { InstanceNetwork, NetworkHealth } from "#agent/ports/network.ts";
import type { ContainerNetwork } from "#agent/ports/privileged.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { forwardedPortsOf, isIn, withAttachment } from "#shared/cluster/network/attachments.ts";
import { endedFlowsOf, planNetwork, type NetworkFacts } from "#shared/cluster/network/host-plan.ts";
import { tunnelMtuOf } from "#shared/cluster/network/peers.ts";
import { namedPortsOf } from "#shared/cluster/network/private-ports.ts";
import { registrationOf } from "#shared/cluster/network/registration.ts";
import { hostNamesOf } from "#shared/cluster/network/services.ts";
import type { TunnelProbe } from "#shared/issues/doctor-checks.ts";
import type { IssueObservation } from "#shared/issues/issue-tracking.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { familyOf, isLoopback } from "#shared/lib/ip-address.ts";
import type { NetworkPlan, Permit } from "#shared/model/network-plan.ts";
import { blockOf, chooseRange, subnetFor } from "#shared/model/network-range.ts";
import { hostPortOf } from "#shared/model/published-ports.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";
import { clusterRangeOf, memberWithKey } from "#shared/registry/queries/member-networks.ts";
import { publishersOf } from "#shared/registry/queries/publications.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member, TunnelEndpoint } from "#shared/registry/records/member.ts";
import { GROUP_NODES_TOPIC, SCALING_GROUPS_TOPIC, type Topic } from "#shared/registry/tables.ts";
import { readMachineFacts, type MachineFacts } from "./machine-facts.ts";
import { networkIssuesOf } from "./network-issues.ts";
import { NO_MEMORY, readNetworkMemory } from "./network-memory.ts";
import type { RootAccess } from "./root-access.ts";
import type { TunnelKeys } from "./tunnel-key.ts";
import { TunnelMonitor } from "./tunnel-monitor.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

const TOPICS: readonly Topic[] = [
  "cluster",
  "members",
  "nodes",
  "configVersions",
  "instances",
  "addresses",
  "policies",
  SCALING_GROUPS_TOPIC,
  GROUP_NODES_TOPIC,
];
const UPDATE_EVERY_MS = 200;
/** How long workloads wait for the rules when the agent starts, and a container for its own. */
const WAIT_MS_MAX = { start: 10_000, container: 60_000 };
const RETRY_MS = 5000;
const CATCH_UP_POLL_MS = 500;
const MACHINE_EVERY_MS = 30_000;

interface Deps {
  readonly self: MemberId;
  readonly registry: Pick<Registry, "state" | "status" | "watch" | "submit">;
  readonly membership: Pick<Membership, "view" | "onChange" | "isAlive">;
  readonly inventory: Pick<Inventory, "current">;
  readonly root: RootAccess | null;
  readonly keys: TunnelKeys;
  /** The address at which this host's instances reach its database proxy. */
  readonly proxyAddress: () => string;
  readonly clock: Clock;
  readonly log: Log;
}

export interface NetworkOptions extends Pick<
  NetworkFacts,
  "networks" | "hasDirectDatabases" | "discoveryPorts" | "hasPrivateProxyPorts"
> {
  /** The setting `workload_network`, unless that is `auto`. */
  readonly range: string | null;
  /** The TCP ports of the API and the mesh. */
  readonly agentPorts: readonly number[];
  readonly tunnelPort: number;
  /** Where the agent stores its `NetworkMemory`. */
  readonly file: string;
}

/** Keeps this host's part of the workloads' network in line with the registry. What it has set up outlives the agent. */
export class WorkloadNetwork implements InstanceNetwork, NetworkHealth, AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: NetworkOptions;
  readonly #stack = new AsyncDisposableStack();
  readonly #loop: Loop;
  readonly #registration: Loop;
  readonly #changes: Debouncer;
  readonly #monitor: TunnelMonitor;
  readonly #exposed = new Set<number>();
  readonly #permits = new Set<Permit>();
  #instances: Pick<LocalInstances, "reports"> | null = null;
  #wasMember = false;
  /** Whether the registry has caught up since the agent started. Until then it may lack members and workloads. */
  #isCurrent = false;
  #memory = NO_MEMORY;
  #stored = NO_MEMORY;
  #machine: (MachineFacts & { readonly subject: string; readonly atMs: number }) | null = null;
  /** The plan that this agent has put in force; null after its removal, and undefined if unknown. */
  #applied: NetworkPlan | null | undefined;
  /** The registry's index when the last run that has ended began. */
  #plannedIndex = 0;
  #implementation = "";
  #failure: { readonly why: string; readonly plan: NetworkPlan | null; readonly atMs: number } | null = null;
  /** Resolves when the next run that begins has ended. */
  #nextRun = Promise.withResolvers<void>();

  constructor(deps: Deps, options: NetworkOptions) {
    const { log, membership, registry } = deps;
    this.#deps = deps;
    this.#options = options;
    this.#monitor = this.#stack.use(
      new TunnelMonitor({
        ...deps,
        plan: () => this.#applied ?? null,
        isAlive: (key) => membership.isAlive(memberWithKey(registry.state, key)?.peer ?? ""),
        onPassed: (key, isNarrow) => this.#noteProbe(key, isNarrow),
      }),
    );
    const run = (signal: AbortSignal): Promise<number> => {
      const { resolve } = this.#nextRun;
      this.#nextRun = Promise.withResolvers();
      return this.#run(signal).finally(resolve);
    };
    const retrying = (text: string) => ({
      retryMs: RETRY_MS,
      onError: (err: unknown) => log.warn({ err }, text),
    });
    this.#loop = this.#stack.use(new Loop(deps, run, retrying("failed to plan the workloads' network")));
    this.#registration = this.#stack.use(
      new Loop(
        deps,
        (signal) => this.#register(signal),
        retrying("failed to record this host's subnet and key"),
      ),
    );
    this.#changes = this.#stack.use(new Debouncer(deps, () => this.refresh(), { everyMs: UPDATE_EVERY_MS }));
  }

  get subnet(): string | null {
    const member = this.#member;
    if (member === undefined) return null;
    return member.network?.subnet ?? subnetFor(this.#range(), member.uid);
  }

  get issues(): readonly IssueObservation[] {
    return networkIssuesOf({
      state: this.#deps.registry.state,
      plan: this.#applied ?? null,
      machine: this.#machine,
      failure: this.#failure?.why ?? null,
      whyNoTunnel: this.#whyNoTunnel(),
      isBlocked: (key) => this.#monitor.isBlocked(key),
    });
  }

  /** Resolves once the rules are in force, have failed, or take too long. */
  async start(instances: LocalInstances, { isMember }: { readonly isMember: boolean }): Promise<void> {
    const { registry, membership, clock } = this.#deps;
    [this.#instances, this.#wasMember] = [instances, isMember];
    this.#memory = this.#stored = await readNetworkMemory(this.#options.file);
    const changed = (): void => {
      if (this.#applied) this.#changes.schedule();
    };
    this.#stack.use(registry.watch(TOPICS, () => this.#changes.schedule()));
    this.#stack.use(membership.onChange(changed));
    this.#stack.use(instances.onChange(changed));
    const { promise } = this.#nextRun;
    this.#loop.start();
    if (isMember) await raceTimeout(clock, WAIT_MS_MAX.start, promise);
  }

  /** Applies changed options. */
  refresh(): void {
    this.#loop.wake();
  }

  async attach(
    instance: Instance,
    assigned: Parameters<InstanceNetwork["attach"]>[1],
  ): Promise<ContainerNetwork> {
    const [{ registry, root }, { uuid, uses = [] }, subnet] = [this.#deps, instance, this.subnet];
    if (root === null) throw new Error("a container's own network needs the root helper");
    if (subnet === null) throw new HostDelay("this host has no subnet yet");
    const ports = forwardedPortsOf(instance, assigned);
    const needsHost =
      ports.some(({ isPrivate }) => isPrivate) || namedPortsOf(registry.state, instance).length > 0;
    if (needsHost && familyOf(this.#member?.addr ?? "") === "ipv6")
      throw new Error(
        "a container's own network is IPv4, but this host's cluster address is not; set host_network",
      );
    for (const { port, isPrivate } of ports)
      if (!isPrivate && (await portBindError(port)) === "EADDRINUSE")
        throw new Error(`port ${port} of this host is in use`);
    const attachments = withAttachment(this.#memory.attachments, subnet, { uuid, ports, uses });
    const { address = "", services = {} } = attachments[uuid] ?? {};
    this.#memory = { ...this.#memory, attachments };
    await this.#settle();
    if (this.#applied?.containers.some((one) => one.address === address) !== true)
      throw new HostDelay(this.#failure?.why ?? "waiting for the rules of the container's network");
    const names = Object.entries(services).map(([used, to]) =>
      hostNamesOf(registry.state, used).map((name) => ({ name, address: to })),
    );
    // No alias hides a workload's own name.
    const unique = new Map(
      [...names.flat(), ...names.flatMap((all) => all.slice(0, 1))].map((one) => [one.name, one]),
    );
    return { address, subnet, tag: root.tag, port: ports[0]?.to ?? 0, names: [...unique.values()] };
  }

  async admit(instance: Instance): Promise<void> {
    const { [instance.uuid]: former, ...attachments } = this.#memory.attachments;
    if (former !== undefined) this.#memory = { ...this.#memory, attachments };
    const allowed = this.#applied?.programs.find(({ uuid }) => uuid === instance.uuid)?.ports ?? [];
    const lacksRule = namedPortsOf(this.#deps.registry.state, instance).some(
      (port) => !allowed.includes(port),
    );
    if (this.#applied && (lacksRule || former !== undefined)) await this.#settle();
  }

  async permit(permit: Permit): Promise<Disposable> {
    this.#permits.add(permit);
    if (this.#applied) await this.#settle();
    return {
      [Symbol.dispose]: () => {
        this.#permits.delete(permit);
        this.refresh();
      },
    };
  }

  async catchUp(): Promise<void> {
    if (this.#applied && this.#plannedIndex < this.#deps.registry.state.index) await this.#settle();
  }

  expose(port: number): Disposable {
    this.#exposed.add(port);
    this.refresh();
    return {
      [Symbol.dispose]: () => {
        this.#exposed.delete(port);
        this.refresh();
      },
    };
  }

  async probe(peer: MemberId): Promise<TunnelProbe | null> {
    const { key } = this.#deps.registry.state.members.get(peer)?.network?.tunnel ?? {};
    const { mtu = 0, peers = [] } = this.#applied?.tunnel ?? {};
    const found = peers.find((one) => one.key === key);
    if (found === undefined) return null;
    const passes = await this.#monitor.measure(found, mtu);
    return { implementation: this.#implementation, port: found.port, mtu, passes };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync();
    this.#nextRun.resolve();
  }

  get #member(): Member | undefined {
    return this.#deps.registry.state.members.get(this.#deps.self);
  }

  async #settle(): Promise<void> {
    const { promise } = this.#nextRun;
    this.refresh();
    await raceTimeout(this.#deps.clock, WAIT_MS_MAX.container, promise);
  }

  async #run(signal: AbortSignal): Promise<number> {
    const { registry, root } = this.#deps;
    const [member, { index }] = [this.#member, registry.state];
    this.#isCurrent ||= registry.status().ageMs !== null && member !== undefined;
    if (member === undefined && !this.#wasMember) this.#memory = NO_MEMORY;
    // Agents on loopback have no traffic between machines, so only containers give them anything to do.
    const isIdle =
      member !== undefined &&
      isLoopback(member.addr) &&
      Object.keys(this.#memory.attachments).length + publishersOf(registry.state).length === 0;
    if (!isIdle && (member ?? this.#memory.plan)) await this.#readMachine();
    if (this.#isCurrent && !isIdle) this.#registration.start().wake();
    const before = this.#memory.plan;
    if (isIdle || root === null || (this.#machine?.hasFirewall === false && before === null))
      this.#memory = { ...this.#memory, plan: null };
    else if (member !== undefined) this.#plan(member);
    if (
      this.#memory.plan !== null ||
      before !== null ||
      (this.#applied === undefined && root?.tag === "") ||
      this.#failure !== null
    )
      await Promise.all([this.#apply(before, signal), this.#store()]);
    this.#plannedIndex = index;
    this.#monitor.wake();
    if (this.#wasMember && !this.#isCurrent) return CATCH_UP_POLL_MS;
    return this.#failure === null ? MACHINE_EVERY_MS : RETRY_MS;
  }

  /** Reads the machine's facts again if they are old, or were read for another address or other published ports. */
  async #readMachine(): Promise<void> {
    const [{ registry, clock }, nic] = [this.#deps, this.#nic()];
    const subject = [
      nic,
      ...publishersOf(registry.state).map(({ publication }) => hostPortOf(publication)),
    ].join(" ");
    if (this.#machine?.subject === subject && clock.monotonicMs() - this.#machine.atMs < MACHINE_EVERY_MS)
      return;
    this.#machine = { ...(await readMachineFacts(nic)), subject, atMs: clock.monotonicMs() };
  }

  #plan(self: Member): void {
    const { registry, membership, proxyAddress } = this.#deps;
    const [{ agentPorts, tunnelPort: port }, machine, subnet] = [this.#options, this.#machine, this.subnet];
    if (machine === null || subnet === null) return;
    const reports = this.#instances?.reports().instances ?? [];
    const ownPorts = new Map(
      reports.flatMap(({ uuid, port }) => (port === undefined ? [] : [[uuid, port] as const])),
    );
    const here = new Set(
      [...reports, ...instancesOn(registry.state, self.peer).instances].map(({ uuid }) => uuid),
    );
    const attachments = Object.entries(this.#memory.attachments).filter(
      ([uuid]) => here.has(uuid) || !this.#isCurrent,
    );
    const proven = this.#memory.proven.filter(
      (key) => memberWithKey(registry.state, key) !== undefined || !this.#isCurrent,
    );
    const memory = {
      ...this.#memory,
      range: this.#range(),
      attachments: Object.fromEntries(attachments),
      proven,
    };
    const used = new Set(ownPorts.values());
    const planned = planNetwork(
      { registry: registry.state, membership },
      {
        ...memory,
        ...this.#options,
        self,
        subnet,
        tunnel: this.#endpoint() && { port, agentPorts, mtu: tunnelMtuOf(machine.nicMtu, self.addr) },
        openPorts: [...agentPorts, ...this.#exposed, ...machine.foreignPorts.filter((one) => !used.has(one))],
        proxyAddress: proxyAddress(),
        resolver: machine.resolver,
        listeningPorts: machine.listeningPorts,
        ownPorts,
        permits: [...this.#permits],
      },
    );
    // Until the registry is current, the stored plan knows more, except about containers that have started since.
    const isKept =
      !this.#isCurrent &&
      memory.plan !== null &&
      isDeepStrictEqual(memory.attachments, this.#stored.attachments);
    this.#memory = isKept ? memory : { ...memory, ...planned };
  }

  async #apply(before: NetworkPlan | null, signal: AbortSignal): Promise<void> {
    const [{ root, keys, clock, log }, { plan }, failure] = [this.#deps, this.#memory, this.#failure];
    const isSame = isDeepStrictEqual(plan, failure === null ? this.#applied : failure.plan);
    if (root === null || (isSame && (failure === null || clock.monotonicMs() - failure.atMs < RETRY_MS)))
      return;
    let why: string;
    try {
      const ended = plan && endedFlowsOf(before, plan, (address) => this.#isOnLostHost(address));
      const tunnel = await raceAbort(
        root.apply(plan && ended && { plan, ended, privateKey: keys.privateKey }),
        signal,
      );
      [this.#applied, this.#implementation, why] = [plan, tunnel.implementation, tunnel.fault];
      this.#monitor.restart();
    } catch (err) {
      signal.throwIfAborted();
      [this.#applied, why] = [undefined, errorMessage(err).split("\n")[0] || "the root helper failed"];
    }
    if (why !== "" && why !== failure?.why) log.warn({ why }, "cannot set up the workloads' network");
    this.#failure = why === "" ? null : { why, plan, atMs: clock.monotonicMs() };
  }

  async #store(): Promise<void> {
    const memory = this.#memory;
    if (isDeepStrictEqual(memory, this.#stored)) return;
    await writeFileAtomic(this.#options.file, JSON.stringify(memory), 0o600);
    this.#stored = memory;
  }

  async #register(signal: AbortSignal): Promise<void> {
    const [{ registry }, member] = [this.#deps, this.#member];
    const own = {
      range: this.#range(),
      isConfigured: this.#options.range !== null,
      tunnel: this.#endpoint(),
    };
    const command =
      member && this.#machine && registrationOf(member, { ...own, level: registry.state.level });
    if (!command) return;
    await submitOrThrow(registry, command, { signal });
  }

  #noteProbe(key: string, isNarrow: boolean): void {
    const { proven, narrow } = this.#memory;
    if (proven.includes(key) && narrow.includes(key) === isNarrow) return;
    const others = narrow.filter((one) => one !== key);
    this.#memory = {
      ...this.#memory,
      proven: [...new Set(proven).add(key)],
      narrow: isNarrow ? [...others, key] : others,
    };
    this.#changes.schedule();
  }

  #range(): string {
    const { registry, membership } = this.#deps;
    const known = this.#options.range ?? clusterRangeOf(registry.state) ?? this.#memory.range;
    if (known !== null) return known;
    const hosts = [...registry.state.members.keys()].flatMap(
      (peer) => membership.view(peer).report?.facts.static.addresses ?? [],
    );
    return chooseRange([
      ...(this.#machine?.routes ?? []),
      ...hosts.map(({ address }) => blockOf(`${address}/32`)),
    ]);
  }

  #nic(): string | undefined {
    const own = this.#member?.addr ?? this.#memory.plan?.address;
    return this.#deps.inventory.current().static.addresses.find(({ address }) => address === own)?.if_name;
  }

  #endpoint(): TunnelEndpoint | null {
    const isPossible = this.#whyNoTunnel() === null && !isLoopback(this.#member?.addr ?? "127.0.0.1");
    return isPossible ? { key: this.#deps.keys.publicKey, port: this.#options.tunnelPort } : null;
  }

  #whyNoTunnel(): string | null {
    if (this.#machine === null || isLoopback(this.#member?.addr ?? "127.0.0.1")) return null;
    if (this.#deps.root === null) return "the agent has no root helper";
    // A host that loses a program is cut off, instead of falling back to clear text.
    return this.#member?.network?.tunnel === undefined ? this.#machine.whyNoTunnel : null;
  }

  #isOnLostHost(address: string): boolean {
    const { registry, membership } = this.#deps;
    const host = registry.state.members
      .values()
      .find(({ network }) => network && isIn(network.subnet, address));
    return host !== undefined && !membership.isAlive(host.peer);
  }
}
