import type { LightMyRequestResponse } from "fastify";

import type { ServiceReport } from "#shared/model/service-reports.ts";
import { ADMIN, FakeApi, seedFacts, SELF_PEER } from "#test/support/fakes/fake-api.ts";

interface RequestOptions {
  readonly method?: "GET" | "PUT" | "POST" | "DELETE" | "PATCH";
  /** Value of the `OpenStack-API-Version` header; null omits it. */
  readonly version?: string | null;
  readonly body?: unknown;
  readonly headers?: Record<string, string>;
}

/**
 * An agent seeded with the service clusters of the recorded cinder-api: `mycluster@lvm` on two hosts, one of them down;
 * `cluster2` with two binaries on the down host; `mycluster` with no hosts.
 */
export class CinderFixture extends FakeApi {
  static async seeded(): Promise<CinderFixture> {
    const volume = new CinderFixture();
    await volume.createCluster();
    const other = await volume.addMember();
    for (const cluster of [
      { name: "mycluster@lvm", binary: "cinder-volume", hosts: [1, 2] },
      { name: "cluster2", binary: "cinder-volume", hosts: [2] },
      { name: "mycluster", binary: "cinder-volume", hosts: [2] },
      { name: "cluster2", binary: "cinder-backup", hosts: [2] },
    ]) {
      await volume.#command({ type: "servicecluster.report", clusters: [cluster] });
    }
    await volume.#command({ type: "servicecluster.disable", id: 2, reason: "for testing" });
    await volume.#command({
      type: "servicecluster.set",
      id: 2,
      replication_status: "disabled",
      frozen: true,
      active_backend_id: "b2",
    });
    for (const id of [3, 4]) {
      await volume.#command({ type: "servicecluster.set", id, replication_status: null });
    }
    const gone = { name: "mycluster", binary: "cinder-volume", hosts: [] };
    await volume.#command({ type: "servicecluster.report", clusters: [gone] });
    volume.reportServices(SELF_PEER, [service("mycluster@lvm")]);
    volume.reportServices(other, [
      service("mycluster@lvm"),
      service("cluster2"),
      service("cluster2", "cinder-backup"),
    ]);
    volume.membership.setLiveness(other, "dead");
    return volume;
  }

  /** Simulates a gossip report of a host's services. */
  reportServices(peer: string, services: readonly ServiceReport[]): void {
    const { name, apiUrls, meshAddrs } = this.agent;
    this.membership.receive({ peer, name, facts: seedFacts(), apiUrls, meshAddrs, services });
  }

  request(url: string, options: RequestOptions = {}): Promise<LightMyRequestResponse> {
    const { method = "GET", version = "volume 3.7", body, headers } = options;
    return this.app.inject({
      method,
      url,
      headers: {
        ...ADMIN,
        ...(version === null ? {} : { "openstack-api-version": version }),
        ...(body === undefined ? {} : { "content-type": "application/json" }),
        ...headers,
      },
      ...(body === undefined ? {} : { payload: JSON.stringify(body) }),
    });
  }

  async #command(command: Parameters<FakeApi["registry"]["submit"]>[0]): Promise<void> {
    await this.registry.submit(command, { by: "agent" });
  }
}

function service(cluster: string, binary = "cinder-volume"): ServiceReport {
  return {
    name: `${binary} of ${cluster}`,
    binary,
    cluster,
    state: "pass",
    since: 0,
    wellAt: 0,
    output: "",
    disabled: false,
  };
}
