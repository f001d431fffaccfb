import type { Registry } from "#agent/ports/registry.ts";
import { nextImageOf } from "#shared/scaling-groups/next-image.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { INSTANCE_WHY_CHARS_MAX, type InstanceReport } from "#shared/model/instance-reports.ts";

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly prepare: (image: string) => Promise<void>;
  readonly onChange: () => void;
}

/** Unpacks the images that rollouts are about to give this host's containers, and reports the results to the leader. */
export class NextImages {
  readonly #deps: Deps;
  /** `why` is absent until the attempt has ended, and empty if it has succeeded. */
  readonly #attempts = new Map<string, { why?: string }>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  update(local: Iterable<string>): void {
    const needed = new Set([...local].flatMap((uuid) => this.#imageOf(uuid) ?? []));
    for (const image of this.#attempts.keys()) if (!needed.has(image)) this.#attempts.delete(image);
    for (const image of needed) if (!this.#attempts.has(image)) void this.#attempt(image);
  }

  reportFor(uuid: string): Pick<InstanceReport, "nextImage"> {
    const image = this.#attempts.size === 0 ? null : this.#imageOf(uuid);
    const { why } = this.#attempts.get(image ?? "") ?? {};
    return image === null || why === undefined ? {} : { nextImage: { image, why } };
  }

  async #attempt(image: string): Promise<void> {
    const attempt: { why?: string } = {};
    this.#attempts.set(image, attempt);
    attempt.why = await this.#deps.prepare(image).then(
      () => "",
      (error: unknown) => errorMessage(error).slice(0, INSTANCE_WHY_CHARS_MAX).toWellFormed(),
    );
    this.#deps.onChange();
  }

  #imageOf(uuid: string): string | null {
    const { state } = this.#deps.registry;
    const instance = state.instances.get(uuid);
    return instance === undefined ? null : nextImageOf(state, instance);
  }
}
