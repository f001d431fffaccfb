import { expect, vi } from "vitest";

import { GanetiCluster } from "#test/contract/ganeti/ganeti-fixture.ts";
import { ADMIN } from "#test/support/fakes/fake-api.ts";

type Method = "GET" | "POST" | "PUT" | "PATCH" | "DELETE";

/** The native API on three fake hosts, whose instances start at once. */
export class ManifestCluster implements AsyncDisposable {
  readonly #cluster: GanetiCluster;

  private constructor(cluster: GanetiCluster) {
    this.#cluster = cluster;
  }

  static async start(...options: Parameters<typeof GanetiCluster.start>): Promise<ManifestCluster> {
    return new ManifestCluster(await GanetiCluster.start(...options));
  }

  get api() {
    return this.#cluster.api;
  }

  get state() {
    return this.api.registry.state;
  }

  send(method: Method, path: string, payload?: object, headers: Record<string, string> = ADMIN) {
    return this.api.app.inject({ method, url: `/muster/v1/${path}`, headers, ...(payload && { payload }) });
  }

  async untilSucceeded(job: number): Promise<void> {
    await vi.waitFor(() => expect(this.state.jobs.get(job)?.endedAt).toBeTypeOf("number"), {
      timeout: 20_000,
    });
    expect(this.state.jobs.get(job)?.ops.map(({ error }) => error)).toEqual([null]);
  }

  /** Applies a manifest, waits for its job, and returns a line per change. */
  async apply(manifest: unknown, { prune = false, force = false } = {}): Promise<string[]> {
    const response = await this.send("POST", `manifest/apply?force=${force}`, { manifest, prune });
    if (response.statusCode !== 200) throw new Error(response.json().error.message);
    const { job, changes } = response.json<{ job: number | null; changes: Record<string, string>[] }>();
    if (job !== null) await this.untilSucceeded(job);
    return changes.map(({ action, kind, name }) => `${action} ${kind} ${name}`.trim());
  }

  async export(query = ""): Promise<Record<string, Record<string, unknown>>> {
    return (await this.send("GET", `manifest${query}`)).json().manifest;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#cluster[Symbol.asyncDispose]();
  }
}
