import type { Queries } from "#agent/api/ports.ts";
import { instanceViews, type InstanceView } from "#shared/instances/status-views.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { toInstance } from "./instance-view.ts";
import { toPythonJsonFragment } from "./python-json.ts";

/** Instances serialized before yielding to the event loop. */
const BATCH_SIZE = 256;

interface CacheEntry {
  /** The inputs of an instance's cached JSON, other than the instance record. */
  readonly fingerprint: string;
  readonly text: string;
}

/** Caches each instance's JSON until it changes: there may be thousands of instances, and few change. */
export class InstanceJsonCache {
  readonly #queries: Pick<Queries, "registry" | "membership" | "logins">;
  readonly #entries = new WeakMap<Instance, CacheEntry>();
  readonly #showsSecrets: boolean;

  constructor(queries: Pick<Queries, "registry" | "membership" | "logins">, showsSecrets: boolean) {
    this.#showsSecrets = showsSecrets;
    this.#queries = queries;
  }

  /** Serializes the instances missing from the cache, yielding to other requests between batches. */
  async prepare(): Promise<void> {
    let built = 0;
    for (const view of instanceViews(this.#queries)) {
      const before = this.#entries.get(view.instance);
      if (this.#entryOf(view) === before) continue;
      built += 1;
      if (built % BATCH_SIZE === 0) await new Promise((resolve) => setImmediate(resolve));
    }
  }

  all(): Buffer {
    const texts = instanceViews(this.#queries).map((view) => this.#entryOf(view).text);
    return Buffer.from(`[${texts.join(", ")}]\n`, "latin1");
  }

  #entryOf(view: InstanceView): CacheEntry {
    const { instance, host, status, report } = view;
    const { networks, groups } = this.#queries.registry.topicVersions;
    const nets = instance.nics.some(({ network }) => network !== null) ? [networks, groups, host?.group] : [];
    const fingerprint = [status, host?.name, report?.state, report?.memory, report?.vcpus, ...nets].join(" ");
    const cached = this.#entries.get(instance);
    if (cached?.fingerprint === fingerprint) return cached;
    const built = {
      fingerprint,
      text: toPythonJsonFragment(toInstance(this.#queries, view, this.#showsSecrets)),
    };
    this.#entries.set(instance, built);
    return built;
  }
}
