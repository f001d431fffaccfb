import { run } from "./run-command.ts";
import { PREFIX, removeNamespace } from "./cleanup.ts";
import { buildDropFilter } from "./packet-filter.ts";

// Network fault injection. A classic BPF program on each host's bridge port silently drops packets to given addresses.
// Unplugging a host takes its bridge port down. cleanup-process.ts cleans up, even after Ctrl-C or kill -9. MUSTER_RESULTS=FILE
// records one JSON line per scenario, and MUSTER_NETNS=short runs only the short set.

const SUBNET = "10.77.0";

interface Endpoint {
  readonly namespace: string;
  address: string;
  /** Hosts to which all packets from this host are dropped. */
  readonly cutFrom: Set<number>;
}

let networks = 0;

/**
 * Simulates hosts as network namespaces attached to one bridge. The bridge has its own namespace, which isolates it
 * from the real machine. Host N starts with the address 10.77.0.N.
 */
export class Network implements AsyncDisposable {
  readonly #name = `${PREFIX}${process.pid}-${(networks += 1)}`;
  readonly #endpoints = new Map<number, Endpoint>();
  #loss = 0;

  get #bridge(): string {
    return `${this.#name}-bridge`;
  }

  async start(): Promise<void> {
    await run("ip", "netns", "add", this.#bridge);
    await this.#ip(this.#bridge, "link add bridge0 type bridge");
    await this.#ip(this.#bridge, "link set bridge0 up");
  }

  /** Creates a host's namespace and attaches it to the bridge. */
  async addHost(host: number): Promise<void> {
    const endpoint = {
      namespace: `${this.#name}-${host}`,
      address: `${SUBNET}.${host}`,
      cutFrom: new Set<number>(),
    };
    await run("ip", "netns", "add", endpoint.namespace);
    this.#endpoints.set(host, endpoint);
    await this.#ip(endpoint.namespace, "link set lo up");
    await this.#ip(
      this.#bridge,
      `link add ${port(host)} type veth peer name eth0 netns ${endpoint.namespace}`,
    );
    await this.#ip(this.#bridge, `link set ${port(host)} master bridge0 up`);
    await this.#ip(endpoint.namespace, `address add ${endpoint.address}/24 dev eth0`);
    await this.#ip(endpoint.namespace, "link set eth0 up");
    await run("tc", "-n", this.#bridge, "qdisc", "add", "dev", port(host), "clsact");
    await this.#filter(host);
  }

  addressOf(host: number): string {
    return this.#at(host).address;
  }

  /** Returns the command prefix that runs a program in the host's namespace. */
  onHost(host: number): string[] {
    return ["ip", "netns", "exec", this.#at(host).namespace];
  }

  /** Returns the pids of all processes in the host's namespace. */
  async pidsOn(host: number): Promise<readonly number[]> {
    const pids = await run("ip", "netns", "pids", this.#at(host).namespace);
    return pids.split("\n").filter(Boolean).map(Number);
  }

  /** Takes the host's link down, so that both ends lose carrier. */
  async unplug(host: number): Promise<void> {
    await this.#ip(this.#bridge, `link set ${port(host)} down`);
  }

  async plug(host: number): Promise<void> {
    await this.#ip(this.#bridge, `link set ${port(host)} up`);
  }

  /** Drops all packets from the `from` hosts to the `to` hosts. The reverse direction is unaffected. */
  async cutOneWay(from: readonly number[], to: readonly number[]): Promise<void> {
    for (const host of from) {
      for (const other of to) this.#at(host).cutFrom.add(other);
    }
    await Promise.all(from.map((host) => this.#filter(host)));
  }

  /** Partitions two groups of hosts in both directions. */
  async cut(one: readonly number[], other: readonly number[]): Promise<void> {
    await this.cutOneWay(one, other);
    await this.cutOneWay(other, one);
  }

  /** Blocks exactly these one-way paths and restores all others. Unplugged hosts stay unplugged. */
  async setCuts(paths: readonly (readonly [from: number, to: number])[]): Promise<void> {
    for (const { cutFrom } of this.#endpoints.values()) cutFrom.clear();
    for (const [from, to] of paths) this.#at(from).cutFrom.add(to);
    await Promise.all([...this.#endpoints.keys()].map((host) => this.#filter(host)));
  }

  /** Drops this fraction (0 to 1) of packets on every path, independently in each direction. */
  async setPacketLoss(share: number): Promise<void> {
    this.#loss = share;
    await Promise.all([...this.#endpoints.keys()].map((host) => this.#filter(host)));
  }

  /** Limits the host's outgoing bandwidth in Mbit/s. Null removes the limit. */
  async throttle(host: number, megabits: number | null): Promise<void> {
    const slow = [
      "replace",
      "dev",
      "eth0",
      "root",
      "tbf",
      "rate",
      `${megabits}mbit`,
      "burst",
      "64k",
      "latency",
      "50ms",
    ];
    await run(
      "tc",
      "-n",
      this.#at(host).namespace,
      "qdisc",
      ...(megabits === null ? ["del", "dev", "eth0", "root"] : slow),
    );
  }

  /** Creates a bridge on the host, attaches eth0 and moves the host's address to the bridge. */
  async bridge(host: number, name: string): Promise<void> {
    const { namespace, address } = this.#at(host);
    await this.#ip(namespace, `link add ${name} up type bridge`);
    await this.#ip(namespace, "address flush dev eth0");
    await this.#ip(namespace, `link set eth0 master ${name}`);
    await this.#ip(namespace, `address add ${address}/24 dev ${name}`);
  }

  /** Removes all partitions and packet loss, and plugs in all hosts. */
  async heal(): Promise<void> {
    for (const { cutFrom } of this.#endpoints.values()) cutFrom.clear();
    await this.setPacketLoss(0);
    await Promise.all([...this.#endpoints.keys()].map((host) => this.plug(host)));
  }

  /** Changes the last octet of the host's address. */
  async move(host: number, last: number): Promise<void> {
    const endpoint = this.#at(host);
    await this.#ip(endpoint.namespace, `address del ${endpoint.address}/24 dev eth0`);
    endpoint.address = `${SUBNET}.${last}`;
    await this.#ip(endpoint.namespace, `address add ${endpoint.address}/24 dev eth0`);
    await Promise.all([...this.#endpoints.keys()].map((other) => this.#filter(other)));
  }

  /** Gives the host a further address on the shared network. */
  async addAddress(host: number, cidr: string): Promise<void> {
    await this.#ip(this.#at(host).namespace, `address add ${cidr} dev eth0`);
  }

  /** Gives the host a NIC that reaches no other host. */
  async addIsolatedNic(host: number, name: string, cidr: string): Promise<void> {
    const { namespace } = this.#at(host);
    await this.#ip(namespace, `link add ${name} up type veth peer name ${name}-peer`);
    await this.#ip(namespace, `link set ${name}-peer up`);
    await this.#ip(namespace, `address add ${cidr} dev ${name}`);
  }

  /** Deletes the namespaces, which also deletes their veth pairs. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const { namespace } of this.#endpoints.values()) removeNamespace(namespace);
    removeNamespace(this.#bridge);
  }

  #at(host: number): Endpoint {
    const endpoint = this.#endpoints.get(host);
    if (endpoint === undefined) throw new Error(`no host ${host}`);
    return endpoint;
  }

  async #filter(host: number): Promise<void> {
    const unreachable = [...this.#at(host).cutFrom].map((other) => this.addressOf(other));
    const rule = `filter replace dev ${port(host)} ingress prio 1 handle 1 bpf direct-action bytecode`;
    await run("tc", "-n", this.#bridge, ...rule.split(" "), buildDropFilter(unreachable, this.#loss));
  }

  async #ip(namespace: string, command: string): Promise<void> {
    await run("ip", "-n", namespace, ...command.split(" "));
  }
}

/** Returns the name of the bridge-side interface of a host's veth pair. */
function port(host: number): string {
  return `port${host}`;
}
