import { withAttachment, type Attachments } from "#shared/cluster/network/attachments.ts";
import { planNetwork } from "#shared/cluster/network/host-plan.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { NetworkPlan } from "#shared/model/network-plan.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { clusterViewOf, makeHostView, makeInstanceSpec, withHosts } from "./instance-builders.ts";
import { networkFactsOf, registerNetworks } from "./network-facts.ts";

const USES = 5;

/** Hosts with standalone containers, each of which names the next five. Container `n` is on host `n % hosts + 1`. */
export class LargeNetwork {
  readonly view: ClusterView;
  readonly #attachments: Attachments[];
  readonly #views: ReturnType<typeof makeHostView>[] = [];

  constructor(hosts: number, containers: number) {
    const log = withHosts(hosts);
    for (const member of log.state.members.values()) {
      const addr = `10.0.${member.uid >> 8}.${member.uid & 0xff}`;
      log.state.members.set(member.peer, { ...member, addr, mesh_addrs: [`/ip4/${addr}/tcp/9444`] });
    }
    registerNetworks(log);
    this.view = clusterViewOf(log, this.#views);
    this.#attachments = Array.from({ length: hosts }, () => ({}));
    for (let n = 0; n < containers; n += 1) {
      const uses = Array.from({ length: USES }, (_, step) => `c${(n + step + 1) % containers}`);
      const spec = makeInstanceSpec(n, { kind: "container", name: `c${n}`, container_port: 80, uses });
      const instance = { ...spec, host: `peer-${(n % hosts) + 1}`, next: null, former: null };
      log.state.instances.set(spec.uuid, instance as unknown as Instance);
      this.start(n, spec.uuid);
    }
  }

  /** Gives container `n` the address that `key` leads to, as a release does with its new instance. */
  start(n: number, key: string): void {
    const [uuid, at] = [`i-${n}`, n % this.#attachments.length];
    const { uses = [] } = this.view.registry.instances.get(uuid) ?? {};
    const { [uuid]: _former, ...others } = this.#attachments[at] ?? {};
    const ports = [{ port: 15_000 + Math.floor(n / this.#attachments.length), to: 80, isPrivate: true }];
    const { [key]: own, ...rest } = withAttachment(others, this.#member(at).network?.subnet ?? "", {
      uuid: key,
      ports,
      uses,
    });
    const attachments = { ...rest, ...(own && { [uuid]: own }) };
    this.#attachments[at] = attachments;
    const instances = Object.entries(attachments).map(
      ([id, one]) =>
        ({
          uuid: id,
          state: "up",
          memory: 0,
          vcpus: 1,
          why: "",
          port: one.ports[0]?.port ?? 1,
          address: one.address,
        }) as const,
    );
    this.#views[at] = makeHostView({ instances });
  }

  /** @param at The host's number, from 0. */
  planOf(at: number): NetworkPlan {
    return planNetwork(
      this.view,
      networkFactsOf(this.#member(at), { attachments: this.#attachments[at] ?? {} }),
    ).plan;
  }

  #member(at: number): Member {
    return this.view.registry.members.get(`peer-${at + 1}`) as Member;
  }
}
