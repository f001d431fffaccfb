import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { incomingImageOf, nextImageOf } from "#shared/scaling-groups/next-image.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import {
  INCOMING_IMAGES_MAX,
  INSTANCE_WHY_CHARS_MAX,
  type HostInstances,
  type InstanceReport,
} from "#shared/model/instance-reports.ts";
import { standbyImagesOf } from "#shared/registry/queries/volumes.ts";

/** An unpacked image is removed an hour after its last use, and preparing it again counts as one. */
const STANDBY_RENEWAL_MS = 600_000;

interface Deps {
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly log: Log;
  readonly registry: Pick<Registry, "state">;
  readonly self: MemberId;
  readonly prepare: (image: string) => Promise<void>;
  readonly onChange: () => void;
}

/** Unpacks the images that this host is about to start. The results of those for rollouts are reported to the leader. */
export class NextImages {
  readonly #deps: Deps;
  /** `why` is absent until the attempt has ended, and empty if it has succeeded. */
  readonly #attempts = new Map<string, { why?: string }>();
  #incoming: readonly string[] = [];
  /** When each standby image was last prepared. */
  readonly #standby = new Map<string, number>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  update(local: Iterable<string>): void {
    const { registry, self, onChange } = this.#deps;
    const before = this.#incoming.join();
    const nodes = registry.state.groupNodes.values().filter(({ preparesOn }) => preparesOn === self);
    const incoming = new Set(nodes.flatMap((node) => [incomingImageOf(registry.state, node) ?? []].flat()));
    this.#incoming = [...incoming].slice(0, INCOMING_IMAGES_MAX);
    if (this.#incoming.join() !== before) onChange();
    const needed = new Set([...this.#incoming, ...[...local].flatMap((uuid) => this.#imageOf(uuid) ?? [])]);
    for (const image of this.#attempts.keys()) if (!needed.has(image)) this.#attempts.delete(image);
    for (const image of needed) if (!this.#attempts.has(image)) void this.#attempt(image);
  }

  /** Keeps the images unpacked that this host would start after it took over a volume. Must be called periodically. */
  keepStandby(): void {
    const { registry, self, clock, log, prepare } = this.#deps;
    const nowMs = clock.monotonicMs();
    for (const [image, atMs] of this.#standby)
      if (nowMs - atMs >= STANDBY_RENEWAL_MS) this.#standby.delete(image);
    for (const image of standbyImagesOf(registry.state, self).filter((one) => !this.#standby.has(one))) {
      this.#standby.set(image, nowMs);
      prepare(image).catch((err: unknown) =>
        log.warn({ err }, "failed to unpack the image of a volume's user"),
      );
    }
  }

  reportFor(uuid: string): Pick<InstanceReport, "nextImage"> {
    const image = this.#attempts.size === 0 ? null : this.#imageOf(uuid);
    const { why } = this.#attempts.get(image ?? "") ?? {};
    return image === null || why === undefined ? {} : { nextImage: { image, why } };
  }

  hostReport(): Pick<HostInstances, "incomingImages"> {
    const incomingImages = this.#incoming.flatMap((image) => {
      const { why } = this.#attempts.get(image) ?? {};
      return why === undefined ? [] : { image, why };
    });
    return incomingImages.length === 0 ? {} : { incomingImages };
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
