import type { Queries } from "#agent/api/ports.ts";
import { instanceViews, type InstanceView } from "#shared/instances/views.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { toInstance } from "./instance-view.ts";
import { toPart } from "./text.ts";

/** Instances serialized before yielding to the event loop. */
const AT_ONCE = 256;

interface Made {
  /** The inputs of the cached text other than the instance record. */
  readonly of: string;
  readonly text: string;
}

/** Caches each instance's JSON until it changes: there may be thousands of instances, and few change. */
export class InstanceTexts {
  readonly #queries: Pick<Queries, "registry" | "membership">;
  readonly #made = new WeakMap<Instance, Made>();
  readonly #showsSecrets: boolean;

  constructor(queries: Pick<Queries, "registry" | "membership">, showsSecrets: boolean) {
    this.#showsSecrets = showsSecrets;
    this.#queries = queries;
  }

  /** Fills missing cache entries, yielding to other requests between batches. */
  async prepare(): Promise<void> {
    let made = 0;
    for (const view of instanceViews(this.#queries)) {
      const before = this.#made.get(view.instance);
      if (this.#textOf(view) === before) continue;
      made += 1;
      if (made % AT_ONCE === 0) await new Promise((resolve) => setImmediate(resolve));
    }
  }

  /** Returns a JSON array of all instances, sorted by name. */
  all(): Buffer {
    const texts = instanceViews(this.#queries).map((view) => this.#textOf(view).text);
    return Buffer.from(`[${texts.join(", ")}]\n`, "latin1");
  }

  #textOf(view: InstanceView): Made {
    const { instance, host, status, report } = view;
    const { networks, groups } = this.#queries.registry.topicVersions;
    const nets = instance.nics.some(({ network }) => network !== null) ? [networks, groups, host?.group] : [];
    const of = [status, host?.name, report?.state, report?.memory, report?.vcpus, ...nets].join(" ");
    const known = this.#made.get(instance);
    if (known?.of === of) return known;
    const made = { of, text: toPart(toInstance(this.#queries, view, this.#showsSecrets)) };
    this.#made.set(instance, made);
    return made;
  }
}
