import type { Queries } from "#agent/api/ports.ts";
import { instanceViews, type InstanceView } from "#shared/instances/views.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { toInstance } from "./instance-view.ts";
import { toPart } from "./text.ts";

/** Texts that are made between two pauses. */
const AT_ONCE = 256;

interface Made {
  /** What it was made of, beside the record. */
  readonly of: string;
  readonly text: string;
}

/** All instances in full as text. That of each is kept until something of it changes: there may be thousands, of which few ever do. */
export class InstanceTexts {
  readonly #queries: Pick<Queries, "registry" | "membership">;
  readonly #made = new WeakMap<Instance, Made>();
  readonly #showsSecrets: boolean;

  constructor(queries: Pick<Queries, "registry" | "membership">, showsSecrets: boolean) {
    this.#showsSecrets = showsSecrets;
    this.#queries = queries;
  }

  /** Makes those that are missing, and lets others be served in between. */
  async prepare(): Promise<void> {
    let made = 0;
    for (const view of instanceViews(this.#queries)) {
      const before = this.#made.get(view.instance);
      if (this.#textOf(view) === before) continue;
      made += 1;
      if (made % AT_ONCE === 0) await new Promise((resolve) => setImmediate(resolve));
    }
  }

  /** A list in order of their names. */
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
