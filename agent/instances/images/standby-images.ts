import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { standbyImagesOf } from "#shared/registry/queries/volumes.ts";

/** An unpacked image is removed an hour after its last use, and preparing it again counts as one. */
const EVERY_MS = 600_000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "watch">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly prepare: (image: string, signal: AbortSignal) => Promise<void>;
}

/** Keeps the images unpacked that this host would start after it took over a volume, until the result is disposed. */
export function keepStandbyImages(deps: Deps): Disposable {
  const { registry, self, log, prepare } = deps;
  let images: readonly string[] = [];
  const onError = (err: unknown): void => log.warn({ err }, "failed to unpack the image of a volume's user");
  const prepareAll = async (signal: AbortSignal): Promise<void> => {
    for (const image of images)
      await prepare(image, signal).catch((error: unknown) => signal.aborted || onError(error));
  };
  const stack = new DisposableStack();
  const loop = stack.use(new Loop(deps, prepareAll, { everyMs: EVERY_MS, onError }));
  const follow = (): void => {
    const before = images;
    images = standbyImagesOf(registry.state, self);
    if (images.some((image) => !before.includes(image))) loop.wake();
  };
  stack.use(registry.watch(["volumes", "instances"], follow));
  loop.start();
  follow();
  return stack;
}
