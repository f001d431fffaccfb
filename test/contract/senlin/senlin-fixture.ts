import type { LightMyRequestResponse } from "fastify";

import { ScalingGroupController } from "#agent/controllers/scaling-groups.ts";
import { JobController } from "#agent/controllers/job-conditions-and-timeouts.ts";
import type { RestApiOptions } from "#agent/api/rest-api.ts";
import { deletionHookHandler } from "#agent/jobs/deletion-webhook.ts";
import { HostTasks } from "#agent/jobs/host-task-dispatcher.ts";
import type { Network } from "#agent/lib/outbound/address-filter.ts";
import type { HostInstances, InstanceReport } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { startPlanner } from "#test/support/fakes/start-planner.ts";
import { ADMIN, FakeApi, seedFacts, SELF_PEER } from "#test/support/fakes/fake-api.ts";

const MIB = 1024 * 1024;

interface RequestOptions {
  /** Value of the `OpenStack-API-Version` header; null omits it. */
  readonly version?: string | null;
  readonly headers?: Record<string, string>;
}

type Method = "GET" | "POST" | "PATCH" | "DELETE" | "PUT";

/** A leader agent with a fake host that immediately reports instances in their desired state. */
export class SenlinFixture extends FakeApi {
  /** Failure reasons by UUID, for instances to report as failed. */
  readonly broken = new Map<string, string>();
  /** Instance systems (images) that the host offers. */
  images = ["cirros-0.3.5-x86_64-disk", "i"];
  /** The host's load balancer address, or null if it has none. */
  balancer: string | null = null;
  readonly #nodes = new ScalingGroupController(this);
  readonly #jobs = new JobController(this);
  #tasks: HostTasks | null = null;
  #nowMs = 0;

  /** Starts the fixture. `webhooksTo` corresponds to the `senlin.webhooks_to` setting. */
  static async started({
    webhooksTo = [],
    ...options
  }: Partial<RestApiOptions> & {
    readonly webhooksTo?: readonly Network[];
  } = {}): Promise<SenlinFixture> {
    const clustering = new SenlinFixture(options);
    await clustering.createCluster();
    clustering.#publishReport();
    const handlers = [deletionHookHandler(clustering, { allowed: webhooksTo })];
    clustering.#tasks = new HostTasks(clustering, { self: SELF_PEER, handlers });
    clustering.#tasks.start();
    startPlanner(clustering);
    return clustering;
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await this.#tasks?.[Symbol.asyncDispose]();
    await super[Symbol.asyncDispose]();
  }

  request(
    method: Method,
    path: string,
    body?: unknown,
    options: RequestOptions = {},
  ): Promise<LightMyRequestResponse> {
    const { version = "clustering 1.14", headers = {} } = options;
    return this.app.inject({
      method,
      url: path,
      headers: {
        host: "muster.example:9443",
        ...ADMIN,
        ...(version === null ? {} : { "openstack-api-version": version }),
        ...(body === undefined ? {} : { "content-type": "application/json" }),
        ...headers,
      },
      ...(body === undefined ? {} : { payload: typeof body === "string" ? body : JSON.stringify(body) }),
    });
  }

  /** Sends a request that must succeed, lets the resulting work finish, and returns the body. */
  async requestOk<T>(method: Method, path: string, body?: unknown): Promise<T> {
    const response = await this.request(method, path, body);
    if (response.statusCode >= 300)
      throw new Error(`${method} ${path}: ${response.statusCode} ${response.body}`);
    await this.settle();
    return (response.body === "" ? null : response.json()) as T;
  }

  /** Runs the host and the leader's controllers until idle, and for at least `seconds` of virtual time. */
  async settle(seconds = 0): Promise<void> {
    let untilMs = this.#nowMs + Math.max(5000, seconds * 1000);
    while (this.#nowMs < untilMs) {
      const { index } = this.registry.state;
      await this.#reconcileInstances();
      this.#nowMs += 200;
      const view = { state: this.registry.state, nowMs: this.#nowMs, alive: new Set([SELF_PEER]) };
      this.#jobs.run(view);
      await new Promise((resolve) => setImmediate(resolve));
      this.#nodes.run({ ...view, runAgain: () => undefined });
      await new Promise((resolve) => setImmediate(resolve));
      if (this.registry.state.index > index) untilMs = Math.max(untilMs, this.#nowMs + 5000);
    }
    const wrong = invariantViolations(this.registry.state);
    if (wrong.length > 0) throw new Error(wrong.join("\n"));
  }

  /** Emulates the host's agent: confirms instance deletions and reports instance states. */
  async #reconcileInstances(): Promise<void> {
    for (const { uuid, term, deleting } of this.registry.state.instances.values()) {
      if (deleting) await this.registry.submit({ type: "instance.deleted", uuid, term }, { by: "agent" });
    }
    this.#publishReport();
  }

  #publishReport(): void {
    const { name, apiUrls, meshAddrs, registry, images, balancer } = this;
    const facts = seedFacts();
    const { live, static: fixed } = facts;
    const rich = {
      ...facts,
      live: { ...live, memory_free: 262_144 * MIB },
      static: { ...fixed, cpu: { ...fixed.cpu, cores: 1024 } },
    };
    const instances: HostInstances = {
      systems: images.map((image) => ({ name: image, kind: "fake" })),
      shared: null,
      limits: "none",
      used: 0,
      ...(balancer === null ? {} : { balancer }),
      instances: [...registry.state.instances.values()].map((one) => this.#report(one)),
    };
    this.membership.receive({ peer: SELF_PEER, name, facts: rich, apiUrls, meshAddrs, instances });
  }

  #report({ uuid, wanted: desired, memory, vcpus }: Instance): InstanceReport {
    const why = this.broken.get(uuid) ?? "";
    const state = why !== "" ? "failed" : desired === "up" ? "up" : "down";
    return { uuid, state, memory: memory.max, vcpus, port: 15_001, why };
  }

  get name(): string {
    return this.agent.name;
  }

  get apiUrls(): readonly string[] {
    return this.agent.apiUrls;
  }

  get meshAddrs(): readonly string[] {
    return this.agent.meshAddrs;
  }
}

export const PROFILE = {
  type: "os.nova.server",
  version: 1.0,
  properties: { name: "s", flavor: "1", image: "i", networks: [{ network: "private" }] },
};
